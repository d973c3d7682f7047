/** Deliberate bugs (mutants) in workflows. Most are faults that other workflow engines have had. */
import type { Mutant } from './mutant.ts'

const GENERATED = ['test/sim/pipelines/workflows/workflows.test.ts']
const SCENARIOS = ['test/sim/scenarios/workflows.test.ts']
const EDGES = ['test/sim/scenarios/workflow-edges.test.ts']
const FAULTS = ['test/integration/workflows/faults.test.ts']
const RUNS = ['test/integration/workflows/runs.test.ts']

export const WORKFLOW_MUTANTS: readonly Mutant[] = [
  {
    id: 'WF01',
    what: 'a replay delivers outcomes in the order of their requests',
    file: 'client/workflow/steps.ts',
    find: 'this.#deliverable.splice(this.#rankOf(outcome), 0, outcome)',
    replace: 'this.#deliverable.unshift(outcome)',
    tests: GENERATED,
  },
  {
    id: 'WF02',
    what: 'an event that arrives before its wait is dropped',
    file: 'broker/workflows/run.ts',
    find: 'this.events = appended(this.events, { name',
    replace: 'if (this.waits.length > 0) this.events = appended(this.events, { name',
    tests: RUNS,
  },
  {
    id: 'WF03',
    what: 'a late event replaces a timeout on a replay',
    file: 'client/workflow/replay.ts',
    find: 'this.#events.set(this.position, value)',
    replace:
      'for (const one of this.#events.set(this.position, value) && this.outcomes.values()) Object.assign(one, { event: one.event ?? value })',
    tests: FAULTS,
  },
  {
    id: 'WF04',
    what: 'an event that loses a race at the same time is lost',
    file: 'broker/workflows/appends.ts',
    find: 'if (closesUnread(run, entries)) return',
    replace: '',
    tests: GENERATED,
  },
  {
    id: 'WF05',
    what: 'a run is suspended although its wait has ended',
    file: 'broker/workflows/appends.ts',
    find: ' && !hasUnread',
    replace: '',
    tests: SCENARIOS,
  },
  {
    id: 'WF06',
    what: 'a parent holds its worker while its child needs one',
    file: 'client/workflow/execution.ts',
    find: 'if (steps.waiting().next().done)',
    replace: "if (steps.waiting().every(({ plan }) => plan.kind === 'call'))",
    tests: EDGES,
  },
  {
    id: 'WF07',
    what: 'a step is retried while the attempt that timed out is running',
    file: 'client/workflow/attempts.ts',
    find: 'if (!isFinal(operation, attempt.attempt, error))',
    replace: 'if (false)',
    tests: FAULTS,
  },
  {
    id: 'WF08',
    what: 'a frozen worker starts a step after its lease has expired',
    file: 'client/workflow/execution.ts',
    find: '    this.#worker.checkLease(held)\n',
    replace: '',
    tests: SCENARIOS,
  },
  {
    id: 'WF09',
    what: 'a run completes before a step that was not awaited',
    file: 'client/workflow/execution.ts',
    find: 'return !all.values().some(isPending)',
    replace: 'return true',
    tests: FAULTS,
  },
  {
    id: 'WF10',
    what: 'a run stays suspended after the backoff of an attempt',
    file: 'broker/workflows/run.ts',
    find: '        this.#removeWait(value.name)\n        if (value.event !== undefined) this.events = this.events.filter',
    replace:
      "        if (this.waits.every(({ kind }) => kind === 'backoff')) return this.#removeWait(value.name)\n        this.#removeWait(value.name)\n        if (value.event !== undefined) this.events = this.events.filter",
    tests: EDGES,
  },
  {
    id: 'WF11',
    what: 'a worker that has lost its lease can append',
    file: 'broker/workflows/appends.ts',
    find: 'run.lease?.token === lease &&',
    replace: 'run.lease !== undefined &&',
    tests: SCENARIOS,
  },
  {
    id: 'WF12',
    what: 'an aborted transaction starts a run',
    file: 'broker/workflows/staging.ts',
    find: 'if (isCommitted && lease === 0)',
    replace: 'if (lease === 0)',
    tests: RUNS,
  },
]

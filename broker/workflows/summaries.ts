/** Describes runs and workflows from a coordinator's memory. */
import type { RunStatus, WorkflowSummary } from '../../protocol/gen/tidemark/v1/workflows.ts'
import { RUN_STATES, workflowOfTopic } from '../../protocol/workflows/runs.ts'
import { unservedText } from '../../protocol/workflows/views.ts'
import type { Owner } from '../journals/journal-store.ts'
import type { Run } from './run.ts'
import type { Workflows } from './workflows.ts'

/** A run that has waited for less than this is not reported as lacking a worker. */
const UNSERVED_AFTER_MS = 10_000

const PENDING_EVENTS_MAX = 100

export function statusOf(workflows: Workflows, run: Run, waitsMax: number): RunStatus {
  const { id, state, version, startedMs, changedMs, waits, canRetry, length, startPosition, ended } = run
  return {
    ...{ id, state, version, startedMs, changedMs, canRetry, length, startPosition },
    waits: waits.slice(0, waitsMax),
    waitCount: waits.length,
    runningSteps: [...(run.lease?.runningSteps ?? [])],
    isUndoing: ended === undefined && (run.isCancelled || run.isUndoing),
    canCancel: ended === undefined ? !run.isCancelled : canRetry,
    pendingEvents: run.events.slice(0, PENDING_EVENTS_MAX).map(({ name }) => name),
    warning: isUnserved(workflows, run) ? unservedText([version]) : undefined,
    ...{ reason: '', parent: undefined, outcome: undefined },
  }
}

function isUnserved({ runs, workers }: Workflows, run: Run): boolean {
  return run.state === 'waiting' && runs.nowMs() - run.changedMs >= UNSERVED_AFTER_MS && !workers.serves(run.topicId, run.version)
}

/** The part of a workflow that this node coordinates. */
export function summaryOf(workflows: Workflows, { name, topicId }: Owner): WorkflowSummary {
  const shards = workflows.shardsOf(topicId).map(({ runs }) => runs)
  const oldest = shards.flatMap(({ waiting }) => [...waiting.values()].flatMap((list) => list.first() ?? []))
  const nowMs = workflows.runs.nowMs()
  return {
    name: workflowOfTopic(name) ?? name,
    runs: Object.fromEntries(RUN_STATES.map((state) => [state, shards.reduce((sum, { counts }) => sum + counts[state], 0)])),
    unresolved: shards.reduce((sum, { keptCount }) => sum + keptCount, 0),
    oldestWaitingMs: Math.max(0, ...oldest.map(({ changedMs }) => nowMs - changedMs)),
    unservedVersions: [...new Set(oldest.filter((run) => isUnserved(workflows, run)).map(({ version }) => version))],
    events: workflows.workers.eventsOf(topicId) ?? [],
  }
}

export function mergeSummaries(a: WorkflowSummary, b: WorkflowSummary): WorkflowSummary {
  return {
    name: a.name,
    runs: Object.fromEntries(RUN_STATES.map((state) => [state, (a.runs[state] ?? 0) + (b.runs[state] ?? 0)])),
    unresolved: a.unresolved + b.unresolved,
    oldestWaitingMs: Math.max(a.oldestWaitingMs, b.oldestWaitingMs),
    unservedVersions: [...new Set([...a.unservedVersions, ...b.unservedVersions])],
    events: [...new Set([...a.events, ...b.events])],
  }
}

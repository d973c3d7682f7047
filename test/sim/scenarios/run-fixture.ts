/** One simulated node with the runs of a workflow. */
import { FULL_ACCESS } from '../../../broker/access/access.ts'
import { healthWarnings } from '../../../broker/workflows/monitoring.ts'
import { json, type WorkflowWorkOptions, workflow } from '../../../client/index.ts'
import type { AnyRun } from '../../integration/workflows/support.ts'
import { type Jobs, withJobs } from './job-fixture.ts'
import type { Scenario } from './scenario.ts'

export const DAY_MS = 86_400_000
export const Order = workflow('order', { events: { go: json(), stop: json() } })

class Runs {
  readonly flow
  readonly #s: Scenario

  constructor(s: Scenario, { app }: Jobs) {
    this.#s = s
    this.flow = app.tm.workflow(Order)
  }

  get broker() {
    return this.#s.node(1).life!.inside!.broker()!
  }

  get warnings(): string[] {
    return healthWarnings(FULL_ACCESS, this.broker).map(({ code, message }) => `${code}: ${message}`)
  }

  /** Starts a worker, and returns its process. */
  work(work: (input: unknown, run: AnyRun, kill: () => void) => unknown, options: WorkflowWorkOptions = {}) {
    const { tm, process } = this.#s.cluster.openClient()
    void tm.workflow(Order).work((input, run) => work(input, run, () => process.kill()), { lease: '2s', onError() {}, ...options })
    return process
  }

  start(id: string): Promise<string> {
    return this.#s.cluster.run(this.flow.start(id, { id }))
  }

  /** The state of a run, or the code of the error. */
  state(id: string): Promise<string> {
    return this.#s.cluster.run(
      this.flow.status(id).then(
        ({ state }) => state,
        ({ code }) => code,
      ),
    )
  }

  async restart(): Promise<void> {
    this.#s.node(1).kill()
    this.#s.node(1).start()
    await this.#s.advance(5000)
  }
}

export function withRuns(script: (s: Scenario, runs: Runs, jobs: Jobs) => Promise<void>): Promise<void> {
  return withJobs({ nodeCount: 1, replicas: 1 }, (s, jobs) => script(s, new Runs(s, jobs), jobs))
}

/** Lists the workflows of a cluster. */
import type { RunState } from '../../protocol/workflows/runs.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { checkCall } from '../known-options.ts'

/** The runs of one workflow. */
export interface WorkflowDescription {
  /** The name of the workflow. */
  readonly name: string
  /** The number of runs in each state. Finished runs count until they expire. */
  readonly runs: Readonly<Record<RunState, number>>
  /** The failed runs that are kept until they are retried or cancelled. */
  readonly unresolved: number
  /** How long the oldest run has been waiting for a worker. */
  readonly oldestWaitingMs: number
  /** The versions whose runs are waiting although no worker requests them. 0 stands for any version. */
  readonly unservedVersions: readonly number[]
  /** The events that its workers have declared since the nodes started. */
  readonly events: readonly string[]
}

/** The workflows of a cluster. To manage the runs of one, use the connection's `workflow` method. */
export class WorkflowAdmin {
  readonly #client: ClusterClient

  /** @internal */
  constructor(client: ClusterClient) {
    this.#client = client
  }

  /** Lists the workflows that the caller may describe, by name. */
  async list(options: { readonly signal?: AbortSignal | undefined } = {}): Promise<WorkflowDescription[]> {
    checkCall(options, 'workflows.list')
    const { workflows } = await this.#client.call('describeWorkflows', { workflow: '' }, options)
    return workflows.map((one) => ({ ...one, runs: one.runs as WorkflowDescription['runs'] }))
  }
}

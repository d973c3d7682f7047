/** Resolves the outcome of acknowledgements that a failover has interrupted. */
import type { RequestContext } from '../../access/request-context.ts'
import type { PartitionServices } from '../../partitions/services.ts'
import { nodeContext } from '../../records/node-context.ts'
import { describeJobs, type JobStatusDeps } from './job-status.ts'
import type { SettleResult } from './jobs.ts'
import type { ManagedQueue } from './managed-queues.ts'

/**
 * A retry after a failover finds a lease lost both if the first attempt has completed the job and if the lease has expired meanwhile. This
 * removes the completed jobs from `lost`. It uses the node's own permissions, because `settleJobs` has authorized the caller.
 */
export async function confirmSettlements(
  { signal }: RequestContext,
  broker: JobStatusDeps & Pick<PartitionServices, 'connectionBudget'>,
  { topic, group, partition, purpose }: ManagedQueue & { readonly partition: number },
  result: SettleResult,
): Promise<SettleResult> {
  const offsets = result.lost.filter(({ outcome }) => outcome.kind === 'done').map(({ offset }) => offset)
  if (!result.isIndeterminate || offsets.length === 0) return result
  const request = { topic, group, partition, offsets, byId: undefined, maxWaitMs: 0, finishedOnly: false, omitsResults: true }
  const jobs = await describeJobs(nodeContext(broker, purpose, { signal }), broker, request)
  const completed = new Set(jobs.filter(({ state }) => state === 'completed' || state === 'finished').map(({ offset }) => offset))
  return { ...result, lost: result.lost.filter(({ offset }) => !completed.has(offset)), isIndeterminate: false }
}

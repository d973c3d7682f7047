/** Counts the delayed jobs of a managed queue. */
import type { PartitionServices } from '../../partitions/services.ts'
import type { ManagedQueue } from '../../queues/operations/managed-queues.ts'
import { nodeContext } from '../../records/node-context.ts'
import { countDelayedRecords, type DelayedAdminDeps } from './delayed-admin.ts'

/** Like `countJobs`, this uses the node's own permissions, so the caller must have authorized the request. */
export async function countDelayedJobs(
  broker: DelayedAdminDeps & Pick<PartitionServices, 'connectionBudget'>,
  { topic, purpose }: ManagedQueue,
): Promise<number> {
  const { waiting = 0, due = 0 } = (await countDelayedRecords(nodeContext(broker, purpose), broker, { topic })).topics[0] ?? {}
  return waiting + due
}

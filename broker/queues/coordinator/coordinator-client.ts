/**
 * Calls the coordinator of a queue partition on the node's own behalf. The state that the partitions of a queue share is stored under the
 * pseudo-partitions `SHARED_PARTITION` and `OPTIONS_PARTITION`, and is reached in the same way.
 */
import type { TopicPartition } from '../../../protocol/naming/ids.ts'
import { type RetriedCall, type Router, THIS_NODE } from '../../records/router.ts'
import type { QueueId } from '../state/queue-state.ts'

export const TIMEOUT_MS = 5000

export interface CoordinatorClientDeps<Remote> {
  readonly router: Router<Remote>
  readonly queues: { coordinatorOf(queueId: QueueId): Promise<TopicPartition> }
}

export type CoordinatorCall<Result, Remote> = Pick<RetriedCall<Result, Remote>, 'local' | 'remote' | 'retryMs'>

export function queueIdOf({ group, topicId }: Omit<QueueId, 'partition'>, partition: number): QueueId {
  return { group, topicId, partition }
}

/** Runs an idempotent call. Makes one attempt, unless the call has `retryMs`. */
export async function callCoordinator<Result, Remote>(
  { router, queues }: CoordinatorClientDeps<Remote>,
  queueId: QueueId,
  call: CoordinatorCall<Result, Remote>,
): Promise<Result> {
  return router.toLeader(THIS_NODE, await queues.coordinatorOf(queueId), { ...call, kind: 'idempotent', timeoutMs: TIMEOUT_MS })
}

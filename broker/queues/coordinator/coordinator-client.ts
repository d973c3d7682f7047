/**
 * Calls the coordinator of a queue partition, by default as this node. The state that the partitions of a queue share is stored under the
 * pseudo-partitions `SHARED_PARTITION` and `OPTIONS_PARTITION`, and is reached in the same way.
 */
import type { TopicPartition } from '../../../protocol/naming/ids.ts'
import type { MethodName, RequestOf, ResponseOf, Sent } from '../../records/method.ts'
import { type Caller, type CallOptions, type Router, THIS_NODE } from '../../records/router.ts'
import type { QueueId } from '../state/queue-state.ts'

export const TIMEOUT_MS = 5000

export interface CoordinatorClientDeps {
  readonly router: Router
  readonly queues: { coordinatorOf(queueId: QueueId): Promise<TopicPartition> }
}

export function queueIdOf({ group, topicId }: Omit<QueueId, 'partition'>, partition: number): QueueId {
  return { group, topicId, partition }
}

/** Makes one attempt, unless the options have `retryMs`. */
export async function callCoordinator<Name extends MethodName>(
  { router, queues }: CoordinatorClientDeps,
  queueId: QueueId,
  name: Name,
  request: Sent<RequestOf<Name>>,
  { caller = THIS_NODE, ...options }: CallOptions<Name> & { readonly caller?: Caller } = {},
): Promise<Sent<ResponseOf<Name>>> {
  return router.callLeader(caller, await queues.coordinatorOf(queueId), name, request, { timeoutMs: TIMEOUT_MS, ...options })
}

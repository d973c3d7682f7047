/** A worker's policy in the gRPC API. */
import { JobOrder, type WorkRequest } from '../gen/tidemark/v1/queues.ts'
import type { WorkerPolicy } from './queue-policy.ts'

export function encodeOrdering(isOrdered: boolean, policy: WorkerPolicy | undefined): Pick<WorkRequest, 'order' | 'policy'> {
  const order = policy?.isLatest === true ? JobOrder.LATEST : isOrdered ? JobOrder.KEY : JobOrder.NONE
  if (policy === undefined) return { order, policy }
  const { filter, perKey, startIntervalMs, concurrency, sharedBy = [] } = policy
  return {
    order: sharedBy.length > 0 ? JobOrder.FROM_SHARED_POLICY : concurrency > 0 ? JobOrder.FROM_CONCURRENCY_POLICY : JobOrder.FROM_POLICY,
    policy: { filter: [...filter], order, perKey, startIntervalMs, concurrency, sharedBy: [...sharedBy] },
  }
}

/** A worker's policy in the gRPC API. */
import { JobOrder, type WorkRequest } from '../gen/tidemark/v1/queues.ts'
import type { WorkerPolicy } from './queue-policy.ts'

export function encodeOrdering(isOrdered: boolean, policy: WorkerPolicy | undefined): Pick<WorkRequest, 'order' | 'policy'> {
  const order = policy?.isLatest === true ? JobOrder.LATEST : isOrdered ? JobOrder.KEY : JobOrder.NONE
  if (policy === undefined) return { order, policy }
  const { filter, perKey, startIntervalMs, concurrency, sharedBy = [], isFair, keyIntervalMs } = policy
  return {
    order: newestOrderOf(policy),
    policy: { filter: [...filter], order, perKey, startIntervalMs, concurrency, sharedBy: [...sharedBy], isFair, keyIntervalMs },
  }
}

/** A node that would ignore a part of the policy does not know this order, and refuses the request. */
function newestOrderOf({ isFair, keyIntervalMs, sharedBy = [], concurrency }: WorkerPolicy): JobOrder {
  if (isFair === true || keyIntervalMs !== undefined) return JobOrder.FROM_FAIR_POLICY
  return sharedBy.length > 0 ? JobOrder.FROM_SHARED_POLICY : concurrency > 0 ? JobOrder.FROM_CONCURRENCY_POLICY : JobOrder.FROM_POLICY
}

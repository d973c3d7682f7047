/** A worker's policy in the gRPC API. */
import { TidemarkError } from '../errors.ts'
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

/** Converts the error with which a node of an earlier version refuses a policy, a pause or a new filter. Returns any other error unchanged. */
export function explainRefusedPolicy(error: TidemarkError): TidemarkError {
  if (error.code !== 'INVALID_REQUEST') return error
  const isWorkerLimit = /order is [45], |FROM_POLICY must be set together|outcome of a job is 8, /.test(error.message)
  if (!isWorkerLimit && !/order is 3, expected 0 \(none\) or 1 |a reset needs a target/.test(error.message)) return error
  const features = isWorkerLimit ? 'sharedLimits, limits.concurrency or RateLimited' : "filters, limits or ordering: 'latest'"
  const message = `cannot use ${features} in a queue: the node runs an earlier version; upgrade every node`
  return new TidemarkError('UPGRADE_REQUIRED', message, { outcome: 'failed', cause: error })
}

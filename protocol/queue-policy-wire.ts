/** A worker's policy in the gRPC API. */
import { TidemarkError } from './errors.ts'
import { JobOrder, type WorkRequest } from './gen/tidemark/v1/queues.ts'
import type { WorkerPolicy } from './queue-policy.ts'

export function encodeOrdering(isOrdered: boolean, policy: WorkerPolicy | undefined): Pick<WorkRequest, 'order' | 'policy'> {
  const order = policy?.isLatest === true ? JobOrder.LATEST : isOrdered ? JobOrder.KEY : JobOrder.NONE
  if (policy === undefined) return { order, policy }
  const { filter, perKey, startIntervalMs } = policy
  return { order: JobOrder.FROM_POLICY, policy: { filter: [...filter], order, perKey, startIntervalMs } }
}

/** Converts the error with which a node of an earlier version refuses a policy or a new filter. Returns any other error unchanged. */
export function explainRefusedPolicy(error: TidemarkError): TidemarkError {
  if (error.code !== 'INVALID_REQUEST' || !/order is 3, expected 0 \(none\) or 1 |a reset needs a target/.test(error.message)) return error
  const message = "cannot use filters, limits or ordering: 'latest' in a queue: the node runs an earlier version; upgrade every node"
  return new TidemarkError('UPGRADE_REQUIRED', message, { outcome: 'failed', cause: error })
}

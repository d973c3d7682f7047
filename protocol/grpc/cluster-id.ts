/** How a client tells a node which cluster it has connected to, so that a node of another cluster executes none of its requests. */
import { TidemarkError } from '../errors.ts'

/** A direct stream sends the id in `OpenStream` instead. */
export const CLUSTER_ID_HEADER = 'tidemark-cluster-id'

/** Returns `INCONSISTENT_CLUSTER_ID` if the client expects a cluster, and it is not that of the node. */
export function otherClusterError(expected: string, actual: string): TidemarkError | undefined {
  if (expected === '' || expected === actual) return undefined
  const message = `the node belongs to cluster ${actual}, but the client has connected to cluster ${expected.slice(0, 80)}`
  return new TidemarkError('INCONSISTENT_CLUSTER_ID', message, { outcome: 'failed' })
}

/**
 * Keeps a client with the cluster that it first connected to. A node that has lost its disk can start a second cluster at a known address,
 * and records that it acknowledged would be missing from the real one.
 *
 * Such a node counts as unavailable, because the other nodes may still serve the client. The error is final only when every known address
 * belongs to another cluster.
 */
import { formatAddress } from '../../protocol/naming/addresses.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { DescribeClusterResponse, DescribeTopicsResponse } from '../../protocol/gen/tidemark/v1/cluster.ts'
import { otherClusterError } from '../../protocol/grpc/cluster-id.ts'
import type { UnaryCalls } from './transport.ts'

const REMEDY =
  'If the cluster was restored or reset, connect again or restart the application. If a node has lost its disk, start it with join'

export class ClusterPin {
  readonly #bootstrap: readonly string[]
  #clusterId: string | undefined
  #addresses: Set<string>
  /** The refusal of each address that belongs to another cluster. */
  readonly #refusals = new Map<string, string>()

  constructor(bootstrap: readonly string[]) {
    this.#bootstrap = bootstrap
    this.#addresses = new Set(bootstrap)
  }

  /** Undefined until the first node has described its cluster. */
  get clusterId(): string | undefined {
    return this.#clusterId
  }

  /** Records a response. Returns an error if it describes another cluster, because older nodes ignore the id that the client sends. */
  responded(address: string, name: keyof UnaryCalls, response: unknown): TidemarkError | undefined {
    if (name === 'describeCluster') {
      const { clusterId } = response as DescribeClusterResponse
      // The id is sent in a header, which cannot hold arbitrary text.
      if (/^[\w-]{1,80}$/.test(clusterId)) this.#clusterId ??= clusterId
      const mismatch = otherClusterError(this.#clusterId ?? '', clusterId)
      if (mismatch !== undefined) return this.explain(address, mismatch)
      this.#addresses = new Set(this.#bootstrap)
    }
    if (name === 'describeCluster' || name === 'describeTopics')
      for (const { host, port } of (response as DescribeTopicsResponse).nodes)
        if (host !== '') this.#addresses.add(formatAddress(host, port))
    this.#refusals.delete(address)
    return undefined
  }

  /** Converts the error of a call or a stream. While no node is reachable, every error names the address that has changed its cluster. */
  explain(address: string, error: TidemarkError): TidemarkError {
    if (error.code === 'INCONSISTENT_CLUSTER_ID') {
      const message = `${address} has changed its cluster: ${error.message}. ${REMEDY}`
      this.#refusals.set(address, message)
      const isFinal = this.#addresses.isSubsetOf(this.#refusals)
      return new TidemarkError(isFinal ? error.code : 'UNAVAILABLE', message, { cause: error, outcome: 'failed' })
    }
    if (error.code !== 'UNAVAILABLE' || this.#refusals.size === 0) return error
    const refusal = this.#refusals.entries().find(([other]) => other !== address && this.#addresses.has(other))?.[1]
    if (refusal === undefined) return error
    const { code, message, cause, retriable, retryAfterMs, leader, outcome } = error
    return new TidemarkError(code, `${message}; ${refusal}`, { cause, retriable, retryAfterMs, leader, outcome })
  }
}

/**
 * The record operations of another node, for one attempt of a routed call. Each feature declares its own remote operations in the same way,
 * and `transport/grpc/remote-node.ts` implements them all.
 *
 * A method rejects with the remote node's error, or with `UNAVAILABLE` or `REQUEST_TIMED_OUT` if that node does not respond. An error has an
 * `outcome` only if the outcome is known.
 */
import type { FetchRequest, FetchResult } from './operations/fetch.ts'
import type { ListOffsetsPartition, ListOffsetsResult } from './operations/logs.ts'
import type { ProduceRequest } from './operations/produce.ts'

/** One forwarded request. */
export interface Hop {
  readonly nodeId: number
  /** From `encodeCaller`. */
  readonly caller: string
  readonly timeoutMs: number
  /** Cancels the request. */
  readonly signal: AbortSignal
}

export interface RemoteNode {
  /** Takes a single-partition request. Resolves to the base offset, or rejects with the partition's error. */
  produce(request: ProduceRequest): Promise<number>
  /** One result per partition. */
  fetch(request: FetchRequest): Promise<readonly FetchResult[]>
  listOffsets(partitions: readonly ListOffsetsPartition[]): Promise<ListOffsetsResult[]>
}

/**
 * Another node, for one attempt of a routed call. `transport/grpc/remote-node.ts` implements it.
 *
 * A method rejects with the remote node's error, or with `UNAVAILABLE` or `REQUEST_TIMED_OUT` if that node does not respond. An error has an
 * `outcome` only if the outcome is known.
 */
import type { MethodName, RequestOf, ResponseOf, Sent } from './method.ts'
import type { FetchRequest, FetchResult } from './operations/fetch.ts'
import type { ListOffsetsPartition, ListOffsetsResult } from './operations/logs.ts'
import type { ProduceRequest } from './operations/produce.ts'

/** The destination, caller and timeout of one request that is forwarded to another node. */
export interface Hop {
  readonly nodeId: number
  /** The identity of the original caller, as `encodeCaller` serializes it. */
  readonly caller: string
  readonly timeoutMs: number
  /** Cancels the request. */
  readonly signal: AbortSignal
}

export interface RemoteNode {
  call<Name extends MethodName>(name: Name, request: Sent<RequestOf<Name>>): Promise<ResponseOf<Name>>
  /**
   * Appends a batch on the remote node. The request must have exactly one partition. Resolves to the base offset, or rejects with the
   * partition's error.
   */
  produce(request: ProduceRequest): Promise<number>
  /** Fetches batches from the remote node, and returns one result per partition. */
  fetch(request: FetchRequest): Promise<readonly FetchResult[]>
  listOffsets(partitions: readonly ListOffsetsPartition[]): Promise<ListOffsetsResult[]>
}

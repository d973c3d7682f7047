/**
 * A stream of long-polling requests whose responses carry records: a consumer's fetch stream or a queue worker's stream.
 *
 * The node reads further requests only while fewer than `limits.requests_per_stream` are in flight. A request reads records from the log
 * only while the stream's memory budget for unsent responses is not exhausted. When the stream ends or fails, all its memory is released.
 */
import type { Loan } from '../../../protocol/bytes/message-pool.ts'
import type { TidemarkError } from '../../../protocol/errors.ts'
import { isPushed } from '../../../protocol/grpc/message-stream.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { Broker } from '../../broker.ts'
import { ReadLease } from '../../limits/read-memory.ts'
import { ResponseShare } from '../../limits/response-memory.ts'
import type { StreamCall } from '../stream-call.ts'
import { watchEnds } from '../stream-ends.ts'

/** A request in flight. */
export interface InFlightRequest {
  /** Abandons the request, because its response can no longer be delivered. */
  cancel(): void
}

export interface Responder<Response> {
  /**
   * Sends the response. `bytes` is the amount reserved for it in the budget for unsent responses, which the responder then releases.
   * `decodedBytes` is the size of its decoded records, which counts against `limits.read_memory` until the response is sent. The
   * `loan` of its batches ends at that time too.
   */
  respond(response: Response, bytes: number, decodedBytes?: number, loan?: Loan): void
  fail(error: TidemarkError): void
}

/**
 * Starts handling a request, and calls `responder` exactly once after any pushed responses, possibly before returning. Returns undefined if
 * the request has already failed.
 */
export type RequestHandler<Request, Response> = (
  context: RequestContext,
  broker: Broker,
  memory: ResponseShare,
  request: Request,
  responder: Responder<Response>,
) => InFlightRequest | undefined

export class LongPollStream<Request, Response> {
  readonly #broker: Broker
  readonly #call: StreamCall<Request, Response>
  readonly #handle: RequestHandler<Request, Response>
  readonly #memory: ResponseShare
  readonly #pending = new Set<InFlightRequest>()
  /** Bytes of responses that have not been written to the connection yet. */
  #unsentBytes = 0
  /** The part of `limits.read_memory` that the decoded records of unsent responses hold. */
  readonly #lease: ReadLease
  #decodedBytes = 0
  #isHalfClosed = false
  #isAbandoned = false

  constructor(broker: Broker, call: StreamCall<Request, Response>, handle: RequestHandler<Request, Response>) {
    this.#broker = broker
    this.#call = call
    this.#handle = handle
    this.#lease = new ReadLease(broker.readMemory)
    // Enough for two responses, so that the next one can be read while one is being sent.
    this.#memory = new ResponseShare(broker.responseMemory, 2 * broker.config.limits.fetchBytesMax)
  }

  start(): void {
    const unwatch = watchEnds(this.#broker, this.#call, () => this.#halfClose())
    this.#call.listen({
      request: (message) => this.#startRequest(message),
      ended: () => this.#halfClose(),
      closed: () => {
        unwatch()
        this.#abandon()
      },
    })
  }

  #startRequest(request: Request): void {
    if (this.#isHalfClosed) return
    const limit = this.#broker.config.limits.requestsPerStreamMax
    // The request may complete before `#handle` returns.
    const state: { pending: InFlightRequest | undefined; isComplete: boolean } = { pending: undefined, isComplete: false }
    const complete = (): void => {
      state.isComplete = true
      if (state.pending !== undefined && this.#pending.delete(state.pending) && this.#pending.size === limit - 1) this.#call.resume()
    }
    state.pending = this.#handle(this.#call.context, this.#broker, this.#memory, request, {
      respond: (response, bytes, decodedBytes = 0, loan) => {
        if (!isPushed(response)) complete()
        this.#send(response, bytes, decodedBytes, loan)
      },
      fail: (error) => {
        complete()
        this.#call.fail(error)
      },
    })
    if (state.isComplete || state.pending === undefined) return
    this.#pending.add(state.pending)
    if (this.#pending.size >= limit) this.#call.pause()
  }

  #send(response: Response, bytes: number, decodedBytes: number, loan: Loan | undefined): void {
    this.#unsentBytes += bytes
    if (this.#isAbandoned) {
      this.#sent(bytes)
      return
    }
    this.#countDecoded(decodedBytes)
    this.#call.send(response, () => {
      if (this.#isAbandoned) return
      loan?.end()
      this.#countDecoded(-decodedBytes)
      this.#sent(bytes)
    })
    this.#endWhenDone()
  }

  #sent(bytes: number): void {
    this.#unsentBytes -= bytes
    this.#memory.release(bytes)
  }

  #countDecoded(moreBytes: number): void {
    if (moreBytes === 0) return
    this.#decodedBytes += moreBytes
    this.#lease.resize(this.#decodedBytes)
    this.#lease.awaitClient(() => this.#call.abort())
  }

  #halfClose(): void {
    this.#isHalfClosed = true
    this.#endWhenDone()
  }

  #endWhenDone(): void {
    if (this.#isHalfClosed && this.#pending.size === 0) this.#call.end()
  }

  /** Releases the memory of unsent responses immediately, because a closed connection no longer calls their send callbacks. */
  #abandon(): void {
    this.#isAbandoned = true
    for (const pending of this.#pending) pending.cancel()
    this.#pending.clear()
    this.#countDecoded(-this.#decodedBytes)
    this.#sent(this.#unsentBytes)
  }
}

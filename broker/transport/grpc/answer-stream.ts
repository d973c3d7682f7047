/**
 * A stream whose requests take their time, and whose answers carry records: one of fetches, or of a worker.
 *
 * It is read only while fewer than `limits.requests_per_stream` of its requests are under way, and its requests read records only while its
 * share of unsent answers has room. A stream that ends or breaks frees all it held.
 */
import type { TidemarkError } from '../../../protocol/errors.ts'
import type { Broker } from '../../broker.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { ReadLease } from '../../limits/read-memory.ts'
import { ResponseShare } from '../../limits/response-memory.ts'
import type { StreamCall } from '../stream-call.ts'
import { watchEnds } from '../stream-ends.ts'

/** A request under way. */
export interface Pending {
  /** Forgets it: nobody waits for the answer. */
  cancel(): void
}

export interface Answering<Response> {
  /** `bytes` of `memory` are the stream's to release. `decodedBytes` count in the read memory until the response is sent. */
  answer(response: Response, bytes: number, decodedBytes?: number): void
  fail(error: TidemarkError): void
}

/** Begins what a request asks for; answers once, perhaps before it returns. Undefined: it has failed. */
export type Begin<Request, Response> = (
  context: RequestContext,
  broker: Broker,
  memory: ResponseShare,
  request: Request,
  answering: Answering<Response>,
) => Pending | undefined

export class AnswerStream<Request, Response> {
  readonly #broker: Broker
  readonly #call: StreamCall<Request, Response>
  readonly #handle: Begin<Request, Response>
  readonly #memory: ResponseShare
  readonly #pending = new Set<Pending>()
  /** Bytes of answers that the connection has not taken yet. */
  #unsentBytes = 0
  /** The decoded records in those answers. */
  readonly #lease: ReadLease
  #decodedBytes = 0
  #isHalfClosed = false
  #isAbandoned = false

  constructor(broker: Broker, call: StreamCall<Request, Response>, handle: Begin<Request, Response>) {
    this.#broker = broker
    this.#call = call
    this.#handle = handle
    this.#lease = new ReadLease(broker.readMemory)
    // Room for two answers: one is on its way to the socket while the next is read.
    this.#memory = new ResponseShare(broker.responseMemory, 2 * broker.config.limits.fetchBytesMax)
  }

  start(): void {
    const forget = watchEnds(this.#broker, this.#call, () => this.#halfClose())
    this.#call.listen({
      request: (message) => this.#begin(message),
      ended: () => this.#halfClose(),
      closed: () => {
        forget()
        this.#abandon()
      },
    })
  }

  #begin(request: Request): void {
    if (this.#isHalfClosed) return
    const limit = this.#broker.config.limits.requestsPerStreamMax
    // The request may be answered before `#handle` returns.
    const begun: { pending: Pending | undefined; isOver: boolean } = { pending: undefined, isOver: false }
    const over = (): void => {
      begun.isOver = true
      if (begun.pending !== undefined && this.#pending.delete(begun.pending) && this.#pending.size === limit - 1) this.#call.resume()
    }
    begun.pending = this.#handle(this.#call.context, this.#broker, this.#memory, request, {
      answer: (response, bytes, decodedBytes = 0) => {
        over()
        this.#send(response, bytes, decodedBytes)
      },
      fail: (error) => {
        over()
        this.#call.fail(error)
      },
    })
    if (begun.isOver || begun.pending === undefined) return
    this.#pending.add(begun.pending)
    if (this.#pending.size >= limit) this.#call.pause()
  }

  #send(response: Response, bytes: number, decodedBytes: number): void {
    this.#unsentBytes += bytes
    if (this.#isAbandoned) {
      this.#sent(bytes)
      return
    }
    this.#countDecoded(decodedBytes)
    this.#call.send(response, () => {
      if (this.#isAbandoned) return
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

  /** What the connection had not taken is given back at once: it does not report any more what becomes of it. */
  #abandon(): void {
    this.#isAbandoned = true
    for (const pending of this.#pending) pending.cancel()
    this.#pending.clear()
    this.#countDecoded(-this.#decodedBytes)
    this.#sent(this.#unsentBytes)
  }
}

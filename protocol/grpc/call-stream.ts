/**
 * Sends unary calls over a direct stream, which costs a fraction of the CPU time of a gRPC call. See `StreamedCall` in the gRPC API.
 *
 * The stream is used only after it has answered a test call. Until then the owner uses gRPC, which therefore handles all failures to
 * connect or authenticate. A call that fails with the stream may have been executed.
 */
import type * as grpc from '@grpc/grpc-js'
import { fromErrorDetail } from './error-wire.ts'
import { type Outcome, TidemarkError } from '../errors.ts'
import { StreamedCall, StreamedResult } from '../gen/tidemark/v1/log.ts'
import { type AbortObserver, observeAbort, unobserveAbort } from '../../runtime/abort.ts'
import type { Timer, Timers } from '../../runtime/runtime.ts'
import type { DirectCodec } from './direct-client.ts'
import type { MessageStream, StreamEvents } from './message-stream.ts'

export const CALL_STREAM_CODEC: DirectCodec<StreamedCall, StreamedResult> = {
  requestSerialize: (call) => Buffer.from(StreamedCall.encode(call).finish()),
  responseDeserialize: (bytes) => StreamedResult.decode(bytes),
}

/** The longest wait of a long poll that the node cannot cancel. */
export const STREAMED_WAIT_MS_MAX = 500

/** Further calls use gRPC, because a node stops reading a stream at `limits.requests_per_stream` (1,024) pending calls. */
const PENDING_MAX = 500

/** A request above the size limit of a stream (8 MiB) would end it, and thus the other calls. */
const REQUEST_BYTES_MAX = 4 * 1024 * 1024

const TEST_CALL: StreamedCall = { correlationId: 1, path: '', request: Buffer.alloc(0) }

/** The additions of a call that one node forwards to another. */
export interface Forwarding {
  /** The identity of the original caller. */
  readonly caller: string
  readonly signal: AbortSignal
}

interface PendingCall extends AbortObserver {
  readonly signal: AbortSignal | undefined
  readonly timer: Timer
  settle(result: StreamedResult | TidemarkError): void
}

export class CallStream {
  readonly authorization: string | undefined
  readonly #address: string
  readonly #timers: Timers
  readonly #stream: MessageStream<StreamedCall>
  readonly #pending = new Map<number, PendingCall>()
  /** The paths that the node has refused, because it is too old to serve them on a stream. */
  readonly #unsupported = new Set<string>()
  #lastId = TEST_CALL.correlationId
  #state: 'opening' | 'ready' | 'draining' | 'closed' = 'opening'

  constructor(
    address: string,
    authorization: string | undefined,
    timers: Timers,
    open: (events: StreamEvents<StreamedResult>) => MessageStream<StreamedCall>,
  ) {
    this.authorization = authorization
    this.#address = address
    this.#timers = timers
    this.#stream = open({
      message: (result) => this.#receive(result),
      // The stream's own error code could suggest that its calls were not executed.
      closed: (cause) => this.close(new TidemarkError('UNAVAILABLE', `the connection to ${address} was lost: ${cause.message}`)),
    })
    this.#stream.send(TEST_CALL)
  }

  get isReady(): boolean {
    return this.#state === 'ready'
  }

  get isClosed(): boolean {
    return this.#state === 'closed'
  }

  accepts({ path }: { readonly path: string }): boolean {
    return this.#pending.size < PENDING_MAX && !this.#unsupported.has(path)
  }

  /**
   * Requires `isReady`. After a timeout the stream takes no further calls, because its connection may be dead. Rejects with `UNSUPPORTED`
   * if the stream cannot carry the call, which the owner then repeats over gRPC.
   */
  async call<Request, Response>(
    method: grpc.MethodDefinition<Request, Response>,
    request: Request,
    timeoutMs: number,
    forwarding?: Forwarding,
  ): Promise<Response> {
    const correlationId = ++this.#lastId
    const signal = forwarding?.signal
    const message = { correlationId, path: method.path, request: method.requestSerialize(request), caller: forwarding?.caller }
    if (message.request.length > REQUEST_BYTES_MAX) throw new TidemarkError('UNSUPPORTED', 'the request is too large for a call stream')
    const result = await new Promise<StreamedResult | TidemarkError>((settle) => {
      const timer = this.#timers.after(timeoutMs, () => {
        this.#cancel(correlationId, new TidemarkError('REQUEST_TIMED_OUT', `${this.#address} did not respond within ${timeoutMs} ms`))
        this.closeWhenIdle()
      })
      const call = { timer, settle, signal, onAbort: () => this.#cancel(correlationId, new TidemarkError('CANCELLED')) }
      this.#pending.set(correlationId, call)
      if (signal !== undefined) observeAbort(signal, call)
      this.#stream.send(message)
    })
    if (TidemarkError.is(result)) throw result
    if (result.error === undefined) return method.responseDeserialize(result.response)
    const error = fromErrorDetail(result.error, result.outcome as Outcome | undefined)
    if (error.code === 'UNSUPPORTED') this.#unsupported.add(method.path)
    throw error
  }

  /** Closes the stream once its pending calls have ended. */
  closeWhenIdle(): void {
    if (this.#pending.size === 0) this.close()
    else this.#state = 'draining'
  }

  #receive(result: StreamedResult): void {
    if (this.#state === 'opening') this.#state = 'ready'
    this.#settle(result.correlationId, result)
  }

  /** Fails a call. If it was forwarded, the other node cancels it too. */
  #cancel(correlationId: number, error: TidemarkError): void {
    if (this.#pending.get(correlationId)?.signal !== undefined)
      this.#stream.send({ ...TEST_CALL, correlationId: ++this.#lastId, cancels: correlationId })
    this.#settle(correlationId, error)
  }

  #settle(correlationId: number, result: StreamedResult | TidemarkError): void {
    const call = this.#pending.get(correlationId)
    this.#pending.delete(correlationId)
    call?.timer.cancel()
    if (call?.signal !== undefined) unobserveAbort(call.signal, call)
    call?.settle(result)
    if (this.#state === 'draining') this.closeWhenIdle()
  }

  /** Closes the stream, and fails its pending calls with `error`. */
  close(error?: TidemarkError): void {
    this.#state = 'closed'
    this.#stream.close()
    if (error !== undefined) for (const correlationId of [...this.#pending.keys()]) this.#settle(correlationId, error)
  }
}

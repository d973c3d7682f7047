/**
 * Multiplexes requests to one node over a stream, and matches responses by correlation id.
 *
 * The stream opens on the first request. If it breaks or is abandoned, all pending requests fail together and the next request reopens it.
 * It is abandoned when an overdue request has a new leader (`leader-watch.ts`). The owner implements the timeout policy; this class only
 * runs the timer.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { isPushed } from '../../protocol/grpc/message-stream.ts'
import type { Timer } from '../../runtime/runtime.ts'
import type { ClusterClient, RequestTarget } from '../cluster-client.ts'
import type { WatchedRequests } from '../leader-watch.ts'
import type { Connection, MessageStream, StreamEvents } from './transport.ts'

/** A stream that is idle for this long can be closed when another one is opened. */
const IDLE_MS = 5 * 60_000

interface Numbered {
  readonly correlationId: number
}

/** The state that the owner keeps for a pending request. */
export interface SentRequest extends Numbered {
  /** Monotonic time at which the request was sent. */
  readonly sentMs: number
}

export interface RequestStreamOwner<Request, Response> {
  onResponse(request: Request, response: Response): void
  /** No response will arrive for these requests. The node may have executed them. */
  onLost(requests: readonly Request[], error: TidemarkError): void
  /** The partitions for which the response is still needed. */
  targetsOf(request: Request): readonly RequestTarget[]
  /** The delay until the next call to `checkTimeouts`. Called only while requests are pending. A new request does not shorten it. */
  nextCheckMs(): number
  /** Checks the pending requests, and calls `timeOut` if one is overdue. */
  checkTimeouts(): void
}

export class RequestStream<Request extends SentRequest, Out extends Numbered, Response extends Numbered> {
  readonly #client: ClusterClient
  readonly #address: string
  readonly #open: (connection: Connection, events: StreamEvents<Response>) => MessageStream<Out>
  readonly #owner: RequestStreamOwner<Request, Response>
  /** The requests that await a response, by correlation id, in the order in which they were sent. */
  readonly #pendingRequests = new Map<number, Request>()
  readonly #watched: WatchedRequests
  #stream: MessageStream<Out> | undefined
  #nextId = 1
  #usedMs = 0
  #timer: Timer | undefined

  constructor(
    client: ClusterClient,
    address: string,
    open: (connection: Connection, events: StreamEvents<Response>) => MessageStream<Out>,
    owner: RequestStreamOwner<Request, Response>,
  ) {
    this.#client = client
    this.#address = address
    this.#open = open
    this.#owner = owner
    const targets = (): RequestTarget[] => [...this.#pendingRequests.values()].flatMap((request) => owner.targetsOf(request))
    this.#watched = {
      address,
      sentMs: () => this.#pendingRequests.values().next().value?.sentMs ?? Number.POSITIVE_INFINITY,
      hasMoved: (witness) => client.hasMoved(witness, address, targets),
      abandon: (error) => this.abandon(error),
    }
  }

  get pendingRequests(): ReadonlyMap<number, Request> {
    return this.#pendingRequests
  }

  /** The correlation id for the next request. */
  nextId(): number {
    return this.#nextId++
  }

  /**
   * Sends `message`, opening the stream if necessary, and tracks `request` until the response arrives. Both must have the same correlation
   * id.
   */
  send(request: Request, message: Out): void {
    this.#usedMs = request.sentMs
    this.#pendingRequests.set(request.correlationId, request)
    this.#client.watch.add(this.#watched)
    this.#stream ??= this.#open(this.#client.connection(this.#address), {
      message: (response) => this.#receive(response),
      closed: (error) => this.#failPending(error),
    })
    this.#stream.send(message)
    this.#watch()
  }

  /** Whether no request is pending and none was sent for `IDLE_MS`. */
  isIdle(nowMs: number): boolean {
    return this.#pendingRequests.size === 0 && nowMs - this.#usedMs > IDLE_MS
  }

  /** Closes the stream and fails all pending requests. */
  abandon(error: TidemarkError): void {
    this.#stream?.close()
    this.#failPending(error)
  }

  /** Abandons the stream with a timeout error. */
  timeOut(): void {
    this.abandon(new TidemarkError('REQUEST_TIMED_OUT', `${this.#address} did not respond in time`))
  }

  /** Closes the stream without reporting pending requests to the owner. */
  close(): void {
    this.#stream?.close()
    this.#timer?.cancel()
    this.#client.watch.delete(this.#watched)
  }

  #receive(response: Response): void {
    const request = this.#pendingRequests.get(response.correlationId)
    if (request === undefined) return
    if (!isPushed(response)) this.#pendingRequests.delete(response.correlationId)
    if (this.#pendingRequests.size === 0) this.#client.watch.delete(this.#watched)
    this.#owner.onResponse(request, response)
  }

  #failPending(error: TidemarkError): void {
    this.#stream = undefined
    const lost = [...this.#pendingRequests.values()]
    this.#pendingRequests.clear()
    this.#client.watch.delete(this.#watched)
    // A retry opens a new stream, so treat every stream error as retriable, except for authentication failures.
    const keepsRetriability = error.retriable || error.code === 'UNAUTHENTICATED'
    const retriable = keepsRetriability ? error : new TidemarkError(error.code, error.message, { cause: error, retriable: true })
    this.#owner.onLost(lost, retriable)
  }

  /** Runs a single timer while requests are pending. */
  #watch(): void {
    if (this.#timer !== undefined || this.#pendingRequests.size === 0) return
    this.#timer = this.#client.runtime.timers.after(Math.max(1, this.#owner.nextCheckMs()), () => {
      this.#timer = undefined
      if (this.#pendingRequests.size > 0) this.#owner.checkTimeouts()
      this.#watch()
    })
  }
}

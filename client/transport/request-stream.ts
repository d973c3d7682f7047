/**
 * A stream of numbered requests to one node: requests out, answers matched to them by correlation id.
 *
 * It opens with the first request. When it breaks or is abandoned, all unanswered requests are lost together, and the next request opens it
 * anew. It does not judge how long an answer may take: it only wakes its owner to look.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Timer } from '../../runtime/runtime.ts'
import type { ClusterClient } from '../cluster-client.ts'
import type { Connection, MessageStream, StreamEvents } from './transport.ts'

/** A stream that carried nothing for so long may be closed when others are opened. */
const IDLE_MS = 5 * 60_000

interface Numbered {
  readonly correlationId: number
}

/** What the owner remembers of a request until it is answered. */
export interface SentRequest extends Numbered {
  /** Monotonic. */
  readonly sentMs: number
}

export interface RequestStreamOwner<Request, Response> {
  answered(request: Request, response: Response): void
  /** These will not be answered any more. The node may have carried them out. */
  lost(requests: readonly Request[], error: TidemarkError): void
  /** In how many milliseconds to look at the unanswered requests, of which there are some. */
  nextLookMs(): number
  /** Looks at the unanswered requests, and calls `timeOut` if the node takes too long. */
  look(): void
}

export class RequestStream<Request extends SentRequest, Out extends Numbered, Response extends Numbered> {
  readonly #client: ClusterClient
  readonly #address: string
  readonly #open: (connection: Connection, events: StreamEvents<Response>) => MessageStream<Out>
  readonly #owner: RequestStreamOwner<Request, Response>
  /** In the order in which they were sent. */
  readonly #unanswered = new Map<number, Request>()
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
  }

  get unanswered(): ReadonlyMap<number, Request> {
    return this.#unanswered
  }

  /** The correlation id for the next request. */
  nextId(): number {
    return this.#nextId++
  }

  /** `request` and `message` have the same correlation id. */
  send(request: Request, message: Out): void {
    this.#usedMs = request.sentMs
    this.#unanswered.set(request.correlationId, request)
    this.#stream ??= this.#open(this.#client.connection(this.#address), {
      message: (response) => this.#receive(response),
      closed: (error) => this.#lose(error),
    })
    this.#stream.send(message)
    this.#watch()
  }

  /** True when no answer is awaited and nothing was sent for a while. */
  isIdle(nowMs: number): boolean {
    return this.#unanswered.size === 0 && nowMs - this.#usedMs > IDLE_MS
  }

  /** Gives up all unanswered requests. */
  abandon(error: TidemarkError): void {
    this.#stream?.close()
    this.#lose(error)
  }

  /** Gives up all unanswered requests, because the node takes too long. */
  timeOut(): void {
    this.abandon(new TidemarkError('REQUEST_TIMED_OUT', `${this.#address} did not answer in time`))
  }

  /** Ends the stream. Nothing is told of unanswered requests. */
  close(): void {
    this.#stream?.close()
    this.#timer?.cancel()
  }

  #receive(response: Response): void {
    const request = this.#unanswered.get(response.correlationId)
    if (request === undefined) return
    this.#unanswered.delete(response.correlationId)
    this.#owner.answered(request, response)
  }

  #lose(error: TidemarkError): void {
    this.#stream = undefined
    const lost = [...this.#unanswered.values()]
    this.#unanswered.clear()
    // Another attempt opens another stream, whatever ended this one. Who is not let in is not let in by that one either.
    const isFinal = error.retriable || error.code === 'UNAUTHENTICATED'
    const retriable = isFinal ? error : new TidemarkError(error.code, error.message, { cause: error, retriable: true })
    this.#owner.lost(lost, retriable)
  }

  /** One timer for all requests, running while some are unanswered. */
  #watch(): void {
    if (this.#timer !== undefined || this.#unanswered.size === 0) return
    this.#timer = this.#client.runtime.timers.after(Math.max(1, this.#owner.nextLookMs()), () => {
      this.#timer = undefined
      if (this.#unanswered.size > 0) this.#owner.look()
      this.#watch()
    })
  }
}

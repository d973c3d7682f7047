/**
 * The active controller's request queue. It runs one request at a time, and prioritizes node requests and periodic tasks over client
 * requests.
 *
 * Without that priority, a burst of client requests could delay failovers and ISR changes.
 */
import { TidemarkError } from '../../protocol/errors.ts'

/** Maximum number of queued requests per source (nodes or clients). At a few milliseconds each, the last one waits about a second. */
export const WAITING_MAX = 256

/**
 * One request in this many is taken from the client queue first, to prevent starvation. A client's request may be needed to resolve the
 * overload.
 */
const CLIENTS_EVERY = 8

export type RequestSource = 'nodes' | 'clients'

type Turn = () => Promise<void>

export class RequestQueue {
  readonly #waiting: Record<RequestSource, Turn[]> = { nodes: [], clients: [] }
  /** Resolves when all requests queued so far have run. Never rejects. */
  #last: Promise<void> = Promise.resolve()
  #count = 0

  /** Throws `BUSY` if the queue for `source` is full. */
  checkCapacity(source: RequestSource): void {
    const { length } = this.#waiting[source]
    if (length >= WAITING_MAX)
      throw new TidemarkError('BUSY', `${length} metadata changes are already queued`, { retryAfterMs: 500, outcome: 'failed' })
  }

  /** Queues `work` and returns its result. Rejects with `BUSY` if the queue for `source` is full. */
  async enqueue<Result>(source: RequestSource, work: () => Promise<Result>): Promise<Result> {
    this.checkCapacity(source)
    const waiting = this.#waiting[source]
    const { promise, resolve, reject } = Promise.withResolvers<Result>()
    waiting.push(() => work().then(resolve, reject))
    // Each request adds one step to the promise chain. That step runs whichever queued request has priority by then, not necessarily this
    // one.
    this.#last = this.#last.then(() => this.#next()?.())
    return promise
  }

  /** Resolves when all currently queued requests have run. */
  done(): Promise<void> {
    return this.#last
  }

  #next(): Turn | undefined {
    const { nodes, clients } = this.#waiting
    const [first, second] = ++this.#count % CLIENTS_EVERY === 0 ? [clients, nodes] : [nodes, clients]
    return first.shift() ?? second.shift()
  }
}

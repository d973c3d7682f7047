/** Makes the publishers of a full temporary queue wait for memory. The queue can be on another node, so it is polled. */
import { sleep } from '../../../protocol/retry.ts'
import { ExchangeError } from '../operations/exchange-error.ts'
import { type AppendResult, type QueuedMessage, STUCK_MS, type Store } from '../stores/store.ts'
import type { QueueParts } from './queue-parts.ts'

const POLL_MS = 100
/** Outlasts the removal of a stuck subscriber's queue. After that time, messages fail at once until one fits again. */
const WAIT_MAX_MS = 1.5 * STUCK_MS

export interface Append {
  readonly message: QueuedMessage
  /** A dead letter never waits, because that would stall its source queue. It stays there instead. */
  readonly isDeadLetter: boolean
  readonly done: (result: AppendResult) => void
}

export class MemoryWait {
  readonly #queue: Pick<QueueParts, 'broker' | 'subject'>
  readonly #store: Store
  /** The dead letters whose batch has not started. */
  readonly #deadLetters = new Set<Append>()
  /** Since when no message has fitted (monotonic). */
  #fullSinceMs: number | undefined

  constructor(queue: Pick<QueueParts, 'broker' | 'subject'>, store: Store) {
    this.#queue = queue
    this.#store = store
  }

  enqueued(append: Append): void {
    if (append.isDeadLetter) this.#deadLetters.add(append)
  }

  /** Returns those of a starting batch that have not failed while an earlier batch was waiting. */
  started(appends: readonly Append[]): Append[] {
    return appends.filter((append) => !append.isDeadLetter || this.#deadLetters.delete(append))
  }

  /** Stores the messages in order. No result is `full`. */
  async append(appends: readonly Append[]): Promise<AppendResult[]> {
    const { clock, timers } = this.#queue.broker.runtime
    const stored = new Set<Append>()
    let error: Error | undefined
    for (let rest = appends; rest.length > 0;) {
      // While the queue is full, one message is enough to find out whether that has changed.
      const tried = this.#fullSinceMs === undefined ? rest : rest.slice(0, 1)
      const results = await this.#store.append(tried.map(({ message }) => message))
      const count = results.filter((result) => result === 'stored').length
      for (const append of tried.slice(0, count)) stored.add(append)
      rest = rest.slice(count)
      if (count > 0) this.#fullSinceMs = undefined
      if (count === tried.length) continue
      error ??= new ExchangeError('RESOURCE_ERROR', `${this.#queue.subject.name} is full; consume its messages, or make it durable`)
      for (const { done } of this.#deadLetters) done(error)
      this.#deadLetters.clear()
      this.#fullSinceMs ??= clock.monotonic()
      rest = clock.monotonic() - this.#fullSinceMs < WAIT_MAX_MS ? rest.filter(({ isDeadLetter }) => !isDeadLetter) : []
      if (rest.length > 0) await sleep(POLL_MS, timers)
    }
    return appends.map((append) => (stored.has(append) ? 'stored' : (error as Error)))
  }
}

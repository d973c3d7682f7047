/**
 * Caches the ids of one subject. The whole subject is listed at once, one listing at a time, so neither the cache nor the load on the
 * registry grows with the number of unknown ids that producers send.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import { sleep, untilAborted } from '../../../protocol/retry.ts'
import type { Runtime } from '../../../runtime/runtime.ts'
import type { SchemaId } from '../../../schemas/framing.ts'
import type { IdSource } from './id-sources.ts'

/** Versions can be deleted, so a write waits for a new listing after this time. From half of it on, it starts one in the background. */
const TTL_MS = 30_000

/** The longest wait if the write can use the cache, or if the registry is known to be failing. */
const SHORT_WAIT_MS = 500
const FAILURE_BACKOFF_MS = 250

interface Parts {
  readonly runtime: Pick<Runtime, 'clock' | 'timers'>
  readonly source: IdSource
  readonly closed: AbortSignal
  /** Called after each listing, and when a write stops waiting for one. */
  readonly report: (error: TidemarkError | undefined) => void
}

type Waiter = (error: TidemarkError | undefined) => void

export class SubjectIds {
  readonly name: string
  ids: ReadonlySet<SchemaId> = new Set()
  readonly #parts: Parts
  /** The writes that need a listing that has not started yet. */
  #waiters = new Set<Waiter>()
  #isListing = false
  #isFailing = false
  #startedMs = Number.NEGATIVE_INFINITY
  #expiresMs = Number.POSITIVE_INFINITY

  constructor(name: string, parts: Parts) {
    this.name = name
    this.#parts = parts
  }

  /** Keeps the cache current. If it has expired, returns a promise after which it may be used, even if the registry is unavailable. */
  renew(): Promise<unknown> | undefined {
    const { clock } = this.#parts.runtime
    const remainingMs = this.#expiresMs - clock.monotonic()
    if (remainingMs <= 0) return this.refresh(SHORT_WAIT_MS).then(() => (this.#expiresMs = clock.monotonic() + TTL_MS))
    if (remainingMs < TTL_MS / 2) void this.#listWhileNeeded()
    return undefined
  }

  /** Resolves with undefined once `ids` has every version that was registered before this call, or else with a retriable error. */
  refresh(waitMs: number): Promise<TidemarkError | undefined> {
    const { promise, resolve } = Promise.withResolvers<TidemarkError | undefined>()
    const waiters = this.#waiters.add(resolve)
    const limitMs = Math.ceil(Math.max(1, this.#isFailing ? Math.min(waitMs, SHORT_WAIT_MS) : waitMs))
    const timer = this.#parts.runtime.timers.after(limitMs, () => {
      waiters.delete(resolve)
      const error = this.#unavailable('the schema registry has not responded in time')
      if (limitMs > SHORT_WAIT_MS) this.#isFailing = true
      this.#parts.report(error)
      resolve(error)
    })
    void this.#listWhileNeeded()
    return promise.finally(() => timer.cancel())
  }

  async #listWhileNeeded(): Promise<void> {
    if (this.#isListing) return
    const { runtime, source, closed, report } = this.#parts
    const { clock, timers } = runtime
    this.#isListing = true
    do {
      const pauseMs = this.#startedMs + (this.#isFailing ? FAILURE_BACKOFF_MS : source.intervalMs) - clock.monotonic()
      // The pause rejects only at shutdown, which `#list` then reports to the waiters.
      if (pauseMs > 0) await sleep(Math.ceil(pauseMs), timers, closed).catch(() => {})
      const waiters = this.#waiters
      this.#waiters = new Set()
      this.#startedMs = clock.monotonic()
      const error = await this.#list().catch((caught: unknown) => this.#unavailable(TidemarkError.from(caught).message))
      this.#expiresMs = clock.monotonic() + TTL_MS
      this.#isFailing = error !== undefined
      report(error)
      for (const waiter of waiters) waiter(error)
    } while (this.#waiters.size > 0)
    this.#isListing = false
  }

  async #list(): Promise<undefined> {
    const { source, closed } = this.#parts
    closed.throwIfAborted()
    const { ids, error } = await untilAborted(source.list(), closed)
    this.ids = new Set(error === undefined ? ids : [...this.ids, ...ids])
    if (error !== undefined) throw TidemarkError.from(error)
  }

  #unavailable(reason: string): TidemarkError {
    const message = `cannot list the schema ids of subject ${this.name}: ${reason}`
    return new TidemarkError('REGISTRY_UNAVAILABLE', message, { retryAfterMs: FAILURE_BACKOFF_MS, outcome: 'failed' })
  }
}

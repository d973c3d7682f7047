/**
 * SCRAM exchanges that are waiting for their second step, which arrives as a separate call. Unauthenticated clients can start one, so they
 * expire and are limited in total and per IP address.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { ScramMechanism } from '../../protocol/scram.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import type { ScramExchange } from './scram-exchange.ts'

/** Maximum number of pending SCRAM exchanges across all IP addresses. Each takes about 1 KB. */
const PENDING_MAX = 20_000
/**
 * Maximum number of pending SCRAM exchanges per IP address. It is high because many clients behind one address may start at the same time.
 */
const PENDING_PER_HOST_MAX = 2000
/** Time allowed for completing a SCRAM exchange. A client needs only two round trips and a few milliseconds of CPU time. */
const TIMEOUT_MS = 30_000

const ID_BYTES = 16

export interface PendingExchange {
  readonly exchange: ScramExchange
  readonly mechanism: ScramMechanism
}

export class PendingExchanges {
  readonly #runtime: Pick<Runtime, 'clock' | 'random'>
  /** Keyed by exchange id, oldest first. `expiresMs` is on the monotonic clock. */
  readonly #pending = new Map<string, PendingExchange & { readonly host: string; readonly expiresMs: number }>()
  readonly #countByHost = new Map<string, number>()

  constructor(runtime: Pick<Runtime, 'clock' | 'random'>) {
    this.#runtime = runtime
  }

  /**
   * Stores an exchange after its first step, and returns the id that the client must present in the second step. Throws `BUSY` if too many
   * exchanges are pending.
   */
  add(host: string, pending: PendingExchange): Buffer {
    const nowMs = this.#runtime.clock.monotonic()
    for (const [id, { expiresMs }] of this.#pending) {
      if (expiresMs > nowMs) break
      this.#remove(id)
    }
    const count = this.#countByHost.get(host) ?? 0
    if (this.#pending.size >= PENDING_MAX || count >= PENDING_PER_HOST_MAX)
      throw new TidemarkError('BUSY', 'too many SCRAM exchanges are in progress', { retryAfterMs: 1000, outcome: 'failed' })
    const id = Buffer.from(this.#runtime.random.bytes(ID_BYTES))
    this.#pending.set(id.toString('base64'), { ...pending, host, expiresMs: nowMs + TIMEOUT_MS })
    this.#countByHost.set(host, count + 1)
    return id
  }

  /** Removes and returns a pending exchange. Returns undefined if it is unknown, has expired, or was started from another IP address. */
  take(host: string, id: Uint8Array): PendingExchange | undefined {
    const key = Buffer.from(id).toString('base64')
    const found = this.#pending.get(key)
    if (found?.host !== host) return undefined
    this.#remove(key)
    return found.expiresMs > this.#runtime.clock.monotonic() ? found : undefined
  }

  #remove(id: string): void {
    const { host = '' } = this.#pending.get(id) ?? {}
    this.#pending.delete(id)
    const count = (this.#countByHost.get(host) ?? 0) - 1
    if (count > 0) this.#countByHost.set(host, count)
    else this.#countByHost.delete(host)
  }
}

/** Limits the open connections and the connection rate per IP address, so that one misbehaving client cannot lock out the others. */
import type { Clock } from '../../runtime/runtime.ts'

/** Maximum number of tracked addresses that have no open connection. */
const IDLE_ADDRESSES_MAX = 100_000

export interface AddressLimitsOptions {
  /** Maximum number of concurrent connections. */
  readonly openMax: number
  /** Maximum number of new connections per second. */
  readonly perSecondMax: number
}

interface Address {
  openCount: number
  /** The number of new connections that the address may open now. This token bucket refills completely in one second. */
  tokens: number
  atMs: number
}

export class AddressLimits {
  readonly #options: AddressLimitsOptions
  readonly #clock: Clock
  readonly #addresses = new Map<string, Address>()
  #openAddressCount = 0

  constructor(options: AddressLimitsOptions, clock: Clock) {
    this.#options = options
    this.#clock = clock
  }

  /** Admits and counts a new connection, or returns the reason for rejecting it. */
  enter(host: string): string | undefined {
    const { openMax, perSecondMax } = this.#options
    const address = this.#addressOf(host)
    const nowMs = this.#clock.monotonic()
    address.tokens = Math.min(perSecondMax, address.tokens + ((nowMs - address.atMs) * perSecondMax) / 1000)
    address.atMs = nowMs
    if (address.openCount >= openMax) return `${openMax} connections from one address are open (limits.connections_per_address)`
    if (address.tokens < 1)
      return `more than ${perSecondMax} new connections per second from one address (limits.new_connections_per_address)`
    address.tokens--
    if (address.openCount++ === 0) this.#openAddressCount++
    return undefined
  }

  /** Call this when an admitted connection closes. */
  leave(host: string): void {
    const address = this.#addresses.get(host)
    if (address === undefined || --address.openCount > 0) return
    this.#openAddressCount--
  }

  #addressOf(host: string): Address {
    const existing = this.#addresses.get(host)
    if (existing !== undefined) return existing
    if (this.#addresses.size - this.#openAddressCount >= IDLE_ADDRESSES_MAX)
      for (const [name, { openCount }] of this.#addresses) if (openCount === 0) this.#addresses.delete(name)
    const address = { openCount: 0, tokens: this.#options.perSecondMax, atMs: this.#clock.monotonic() }
    this.#addresses.set(host, address)
    return address
  }
}

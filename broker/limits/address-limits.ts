/** How many connections one address may have open, and open in a second: so that one program that runs wild does not keep out all others. */
import type { Clock } from '../../runtime/runtime.ts'

/** Addresses that are remembered without an open connection. */
const CALM_MAX = 100_000

export interface AddressLimitsOptions {
  /** Open at the same time. */
  readonly openMax: number
  /** New ones in a second. */
  readonly perSecondMax: number
}

interface Address {
  openCount: number
  /** New connections that may still come; it fills up within a second. */
  left: number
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

  /** Counts a new connection as open. Returns why it may not come; undefined: it may. */
  enter(host: string): string | undefined {
    const { openMax, perSecondMax } = this.#options
    const address = this.#addressOf(host)
    const nowMs = this.#clock.monotonic()
    address.left = Math.min(perSecondMax, address.left + ((nowMs - address.atMs) * perSecondMax) / 1000)
    address.atMs = nowMs
    if (address.openCount >= openMax) return `${openMax} connections from one address are open (limits.connections_per_address)`
    if (address.left < 1) return `more than ${perSecondMax} new connections a second from one address (limits.new_connections_per_address)`
    address.left--
    if (address.openCount++ === 0) this.#openAddressCount++
    return undefined
  }

  /** A connection that had entered is gone. */
  leave(host: string): void {
    const address = this.#addresses.get(host)
    if (address === undefined || --address.openCount > 0) return
    this.#openAddressCount--
  }

  #addressOf(host: string): Address {
    const present = this.#addresses.get(host)
    if (present !== undefined) return present
    if (this.#addresses.size - this.#openAddressCount >= CALM_MAX)
      for (const [name, { openCount }] of this.#addresses) if (openCount === 0) this.#addresses.delete(name)
    const address = { openCount: 0, left: this.#options.perSecondMax, atMs: this.#clock.monotonic() }
    this.#addresses.set(host, address)
    return address
  }
}

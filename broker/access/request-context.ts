/**
 * Who asks, from where, and for how long: the first argument of every operation.
 *
 * The transport that a request came by fills all of it, once for each call: a stream has one context, however many requests it carries.
 * What costs something to find out (the signal, the budget) is found out when an operation first reads it.
 */
import type { Access } from './access.ts'
import type { ByteBudget } from '../limits/backpressure.ts'

export interface RequestContext {
  /** The other end of the connection, as `address:port`. */
  readonly peer: string
  /**
   * The address that the caller dialled, as `host:port`. Nodes are described by the addresses that can be reached the same way. Empty: not
   * known.
   */
  readonly listener: string
  /** At which port of the node the caller came in: its place in `listen`, from 0. */
  readonly arrivedAt: number
  /** What the application calls itself, for people: anybody may use any name. Undefined: it has given none. */
  readonly clientId: string | undefined
  /** What the caller may do. */
  readonly access: Access
  /** Aborted when the caller gives up or its connection is lost. What has not begun by then need not be done. */
  readonly signal: AbortSignal
  /** When the caller stops waiting, in milliseconds since 1970 by the clock of this node; infinity when it did not say. */
  readonly deadlineMs: number
  /** Batches that came by this connection and are not acknowledged yet. */
  readonly budget: ByteBudget
  /** How long the caller waits for an active controller while there is none. 0: it asks again by itself. */
  readonly electionWaitMs: number
  /** Another node passes the request on for a client: it is answered here or not at all. */
  readonly isForwarded: boolean
}

/**
 * The caller's identity, connection and deadline: the first argument of every operation.
 *
 * The transport creates one context per call. A stream has a single context for all of its requests. Expensive fields (`signal`, `budget`)
 * are created on first access.
 */

import type { ByteBudget } from '../limits/backpressure.ts'
import type { Access } from './access.ts'

export interface RequestContext {
  /** The remote end of the connection, as `address:port`. */
  readonly peer: string
  /**
   * The `host:port` that the caller connected to, or empty if unknown. If nodes advertise several addresses, it determines which of them a
   * response lists.
   */
  readonly listener: string
  /** The listener that accepted the connection, as an index into the `listen` setting. */
  readonly arrivedAt: number
  /** The client id, if the caller sent one. It is chosen by the client and is not authenticated. */
  readonly clientId: string | undefined
  /** The caller's permissions. */
  readonly access: Access
  /** Aborted when the caller cancels or disconnects. Work that has not started by then can be skipped. */
  readonly signal: AbortSignal
  /** The caller's deadline in milliseconds since the Unix epoch, on this node's clock. Infinity if it has none. */
  readonly deadlineMs: number
  /** The memory budget for this connection's unacknowledged batches. */
  readonly budget: ByteBudget
  /** How long to wait for a controller election if there is no active controller. 0 if the caller retries by itself. */
  readonly electionWaitMs: number
  /** True if another node forwarded the request for a client. It must not be forwarded again. */
  readonly isForwarded: boolean
}

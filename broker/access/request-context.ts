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
   * The `host:port` that the caller connected to, or empty if unknown. Responses advertise the node addresses that are reachable in the
   * same way.
   */
  readonly listener: string
  /** The index in `listen` of the listener that accepted the connection. */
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

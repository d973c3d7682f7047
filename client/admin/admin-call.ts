/** The call options that the admin classes share. */

/** Options common to all admin calls. A call times out after the client's `requestTimeout`. */
export interface AdminCall {
  /** Cancels the call, which then rejects with `CANCELLED`. */
  readonly signal?: AbortSignal
}

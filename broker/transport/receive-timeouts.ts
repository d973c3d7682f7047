/** Limits on how slowly a request may arrive, because a partly received request holds memory. */

/** Maximum time without any progress in a partly received request. */
export const STALL_MS = 30_000

export const BYTES_PER_SECOND_MIN = 16 * 1024

/**
 * The time allowed for receiving a whole request: `STALL_MS`, plus its transfer time at the minimum rate. Clients time out sooner, after 30
 * to 60 seconds.
 */
export function receiveTimeoutMs(bytes: number): number {
  return STALL_MS + (1000 * bytes) / BYTES_PER_SECOND_MIN
}

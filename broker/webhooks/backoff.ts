/** Computes the backoff before a failed webhook request is retried. Pure. */

const BACKOFF_FACTOR = 3
const BACKOFF_MAX_MS = 8 * 3_600_000

/** The longest delay that an endpoint can request with a `retry-after` header. It may exceed the normal backoff. */
const RETRY_AFTER_MAX_MS = 86_400_000

/**
 * Returns the delay before a failed request is retried: an exponential backoff, or the endpoint's `retry-after` (`requestedDelayMs`) if
 * that is longer. `attempt` is the number of the failed attempt, starting at 1. `random`, from 0 to 1, adds ±10% jitter, so that records
 * that failed together are not retried together.
 */
export function retryDelayMs(attempt: number, backoffMs: number, requestedDelayMs: number | undefined, random: number): number {
  const delayMs = Math.min(BACKOFF_MAX_MS, backoffMs * BACKOFF_FACTOR ** (attempt - 1)) * (0.9 + 0.2 * random)
  return Math.round(Math.max(delayMs, Math.min(requestedDelayMs ?? 0, RETRY_AFTER_MAX_MS)))
}

/**
 * Converts a `retry-after` header, which contains seconds or a date, to a delay in milliseconds. Returns undefined if the header is absent,
 * invalid or not in the future.
 */
export function retryAfterMs(text: string | undefined, nowMs: number): number | undefined {
  if (text === undefined) return undefined
  const requestedDelayMs = /^\d+$/.test(text) ? Number(text) * 1000 : Date.parse(text) - nowMs
  return requestedDelayMs > 0 ? requestedDelayMs : undefined
}

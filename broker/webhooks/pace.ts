/** When a record that an address has not taken is sent again. Pure. */

/** Each pause is so many times as long as the one before. */
const PAUSE_FACTOR = 3
const PAUSE_MAX_MS = 8 * 3_600_000

/** A receiver may ask for more patience than we have by ourselves, within reason. */
const RETRY_AFTER_MAX_MS = 86_400_000

/**
 * `attempt`: the one that failed, from 1 on. `askedMs`: what the receiver has asked for. `chance`: from 0 to 1; many records that failed
 * together do not come back together.
 */
export function pauseAfter(attempt: number, backoffMs: number, askedMs: number | undefined, chance: number): number {
  const pauseMs = Math.min(PAUSE_MAX_MS, backoffMs * PAUSE_FACTOR ** (attempt - 1)) * (0.9 + 0.2 * chance)
  return Math.round(Math.max(pauseMs, Math.min(askedMs ?? 0, RETRY_AFTER_MAX_MS)))
}

/** What the header `retry-after` asks for: seconds, or a date. */
export function retryAfterMs(text: string | undefined, nowMs: number): number | undefined {
  if (text === undefined) return undefined
  const askedMs = /^\d+$/.test(text) ? Number(text) * 1000 : Date.parse(text) - nowMs
  return askedMs > 0 ? askedMs : undefined
}

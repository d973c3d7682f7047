/** Retries with exponential backoff and jitter, honouring the retry-after time from the node. */
import { type Outcome, TidemarkError } from './errors.ts'
import { observeAbort, unobserveAbort } from '../runtime/abort.ts'
import type { Clock, Random, Timers } from '../runtime/runtime.ts'

export const BACKOFF_FIRST_MS = 50
/** Kept short because failover takes only seconds, and the backoff adds to the latency of waiting records. */
export const BACKOFF_MAX_MS = 500

export type RetryRuntime = { readonly clock: Clock; readonly timers: Timers; readonly random: Random }

/** `firstMs`, doubled `count` times, but at most `maxMs`. */
export function doubledMs(firstMs: number, count: number, maxMs: number): number {
  // The factor stays finite, because 0 times infinity is not a number.
  return Math.min(maxMs, firstMs * 2 ** Math.min(count, 50))
}

/**
 * The backoff before retry number `attempt` (starting at 1): a random 50% to 100% of a ceiling that doubles with each attempt.
 *
 * If the node requested a longer delay, returns 100% to 150% of that delay, so that rejected clients do not all retry at once.
 */
export function backoffMs(attempt: number, random: Random, retryAfterMs = 0, maxMs: number = BACKOFF_MAX_MS): number {
  const ceilingMs = doubledMs(BACKOFF_FIRST_MS, attempt - 1, maxMs)
  const jitteredMs = ceilingMs * (0.5 + random.float() / 2)
  return retryAfterMs > 0 ? Math.max(jitteredMs, retryAfterMs * (1 + random.float() / 2)) : jitteredMs
}

/** Resolves after `ms`; rejects with `CANCELLED` when `signal` aborts first. */
export function sleep(ms: number, timers: Timers, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve, reject) => {
    if (signal?.aborted) {
      reject(cancelled(signal))
      return
    }
    const observer = {
      onAbort: (): void => {
        timer.cancel()
        reject(cancelled(signal))
      },
    }
    const timer = timers.after(ms, () => {
      if (signal !== undefined) unobserveAbort(signal, observer)
      resolve()
    })
    if (signal !== undefined) observeAbort(signal, observer)
  })
}

export interface RetryOptions {
  readonly backoffMaxMs?: number | undefined
  /** Uses the ordinary backoff, for errors whose retry-after time is only an estimate. */
  readonly ignoresRetryAfter?: boolean
  /** Called after each retriable error. Return false to stop retrying. */
  readonly shouldRetry?: (error: TidemarkError) => boolean
}

/**
 * Repeats `attempt` until it succeeds. Throws its last error when that is not retriable, or when the next attempt would begin after
 * `deadlineMs` (monotonic). Throws `CANCELLED` when `signal` aborts.
 */
export async function withRetries<T>(
  runtime: RetryRuntime,
  deadlineMs: number,
  signal: AbortSignal | undefined,
  attempt: () => Promise<T>,
  { backoffMaxMs, ignoresRetryAfter, shouldRetry }: RetryOptions = {},
): Promise<T> {
  for (let count = 1; ; count++) {
    if (signal?.aborted) throw cancelled(signal)
    try {
      return await attempt()
    } catch (caught) {
      const error = TidemarkError.from(caught)
      const waitMs = backoffMs(count, runtime.random, ignoresRetryAfter ? 0 : error.retryAfterMs, backoffMaxMs)
      if (!error.retriable || shouldRetry?.(error) === false || runtime.clock.monotonic() + waitMs >= deadlineMs) throw error
      await sleep(waitMs, runtime.timers, signal)
      // Under load, the timer can fire after the deadline. Another attempt would time out at once and hide the real error.
      if (runtime.clock.monotonic() >= deadlineMs) throw error
    }
  }
}

/** Settles as `promise` does, but rejects with `CANCELLED` as soon as `signal` aborts. */
export function untilAborted<T>(promise: Promise<T>, signal: AbortSignal | undefined): Promise<T> {
  if (signal === undefined) return promise
  if (signal.aborted) {
    promise.catch(() => {})
    return Promise.reject(cancelled(signal))
  }
  return new Promise((resolve, reject) => {
    const observer = { onAbort: () => reject(cancelled(signal)) }
    observeAbort(signal, observer)
    promise.then(resolve, reject).finally(() => unobserveAbort(signal, observer))
  })
}

/** Resolves when `work` does, or after `ms` milliseconds. Rejects if `work` rejects before. */
export async function waitAtMost(timers: Timers, ms: number, work: Promise<unknown>): Promise<void> {
  const late = Promise.withResolvers<void>()
  const timer = timers.after(ms, late.resolve)
  try {
    await Promise.race([work, late.promise])
  } finally {
    timer.cancel()
  }
}

export function cancelled(signal: AbortSignal | undefined, outcome?: Outcome): TidemarkError {
  return new TidemarkError('CANCELLED', undefined, { cause: signal?.reason, outcome })
}

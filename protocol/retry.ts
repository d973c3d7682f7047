/** When to try again: exponential backoff with jitter, and not before the time that the node asks for. */
import { type Outcome, TidemarkError } from './errors.ts'
import type { Clock, Random, Timers } from '../runtime/runtime.ts'

export const BACKOFF_FIRST_MS = 50
/** Short, because a partition that has lost its leader has a new one within seconds, and records wait for it. */
export const BACKOFF_MAX_MS = 500

/** What retrying needs of the outside world. */
export type RetryRuntime = { readonly clock: Clock; readonly timers: Timers; readonly random: Random }

/**
 * How long to wait before retry number `attempt`, which counts from 1: between half and all of a time that doubles with each attempt.
 *
 * If the node asked for a longer time, wait that long and up to half as much again. Otherwise all the clients it refused would come back
 * together.
 */
export function backoffMs(attempt: number, random: Random, retryAfterMs = 0, maxMs: number = BACKOFF_MAX_MS): number {
  const ceilingMs = Math.min(maxMs, BACKOFF_FIRST_MS * 2 ** Math.min(attempt - 1, 20))
  const ownMs = ceilingMs * (0.5 + random.float() / 2)
  return retryAfterMs > 0 ? Math.max(ownMs, retryAfterMs * (1 + random.float() / 2)) : ownMs
}

/** Resolves after `ms`; rejects with `CANCELLED` when `signal` aborts first. */
export function pause(ms: number, timers: Timers, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve, reject) => {
    if (signal?.aborted) {
      reject(cancelled(signal))
      return
    }
    const abort = (): void => {
      timer.cancel()
      reject(cancelled(signal))
    }
    const timer = timers.after(ms, () => {
      signal?.removeEventListener('abort', abort)
      resolve()
    })
    signal?.addEventListener('abort', abort, { once: true })
  })
}

export interface RetryOptions {
  readonly backoffMaxMs?: number | undefined
  /** Asked after each retriable error. False: the error is final. */
  readonly mayRepeat?: () => boolean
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
  { backoffMaxMs, mayRepeat }: RetryOptions = {},
): Promise<T> {
  for (let count = 1; ; count++) {
    if (signal?.aborted) throw cancelled(signal)
    try {
      return await attempt()
    } catch (caught) {
      const error = TidemarkError.from(caught)
      const waitMs = backoffMs(count, runtime.random, error.retryAfterMs, backoffMaxMs)
      if (!error.retriable || mayRepeat?.() === false || runtime.clock.monotonic() + waitMs >= deadlineMs) throw error
      await pause(waitMs, runtime.timers, signal)
      // On a busy machine a pause ends late. An attempt that has no time left would only hide why the last one failed.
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
    const abort = (): void => reject(cancelled(signal))
    signal.addEventListener('abort', abort, { once: true })
    promise.then(resolve, reject).finally(() => signal.removeEventListener('abort', abort))
  })
}

/** Resolves when `work` does, or after `ms` milliseconds. Rejects if `work` rejects before. */
export async function atMost(timers: Timers, ms: number, work: Promise<unknown>): Promise<void> {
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

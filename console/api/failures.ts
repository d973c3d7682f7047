/** Classifies failed requests, and retries reads. */
import { CallError } from './call.ts'

/** The error codes that can occur after a change was applied. A 5xx number is the HTTP status from a proxy. */
const INDETERMINATE = /^(UNAVAILABLE|REQUEST_TIMED_OUT|SHUTTING_DOWN|INTERNAL|CANCELLED|NOT_ENOUGH_REPLICAS_AFTER_APPEND|5\d\d)$/

/** Whether a change that failed with this error may still have been applied. */
export function isIndeterminate(error: Error | undefined): boolean {
  if (!(error instanceof CallError)) return false
  return error.outcome === undefined ? INDETERMINATE.test(error.code) : error.outcome === 'indeterminate'
}

export function isDenied(error: unknown): boolean {
  return error instanceof CallError && (error.isForbidden || error.code === 'UNAUTHENTICATED')
}

export function isOutOfRange(error: unknown): boolean {
  return error instanceof CallError && error.code === 'OFFSET_OUT_OF_RANGE'
}

/** Whether the same request would fail again. */
export function isPermanent(error: unknown): boolean {
  return isDenied(error) || isOutOfRange(error) || (error instanceof CallError && /^(INVALID_|UNKNOWN_|UNSUPPORTED)/.test(error.code))
}

/**
 * Runs `read` with a signal that also aborts after `timeoutMs`. The timeout is needed because a stalled node keeps its connections open
 * without responding.
 */
export async function withTimeout<T>(timeoutMs: number, signal: AbortSignal, read: (signal: AbortSignal) => Promise<T>): Promise<T> {
  const timeout = new AbortController()
  const error = new CallError('REQUEST_TIMED_OUT', `The cluster did not respond within ${timeoutMs / 1000} s.`)
  // The timeout also rejects this promise, because a request that several callers share ignores the abort signal.
  const expired = Promise.withResolvers<never>()
  const timer = setTimeout(() => {
    expired.reject(error)
    timeout.abort(error)
  }, timeoutMs)
  try {
    return await Promise.race([read(AbortSignal.any([signal, timeout.signal])), expired.promise])
  } finally {
    clearTimeout(timer)
  }
}

/** The backoff after `failures` consecutive failures. */
export function backoffMs(failures: number): number {
  return Math.min(500 * 2 ** failures, 5000)
}

export function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms))
}

/** The timeout of a read request. It is longer than a long poll, and longer than the time a node spends on retries during a failover. */
export const READ_TIMEOUT_MS = 45_000

export interface Retries {
  readonly signal: AbortSignal
  /** Called with each error that is retried, and with undefined when the retries end in success or in a permanent error. */
  readonly onRetry: (error: Error | undefined) => void
}

/** Repeats `read` until it succeeds, fails permanently, or the signal aborts. */
export async function withRetries<T>(
  { signal, onRetry }: Retries,
  read: (signal: AbortSignal, isRetry: boolean) => Promise<T>,
): Promise<T> {
  for (let failures = 0; ; failures++) {
    try {
      const result = await withTimeout(READ_TIMEOUT_MS, signal, (limited) => read(limited, failures > 0))
      if (failures > 0) onRetry(undefined)
      return result
    } catch (error) {
      if (signal.aborted) throw error
      onRetry(isPermanent(error) ? undefined : (error as Error))
      if (isPermanent(error)) throw error
    }
    await sleep(backoffMs(failures))
  }
}

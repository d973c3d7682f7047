/** Gets tokens from the application's `auth.token` function. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Timers } from '../../runtime/runtime.ts'
import { type RetryRuntime, untilAborted } from '../../protocol/retry.ts'
import { thrownMessage } from '../../runtime/identity.ts'
import type { TokenCallback } from '../types.ts'

/**
 * The minimum time between two token refreshes. It prevents rapid polling of a callback that caches its token and returns the same one
 * until shortly before it expires.
 */
const REFRESH_MIN_MS = 1000

const CALLBACK_TIMEOUT_MS = 30_000

const CALLBACK = 'the auth.token function'

export interface FetchedToken {
  readonly token: string
  /**
   * The delay until the token is refreshed: half of the remaining lifetime for a JWT. Infinity for other tokens, which are replaced only
   * when a node rejects them.
   */
  readonly refreshInMs: number
}

export function isToken(token: unknown): token is string {
  return typeof token === 'string' && /^[!-~]+$/.test(token)
}

/**
 * Calls the application's token callback and computes when to refresh the token. Rejects with a retriable `UNAVAILABLE` if the callback
 * throws or times out, and with `USAGE` if its result is not a token.
 */
export async function fetchToken(callback: TokenCallback, { clock, timers }: RetryRuntime, signal: AbortSignal): Promise<FetchedToken> {
  const call = async (): Promise<unknown> => {
    try {
      return await callback()
    } catch (cause) {
      const reason = thrownMessage(cause)
      throw new TidemarkError('UNAVAILABLE', `${CALLBACK} failed: ${reason}`, { cause, outcome: 'failed' })
    }
  }
  const token = await awaitToken(untilAborted(call(), signal), timers, CALLBACK_TIMEOUT_MS)
  if (!isToken(token)) throw new TidemarkError('USAGE', `${CALLBACK} must return a non-empty ASCII string without spaces or line breaks`)
  return { token, refreshInMs: Math.max(REFRESH_MIN_MS, (expiryOf(token) - clock.now()) / 2) }
}

/** Settles as `pending` does, or rejects with `UNAVAILABLE` after `timeoutMs`. */
export async function awaitToken<T>(pending: Promise<T>, timers: Timers, timeoutMs: number): Promise<T> {
  const late = Promise.withResolvers<never>()
  const timer = timers.after(timeoutMs, () =>
    late.reject(new TidemarkError('UNAVAILABLE', `${CALLBACK} did not return in time`, { outcome: 'failed' })),
  )
  try {
    return await Promise.race([pending, late.promise])
  } finally {
    timer.cancel()
  }
}

/** True if the error was caused by the application's `auth.token` callback and not by a node. */
export function isTokenCallbackFailure({ message }: TidemarkError): boolean {
  return message.includes(CALLBACK)
}

/**
 * Returns the expiry time (`exp` claim) of a JWT in milliseconds since 1970. Returns infinity if the token is not a JWT or has no expiry.
 */
function expiryOf(token: string): number {
  try {
    const { exp } = JSON.parse(Buffer.from(token.split('.')[1] ?? '', 'base64url').toString('utf8')) as { readonly exp?: unknown }
    return typeof exp === 'number' ? exp * 1000 : Number.POSITIVE_INFINITY
  } catch {
    return Number.POSITIVE_INFINITY
  }
}

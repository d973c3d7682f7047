/**
 * The signing keys of an OIDC provider (JWKS). They are fetched again when they are old or when a token needs an unknown key. While the
 * provider is down, the last fetched keys stay in use for a limited time.
 */
import { createLocalJWKSet, type JSONWebKeySet, type JWTVerifyGetKey } from 'jose'
import { TidemarkError } from '../../protocol/errors.ts'
import { sleep } from '../../protocol/retry.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import { isSafeUrl } from '../config/setting-values.ts'

const RESPONSE_TIMEOUT_MS = 5000

/**
 * Cached keys older than this are fetched again. While the provider is reachable, this also limits how long a key that it has withdrawn is
 * still accepted.
 */
export const KEYS_FRESH_MS = 600_000

/** How long the last fetched keys are used while the provider is down. */
export const KEYS_USABLE_MS = 86_400_000

/**
 * Minimum time between two fetches of the keys. The limit is needed because any client can trigger a fetch by sending a token with an
 * unknown key id.
 */
export const FETCH_INTERVAL_MS = 1000

export type ProviderRuntime = Pick<Runtime, 'clock' | 'timers' | 'log'>

export class ProviderKeys {
  readonly #issuer: string
  readonly #runtime: ProviderRuntime
  /** The last fetched keys. `fetchedMs` and `#attemptedMs` are on the monotonic clock. */
  #cached: { readonly keys: JWTVerifyGetKey; readonly fetchedMs: number } | undefined
  #attemptedMs = Number.NEGATIVE_INFINITY
  #isDown = false
  #fetching: Promise<JWTVerifyGetKey> | undefined

  constructor(issuer: string, runtime: ProviderRuntime) {
    this.#issuer = issuer
    this.#runtime = runtime
  }

  /**
   * Returns the signing keys, and fetches them again if the cached ones are stale. Rejects with `UNAVAILABLE` if the provider is down and
   * the cached keys are missing or too old to use.
   */
  async current(): Promise<JWTVerifyGetKey> {
    const cached = this.#cached
    const ageMs = this.#runtime.clock.monotonic() - (cached?.fetchedMs ?? 0)
    if (cached === undefined || ageMs >= KEYS_USABLE_MS) return this.refresh()
    if (ageMs < KEYS_FRESH_MS) return cached.keys
    const refreshed = this.refresh().catch(() => cached.keys)
    // If the previous fetch failed, use the cached keys at once and refresh in the background, so that requests do not wait for another
    // timeout.
    return this.#isDown ? cached.keys : refreshed
  }

  /** Fetches the keys. Concurrent callers share one fetch. Rejects with `UNAVAILABLE` if the fetch fails. */
  refresh(): Promise<JWTVerifyGetKey> {
    this.#fetching ??= this.#fetch().finally(() => {
      this.#fetching = undefined
    })
    return this.#fetching
  }

  async #fetch(): Promise<JWTVerifyGetKey> {
    const { clock, timers, log } = this.#runtime
    const waitMs = this.#attemptedMs + FETCH_INTERVAL_MS - clock.monotonic()
    if (waitMs > 0) await sleep(waitMs, timers)
    this.#attemptedMs = clock.monotonic()
    try {
      const keys = createLocalJWKSet((await fetchJson(await discoverKeysUrl(this.#issuer))) as JSONWebKeySet)
      this.#cached = { keys, fetchedMs: clock.monotonic() }
      this.#isDown = false
      return keys
    } catch (cause) {
      const reason = (cause as Error).message
      if (!this.#isDown) log.warn('oidc.keys-unavailable', { issuer: this.#issuer, reason })
      this.#isDown = true
      const details = { cause, outcome: 'failed', retryAfterMs: FETCH_INTERVAL_MS } as const
      throw new TidemarkError('UNAVAILABLE', `cannot fetch the signing keys of the OIDC provider: ${reason}`, details)
    }
  }
}

async function discoverKeysUrl(issuer: string): Promise<string> {
  const where = `${issuer.replace(/\/$/, '')}/.well-known/openid-configuration`
  const described = (await fetchJson(where)) as { readonly issuer?: unknown; readonly jwks_uri?: unknown } | null
  if (described?.issuer !== issuer)
    throw new TidemarkError('UNAVAILABLE', `${where} describes another issuer, ${JSON.stringify(described?.issuer)}`)
  const url = URL.parse(String(described.jwks_uri))
  if (url === null || !isSafeUrl(url))
    throw new TidemarkError('UNAVAILABLE', `its jwks_uri ${JSON.stringify(described.jwks_uri)} is not an https URL`)
  return url.href
}

async function fetchJson(url: string): Promise<unknown> {
  const response = await fetch(url, { redirect: 'error', signal: AbortSignal.timeout(RESPONSE_TIMEOUT_MS) })
  if (response.ok) return response.json()
  await response.body?.cancel()
  throw new TidemarkError('UNAVAILABLE', `${url} returned status ${response.status}`)
}

/**
 * Authentication with OIDC tokens. Loaded when the first such token arrives.
 *
 * The issuer comes from the node's settings. A token cannot choose where keys are fetched from, or an algorithm outside `ALGORITHMS`.
 */
import { decodeProtectedHeader, errors, type JWTPayload, type JWTVerifyGetKey, jwtVerify } from 'jose'
import { TidemarkError } from '../../protocol/errors.ts'
import type { OidcSettings } from '../config/node-config.ts'
import type { Login } from './access-control.ts'
import { outdatedToken } from './outdated-token.ts'
import { ProviderKeys, type ProviderRuntime } from './provider-keys.ts'

/** Asymmetric algorithms only. With a shared key, any party that can verify a token could also forge one. */
const ALGORITHMS = ['RS256', 'RS384', 'RS512', 'PS256', 'PS384', 'PS512', 'ES256', 'ES384', 'ES512', 'EdDSA', 'Ed25519']

/**
 * How far the OIDC provider's clock may be ahead of the cluster's when the not-before claim (`nbf`) is checked. The expiry time is checked
 * without tolerance.
 */
const CLOCK_TOLERANCE_S = 30

const EXPIRED = 'the OIDC token has expired'

export class IdentityProvider {
  readonly #settings: OidcSettings
  readonly #now: () => number
  readonly #keys: ProviderKeys

  /** `now` returns milliseconds since the Unix epoch. */
  constructor(settings: OidcSettings, now: () => number, runtime: ProviderRuntime) {
    this.#settings = settings
    this.#now = now
    this.#keys = new ProviderKeys(settings.issuer, runtime)
  }

  /**
   * Verifies an OIDC token and returns its login. Rejects with `UNAUTHENTICATED` for an invalid token, or with `UNAVAILABLE` if the
   * provider is down and the token's signing key is not cached.
   */
  async check(token: string): Promise<Login> {
    const { audience, userClaim } = this.#settings
    const payload = await this.#verify(token).catch((error: unknown) => {
      throw refusalOf(error)
    })
    // Amazon Cognito access tokens have no `aud` claim, so their `client_id` is compared with the audience instead.
    const claim = payload.aud === undefined && payload.client_id !== undefined ? 'client_id' : 'aud'
    if (![payload[claim]].flat().includes(audience)) throw refused(`its ${claim} claim does not match auth.oidc_audience`)
    const user = payload[userClaim]
    if (typeof user !== 'string' || user === '') throw refused(`its ${userClaim} claim is not a user name`)
    const expiresMs = Number(payload.exp) * 1000
    if (expiresMs <= this.#now()) throw outdatedToken(EXPIRED)
    return { user, credential: undefined, expiresMs }
  }

  async #verify(token: string): Promise<JWTPayload> {
    try {
      return await this.#verifyWith(token, async (...header) => (await this.#keys.current())(...header))
    } catch (error) {
      // The provider may have rotated its keys. If the token has no key id, a new signing key shows up as a failed signature check.
      const mayBeNewKey =
        error instanceof errors.JWKSNoMatchingKey ||
        (error instanceof errors.JWSSignatureVerificationFailed && decodeProtectedHeader(token).kid === undefined)
      if (!mayBeNewKey) throw error
      return this.#verifyWith(token, await this.#keys.refresh())
    }
  }

  async #verifyWith(token: string, keys: JWTVerifyGetKey): Promise<JWTPayload> {
    const { issuer, userClaim } = this.#settings
    const options = {
      issuer,
      algorithms: ALGORITHMS,
      requiredClaims: ['exp', userClaim],
      clockTolerance: CLOCK_TOLERANCE_S,
      currentDate: new Date(this.#now()),
    }
    try {
      return (await jwtVerify(token, keys, options)).payload
    } catch (error) {
      if (!(error instanceof errors.JWKSMultipleMatchingKeys)) throw error
      for await (const key of error) {
        try {
          return (await jwtVerify(token, key, options)).payload
        } catch (failure) {
          if (!(failure instanceof errors.JWSSignatureVerificationFailed)) throw failure
        }
      }
      throw new errors.JWSSignatureVerificationFailed()
    }
  }
}

/** Converts a token verification failure to the error for the client. The message names the problem without quoting the token. */
function refusalOf(error: unknown): TidemarkError {
  if (TidemarkError.is(error)) return error
  if (error instanceof errors.JWTExpired) return outdatedToken(EXPIRED)
  if (error instanceof errors.JWTClaimValidationFailed) return refused(`its ${error.claim} claim is missing or not valid for this cluster`)
  if (error instanceof errors.JOSEError) return refused('it is not signed by the provider')
  // Any other error is a problem with the provider's key, for example an RSA key that is too short.
  return refused(`the provider's key is unusable: ${(error as Error).message}`)
}

function refused(reason: string): TidemarkError {
  return new TidemarkError('UNAUTHENTICATED', `the OIDC token is rejected: ${reason}`, { outcome: 'failed' })
}

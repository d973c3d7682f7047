/**
 * Verifies credentials: SCRAM exchanges, plaintext passwords and tokens.
 *
 * A client that authenticates with a password gets a short-lived session token. The token is signed (`session-token.ts`), so every node can
 * verify it without storing anything. Only a logout is stored.
 *
 * Failed attempts are rate-limited per IP address. Verifying a plaintext password takes milliseconds of CPU time, so verifications run one
 * at a time and do not slow down authenticated clients. Verified passwords are cached by digest.
 */
import { createHash, createHmac, timingSafeEqual } from 'node:crypto'
import { LRUCache } from 'lru-cache'
import { type AccessChange, type AccessEntry, accessKey } from '../../controller/metadata/access.ts'
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { revocationOf } from '../../controller/metadata/revoked-sessions.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { ITERATIONS_MIN, SALT_BYTES, SCRAM_MECHANISMS, type ScramMechanism, saltPassword } from '../../protocol/scram.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import { Semaphore } from '../../runtime/semaphore.ts'
import type { Login } from './access-control.ts'
import { secretOfKey } from './access-keys.ts'
import { isOutdatedToken, outdatedToken } from './outdated-token.ts'
import { isWrongPassword, ScramExchange, type Secrets, secretsOf, verifyPassword, wrongPassword } from './scram-exchange.ts'
import { parseSession, SESSION_PREFIX, type SessionKeys, signSession } from './session-token.ts'

/** Lifetime of a session token. */
export const SESSION_MS = 3_600_000

export const TOKEN_PREFIX = 'tmk_'

const NONCE_BYTES = 18

/** Length limit for session and API tokens, above the length of any token that the cluster issues. It does not apply to OIDC tokens. */
const TOKEN_LENGTH_MAX = 4096

/** Maximum number of queued password verifications. */
const CHECKS_MAX = 256

/** Maximum number of verified passwords in the cache. */
const VERIFIED_MAX = 10_000

/** An IP address may fail authentication this many times in a burst, and then once per `FAILURE_INTERVAL_MS`. */
const FAILURES_MAX = 20
const FAILURE_INTERVAL_MS = 1000
const ADDRESSES_MAX = 100_000

type TokenEntry = Extract<AccessEntry, { $case: 'token' }>

export interface StoredKey {
  readonly name: string
  readonly login: Login
  readonly secret: string
}

export interface LoginsParts {
  readonly image: () => MetadataImage
  readonly runtime: Pick<Runtime, 'clock' | 'random'>
  /** Cluster time, in milliseconds since the Unix epoch. */
  readonly now: () => number
  /** The first superuser, if its password is configured in `auth.admin_password_file`. */
  readonly builtin: { readonly user: string; readonly password: string } | undefined
  readonly sessionKeys: SessionKeys
  /** Whether a session token must be signed with the cluster secret. */
  readonly requiresClusterSignature: boolean
  /**
   * Reports a failed attempt. `user` is set only if that user exists. `reason` is for the operator and may reveal whether a user exists, so
   * it must not be sent to the client.
   */
  readonly refused: (host: string, user: string | undefined, reason: string) => void
}

export class Logins {
  readonly #parts: LoginsParts
  /** A random key from which stable decoy credentials for unknown users are derived. Also keys the digests in `#verified`. */
  readonly #decoyKey: Uint8Array
  readonly #builtin = new Map<ScramMechanism, Secrets>()
  readonly #checks = new Semaphore(1)
  #checkCount = 0
  /** API tokens and access keys, keyed by digest. Logins share the image's entry, which makes the revocation check an identity comparison. */
  readonly #tokens = new Map<string, TokenEntry>()
  /** Maps the digest of a verified user and password to the credential that it matched. */
  readonly #verified = new LRUCache<string, Secrets>({ max: VERIFIED_MAX })
  /**
   * The rate limit on failed authentication attempts. Maps each IP address to the monotonic time at which its failure count has decayed to
   * zero.
   */
  readonly #failures = new Map<string, number>()

  private constructor(parts: LoginsParts) {
    this.#parts = parts
    this.#decoyKey = parts.runtime.random.bytes(32)
    this.apply([...parts.image().access].map(([key, after]) => ({ key, before: undefined, after })))
  }

  static async open(parts: LoginsParts): Promise<Logins> {
    const logins = new Logins(parts)
    if (parts.builtin !== undefined) {
      const { user, password } = parts.builtin
      // The salt is deterministic, so that all nodes derive the same keys and accept each other's session tokens.
      const salt = createHash('sha256').update(`tidemark ${user}`).digest()
      for (const mechanism of SCRAM_MECHANISMS) {
        const salted = await saltPassword(mechanism, password, salt, ITERATIONS_MIN)
        logins.#builtin.set(mechanism, secretsOf(mechanism, salted, salt, ITERATIONS_MIN))
      }
    }
    return logins
  }

  apply(changes: readonly AccessChange[]): void {
    for (const { before, after } of changes) {
      if (before?.$case === 'token') this.#tokens.delete(Buffer.from(before.value.digest).toString('base64'))
      if (after?.$case === 'token') this.#tokens.set(Buffer.from(after.value.digest).toString('base64'), after)
    }
  }

  scram(mechanism: ScramMechanism): ScramExchange {
    return new ScramExchange(
      mechanism,
      (user) => this.#secretsOf(user, mechanism) ?? this.#decoySecrets(user, mechanism),
      () => Buffer.from(this.#parts.runtime.random.bytes(NONCE_BYTES)).toString('base64'),
    )
  }

  /** The login for a completed SCRAM exchange. */
  loginOf({ user }: ScramExchange, mechanism: ScramMechanism): Login {
    return { user, credential: this.#credentialOf(user, mechanism), expiresMs: undefined }
  }

  /**
   * Verifies a plaintext password and returns the login. Rejects with `UNAUTHENTICATED` for a wrong user name or password, or with `BUSY`
   * if too many verifications are queued.
   */
  async checkPassword(user: string, password: string): Promise<Login> {
    const mechanism = SCRAM_MECHANISMS.find((one) => this.#secretsOf(user, one) !== undefined) ?? SCRAM_MECHANISMS[0]
    const secrets = this.#secretsOf(user, mechanism)
    const digest = createHmac('sha256', this.#decoyKey).update(`${user}\0${password}`).digest('base64')
    const isCached = secrets !== undefined && isSameSecret(this.#verified.get(digest), secrets)
    if (!isCached) {
      const matches = await this.#check(mechanism, secrets ?? this.#decoySecrets(user, mechanism), password)
      if (!matches || secrets === undefined) throw wrongPassword()
      this.#verified.set(digest, secrets)
    }
    return { user, credential: this.#credentialOf(user, mechanism), expiresMs: undefined }
  }

  /**
   * Verifies a session token or an API token, and throws `UNAUTHENTICATED` if it is invalid. Returns undefined for any other kind of token.
   */
  checkToken(token: string): Login | undefined {
    if (token.length > TOKEN_LENGTH_MAX) return undefined
    if (token.startsWith(SESSION_PREFIX)) return this.#checkSession(token)
    return token.startsWith(TOKEN_PREFIX) ? this.#checkStored(token) : undefined
  }

  /** Looks up an access key, which may have expired. The id alone proves nothing: the caller must verify a signature with `secret`. */
  findAccessKey(accessKeyId: string): StoredKey | undefined {
    const stored = this.#tokens.get(digestOfToken(accessKeyId).toString('base64'))
    return (
      stored?.value.keySalt && {
        name: stored.value.name,
        login: tokenLogin(stored),
        secret: secretOfKey(accessKeyId, stored.value.keySalt),
      }
    )
  }

  /** Issues a session token for a login. Returns undefined if the user has no password. */
  sessionOf(login: Login): { readonly token: string; readonly expiresMs: number } | undefined {
    const { user, credential } = login
    const mechanism = credential?.$case === 'scram' ? (credential.value.mechanism as ScramMechanism) : SCRAM_MECHANISMS[0]
    const secrets = this.#secretsOf(user, mechanism)
    if (secrets === undefined) return undefined
    const expiresMs = this.#parts.now() + SESSION_MS
    return { token: signSession({ user, mechanism, expiresMs }, secrets.serverKey, this.#parts.sessionKeys), expiresMs }
  }

  /** Throws `BUSY` while the address is rate-limited after failed attempts. */
  checkRateLimit(host: string): void {
    const waitMs = (this.#failures.get(host) ?? 0) - FAILURES_MAX * FAILURE_INTERVAL_MS - this.#parts.runtime.clock.monotonic()
    if (waitMs > 0)
      throw new TidemarkError('BUSY', `too many failed authentication attempts from ${host}`, {
        retryAfterMs: Math.ceil(waitMs),
        outcome: 'failed',
      })
  }

  /** Records a failed attempt. `error` is the error that the client receives, and `user` is the name that it claimed. */
  failed(host: string, error: TidemarkError, user?: string): void {
    // An unknown user name is not logged, because it may be a password typed into the wrong field.
    const isUser = user !== undefined && SCRAM_MECHANISMS.some((mechanism) => this.#secretsOf(user, mechanism) !== undefined)
    if (user && isWrongPassword(error)) this.#parts.refused(host, isUser ? user : undefined, isUser ? 'wrong password' : 'no such user')
    else this.#parts.refused(host, isUser ? user : undefined, error.message)
    if (isOutdatedToken(error)) return
    const nowMs = this.#parts.runtime.clock.monotonic()
    if (this.#failures.size >= ADDRESSES_MAX) this.#failures.clear()
    this.#failures.set(host, Math.max(nowMs, this.#failures.get(host) ?? 0) + FAILURE_INTERVAL_MS)
  }

  async #check(mechanism: ScramMechanism, secrets: Secrets, password: string): Promise<boolean> {
    if (this.#checkCount >= CHECKS_MAX)
      throw new TidemarkError('BUSY', 'too many password verifications are queued', { retryAfterMs: 1000, outcome: 'failed' })
    this.#checkCount++
    await this.#checks.acquire()
    try {
      return await verifyPassword(mechanism, secrets, password)
    } finally {
      this.#checks.release()
      this.#checkCount--
    }
  }

  #checkSession(token: string): Login {
    const session = parseSession(token)
    const { user, mechanism } = session
    const secrets = this.#secretsOf(user, mechanism)
    if (secrets === undefined || !session.hasPasswordSignature(secrets.serverKey))
      throw new TidemarkError(
        'UNAUTHENTICATED',
        'the session token is invalid: the password was changed, or another cluster issued the token',
      )
    const nowMs = this.#parts.now()
    if (session.expiresMs <= nowMs) throw outdatedToken('the session has expired: log in again')
    if (this.#parts.image().access.has(accessKey(revocationOf(user, session.expiresMs))))
      throw outdatedToken('the session was logged out: log in again')
    if (this.#parts.requiresClusterSignature && !session.hasClusterSignature(this.#parts.sessionKeys))
      throw outdatedToken('the session token is not signed with the current key (after a restart or secret rotation): log in again')
    // Cap the login at `SESSION_MS`, whatever expiry the token claims.
    const expiresMs = Math.min(session.expiresMs, nowMs + SESSION_MS)
    return { user, credential: this.#credentialOf(user, mechanism), expiresMs, sessionExpiresMs: session.expiresMs }
  }

  #checkStored(token: string): Login {
    const digest = digestOfToken(token)
    const stored = this.#tokens.get(digest.toString('base64'))
    if (stored === undefined || stored.value.keySalt !== undefined)
      throw new TidemarkError('UNAUTHENTICATED', 'unknown token: it was revoked, or another cluster issued it')
    const { user, name, expiresMs } = stored.value
    if (expiresMs > 0 && expiresMs <= this.#parts.now())
      throw new TidemarkError('UNAUTHENTICATED', `the token ${name} of ${user} has expired`)
    return tokenLogin(stored)
  }

  #credentialOf(user: string, mechanism: ScramMechanism): AccessEntry | undefined {
    if (user === this.#parts.builtin?.user) return undefined
    return this.#parts.image().access.get(scramKey(user, mechanism))
  }

  #secretsOf(user: string, mechanism: ScramMechanism): Secrets | undefined {
    if (user === this.#parts.builtin?.user) return this.#builtin.get(mechanism)
    const entry = this.#parts.image().access.get(scramKey(user, mechanism))
    return entry?.$case === 'scram' ? entry.value : undefined
  }

  #decoySecrets(user: string, mechanism: ScramMechanism): Secrets {
    const derive = (label: string): Buffer =>
      createHmac(mechanism === 'SCRAM-SHA-256' ? 'sha256' : 'sha512', this.#decoyKey)
        .update(`${label}\0${user}`)
        .digest()
    return {
      iterations: ITERATIONS_MIN,
      salt: derive('salt').subarray(0, SALT_BYTES),
      storedKey: derive('stored'),
      serverKey: derive('server'),
    }
  }
}

export function digestOfToken(token: string): Buffer {
  return createHash('sha256').update(token).digest()
}

function tokenLogin(credential: TokenEntry): Login {
  return { user: credential.value.user, credential, expiresMs: credential.value.expiresMs || undefined }
}

function scramKey(user: string, mechanism: ScramMechanism): string {
  const empty = Buffer.alloc(0)
  return accessKey({ $case: 'scram', value: { user, mechanism, iterations: 0, salt: empty, storedKey: empty, serverKey: empty } })
}

function isSameSecret(known: Secrets | undefined, secrets: Secrets): boolean {
  return known !== undefined && timingSafeEqual(known.storedKey, secrets.storedKey)
}

/**
 * How users come in: by SCRAM, by a password that the node checks, or by a token.
 *
 * A client that authenticates with a password gets a short-lived token that every node accepts: it is signed (`session-token.ts`), so
 * nothing has to be stored.
 *
 * Wrong passwords are bounded by address, and checking them, which costs milliseconds, happens one at a time: those who are logged in do not
 * notice. A password that was right before is known by its digest and costs nothing.
 */
import { createHash, createHmac, timingSafeEqual } from 'node:crypto'
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { type AccessChange, type AccessEntry, accessKey } from '../../controller/metadata/access.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { AccessToken } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { ITERATIONS_MIN, SALT_BYTES, saltPassword, SCRAM_MECHANISMS, type ScramMechanism } from '../../protocol/scram.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import { Semaphore } from '../../runtime/semaphore.ts'
import type { Login } from './access-control.ts'
import { isOutdatedToken, outdatedToken } from './outdated-token.ts'
import { fitsPassword, isWrongPassword, ScramExchange, type Secrets, secretsOf, wrongPassword } from './scram-exchange.ts'
import { parseSession, SESSION_PREFIX, type SessionKeys, signSession } from './session-token.ts'

/** What a log-in with a password lasts for a client that shows its token from then on. */
export const SESSION_MS = 3_600_000

export const TOKEN_PREFIX = 'tmk_'

const NONCE_BYTES = 18

/** Longer than any token of ours; those of identity providers are not looked at here. */
const TOKEN_LENGTH_MAX = 4096

/** Passwords that wait to be checked. */
const CHECKS_MAX = 256

/** Passwords that were right. */
const KNOWN_MAX = 10_000

/** Wrong log-ins that an address may have at once; one more is forgiven each second. */
const FAILURES_MAX = 20
const FORGIVEN_EVERY_MS = 1000
const ADDRESSES_MAX = 100_000

export interface LoginsParts {
  readonly image: () => MetadataImage
  readonly runtime: Pick<Runtime, 'clock' | 'random'>
  /** In milliseconds since 1970, by the clocks of all nodes. */
  readonly now: () => number
  /** A user of the node's own settings: the first administrator. */
  readonly builtin: { readonly user: string; readonly password: string } | undefined
  readonly sessionKeys: SessionKeys
  /** False while other nodes may issue session tokens without a cluster signature that this node can verify. */
  readonly requiresClusterSignature: () => boolean
  /** Somebody was refused; `user`: if there is one of that name. `reason` is for the operator: the caller does not learn who exists. */
  readonly refused: (host: string, user: string | undefined, reason: string) => void
}

export class Logins {
  readonly #parts: LoginsParts
  /** Makes up secrets for users that do not exist, always the same ones. */
  readonly #inventing: Uint8Array
  readonly #builtin = new Map<ScramMechanism, Secrets>()
  readonly #checks = new Semaphore(1)
  #checkCount = 0
  /** The cluster's tokens by their digest. */
  readonly #tokens = new Map<string, AccessToken>()
  /** Digests of passwords that were right, with the credential they were right for. */
  readonly #known = new Map<string, Secrets>()
  /** When the failures of an address are forgiven, on the monotonic clock. */
  readonly #failures = new Map<string, number>()

  private constructor(parts: LoginsParts) {
    this.#parts = parts
    this.#inventing = parts.runtime.random.bytes(32)
    this.apply([...parts.image().access].map(([key, after]) => ({ key, before: undefined, after })))
  }

  static async open(parts: LoginsParts): Promise<Logins> {
    const logins = new Logins(parts)
    if (parts.builtin !== undefined) {
      const { user, password } = parts.builtin
      // Every node makes the same secrets of the same password, so that each knows the sessions of the others.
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
      if (after?.$case === 'token') this.#tokens.set(Buffer.from(after.value.digest).toString('base64'), after.value)
    }
  }

  scram(mechanism: ScramMechanism): ScramExchange {
    return new ScramExchange(
      mechanism,
      (user) => this.#secretsOf(user, mechanism) ?? this.#invent(user, mechanism),
      () => Buffer.from(this.#parts.runtime.random.bytes(NONCE_BYTES)).toString('base64'),
    )
  }

  /** The log-in that an exchange has proven. */
  loginOf({ user }: ScramExchange, mechanism: ScramMechanism): Login {
    return { user, credential: this.#credentialOf(user, mechanism), expiresMs: undefined }
  }

  /** Rejects with `UNAUTHENTICATED`, and with `BUSY` when too many passwords wait to be checked. */
  async checkPassword(user: string, password: string): Promise<Login> {
    const mechanism = SCRAM_MECHANISMS.find((one) => this.#secretsOf(user, one) !== undefined) ?? SCRAM_MECHANISMS[0]
    const secrets = this.#secretsOf(user, mechanism)
    const digest = createHmac('sha256', this.#inventing).update(`${user}\0${password}`).digest('base64')
    const isKnown = secrets !== undefined && isSameSecret(this.#known.get(digest), secrets)
    if (!isKnown) {
      const fits = await this.#check(mechanism, secrets ?? this.#invent(user, mechanism), password)
      if (!fits || secrets === undefined) throw wrongPassword()
      if (this.#known.size >= KNOWN_MAX) this.#known.clear()
      this.#known.set(digest, secrets)
    }
    return { user, credential: this.#credentialOf(user, mechanism), expiresMs: undefined }
  }

  /** A token of the cluster, or of a log-in before. Undefined: it is neither. Throws `UNAUTHENTICATED`. */
  checkToken(token: string): Login | undefined {
    if (token.length > TOKEN_LENGTH_MAX) return undefined
    if (token.startsWith(SESSION_PREFIX)) return this.#checkSession(token)
    return token.startsWith(TOKEN_PREFIX) ? this.#checkStored(token) : undefined
  }

  /** A token that stands for the log-in for an hour. Undefined: it was not made by a password. */
  sessionOf(login: Login): { readonly token: string; readonly expiresMs: number } | undefined {
    const { user, credential } = login
    const mechanism = credential?.$case === 'scram' ? (credential.value.mechanism as ScramMechanism) : SCRAM_MECHANISMS[0]
    const secrets = this.#secretsOf(user, mechanism)
    if (secrets === undefined) return undefined
    const expiresMs = this.#parts.now() + SESSION_MS
    return { token: signSession({ user, mechanism, expiresMs }, secrets.serverKey, this.#parts.sessionKeys), expiresMs }
  }

  /** Throws `BUSY` while an address has failed too often. */
  checkPatience(host: string): void {
    const waitMs = (this.#failures.get(host) ?? 0) - FAILURES_MAX * FORGIVEN_EVERY_MS - this.#parts.runtime.clock.monotonic()
    if (waitMs > 0)
      throw new TidemarkError('BUSY', `too many log-ins from ${host} were wrong`, { retryAfterMs: Math.ceil(waitMs), outcome: 'failed' })
  }

  /** `why`: what the caller was told. `user`: what it calls itself. */
  failed(host: string, why: TidemarkError, user?: string): void {
    // What is no user may be a password in the wrong place.
    const isUser = user !== undefined && SCRAM_MECHANISMS.some((mechanism) => this.#secretsOf(user, mechanism) !== undefined)
    if (user && isWrongPassword(why)) this.#parts.refused(host, isUser ? user : undefined, isUser ? 'wrong password' : 'no such user')
    else this.#parts.refused(host, isUser ? user : undefined, why.message)
    if (isOutdatedToken(why)) return
    const nowMs = this.#parts.runtime.clock.monotonic()
    if (this.#failures.size >= ADDRESSES_MAX) this.#failures.clear()
    this.#failures.set(host, Math.max(nowMs, this.#failures.get(host) ?? 0) + FORGIVEN_EVERY_MS)
  }

  async #check(mechanism: ScramMechanism, secrets: Secrets, password: string): Promise<boolean> {
    if (this.#checkCount >= CHECKS_MAX)
      throw new TidemarkError('BUSY', 'too many passwords wait to be checked', { retryAfterMs: 1000, outcome: 'failed' })
    this.#checkCount++
    await this.#checks.acquire()
    try {
      return await fitsPassword(mechanism, secrets, password)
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
      throw new TidemarkError('UNAUTHENTICATED', 'the log-in is not known: the password was changed, or another cluster gave it')
    const nowMs = this.#parts.now()
    if (session.expiresMs <= nowMs) throw outdatedToken('the log-in is over: log in again')
    if (this.#parts.requiresClusterSignature() && !session.hasClusterSignature(this.#parts.sessionKeys))
      throw outdatedToken(
        'the session token is not signed with the current key (after an upgrade, restart or secret rotation): log in again',
      )
    // Bounds streams that were opened while the cluster signature was not required.
    const expiresMs = Math.min(session.expiresMs, nowMs + SESSION_MS)
    return { user, credential: this.#credentialOf(user, mechanism), expiresMs }
  }

  #checkStored(token: string): Login {
    const digest = digestOfToken(token)
    const stored = this.#tokens.get(digest.toString('base64'))
    if (stored === undefined) throw new TidemarkError('UNAUTHENTICATED', 'no such token: it was taken away, or another cluster gave it')
    const { user, name, expiresMs } = stored
    if (expiresMs > 0 && expiresMs <= this.#parts.now())
      throw new TidemarkError('UNAUTHENTICATED', `the token ${name} of ${user} has expired`)
    return { user, credential: { $case: 'token', value: stored }, expiresMs: expiresMs || undefined }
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

  #invent(user: string, mechanism: ScramMechanism): Secrets {
    const make = (what: string): Buffer =>
      createHmac(mechanism === 'SCRAM-SHA-256' ? 'sha256' : 'sha512', this.#inventing)
        .update(`${what}\0${user}`)
        .digest()
    return { iterations: ITERATIONS_MIN, salt: make('salt').subarray(0, SALT_BYTES), storedKey: make('stored'), serverKey: make('server') }
  }
}

export function digestOfToken(token: string): Buffer {
  return createHash('sha256').update(token).digest()
}

function scramKey(user: string, mechanism: ScramMechanism): string {
  const nothing = Buffer.alloc(0)
  return accessKey({ $case: 'scram', value: { user, mechanism, iterations: 0, salt: nothing, storedKey: nothing, serverKey: nothing } })
}

function isSameSecret(known: Secrets | undefined, secrets: Secrets): boolean {
  return known !== undefined && timingSafeEqual(known.storedKey, secrets.storedKey)
}

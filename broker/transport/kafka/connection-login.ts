/**
 * The authentication state of a Kafka connection, by SASL or by client certificate.
 *
 * Unless anonymous access is allowed, the client must authenticate within the handshake timeout. The connection is closed when its password
 * is changed or its token expires or is revoked, unless the client has re-authenticated by then.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Timer } from '../../../runtime/runtime.ts'
import { type Access, hostOf } from '../../access/access.ts'
import type { Login } from '../../access/access-control.ts'
import type { Guard } from '../../access/guard.ts'
import type { Broker } from '../../broker.ts'
import { startHandshakeTimer } from '../handshake-timer.ts'
import { beginSasl, mechanismsFor, type SaslMechanism } from './sasl.ts'

/**
 * The longest interval between two checks of a credential's expiry. One long timer would not do: timers overflow after a few weeks, and the
 * cluster time may be corrected.
 */
const EXPIRY_CHECK_MAX_MS = 3_600_000

/** The SaslHandshake version whose clients continue with raw SASL tokens instead of SaslAuthenticate requests. */
const RAW_TOKEN_VERSION = 0

export interface LoginWatcher {
  /** The client has authenticated or re-authenticated, and has these permissions from now on. */
  authenticated(access: Access): void
  /** The credential is no longer valid, or authentication timed out. The connection must be closed. */
  ended(error: TidemarkError): void
}

export interface SaslResponse {
  readonly serverMessage: string
  /** Milliseconds until the client must re-authenticate. Infinity if it never has to. */
  readonly lifetimeMs: number
}

export class ConnectionLogin {
  /** The SASL mechanisms offered to the client. Empty if authentication is disabled. */
  readonly mechanisms: readonly string[]
  readonly #guard: Guard | undefined
  readonly #broker: Broker
  readonly #peer: string
  readonly #watcher: LoginWatcher
  #login: Login | undefined
  #mechanism: SaslMechanism | undefined
  #expectsRawToken = false
  #failure: TidemarkError | undefined
  #unwatch: (() => void) | undefined
  #timer: Timer | undefined
  #isClosed = false

  constructor(broker: Broker, peer: string, watcher: LoginWatcher) {
    const { guard } = broker
    this.#guard = guard
    this.#broker = broker
    this.#peer = peer
    this.#watcher = watcher
    this.mechanisms = guard === undefined ? [] : mechanismsFor(guard.isPrivate(peer))
    const certificateLogin = guard?.certificateLogin(peer)
    if (certificateLogin !== undefined) this.#setLogin(certificateLogin)
    else if (this.needsAuthentication) this.#awaitLogin(broker.config.limits.handshakeTimeoutMs)
  }

  /** Whether the client must authenticate before it can do anything else. */
  get needsAuthentication(): boolean {
    return this.#guard !== undefined && this.#login === undefined && !this.#guard.control.allowsAnonymous
  }

  /** Whether the next frame is a raw SASL token, without a request header. */
  get expectsRawToken(): boolean {
    return this.#expectsRawToken
  }

  /** The error with which authentication has failed, if it has. The connection then sends its response and closes. */
  get failure(): TidemarkError | undefined {
    return this.#failure
  }

  /** Starts a SASL exchange. Returns false if the mechanism is not offered. */
  selectMechanism(mechanism: string, handshakeVersion: number): boolean {
    if (this.#guard === undefined || !this.mechanisms.includes(mechanism)) {
      this.#failure = new TidemarkError('UNSUPPORTED', 'the client requested a SASL mechanism that is not enabled')
      return false
    }
    this.#mechanism = beginSasl(mechanism, this.#guard)
    this.#expectsRawToken = handshakeVersion === RAW_TOKEN_VERSION
    return true
  }

  /**
   * Processes one SASL message. Returns undefined if no mechanism was selected. Rejects with `UNAUTHENTICATED`, or with `BUSY` if the
   * client may retry later.
   */
  async authenticate(message: string): Promise<SaslResponse | undefined> {
    const [guard, mechanism] = [this.#guard, this.#mechanism]
    if (guard === undefined || mechanism === undefined) {
      this.#failure = new TidemarkError('UNAUTHENTICATED', 'the client sent SaslAuthenticate before SaslHandshake')
      return undefined
    }
    const host = hostOf(this.#peer)
    guard.logins.checkRateLimit(host)
    try {
      const { serverMessage, login } = await mechanism.evaluate(message)
      if (login === undefined) return { serverMessage, lifetimeMs: Number.POSITIVE_INFINITY }
      this.#mechanism = undefined
      this.#expectsRawToken = false
      this.#setLogin(login)
      return { serverMessage, lifetimeMs: guard.control.remainingMs(login) }
    } catch (error) {
      const failure = TidemarkError.from(error)
      if (failure.code === 'UNAUTHENTICATED') {
        guard.logins.failed(host, failure, mechanism.user)
        this.#failure = failure
      }
      throw failure
    }
  }

  close(): void {
    this.#isClosed = true
    this.#stopWatching()
  }

  #stopWatching(): void {
    this.#unwatch?.()
    this.#timer?.cancel()
  }

  #setLogin(login: Login): void {
    // The client may have disconnected while its password was being verified.
    if (this.#isClosed) return
    const guard = this.#guard as Guard
    this.#stopWatching()
    this.#login = login
    this.#unwatch = guard.control.watch(login, () => this.#checkValidity(login))
    this.#watcher.authenticated(guard.accessFor(login, this.#peer))
    this.#checkValidity(login)
  }

  #checkValidity(login: Login): void {
    const { control } = this.#guard as Guard
    this.#timer?.cancel()
    const end = control.loginError(login)
    if (end !== undefined) this.#watcher.ended(end)
    else if (login.expiresMs !== undefined)
      this.#timer = this.#broker.runtime.timers.after(Math.min(control.remainingMs(login), EXPIRY_CHECK_MAX_MS), () =>
        this.#checkValidity(login),
      )
  }

  #awaitLogin(timeoutMs: number): void {
    this.#timer = startHandshakeTimer(this.#broker.runtime.timers, timeoutMs, () => {
      if (this.needsAuthentication)
        this.#watcher.ended(new TidemarkError('UNAUTHENTICATED', `the client did not authenticate within ${timeoutMs / 1000} s`))
    })
  }
}

/**
 * Holds the bearer token that a client sends with every call. The token is either fixed, or obtained with a password or from a callback and
 * renewed before it expires.
 *
 * A token is valid on every node of the cluster, regardless of which node issued it.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { SCRAM_MECHANISMS, type ScramMechanism } from '../../protocol/scram.ts'
import type { AuthenticateResponse } from '../../protocol/gen/tidemark/v1/access.ts'
import type { RetryRuntime } from '../../protocol/retry.ts'
import { authenticateWithScram, type PasswordCredentials } from './scram.ts'
import { awaitToken, fetchToken } from './token-callback.ts'
import type { Connection } from '../transport/transport.ts'
import type { AuthOptions, TokenCallback } from '../types.ts'

/** Delay before a failed renewal is retried. The old token is still valid meanwhile. */
const RENEW_RETRY_MS = 10_000

/** Timeout of one step of the SCRAM exchange. */
const STEP_TIMEOUT_MS = 10_000

export class Session {
  readonly #runtime: RetryRuntime
  /** The source of new tokens. Undefined for a fixed token. */
  readonly #login: PasswordCredentials | TokenCallback | undefined
  readonly #closed = new AbortController()
  #authorization: string | undefined
  /** When to renew the token, on the monotonic clock. */
  #renewMs = Number.POSITIVE_INFINITY
  #inFlight: Promise<void> | undefined
  /** The SCRAM mechanisms to try. After a successful authentication, this holds only the mechanism that worked. */
  #mechanisms: readonly ScramMechanism[] = SCRAM_MECHANISMS
  /** Connections to nodes that do not authenticate clients. */
  readonly #withoutAuthentication = new WeakSet<Connection>()

  constructor(runtime: RetryRuntime, auth: AuthOptions) {
    this.#runtime = runtime
    if (!('token' in auth)) this.#login = auth
    else if (typeof auth.token === 'function') this.#login = auth.token
    else this.#authorization = `Bearer ${auth.token}`
  }

  /** The current value of the `authorization` header. Undefined until a token has been obtained. */
  get authorization(): string | undefined {
    return this.#authorization
  }

  get canRenew(): boolean {
    return this.#login !== undefined
  }

  /** Authenticates if there is no token yet and the node may require one. Rejects with `UNAUTHENTICATED`. */
  async ready(connection: Connection, timeoutMs: number): Promise<void> {
    while (this.#authorization === undefined && !this.#withoutAuthentication.has(connection))
      await this.#authenticate(connection, timeoutMs)
    this.renewWhenDue(connection)
  }

  /** Starts a renewal in the background if one is due. Cheap enough to call on every request. */
  renewWhenDue(connection: Connection): void {
    const nowMs = this.#runtime.clock.monotonic()
    if (nowMs < this.#renewMs) return
    this.#renewMs = nowMs + RENEW_RETRY_MS
    this.#authenticate(connection, STEP_TIMEOUT_MS).catch(() => {})
  }

  /** Handles a node's rejection of the `presented` token. Resolves once a different token is available, or rejects with `rejection`. */
  async handleRejection(presented: string | undefined, rejection: TidemarkError, connection: Connection, timeoutMs: number): Promise<void> {
    if (this.#authorization !== presented) return
    if (this.#login === undefined) throw rejection
    this.#withoutAuthentication.delete(connection)
    await this.#authenticate(connection, timeoutMs)
    if (this.#authorization === presented) throw rejection
  }

  close(): void {
    this.#closed.abort()
  }

  /** Obtains a new token from the callback or through SCRAM. Concurrent callers share one attempt. */
  #authenticate(connection: Connection, timeoutMs: number): Promise<void> {
    const login = this.#login
    const stepMs = Math.min(timeoutMs, STEP_TIMEOUT_MS)
    this.#inFlight ??= (typeof login === 'function' ? this.#fetchToken(login) : this.#exchange(connection, stepMs)).finally(() => {
      this.#inFlight = undefined
    })
    // Only the wait times out. A slow token callback keeps running, so that a retry of the request can use its token.
    return typeof login === 'function' ? awaitToken(this.#inFlight, this.#runtime.timers, timeoutMs) : this.#inFlight
  }

  async #fetchToken(callback: TokenCallback): Promise<void> {
    const { token, refreshInMs } = await fetchToken(callback, this.#runtime, this.#closed.signal)
    this.#authorization = `Bearer ${token}`
    this.#renewMs = this.#runtime.clock.monotonic() + refreshInMs
  }

  async #exchange(connection: Connection, timeoutMs: number): Promise<void> {
    const login = this.#login as PasswordCredentials
    const options = { timeoutMs, signal: this.#closed.signal }
    let rejection: unknown
    for (const mechanism of this.#mechanisms) {
      try {
        const response = await authenticateWithScram(mechanism, login, this.#runtime.random, (step) =>
          connection.call('authenticate', step, options),
        )
        this.#storeToken(connection, response)
        if (response.token !== '') this.#mechanisms = [mechanism]
        return
      } catch (caught) {
        const error = TidemarkError.from(caught)
        if (error.code !== 'UNAUTHENTICATED') throw error
        rejection ??= error
      }
    }
    this.#mechanisms = SCRAM_MECHANISMS
    throw rejection
  }

  #storeToken(connection: Connection, { token, lastsMs }: AuthenticateResponse): void {
    if (token === '') {
      this.#withoutAuthentication.add(connection)
      return
    }
    this.#authorization = `Bearer ${token}`
    this.#renewMs = this.#runtime.clock.monotonic() + lastsMs / 2
  }
}

/**
 * What a client shows of itself with every call: a token that the user gave, or one that it gets for a password or from a callback
 * and renews in time.
 *
 * Every node of the cluster knows the token, whichever has given it out.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { SCRAM_MECHANISMS, type ScramMechanism } from '../../protocol/scram.ts'
import type { AuthenticateResponse } from '../../protocol/gen/tidemark/v1/access.ts'
import type { RetryRuntime } from '../../protocol/retry.ts'
import { logInByScram, type PasswordLogIn } from './scram.ts'
import { awaitToken, fetchToken } from './token-callback.ts'
import type { Connection } from '../transport/transport.ts'
import type { AuthOptions, TokenCallback } from '../types.ts'

/** After a renewal that failed, while the old token still counts. */
const RENEW_AGAIN_MS = 10_000

/** How long one step of a log-in may take. */
const STEP_MAX_MS = 10_000

export class Session {
  readonly #runtime: RetryRuntime
  /** The source of new tokens. Undefined for a fixed token. */
  readonly #login: PasswordLogIn | TokenCallback | undefined
  readonly #closed = new AbortController()
  #authorization: string | undefined
  /** Monotonic. */
  #renewMs = Number.POSITIVE_INFINITY
  #underWay: Promise<void> | undefined
  /** The one for which the user has a password. */
  #mechanisms: readonly ScramMechanism[] = SCRAM_MECHANISMS
  /** Nodes that do not ask who calls. */
  readonly #open = new WeakSet<Connection>()

  constructor(runtime: RetryRuntime, auth: AuthOptions) {
    this.#runtime = runtime
    if (!('token' in auth)) this.#login = auth
    else if (typeof auth.token === 'function') this.#login = auth.token
    else this.#authorization = `Bearer ${auth.token}`
  }

  /** What to show now. Undefined: nothing, as far as is known. */
  get authorization(): string | undefined {
    return this.#authorization
  }

  get canRenew(): boolean {
    return this.#login !== undefined
  }

  /** Logs in when that is needed at this node. Rejects with `UNAUTHENTICATED`. */
  async ready(connection: Connection, timeoutMs: number): Promise<void> {
    while (this.#authorization === undefined && !this.#open.has(connection)) await this.#logIn(connection, timeoutMs)
    this.renewWhenDue(connection)
  }

  /** Gets a new token while the present one still counts. Costs nothing as long as it is young. */
  renewWhenDue(connection: Connection): void {
    const nowMs = this.#runtime.clock.monotonic()
    if (nowMs < this.#renewMs) return
    this.#renewMs = nowMs + RENEW_AGAIN_MS
    this.#logIn(connection, STEP_MAX_MS).catch(() => {})
  }

  /** A node does not take what was shown. Resolves when there is something else to show, and rejects with `refusal` when there is not. */
  async refused(shown: string | undefined, refusal: TidemarkError, connection: Connection, timeoutMs: number): Promise<void> {
    if (this.#authorization !== shown) return
    if (this.#login === undefined) throw refusal
    this.#open.delete(connection)
    await this.#logIn(connection, timeoutMs)
    if (this.#authorization === shown) throw refusal
  }

  close(): void {
    this.#closed.abort()
  }

  /** Everybody who needs a token at the same time waits for the same log-in. */
  #logIn(connection: Connection, timeoutMs: number): Promise<void> {
    const login = this.#login
    const stepMs = Math.min(timeoutMs, STEP_MAX_MS)
    this.#underWay ??= (typeof login === 'function' ? this.#fetchToken(login) : this.#exchange(connection, stepMs)).finally(() => {
      this.#underWay = undefined
    })
    // A slow callback outlasts the request that started it, so that the retry finds its token.
    return typeof login === 'function' ? awaitToken(this.#underWay, this.#runtime.timers, timeoutMs) : this.#underWay
  }

  async #fetchToken(callback: TokenCallback): Promise<void> {
    const { token, refreshInMs } = await fetchToken(callback, this.#runtime, this.#closed.signal)
    this.#authorization = `Bearer ${token}`
    this.#renewMs = this.#runtime.clock.monotonic() + refreshInMs
  }

  async #exchange(connection: Connection, timeoutMs: number): Promise<void> {
    const login = this.#login as PasswordLogIn
    const options = { timeoutMs, signal: this.#closed.signal }
    let refusal: unknown
    for (const mechanism of this.#mechanisms) {
      try {
        const answer = await logInByScram(mechanism, login, this.#runtime.random, (step) => connection.call('authenticate', step, options))
        this.#learn(connection, answer)
        if (answer.token !== '') this.#mechanisms = [mechanism]
        return
      } catch (caught) {
        const error = TidemarkError.from(caught)
        // A node of a version that knows no users.
        if (error.code === 'UNSUPPORTED') {
          this.#open.add(connection)
          return
        }
        if (error.code !== 'UNAUTHENTICATED') throw error
        refusal ??= error
      }
    }
    this.#mechanisms = SCRAM_MECHANISMS
    throw refusal
  }

  #learn(connection: Connection, { token, lastsMs }: AuthenticateResponse): void {
    if (token === '') {
      this.#open.add(connection)
      return
    }
    this.#authorization = `Bearer ${token}`
    this.#renewMs = this.#runtime.clock.monotonic() + lastsMs / 2
  }
}

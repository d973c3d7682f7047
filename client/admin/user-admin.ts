/** Administration of users: their passwords and tokens. */
import { TidemarkError } from '../../protocol/errors.ts'
import { parseTime, type Time } from '../../protocol/times.ts'
import { Attempts, change } from './changes.ts'
import type { ClusterClient } from '../cluster-client.ts'

export interface UserCall {
  readonly signal?: AbortSignal
}

/** A token of a user, without its secret. */
export interface TokenInfo {
  readonly name: string
  /** Milliseconds since 1970. */
  readonly createdMs: number
  /** Milliseconds since 1970. Undefined: never. */
  readonly expiresMs: number | undefined
}

/** A user, without any secret. */
export interface UserInfo {
  readonly user: string
  /** The mechanisms for which the user has a password, such as `SCRAM-SHA-256`. */
  readonly passwords: readonly string[]
  readonly tokens: readonly TokenInfo[]
  /** How many rules name the user. */
  readonly ruleCount: number
}

/** Administration of users, with their passwords and tokens: `tidemark.admin.users`. */
export class UserAdmin {
  readonly #client: ClusterClient

  constructor(client: ClusterClient) {
    this.#client = client
  }

  /** Lists everybody who has a password, a token or a rule, sorted by name. */
  async list(options: UserCall = {}): Promise<UserInfo[]> {
    const { users } = await this.#client.call('describeUsers', { users: [] }, options)
    return users.map(({ user, passwords, tokens, ruleCount }) => ({
      user,
      passwords: passwords.map(({ mechanism }) => mechanism),
      tokens: tokens.map(({ name, createdMs, expiresMs }) => ({ name, createdMs, expiresMs: expiresMs || undefined })),
      ruleCount,
    }))
  }

  /**
   * Sets the password of a user, who need not exist before. It is salted here, for both mechanisms that Kafka's clients know: no node ever
   * sees it. Whoever has logged in with the old one is out.
   */
  async setPassword(user: string, password: string, options: UserCall = {}): Promise<void> {
    if (password === '') throw new TidemarkError('UNACCEPTABLE_CREDENTIAL', 'the password is empty')
    const { saltForAll } = await import('../auth/password-salting.ts')
    const set = await saltForAll(user, password, this.#client.runtime.random)
    const attempts = new Attempts(options)
    const { users } = await change(this.#client, attempts, () => this.#client.call('alterPasswords', { set, removed: [] }, attempts))
    attempts.throwIf(users[0]?.error)
  }

  /** Removes a user with its passwords, tokens and rules. Throws `UNKNOWN_USER`. */
  async delete(user: string, options: UserCall = {}): Promise<void> {
    const attempts = new Attempts(options)
    const { users } = await change(this.#client, attempts, () => this.#client.call('removeUsers', { users: [user] }, attempts))
    if (!attempts.mayExplain(users[0]?.error, 'UNKNOWN_USER')) attempts.throwIf(users[0]?.error)
  }

  /** Makes a token, with which a program logs in as the user. Nobody can ask for it again. `expires`: default never. */
  async createToken(user: string, name: string, options: UserCall & { readonly expires?: Time } = {}): Promise<string> {
    const expiresMs = options.expires === undefined ? 0 : parseTime(options.expires, this.#client.runtime.clock.now())
    const attempts = new Attempts(options)
    return (await change(this.#client, attempts, () => this.#client.call('createToken', { user, name, expiresMs }, attempts))).token
  }

  /** Removes a token. Whoever has logged in with it is out. Throws `UNKNOWN_USER` when the user has none of that name. */
  async deleteToken(user: string, name: string, options: UserCall = {}): Promise<void> {
    const attempts = new Attempts(options)
    try {
      await change(this.#client, attempts, () => this.#client.call('removeToken', { user, name }, attempts))
    } catch (error) {
      const isGone = TidemarkError.is(error) && error.code === 'UNKNOWN_USER' && attempts.count > 1
      if (!isGone) throw error
    }
  }
}

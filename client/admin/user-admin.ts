/** Administration of users: their passwords and tokens. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { ErrorDetail } from '../../protocol/gen/tidemark/v1/errors.ts'
import { existingUserError } from '../../protocol/scram.ts'
import { parseTime, type Time } from '../../protocol/text/times.ts'
import { change } from './changes.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { checkNames } from '../arguments.ts'
import { checkCall, checkKnown } from '../known-options.ts'

export interface UserCall {
  readonly signal?: AbortSignal
}

/** A token of a user, without its secret. */
export interface TokenInfo {
  readonly name: string
  /** When the token was created, in milliseconds since the Unix epoch. */
  readonly createdMs: number
  /** When the token expires, in milliseconds since the Unix epoch. Undefined if the token does not expire. */
  readonly expiresMs: number | undefined
  /** Present if this is an access key instead of a bearer token. */
  readonly isAccessKey?: true
}

/** A new access key. It can be passed to an AWS SDK as `credentials`. */
export interface AccessKey {
  /** The name under which the key is listed and revoked. */
  readonly name: string
  readonly accessKeyId: string
  readonly secretAccessKey: string
}

/** A user, without any secret. */
export interface UserInfo {
  readonly user: string
  /** The mechanisms for which the user has a password, such as `SCRAM-SHA-256`. */
  readonly passwords: readonly string[]
  readonly tokens: readonly TokenInfo[]
  /** The number of ACLs for the user. */
  readonly ruleCount: number
}

/** Administration of users, with their passwords and tokens: `tidemark.admin.users`. */
export class UserAdmin {
  readonly #client: ClusterClient

  constructor(client: ClusterClient) {
    this.#client = client
  }

  /** Lists all users that have a password, a token or an ACL, sorted by name. */
  async list(options: UserCall = {}): Promise<UserInfo[]> {
    checkCall(options, 'users.list')
    const { users } = await this.#client.call('describeUsers', { users: [] }, options)
    return users.map(({ user, passwords, tokens, ruleCount }) => ({
      user,
      passwords: passwords.map(({ mechanism }) => mechanism),
      tokens: tokens.map(({ name, createdMs, expiresMs, isAccessKey }) => ({
        name,
        createdMs,
        expiresMs: expiresMs || undefined,
        ...(isAccessKey && { isAccessKey }),
      })),
      ruleCount,
    }))
  }

  /**
   * Sets the password of a user, creating the user if necessary. The client derives the SCRAM-SHA-256 and SCRAM-SHA-512 credentials, so
   * this call does not send the password. Sessions that use the old password end. With `ifAbsent`, throws `UNACCEPTABLE_CREDENTIAL` instead
   * of replacing a password.
   */
  async setPassword(user: string, password: string, options: UserCall & { readonly ifAbsent?: boolean } = {}): Promise<void> {
    checkNames({ user, password })
    checkKnown(options, { ifAbsent: true, signal: true }, 'users.setPassword')
    const { ifAbsent = false, signal } = options
    if (password === '') throw new TidemarkError('UNACCEPTABLE_CREDENTIAL', 'the password is empty')
    // A node of version 0.4.0 ignores `ifAbsent`.
    if (ifAbsent && (await this.#client.call('describeUsers', { users: [user] }, { signal })).users[0]?.passwords.length)
      throw existingUserError(user)
    const { saltForAll } = await import('../auth/password-salting.ts')
    const set = await saltForAll(user, password, this.#client.runtime.random)
    await change(this.#client, 'alterPasswords', { set, removed: [], ifAbsent }, { signal, errorOf })
  }

  /** Deletes a user with its passwords, tokens, ACLs and quotas. Throws `UNKNOWN_USER`. */
  async delete(user: string, options: UserCall = {}): Promise<void> {
    checkCall(options, 'users.delete', { user })
    await change(this.#client, 'removeUsers', { users: [user] }, { signal: options.signal, errorOf, notFound: 'UNKNOWN_USER' })
  }

  /** Creates a token that authenticates as the user. The token cannot be retrieved again. Without `expires`, it does not expire. */
  async createToken(user: string, name: string, options: UserCall & { readonly expires?: Time } = {}): Promise<string> {
    checkNames({ user, name })
    checkKnown(options, { expires: true, signal: true }, 'users.createToken')
    const expiresMs = options.expires === undefined ? 0 : parseTime(options.expires, this.#client.runtime.clock.now())
    return (await change(this.#client, 'createToken', { user, name, expiresMs }, { signal: options.signal })).token
  }

  /**
   * Creates an access key, with which SQS clients authenticate as the user. The key cannot be retrieved again. Without `expires`, it does
   * not expire. The default `name` is random.
   */
  async createAccessKey(user: string, options: UserCall & { readonly name?: string; readonly expires?: Time } = {}): Promise<AccessKey> {
    checkNames({ user })
    checkKnown(options, { name: true, expires: true, signal: true }, 'users.createAccessKey')
    const { clock, random } = this.#client.runtime
    const { name = `sqs-${Buffer.from(random.bytes(6)).toString('hex')}`, expires, signal } = options
    const expiresMs = expires === undefined ? 0 : parseTime(expires, clock.now())
    return { name, ...(await change(this.#client, 'createAccessKey', { user, name, expiresMs }, { signal })) }
  }

  /** Revokes a token or an access key. Clients that use it lose access. Throws `UNKNOWN_USER` if the user has no token with that name. */
  async deleteToken(user: string, name: string, options: UserCall = {}): Promise<void> {
    checkCall(options, 'users.deleteToken', { user, name })
    await change(this.#client, 'removeToken', { user, name }, { signal: options.signal, notFound: 'UNKNOWN_USER' })
  }
}

function errorOf({ users }: { readonly users: readonly { readonly error: ErrorDetail | undefined }[] }): ErrorDetail | undefined {
  return users[0]?.error
}

/** The operations on users, passwords and tokens. The cluster stores only digests, which are not sufficient to authenticate. */
import {
  type AccessRecord,
  type AccessToken,
  checkPasswordsKept,
  type ScramCredential,
  usersWithCredentials,
} from '../../../controller/metadata/access.ts'
import { isRevocation } from '../../../controller/metadata/revoked-sessions.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type * as messages from '../../../protocol/gen/tidemark/v1/access.ts'
import type { Internal } from '../../../protocol/grpc/entry-errors.ts'
import { ITERATIONS_MAX, ITERATIONS_MIN, isScramMechanism } from '../../../protocol/scram.ts'
import { checkCount } from '../../limits/request-checks.ts'
import type { NodeServices } from '../../membership/services.ts'
import { CLUSTER_NAME } from '../access.ts'
import { newAccessKey, secretOfKey } from '../access-keys.ts'
import { lookAlikeProblem } from '../acl-validation.ts'
import { digestOfToken, TOKEN_PREFIX } from '../logins.ts'
import type { RequestContext } from '../request-context.ts'
import { secretsOf } from '../scram-exchange.ts'
import { storeEntries } from './store-entries.ts'

export type UsersDeps = Pick<
  NodeServices,
  'catchUp' | 'checkServing' | 'config' | 'controller' | 'runtime' | 'stateMemory' | 'time' | 'view'
>

export const USERS_PER_REQUEST_MAX = 1000

const NAME_LENGTH_MAX = 256
const SALT_BYTES_MAX = 256
const TOKEN_BYTES = 32

type UserResults = Internal<messages.AlterPasswordsResponse>

/** Sets and removes passwords. Returns one result per user, in order of first appearance. A user with an error is left unchanged. */
export async function alterPasswords(
  context: RequestContext,
  broker: UsersDeps,
  { set, removed, ifAbsent }: Internal<messages.AlterPasswordsRequest>,
): Promise<UserResults> {
  broker.checkServing()
  context.access.check('alter', 'cluster', CLUSTER_NAME)
  checkCount('passwords', set.length + removed.length, USERS_PER_REQUEST_MAX)
  await broker.catchUp.sync()
  const changes = [
    ...removed.map((one) => ({ ...one, isRemoved: true as const })),
    ...set.map((one) => ({ ...one, isRemoved: false as const })),
  ]
  const users = new Map<string, { error: TidemarkError | undefined; records: AccessRecord[]; mechanisms: Set<string> }>()
  for (const change of changes) {
    const { user, mechanism } = change
    const entry = users.get(user) ?? { error: undefined, records: [], mechanisms: new Set<string>() }
    users.set(user, entry)
    try {
      if (entry.mechanisms.has(mechanism))
        throw new TidemarkError('INVALID_REQUEST', `the ${mechanism} password of ${user} appears more than once in the request`)
      entry.mechanisms.add(mechanism)
      const refusal = configuredAdminError(broker, user, 'change the password of')
      if (refusal !== undefined) throw refusal
      if (!change.isRemoved) checkUserName(broker, user)
      entry.records.push(change.isRemoved ? removalOf(broker, change) : passwordRecord(change))
    } catch (error) {
      entry.error ??= TidemarkError.from(error)
    }
  }
  if (ifAbsent) for (const entry of users.values()) entry.error ??= existingPasswordError(broker, entry.records)
  const records = [...users.values()].flatMap((entry) => (entry.error === undefined ? entry.records : []))
  // The controller checks again, because another node may be creating the same user.
  await storeEntries(context, broker, records, ifAbsent ? { keepsPasswords: true } : {})
  return { users: [...users].map(([user, { error }]) => ({ user, error })) }
}

/** Deletes users with their passwords, tokens, ACLs and quotas. Returns one result per user, in order. */
export async function removeUsers(
  context: RequestContext,
  broker: UsersDeps,
  { users }: messages.RemoveUsersRequest,
): Promise<UserResults> {
  broker.checkServing()
  context.access.check('alter', 'cluster', CLUSTER_NAME)
  checkCount('users', users.length, USERS_PER_REQUEST_MAX)
  await broker.catchUp.sync()
  const known = describeAll(broker)
  const results = users.map((user) => ({
    user,
    error: configuredAdminError(broker, user, 'delete') ?? (known.has(user) ? undefined : unknownUser(user)),
  }))
  const removedUsers = results.filter(({ error }) => error === undefined).map(({ user }) => user)
  if (removedUsers.length > 0) await broker.controller.send('alterAccess', { records: [], removedUsers }, context)
  return { users: results }
}

/** Describes the given users in request order, or all users by name if none is given. A user exists while it has a credential or an ACL. */
export async function describeUsers(
  context: RequestContext,
  broker: UsersDeps,
  { users }: messages.DescribeUsersRequest,
): Promise<Internal<messages.DescribeUsersResponse>> {
  broker.checkServing()
  context.access.check('describe', 'cluster', CLUSTER_NAME)
  await broker.catchUp.sync()
  const known = describeAll(broker)
  if (users.length === 0) return { users: [...known.values()].sort((a, b) => (a.user < b.user ? -1 : 1)) }
  return { users: users.map((user) => known.get(user) ?? { ...emptyUser(user), error: unknownUser(user) }) }
}

/** Creates a token and returns it. Only its digest is stored. */
export async function createToken(
  context: RequestContext,
  broker: UsersDeps,
  request: messages.CreateTokenRequest,
): Promise<{ token: string }> {
  const token = `${TOKEN_PREFIX}${Buffer.from(broker.runtime.random.bytes(TOKEN_BYTES)).toString('base64url')}`
  await storeToken(context, broker, request, { digest: digestOfToken(token) })
  return { token }
}

/** Creates an access key and returns it. It is stored as a token, with neither its id nor its secret. */
export async function createAccessKey(
  context: RequestContext,
  broker: UsersDeps,
  request: messages.CreateTokenRequest,
): Promise<messages.CreateAccessKeyResponse> {
  const { accessKeyId, keySalt } = newAccessKey(broker.runtime.random)
  await storeToken(context, broker, request, { digest: digestOfToken(accessKeyId), keySalt })
  return { accessKeyId, secretAccessKey: secretOfKey(accessKeyId, keySalt) }
}

async function storeToken(
  context: RequestContext,
  broker: UsersDeps,
  { user, name, expiresMs }: messages.CreateTokenRequest,
  verifier: Pick<AccessToken, 'digest' | 'keySalt'>,
): Promise<void> {
  broker.checkServing()
  context.access.check('alter', 'cluster', CLUSTER_NAME)
  checkUserName(broker, user)
  checkName('token', name)
  const nowMs = broker.time.atMost()
  if (expiresMs > 0 && expiresMs <= nowMs)
    throw unacceptable(`the expiry time ${new Date(expiresMs).toISOString()} of the token is in the past`)
  await broker.catchUp.sync()
  const entries = [...broker.view.image.access.values()]
  const isTaken = entries.some(({ $case, value }) => $case === 'token' && value.user === user && value.name === name)
  if (isTaken) throw unacceptable(`${user} already has a token named ${JSON.stringify(name)}: delete it first, or choose another name`)
  const value = { user, name, ...verifier, createdMs: nowMs, expiresMs }
  await storeEntries(context, broker, [{ entry: { $case: 'token', value }, removed: false }])
}

/** Revokes a user's API token or access key. Rejects with `UNKNOWN_USER` if the user has no token with that name. */
export async function removeToken(context: RequestContext, broker: UsersDeps, { user, name }: messages.RemoveTokenRequest): Promise<void> {
  broker.checkServing()
  context.access.check('alter', 'cluster', CLUSTER_NAME)
  await broker.catchUp.sync()
  const entry = [...broker.view.image.access.values()].find(
    ({ $case, value }) => $case === 'token' && value.user === user && value.name === name,
  )
  if (entry === undefined || isRevocation(entry)) throw new TidemarkError('UNKNOWN_USER', `${user} has no token ${JSON.stringify(name)}`)
  await broker.controller.send('alterAccess', { records: [{ entry, removed: true }], removedUsers: [] }, context)
}

function describeAll(broker: UsersDeps): Map<string, ExistingUser> {
  const users = new Map<string, ExistingUser>()
  const entryOf = (user: string): ExistingUser => users.getOrInsertComputed(user, emptyUser)
  for (const entry of broker.view.image.access.values()) {
    const { $case, value } = entry
    if ($case === 'scram') entryOf(value.user).passwords.push({ mechanism: value.mechanism, iterations: value.iterations })
    else if ($case === 'acl' && value.principal !== 'User:*') entryOf(value.principal.replace(/^User:/, '')).ruleCount++
    else if ($case === 'token' && !isRevocation(entry)) {
      const { name, createdMs, expiresMs, keySalt } = value
      entryOf(value.user).tokens.push({ name, createdMs, expiresMs, isAccessKey: keySalt !== undefined })
    }
  }
  return users
}

type ExistingUser = messages.UserDescription & { error: undefined }

function emptyUser(user: string): ExistingUser {
  return { user, error: undefined, passwords: [], tokens: [], ruleCount: 0 }
}

function existingPasswordError({ view }: UsersDeps, records: readonly AccessRecord[]): TidemarkError | undefined {
  try {
    checkPasswordsKept(view.image, records)
    return undefined
  } catch (error) {
    return TidemarkError.from(error)
  }
}

function removalOf(broker: UsersDeps, { user, mechanism }: messages.PasswordRemoval): AccessRecord {
  if (!isScramMechanism(mechanism)) throw unknownMechanism(mechanism)
  const entry = [...broker.view.image.access.values()].find(
    ({ $case, value }) => $case === 'scram' && value.user === user && value.mechanism === mechanism,
  )
  if (entry === undefined) throw new TidemarkError('UNKNOWN_USER', `${user} has no password for ${mechanism}`)
  return { entry, removed: true }
}

function passwordRecord({ user, mechanism, iterations, salt, saltedPassword }: messages.SaltedPassword): AccessRecord {
  if (!isScramMechanism(mechanism)) throw unknownMechanism(mechanism)
  if (iterations < ITERATIONS_MIN || iterations > ITERATIONS_MAX)
    throw unacceptable(`the iteration count must be between ${ITERATIONS_MIN} and ${ITERATIONS_MAX}, got ${iterations}`)
  const expectedBytes = mechanism === 'SCRAM-SHA-256' ? 32 : 64
  if (saltedPassword.length !== expectedBytes)
    throw unacceptable(`a salted password for ${mechanism} must have ${expectedBytes} bytes, got ${saltedPassword.length}`)
  if (salt.length === 0 || salt.length > SALT_BYTES_MAX)
    throw unacceptable(`the salt must have 1 to ${SALT_BYTES_MAX} bytes, got ${salt.length}`)
  const value: ScramCredential = { user, mechanism, ...secretsOf(mechanism, saltedPassword, salt, iterations) }
  return { entry: { $case: 'scram', value }, removed: false }
}

/** The password in `auth.admin_password_file` takes precedence over a stored one, so it would keep working after the change. */
export function configuredAdminError({ config: { auth } }: UsersDeps, user: string, change: string): TidemarkError | undefined {
  if (auth.adminPasswordFile === '' || user !== auth.admins[0]) return undefined
  return unacceptable(
    `cannot ${change} ${user}: its password comes from ${auth.adminPasswordFile} (auth.admin_password_file). Change that file or remove the setting on every node, and restart them`,
  )
}

/** A user who already has a misleading name can still rotate its credentials. */
function checkUserName({ view }: UsersDeps, user: string): void {
  checkName('user', user)
  const problem = lookAlikeProblem(user)
  if (problem !== undefined && !usersWithCredentials(view.image).has(user))
    throw unacceptable(`the user name ${JSON.stringify(user)} ${problem}`)
}

/** Validates a user name or token name. Throws `UNACCEPTABLE_CREDENTIAL` if it is invalid. */
function checkName(kind: string, name: string): void {
  const problem =
    name === ''
      ? 'is empty'
      : name.length > NAME_LENGTH_MAX
        ? `has ${name.length} characters, at most ${NAME_LENGTH_MAX} are allowed`
        : name === '*'
          ? 'must not be the wildcard *'
          : /\p{Cc}/u.test(name) || !name.isWellFormed()
            ? 'contains control characters or invalid Unicode'
            : undefined
  if (problem !== undefined) throw unacceptable(`the name of the ${kind} ${problem}`)
}

export function unknownUser(user: string): TidemarkError {
  return new TidemarkError('UNKNOWN_USER', `user ${JSON.stringify(user.slice(0, NAME_LENGTH_MAX))} does not exist`)
}

function unknownMechanism(name: string): TidemarkError {
  return new TidemarkError('UNSUPPORTED', `unsupported mechanism ${JSON.stringify(name.slice(0, 80))}: use SCRAM-SHA-256 or SCRAM-SHA-512`)
}

function unacceptable(problem: string): TidemarkError {
  return new TidemarkError('UNACCEPTABLE_CREDENTIAL', problem)
}

/** The operations that list, set and delete quotas. `broker/access/quotas.ts` enforces them. */
import { type AccessEntry, usersWithCredentials } from '../../../controller/metadata/access.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type * as messages from '../../../protocol/gen/tidemark/v1/quotas.ts'
import type { Internal } from '../../../protocol/grpc/entry-errors.ts'
import { checkCount } from '../../limits/request-checks.ts'
import type { NodeServices } from '../../membership/services.ts'
import { CLUSTER_NAME } from '../access.ts'
import { lookAlikeProblem } from '../acl-validation.ts'
import { QUOTA_KEYS, quotaKey } from '../quotas.ts'
import type { RequestContext } from '../request-context.ts'
import { storeEntries } from './store-entries.ts'

export type QuotasDeps = Pick<NodeServices, 'catchUp' | 'checkServing' | 'controller' | 'stateMemory' | 'view'>

export const QUOTAS_PER_REQUEST_MAX = 1000

const NAME_LENGTH_MAX = 1024

/**
 * Identifies a quota by user, client id or both. An undefined field means that the quota is not specific to a user, or to a client id. An
 * empty string selects the default quota for users, or for client ids.
 */
export type QuotaSubject = Pick<messages.QuotaDescription, 'user' | 'clientId'>
export type QuotaChange = Internal<messages.AlterQuota>

/** Lists the quotas that match `filter`, sorted by user and client id. An undefined field matches any quota. */
export async function describeQuotas(
  context: RequestContext,
  broker: QuotasDeps,
  filter: QuotaSubject,
): Promise<messages.DescribeQuotasResponse> {
  broker.checkServing()
  context.access.check('describe-configs', 'cluster', CLUSTER_NAME)
  await broker.catchUp.sync()
  const quotas = [...broker.view.image.access.values()]
    .flatMap(({ $case, value }) => ($case === 'quota' ? [value] : []))
    .filter(({ user, clientId }) => (filter.user ?? user) === user && (filter.clientId ?? clientId) === clientId)
  return { quotas: quotas.sort((a, b) => (sortKey(a) < sortKey(b) ? -1 : 1)) }
}

/**
 * Sets and removes quota limits, and returns one result per change in request order. If two concurrent requests change different limits of
 * one quota, one update may be lost.
 */
export async function alterQuotas(
  context: RequestContext,
  broker: QuotasDeps,
  { quotas, validateOnly }: Internal<messages.AlterQuotasRequest>,
): Promise<Internal<messages.AlterQuotasResponse>> {
  broker.checkServing()
  context.access.check('alter-configs', 'cluster', CLUSTER_NAME)
  checkCount('quotas', quotas.length, QUOTAS_PER_REQUEST_MAX)
  await broker.catchUp.sync()
  const named = new Set<string>()
  const outcomes = quotas.map((change) => {
    try {
      const key = quotaKey(change.user, change.clientId)
      checkChange(change)
      if (!broker.view.image.access.has(key)) checkNewUser(broker, change)
      if (named.has(key)) throw new TidemarkError('INVALID_REQUEST', 'the same quota appears more than once in the request')
      named.add(key)
      return { error: undefined, record: recordOf(broker.view.image.access.get(key), change) }
    } catch (error) {
      return { error: TidemarkError.from(error), record: undefined }
    }
  })
  const records = outcomes.flatMap(({ record }) => (record === undefined ? [] : [record]))
  if (!validateOnly) await storeEntries(context, broker, records)
  return { quotas: outcomes.map(({ error }) => ({ error })) }
}

/** The metadata record for a change, or undefined if there is nothing to write. */
function recordOf(
  existing: AccessEntry | undefined,
  { user, clientId, set, reset }: QuotaChange,
): { entry: AccessEntry; removed: boolean } | undefined {
  const before = existing?.$case === 'quota' ? existing.value.limits : {}
  const limits = Object.fromEntries(Object.entries({ ...before, ...set }).filter(([key]) => !reset.includes(key)))
  const removed = Object.keys(limits).length === 0
  return removed && existing === undefined ? undefined : { entry: { $case: 'quota', value: { user, clientId, limits } }, removed }
}

/** Validates the names, keys and values of a quota change. Throws `INVALID_REQUEST` if any is invalid. */
function checkChange({ user, clientId, set, reset }: QuotaChange): void {
  const invalid = (problem: string): TidemarkError => new TidemarkError('INVALID_REQUEST', problem)
  if (user === undefined && clientId === undefined) throw invalid('a quota must specify a user, a client id, or both')
  for (const name of [user, clientId]) {
    if (name !== undefined && (name.length > NAME_LENGTH_MAX || /\p{Cc}/u.test(name) || !name.isWellFormed()))
      throw invalid(`a user name or client id must be valid Unicode of at most ${NAME_LENGTH_MAX} characters, without control characters`)
  }
  for (const key of [...Object.keys(set), ...reset]) {
    if (!(QUOTA_KEYS as readonly string[]).includes(key))
      throw invalid(`unknown quota key ${JSON.stringify(key.slice(0, 80))}; supported keys are ${QUOTA_KEYS.join(' and ')}`)
  }
  for (const [key, value] of Object.entries(set)) {
    if (!Number.isSafeInteger(value) || value < 1) throw invalid(`${key} must be a positive integer in bytes per second, got ${value}`)
    if (reset.includes(key)) throw invalid(`${key} cannot be set and removed in the same change`)
  }
}

function checkNewUser({ view }: QuotasDeps, { user = '' }: QuotaChange): void {
  const problem = lookAlikeProblem(user)
  if (problem !== undefined && !usersWithCredentials(view.image).has(user))
    throw new TidemarkError('INVALID_REQUEST', `the user name ${JSON.stringify(user)} ${problem}`)
}

function sortKey({ user, clientId }: QuotaSubject): string {
  return JSON.stringify([user ?? '', user !== undefined, clientId ?? '', clientId !== undefined])
}

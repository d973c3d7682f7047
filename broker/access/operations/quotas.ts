/** Quotas of users and clients: to list, to set and to take away. What they do is in `broker/access/quotas.ts`. */
import type { AccessEntry } from '../../../controller/metadata/access.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { CLUSTER_NAME } from '../access.ts'
import type { Broker } from '../../broker.ts'
import { QUOTA_KEYS, quotaKey } from '../quotas.ts'
import { checkCount } from '../../records/operations/logs.ts'
import type { RequestContext } from '../request-context.ts'

export const QUOTAS_PER_REQUEST_MAX = 1000

const NAME_LENGTH_MAX = 1024

/** Whom a quota is for. Undefined: any user or client; empty: each that has no quota of its own. One of the two is given. */
export interface QuotaSubject {
  readonly user: string | undefined
  readonly clientId: string | undefined
}

export interface QuotaDescription extends QuotaSubject {
  /** Bytes a second, by the names of `QUOTA_KEYS`. */
  readonly limits: Readonly<Record<string, number>>
}

export interface QuotaChange extends QuotaSubject {
  readonly set: Readonly<Record<string, number>>
  /** Limits that are taken away. */
  readonly reset: readonly string[]
}

export interface QuotaResult {
  readonly error: TidemarkError | undefined
}

/** The quotas that name the user and the client, by user and client. Undefined: it does not matter. */
export async function describeQuotas(context: RequestContext, broker: Broker, wanted: QuotaSubject): Promise<QuotaDescription[]> {
  broker.checkServing()
  context.access.check('describe-configs', 'cluster', CLUSTER_NAME)
  await broker.catchUp.present()
  return [...broker.view.image.access.values()]
    .flatMap(({ $case, value }): QuotaDescription[] =>
      $case === 'quota' ? [{ user: value.user, clientId: value.clientId, limits: value.limits }] : [],
    )
    .filter(({ user, clientId }) => (wanted.user ?? user) === user && (wanted.clientId ?? clientId) === clientId)
    .sort((a, b) => (sortKey(a) < sortKey(b) ? -1 : 1))
}

/** One result per change, in order. Of two changes at the same moment to different limits of one quota, one may be lost. */
export async function alterQuotas(
  context: RequestContext,
  broker: Broker,
  { changes, validateOnly }: { readonly changes: readonly QuotaChange[]; readonly validateOnly: boolean },
): Promise<QuotaResult[]> {
  broker.checkServing()
  context.access.check('alter-configs', 'cluster', CLUSTER_NAME)
  checkCount('quotas', changes.length, QUOTAS_PER_REQUEST_MAX)
  await broker.catchUp.present()
  const named = new Set<string>()
  const outcomes = changes.map((change) => {
    try {
      const key = quotaKey(change.user, change.clientId)
      checkChange(change)
      if (named.has(key)) throw new TidemarkError('INVALID_REQUEST', 'a quota stands more than once in the request')
      named.add(key)
      return { error: undefined, record: recordOf(broker.view.image.access.get(key), change) }
    } catch (error) {
      return { error: TidemarkError.from(error), record: undefined }
    }
  })
  const records = outcomes.flatMap(({ record }) => (record === undefined ? [] : [record]))
  if (records.length > 0 && !validateOnly) await broker.controller.ask('alterAccess', { records, removedUsers: [] }, context)
  return outcomes.map(({ error }) => ({ error }))
}

/** What the change comes to; undefined: to nothing. */
function recordOf(
  present: AccessEntry | undefined,
  { user, clientId, set, reset }: QuotaChange,
): { entry: AccessEntry; removed: boolean } | undefined {
  const before = present?.$case === 'quota' ? present.value.limits : {}
  const limits = Object.fromEntries(Object.entries({ ...before, ...set }).filter(([key]) => !reset.includes(key)))
  const removed = Object.keys(limits).length === 0
  return removed && present === undefined ? undefined : { entry: { $case: 'quota', value: { user, clientId, limits } }, removed }
}

/** Throws `INVALID_REQUEST`. */
function checkChange({ user, clientId, set, reset }: QuotaChange): void {
  const wrong = (problem: string): TidemarkError => new TidemarkError('INVALID_REQUEST', problem)
  if (user === undefined && clientId === undefined) throw wrong('a quota names a user, a client, or both')
  for (const name of [user, clientId]) {
    if (name !== undefined && (name.length > NAME_LENGTH_MAX || /\p{Cc}/u.test(name) || !name.isWellFormed()))
      throw wrong('the name of a user or a client is too long, or has characters that no name has')
  }
  for (const key of [...Object.keys(set), ...reset]) {
    if (!(QUOTA_KEYS as readonly string[]).includes(key))
      throw wrong(`there is no limit ${JSON.stringify(key.slice(0, 80))}, only ${QUOTA_KEYS.join(' and ')}`)
  }
  for (const [key, value] of Object.entries(set)) {
    if (!Number.isSafeInteger(value) || value < 1) throw wrong(`${key} is ${value}: it is a whole number of bytes a second, 1 or more`)
    if (reset.includes(key)) throw wrong(`${key} is set and taken away at once`)
  }
}

function sortKey({ user, clientId }: QuotaSubject): string {
  return JSON.stringify([user ?? '', user !== undefined, clientId ?? '', clientId !== undefined])
}

/** Credentials, tokens, ACLs and quotas in the cluster metadata. Pure. */
import { TidemarkError } from '../../protocol/errors.ts'
import { AccessRecord, type MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { existingUserError, SCRAM_MECHANISMS } from '../../protocol/scram.ts'
import type { RequestOf } from '../requests/requests.ts'
import type { AccessChange, AccessEntry } from './access-entry.ts'
import { targetOwnerMarks } from './dead-letter-targets.ts'
import type { Decision } from './decision.ts'
import type { MetadataImage } from './image.ts'
import { checkKnownNames } from './lookup.ts'
import { markOwners } from './owners.ts'
import { routeRecord } from './routes.ts'
import { webhookRecord } from './webhooks.ts'
import { mirrorRecord } from './mirror-state.ts'
import { topologyRecord } from './topology.ts'

export { AccessRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
export type { AccessToken, Acl, Quota, ScramCredential } from '../../protocol/gen/tidemark/v1/metadata.ts'
export type { AccessChange, AccessEntry } from './access-entry.ts'

/** Maximum total number of credentials, tokens, ACLs and quotas. Every node keeps them all in memory. */
export const ACCESS_ENTRIES_MAX = 200_000

/** Returns the entry's unique key. */
export function accessKey({ $case, value }: AccessEntry): string {
  switch ($case) {
    case 'scram':
      return passwordKey(value.user, value.mechanism)
    case 'token':
      return JSON.stringify([$case, value.user, value.name])
    case 'quota':
      return JSON.stringify([$case, value.user ?? null, value.clientId ?? null])
    case 'acl': {
      const { principal, host, operation, resourceType, resourceName, prefixed, denied } = value
      return JSON.stringify([$case, principal, host, operation, resourceType, resourceName, prefixed, denied])
    }
  }
}

export function isSameEntry(one: AccessEntry | undefined, other: AccessEntry | undefined): boolean {
  if (one === other) return true
  if (one === undefined || other === undefined) return false
  const [bytes, others] = [one, other].map((entry) => AccessRecord.encode({ entry, removed: false }).finish())
  return Buffer.compare(bytes as Uint8Array, others as Uint8Array) === 0
}

/** Sets and removes credentials, tokens, ACLs and quotas atomically. Throws `LIMIT_EXCEEDED` if there would be too many entries. */
export function alterAccess(image: MetadataImage, request: RequestOf<'alterAccess'>): Decision<Record<string, never>> {
  const { records, removedUsers, keepsPasswords } = request
  if (keepsPasswords) checkPasswordsKept(image, records)
  const deleted = new Set(removedUsers)
  const removedUsersEntries = deleted.size === 0 ? [] : entriesOf(image, deleted)
  checkKnownNames('the credentials or ACLs of the user', removedUsersEntries.map(accessKey), request.knownEntries)
  const changes = [...removedUsersEntries.map((entry) => ({ entry, removed: true })), ...records]
  const grownBy = records.filter(({ entry, removed }) => !removed && entry !== undefined && !image.access.has(accessKey(entry))).length
  if (grownBy > 0 && image.access.size + grownBy > ACCESS_ENTRIES_MAX)
    throw new TidemarkError('LIMIT_EXCEEDED', `the cluster stores at most ${ACCESS_ENTRIES_MAX} credentials, ACLs and quotas`)
  const hasOwners =
    image.pushes.size + image.routes.size + image.mirrors.size + image.topology.queues.size > 0 ||
    image.topics.values().some(({ deadLetters }) => deadLetters !== undefined)
  const marks = hasOwners ? ownerMarks(image, deletedUsers(image, changes, deleted)) : []
  return { records: [...changes.map((value): MetadataRecord => ({ record: { $case: 'access', value } })), ...marks], response: {} }
}

export function entriesOf({ access }: MetadataImage, users: ReadonlySet<string>): AccessEntry[] {
  return [...access.values()].filter((entry) => users.has(ownerOf(entry) ?? ''))
}

/** Throws `UNACCEPTABLE_CREDENTIAL` if the records set a password of a user who has another one. A repeated request passes. */
export function checkPasswordsKept({ access }: Pick<MetadataImage, 'access'>, records: readonly AccessRecord[]): void {
  const passwords = records.flatMap(({ entry }) => (entry?.$case === 'scram' ? [entry] : []))
  for (const [user, requested] of Map.groupBy(passwords, ({ value }) => value.user))
    for (const mechanism of SCRAM_MECHANISMS) {
      const stored = access.get(passwordKey(user, mechanism))
      if (stored !== undefined && !requested.some((entry) => isSameEntry(entry, stored))) throw existingUserError(user)
    }
}

function passwordKey(user: string, mechanism: string): string {
  return JSON.stringify(['scram', user, mechanism])
}

/** Returns the records that mark the owners of webhooks, routes, mirrors, queues and dead-letter targets as deleted. */
function ownerMarks(image: MetadataImage, deleted: ReadonlySet<string>): MetadataRecord[] {
  return [
    ...markOwners(image.pushes.values(), deleted).map((webhook) => webhookRecord(webhook.name, webhook)),
    ...markOwners(image.routes.values(), deleted).map((route) => routeRecord(route.name, route)),
    ...markOwners(image.mirrors.values(), deleted).map((mirror) => mirrorRecord(mirror.name, mirror)),
    ...markOwners(image.topology.queues.values(), deleted).map((value) => topologyRecord({ $case: 'queue', value })),
    ...targetOwnerMarks(image, deleted),
  ]
}

/**
 * Returns the principals of the users whom the changes delete.
 *
 * Removing a user's password deletes the user if no other credential remains, because that is how Kafka's tools delete users. Revoking the
 * last token does not delete the user, who may still have a client certificate or an OIDC account.
 */
function deletedUsers({ access }: MetadataImage, changes: readonly AccessRecord[], removed: ReadonlySet<string>): Set<string> {
  const isCredential = (entry: AccessEntry | undefined) => entry?.$case === 'scram' || entry?.$case === 'token'
  const deleted = new Set([...removed].map((user) => `User:${user}`))
  if (!changes.some(({ entry }) => isCredential(entry))) return deleted
  const credentials = new Map([...access].filter(([, entry]) => isCredential(entry)))
  for (const { entry, removed: isRemoved } of changes) {
    if (!isCredential(entry)) continue
    if (isRemoved && entry.$case === 'scram') deleted.add(`User:${entry.value.user}`)
    if (isRemoved) credentials.delete(accessKey(entry))
    else credentials.set(accessKey(entry), entry)
  }
  for (const entry of credentials.values()) deleted.delete(`User:${ownerOf(entry)}`)
  return deleted
}

/** The users who have a password or a token. */
export function usersWithCredentials({ access }: Pick<MetadataImage, 'access'>): Set<string> {
  return new Set(access.values().flatMap(({ $case, value }) => ($case === 'scram' || $case === 'token' ? [value.user] : [])))
}

/** Returns the user that an entry belongs to, or undefined if it is not specific to a user. */
function ownerOf({ $case, value }: AccessEntry): string | undefined {
  if ($case !== 'acl') return value.user
  return value.principal.startsWith('User:') ? value.principal.slice('User:'.length) : undefined
}

export function compareAccess(before: MetadataImage['access'], after: MetadataImage['access']): AccessChange[] {
  if (before === after) return []
  const deleted = [...before].filter(([key]) => !after.has(key)).map(([key, entry]) => ({ key, before: entry, after: undefined }))
  const present = [...after].map(([key, entry]) => ({ key, before: before.get(key), after: entry }))
  return [...deleted, ...present.filter((change) => !isSameEntry(change.before, change.after))]
}

/** Push subscriptions: which records the cluster sends to which address. Pure. */
import { TidemarkError } from '../../protocol/errors.ts'
import { type MetadataRecord, StoredSubscription } from '../../protocol/gen/tidemark/v1/metadata.ts'
import type { AlterPushRequest } from '../requests.ts'
import type { Decision } from './decision.ts'
import type { MetadataImage } from './image.ts'

export type { StoredSubscription } from '../../protocol/gen/tidemark/v1/metadata.ts'

/** Every node has all of them in memory, and keeps a request waiting for each. */
export const SUBSCRIPTIONS_MAX = 10_000

/**
 * Sets a subscription, or removes it. Throws `INVALID_UPDATE_VERSION` when it is not any more what the change was worked out from, and
 * `LIMIT_EXCEEDED`.
 */
export function alterPush({ pushes }: MetadataImage, { name, before, after }: AlterPushRequest): Decision<Record<string, never>> {
  const present = pushes.get(name)
  // The request came twice.
  if (isSame(present, after)) return { records: [], response: {} }
  if (!isSame(present, before))
    throw new TidemarkError('INVALID_UPDATE_VERSION', `subscription ${name} was changed by somebody else at the same time`)
  if (present === undefined && after !== undefined && pushes.size >= SUBSCRIPTIONS_MAX)
    throw new TidemarkError('LIMIT_EXCEEDED', `the cluster has ${pushes.size} push subscriptions, no more are allowed`)
  return { records: [{ record: { $case: 'push', value: { name, subscription: after } } }], response: {} }
}

/** Precedes the owner of a subscription while that user is deleted. It is part of `owner` because older versions drop new fields. */
const DELETED = 'Deleted:'

/** The principal of the subscription's owner, if that user is deleted. */
export function deletedOwnerOf({ owner }: StoredSubscription): string | undefined {
  return owner.startsWith(DELETED) ? owner.slice(DELETED.length) : undefined
}

/** Marks the subscriptions of users as deleted (true), or removes the mark (false). `isDeleted` is keyed by principal. */
export function markOwners(pushes: MetadataImage['pushes'], isDeleted: ReadonlyMap<string, boolean>): MetadataRecord[] {
  return [...pushes].flatMap(([name, subscription]): MetadataRecord[] => {
    const principal = deletedOwnerOf(subscription) ?? subscription.owner
    const owner = isDeleted.get(principal) ? `${DELETED}${principal}` : principal
    if (!isDeleted.has(principal) || owner === subscription.owner) return []
    return [{ record: { $case: 'push', value: { name, subscription: { ...subscription, owner } } } }]
  })
}

function isSame(one: StoredSubscription | undefined, other: StoredSubscription | undefined): boolean {
  if (one === undefined || other === undefined) return one === other
  return Buffer.compare(StoredSubscription.encode(one).finish(), StoredSubscription.encode(other).finish()) === 0
}

/** For a snapshot. */
export function pushRecords(pushes: MetadataImage['pushes']): MetadataRecord[] {
  const sorted = [...pushes].sort(([a], [b]) => (a < b ? -1 : 1))
  return sorted.map(([name, subscription]) => ({ record: { $case: 'push', value: { name, subscription } } }))
}

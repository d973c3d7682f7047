/** Webhook definitions in the cluster metadata, where they are stored as push subscriptions. Pure. */
import { TidemarkError } from '../../protocol/errors.ts'
import { type MetadataRecord, StoredSubscription } from '../../protocol/gen/tidemark/v1/metadata.ts'
import type { AlterPushRequest } from '../requests.ts'
import type { Decision } from './decision.ts'
import type { MetadataImage } from './image.ts'

export type { StoredSubscription } from '../../protocol/gen/tidemark/v1/metadata.ts'

/** Maximum number of webhooks. Every node keeps all of them in memory, with a parked request for each. */
export const WEBHOOKS_MAX = 10_000

/**
 * Creates, updates or deletes a webhook. Throws `INVALID_UPDATE_VERSION` if its current state is not `before`, or `LIMIT_EXCEEDED` if the
 * cluster has too many webhooks.
 */
export function alterPush({ pushes, routes }: MetadataImage, { name, before, after }: AlterPushRequest): Decision<Record<string, never>> {
  const current = pushes.get(name)
  // The change has already been applied, so this is a retry.
  if (isSame(current, after)) return { records: [], response: {} }
  if (!isSame(current, before)) throw new TidemarkError('INVALID_UPDATE_VERSION', `webhook ${name} was changed by a concurrent request`)
  if (routes.has(name)) throw new TidemarkError('INVALID_REQUEST', `cannot create webhook ${name}: a route has this name`)
  if (current === undefined && after !== undefined && pushes.size >= WEBHOOKS_MAX)
    throw new TidemarkError('LIMIT_EXCEEDED', `the cluster has reached its limit of ${pushes.size} webhooks`)
  return { records: [webhookRecord(name, after)], response: {} }
}

export function webhookRecord(name: string, subscription: StoredSubscription | undefined): MetadataRecord {
  return { record: { $case: 'push', value: { name, subscription } } }
}

function isSame(one: StoredSubscription | undefined, other: StoredSubscription | undefined): boolean {
  if (one === undefined || other === undefined) return one === other
  return Buffer.compare(StoredSubscription.encode(one).finish(), StoredSubscription.encode(other).finish()) === 0
}

/** Returns all webhooks as snapshot records, sorted by name. */
export function webhookRecords(pushes: MetadataImage['pushes']): MetadataRecord[] {
  const sorted = [...pushes].sort(([a], [b]) => (a < b ? -1 : 1))
  return sorted.map(([name, subscription]) => webhookRecord(name, subscription))
}

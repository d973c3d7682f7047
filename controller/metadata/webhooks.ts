/** Webhook definitions in the cluster metadata, where they are stored as push subscriptions. Pure. */
import { type MetadataRecord, StoredSubscription } from '../../protocol/gen/tidemark/v1/metadata.ts'
import type { RequestOf } from '../requests/requests.ts'
import type { Decision } from './decision.ts'
import type { MetadataImage } from './image.ts'
import { checkResourceName, isApplied, refusal, sortedByName } from './named-resources.ts'

export type { StoredSubscription } from '../../protocol/gen/tidemark/v1/metadata.ts'

/** Maximum number of webhooks. Every node keeps all of them in memory, with a parked request for each. */
export const WEBHOOKS_MAX = 10_000

/**
 * Creates, updates or deletes a webhook. Throws `INVALID_UPDATE_VERSION` if its current state is not `before`, or `LIMIT_EXCEEDED` if the
 * cluster has too many webhooks.
 */
export function alterPush(image: MetadataImage, request: RequestOf<'alterPush'>): Decision<Record<string, never>> {
  const { pushes } = image
  const { name, before, after } = request
  if (isApplied('webhook', StoredSubscription, pushes, request)) return { records: [], response: {} }
  checkResourceName(image, 'webhook', name)
  if (before === undefined && pushes.size >= WEBHOOKS_MAX)
    throw refusal('LIMIT_EXCEEDED', `the cluster has reached its limit of ${pushes.size} webhooks`)
  return { records: [webhookRecord(name, after)], response: {} }
}

export function webhookRecord(name: string, subscription: StoredSubscription | undefined): MetadataRecord {
  return { record: { $case: 'push', value: { name, subscription } } }
}

/** Returns all webhooks as snapshot records, sorted by name. */
export function webhookRecords(pushes: MetadataImage['pushes']): MetadataRecord[] {
  return sortedByName(pushes).map(([name, subscription]) => webhookRecord(name, subscription))
}

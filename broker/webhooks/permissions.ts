/** The permissions that a webhook needs, and the conditions that block it on all nodes. */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import type { StoredSubscription } from '../../controller/metadata/webhooks.ts'
import type { Permission } from '../access/access.ts'
import type { Guard } from '../access/guard.ts'
import { accessOfOwner, isOwnerDeleted, ownerBlockOf } from '../access/owner-access.ts'

/** A webhook exports the records of its topic, so it needs the permissions of a worker. */
export function webhookPermissions({ name, topic }: Pick<StoredSubscription, 'name' | 'topic'>): Permission[] {
  return [
    ['read', 'group', name],
    ['read', 'topic', topic],
  ]
}

/** Returns why the webhook cannot run with its owner's permissions, or undefined if it can. */
export function ownerProblem(guard: Guard | undefined, webhook: StoredSubscription): string | undefined {
  const block = ownerBlockOf(accessOfOwner(guard, webhook), isOwnerDeleted(guard, webhook), webhookPermissions(webhook))
  if (block === undefined) return undefined
  const { owner, missing } = block
  return missing === undefined
    ? `its owner ${owner} was deleted; to continue as another user, run \`tidemark webhook update ${webhook.name} --take-ownership\``
    : `its owner ${owner} may not ${missing[0]} ${missing[1]} ${JSON.stringify(missing[2])}`
}

/** Returns why the webhook cannot run with this metadata, or undefined if it can. Every node computes the same result. */
export function blockedReason(guard: Guard | undefined, { topics }: MetadataImage, webhook: StoredSubscription): string | undefined {
  return ownerProblem(guard, webhook) ?? (topics.has(webhook.topic) ? undefined : `topic ${webhook.topic} does not exist`)
}

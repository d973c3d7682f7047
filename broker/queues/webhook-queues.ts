/**
 * Keeps webhooks and workers out of each other's queues. They would compete for the jobs, and a webhook discards those that its filter
 * excludes. Pure.
 *
 * The worker id tells them apart. That prevents mistakes and is not access control: both need the same permissions.
 */
import type { MetadataImage } from '../../controller/metadata/image.ts'
import { invalidRequest } from '../limits/request-checks.ts'

/** The worker id for the queue requests that are sent when a webhook is created or resumed. This worker never processes jobs. */
export const WEBHOOK_ADMIN_WORKER = 'push-begins'

/** Returns the worker id with which a node delivers a webhook. Its format must not change, because nodes of all versions use it. */
export function webhookWorkerId(nodeId: number, random: { bytes(count: number): Buffer }): string {
  return `push-${nodeId}-${random.bytes(6).toString('hex')}`
}

export function isWebhookWorker(worker: string): boolean {
  return worker === WEBHOOK_ADMIN_WORKER || /^push-\d+-[0-9a-f]{12}$/.test(worker)
}

/** Throws if the queue belongs to a webhook and the worker does not. Call it for requests that lease jobs. */
export function checkMayLease(
  { pushes }: Pick<MetadataImage, 'pushes'>,
  { group, topic, worker }: Readonly<Record<'group' | 'topic' | 'worker', string>>,
): void {
  if (pushes.get(group)?.topic === topic && !isWebhookWorker(worker))
    throw invalidRequest(
      `the queue of group ${group} on topic ${topic} belongs to webhook ${group}: use another group, or delete the webhook`,
      'INVALID_GROUP_ID',
    )
}

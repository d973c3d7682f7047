/** The complete purge of a queue: discards its waiting and leased jobs, and cancels the delayed records that would become its jobs. */
import { TidemarkError, withOutcome } from '../../../protocol/errors.ts'
import { sqsGroupOf } from '../../../protocol/jobs/queue-rules.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { hasConsumerGroups, type TopicGroupsDeps } from '../../groups/topic-groups.ts'
import { listQueues } from '../../queues/list-queues.ts'
import { type PurgeQueuesDeps, type PurgeResult, purgeQueues } from '../../queues/operations/purge-queues.ts'
import { findQueue, permissionsOf, type QueueName, type ResetQueuesDeps } from '../../queues/operations/reset-queues.ts'
import { THIS_NODE } from '../../records/router.ts'
import { cancelDelayedRecords, countDelayedRecords, type DelayedAdminDeps } from './delayed-admin.ts'

export type CompletePurgeDeps = DelayedAdminDeps & PurgeQueuesDeps & ResetQueuesDeps & TopicGroupsDeps

export interface CompletePurge {
  readonly partitions: readonly PurgeResult[]
  readonly delayedCancelled: number
  /** The number of delayed records that were not cancelled, because the topic has other readers. */
  readonly delayedKept: number
}

/** What a preview has shown. Newer jobs and delayed records are kept. */
interface PurgeBounds {
  readonly endOffsets?: readonly number[]
  /** The bounds of a dry run of `cancelAll`. Empty to keep all delayed records. */
  readonly delayedBounds?: string
}

/** Creates the queue if it does not exist. Rejects unless every partition was purged; the request can then be repeated. */
export async function purgeCompletely(
  context: RequestContext,
  broker: CompletePurgeDeps,
  { topic, group, endOffsets, delayedBounds: bounds }: QueueName & PurgeBounds,
): Promise<CompletePurge> {
  const { router } = broker
  const { topicId } = await findQueue(context, broker, { topic, group }, permissionsOf({ topic, group }))
  const { waiting = 0, due = 0 } = (await countDelayedRecords(context, broker, { topic })).topics[0] ?? {}
  const cancelsDelayed = waiting + due > 0 && bounds !== '' && !(await hasOtherReaders(broker, { topic, group }, topicId))
  if (cancelsDelayed) context.access.check('delete', 'topic', topic)
  const total = { partitions: [] as PurgeResult[], delayedCancelled: 0, delayedKept: cancelsDelayed ? 0 : waiting + due }
  const attempt = async (): Promise<void> => {
    // Cancel first, so that a record that becomes due in between is purged as a job.
    const { cancelled, delivering } = cancelsDelayed ? await cancelAll(context, broker, { topic, bounds }) : { cancelled: 0, delivering: 0 }
    total.delayedCancelled += cancelled
    const results = await purgeQueues(context, broker, { topic, group, partitions: [], includesLeased: true, endOffsets })
    total.partitions = results.map((result, at) => ({ ...result, purged: result.purged + (total.partitions[at]?.purged ?? 0) }))
    for (const { error } of results) if (error !== undefined) throw error
    if (delivering > 0)
      throw new TidemarkError('BUSY', `${delivering} delayed records are being written to ${topic}; repeat the purge`, { retryAfterMs: 50 })
  }
  await router.retry(context, router.failoverMs, attempt).catch((error: unknown) => {
    throw withOutcome(TidemarkError.from(error), 'indeterminate')
  })
  return total
}

/** Whether another queue, a webhook, a route or a consumer group reads the topic. */
export async function hasOtherReaders(broker: CompletePurgeDeps, { topic, group }: QueueName, topicId: string): Promise<boolean> {
  const queues = await listQueues(broker, { topicId }, broker.router.failoverMs)
  const { pushes, routes, topics } = broker.view.image
  const groups = [...queues.map((queue) => queue.group), ...(topics.get(topic)?.config.backlogGroups.split(',') ?? [])]
  // A webhook or an SQS queue can have no state before its first receive.
  for (const webhook of pushes.values()) if (webhook.topic === topic) groups.push(webhook.name)
  if (topics.get(topic)?.config.sqsQueue !== 'none') groups.push(sqsGroupOf(topic))
  if (groups.some((other) => other !== group && other !== '') || [...routes.values()].some((route) => route.source === topic)) return true
  return broker.router.retry(THIS_NODE, broker.router.failoverMs, () => hasConsumerGroups(broker, topic))
}

export async function cancelAll(
  context: RequestContext,
  broker: DelayedAdminDeps,
  { topic, bounds, dryRun = false }: { readonly topic: string; readonly bounds?: string | undefined; readonly dryRun?: boolean },
): Promise<{ cancelled: number; delivering: number; bounds: string | undefined }> {
  const total = { cancelled: 0, delivering: 0, bounds }
  let cursor = ''
  do {
    const request = { topic, cursor, all: true, ids: [], filter: undefined, dryRun, bounds: total.bounds }
    const step = await cancelDelayedRecords(context, broker, request)
    total.cancelled += step.cancelled
    total.delivering += step.delivering
    if (dryRun) total.bounds = step.bounds
    cursor = step.nextCursor
  } while (cursor !== '')
  return total
}

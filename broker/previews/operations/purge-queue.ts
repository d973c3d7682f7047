/** Previews and confirms the purge of a queue. */
import { allNodesSupport, checkAllNodesSupport } from '../../../controller/metadata/feature-levels.ts'
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { TidemarkError, withOutcome } from '../../../protocol/errors.ts'
import type { PurgeQueueRequest, PurgeQueueResponse } from '../messages.ts'
import type { Audit } from '../../access/audit/audit.ts'
import { audited } from '../../access/audit/audited.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { COMPLETE_PURGE, QUEUE_PURGE } from '../../queues/audit-changes.ts'
import type { QueueSummary } from '../../queues/coordinator/queue-summary.ts'
import { listQueues, queueIdsOf } from '../../queues/list-queues.ts'
import { type DescribeQueuesDeps, describeQueues } from '../../queues/operations/describe-queues.ts'
import { freePurged } from '../../queues/operations/free-dedupe.ts'
import { purgeQueues } from '../../queues/operations/purge-queues.ts'
import { lookUpPositions } from '../../records/log-positions.ts'
import { deadLetterTargets, queueHolders } from '../../retention/holders.ts'
import { type CompletePurgeDeps, cancelAll, hasOtherReaders, purgeCompletely } from '../../schedules/operations/complete-purge.ts'
import { confirmedVersion, counted, type Effect, outdated, previewOf, sum } from '../preview.ts'
import { currentTopic } from '../previewed-topic.ts'

export type PurgeQueueDeps = { readonly audit: Audit | undefined } & DescribeQueuesDeps &
  CompletePurgeDeps &
  Parameters<typeof freePurged>[0]

const RETRY_MS = 5000

export async function purgeQueue(context: RequestContext, broker: PurgeQueueDeps, request: PurgeQueueRequest): Promise<PurgeQueueResponse> {
  const { topic: name, group, freeDedupe, complete, confirm } = request
  broker.checkServing()
  context.access.check('delete', 'group', group)
  context.access.check('read', 'topic', name)
  const { topic, metadataVersion } = await currentTopic(broker, name)
  const queues = await listQueues(broker, { group, topicId: topic.topicId, knownQueues: queueIdsOf(group, topic) }, RETRY_MS)
  if (group === '' || queues.length === 0)
    throw new TidemarkError('GROUP_ID_NOT_FOUND', `group ${group} has no queue on topic ${name}`, { outcome: 'failed' })
  if (confirm === undefined) {
    // The ends are looked up first, so that the counts include every job below them.
    const endOffsets = await endsOf(broker, topic)
    const { text, delayedBounds } = await previewDelayed(context, broker, request, topic.topicId)
    const effects = [...(await effectsOf(context, broker, topic, queues, complete)), { text }]
    return { preview: previewOf(effects, { topicId: topic.topicId, metadataVersion, endOffsets, delayedBounds }), purged: 0 }
  }
  const { endOffsets, delayedBounds } = confirmedVersion(confirm, topic, [])
  // A key backlog is purged as a whole, and a coordinator of an earlier version purges every job that the queue has read.
  const keepsNewer = allNodesSupport(broker.view.image, 'bounded-purges')
  if (queues.some(({ partition, nextOffset, hasBacklogs }) => nextOffset > (endOffsets[partition] ?? 0) && (hasBacklogs || !keepsNewer)))
    throw outdated(`The queue has read newer jobs. Pause group ${group} to keep it from reading more.`)
  const bounded = { topic: name, group, partitions: [], endOffsets, delayedBounds }
  const results = complete
    ? (await audited(purgeCompletely, COMPLETE_PURGE)(context, broker, bounded)).partitions
    : await audited(purgeQueues, QUEUE_PURGE)(context, broker, bounded)
  for (const { partition, error } of results)
    if (freeDedupe && error === undefined) await freePurged(broker, { topic: name, group, partition })
  for (const { error } of results) if (error !== undefined) throw withOutcome(error, 'indeterminate')
  return { preview: undefined, purged: sum(results.map(({ purged }) => purged)) }
}

async function previewDelayed(
  context: RequestContext,
  broker: PurgeQueueDeps,
  request: PurgeQueueRequest,
  topicId: string,
): Promise<{ readonly text: string; readonly delayedBounds: string }> {
  const kept = { text: 'Keeps jobs that are added from now on, and delayed records that are not due yet.', delayedBounds: '' }
  if (!request.complete || !context.access.allows('delete', 'topic', request.topic) || (await hasOtherReaders(broker, request, topicId)))
    return kept
  checkAllNodesSupport(broker.view.image, 'bounded-cancellations')
  const { cancelled, bounds = '' } = await cancelAll(context, broker, { topic: request.topic, dryRun: true })
  const text = `Cancels ${counted(cancelled, 'delayed record')}, also for consumers without a group. Keeps what is added from now on.`
  return { text, delayedBounds: bounds }
}

async function endsOf(broker: PurgeQueueDeps, { name, partitions }: TopicMetadata): Promise<number[]> {
  const queries = partitions.map((_, partition) => ({ topic: name, partition, target: { kind: 'latest' } as const }))
  return (await lookUpPositions(broker, queries)).map((position) => {
    if (TidemarkError.is(position)) throw position
    return position.stableOffset
  })
}

async function effectsOf(
  context: RequestContext,
  broker: PurgeQueueDeps,
  topic: TopicMetadata,
  queues: readonly QueueSummary[],
  isComplete: boolean,
): Promise<Effect[]> {
  const { group, partition } = queues[0] as QueueSummary
  const described = await describeQueues(context, broker, { topic: topic.name, group })
  const total = (field: 'ready' | 'delayed' | 'leased'): number => sum(described.map((one) => (one.error ? Number.NaN : one[field])))
  const waiting = `${counted(total('ready'), 'ready job')} and ${counted(total('delayed'), 'job')} awaiting a retry`
  const effects: Effect[] = [{ text: `Discards ${waiting} for group ${group}. This cannot be undone.`, loss: 'jobs' }]
  const { image } = broker.view
  const holders = queueHolders(image, { topic, partition }, () => queues, deadLetterTargets(image))
  if (holders.some((holder) => holder.kind === 'dead-letters' && holder.group === group))
    effects.push({ text: `${topic.name} is a dead-letter topic: these jobs are dead letters, and can no longer be redriven.` })
  const leased = `${counted(total('leased'), 'job')} in flight`
  if (total('leased') > 0)
    effects.push({ text: isComplete ? `Discards ${leased}.` : `Keeps ${leased}, except for any that fail before you confirm.` })
  return effects
}

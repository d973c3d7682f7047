/** Determines which queues, webhooks and unresolved dead letters retention must wait for in a partition. Pure. */
import type { MetadataImage, TopicMetadata } from '../../controller/metadata/image.ts'
import { isCopying } from '../../controller/metadata/mirror-state.ts'
import { truncatedCompanionSource } from '../../protocol/jobs/companion-topics.ts'
import { targetGroupOf } from '../../protocol/jobs/dead-letter-targets.ts'
import { deadLetterSources, deadLetterTopics } from '../../protocol/jobs/dead-letters.ts'
import { sqsGroupOf } from '../../protocol/jobs/queue-rules.ts'
import type { QueueSummary } from '../queues/coordinator/queue-summary.ts'
import type { QueuesAt } from '../queues/leader/retention-guard.ts'

/** A reason to keep the records from `offset` on. `no-queue` is a strict hold without a queue, and `unknown` a failed listing of the queues. */
export interface Holder {
  readonly kind: 'queue' | 'webhook' | 'route' | 'group' | 'dead-letters' | 'no-queue' | 'unknown'
  /** Undefined if there is no group, or it is not known. */
  readonly group?: string | undefined
  readonly offset: number
  /** The state of the group's queue, if it has any. */
  readonly queue?: QueueSummary | undefined
}

/** The ids of the current and former dead-letter targets. */
export function deadLetterTargets({ topics }: MetadataImage): ReadonlySet<string> {
  const ids = new Set<string>()
  for (const { config, deadLetters } of topics.values()) {
    const target = topics.get(config.deadLetterTopic)
    if (target !== undefined) ids.add(target.topicId)
    for (const topicId of deadLetters?.formerTopicIds ?? []) ids.add(topicId)
  }
  return ids
}

/** The letters of a mirrored topic are resolved in the source cluster. */
export function hasDeadLetters({ name, topicId, mirror }: TopicMetadata, targets: ReadonlySet<string>): boolean {
  if (isCopying({ mirror })) return false
  return targets.has(topicId) || deadLetterSources(name).length > 0 || truncatedCompanionSource(name, ['dead']) !== undefined
}

/** A reader that has no queue state yet needs all records. */
export function queueHolders(
  image: MetadataImage,
  { topic, partition }: { readonly topic: TopicMetadata; readonly partition: number },
  queuesAt: QueuesAt,
  targets: ReadonlySet<string>,
): Holder[] {
  const queues = new Map<string | undefined, QueueSummary>(queuesAt(topic.topicId, partition).map((queue) => [queue.group, queue]))
  const kinds = new Map<string | undefined, Holder['kind']>(queues.keys().map((group) => [group, 'queue']))
  if (topic.config.sqsQueue !== 'none') kinds.set(sqsGroupOf(topic.name), 'queue')
  for (const webhook of image.pushes.values()) if (webhook.topic === topic.name) kinds.set(webhook.name, 'webhook')
  if (hasDeadLetters(topic, targets)) {
    const groups = targets.has(topic.topicId) ? [targetGroupOf(topic)] : letterGroups(image, topic, queuesAt)
    for (const group of groups.length > 0 ? groups : [undefined]) kinds.set(group, 'dead-letters')
  }
  if (kinds.size === 0 && topic.config.hasStrictHold) kinds.set(undefined, 'no-queue')
  return Array.from(kinds, ([group, kind]) => ({ kind, group, offset: queues.get(group)?.startOffset ?? 0, queue: queues.get(group) }))
}

/**
 * The groups whose letters are in a dead-letter topic, as far as they have a queue on it or on its source. Any other group that reads the
 * topic, such as a webhook that reports failures, resolves no letters.
 */
function letterGroups({ topics }: MetadataImage, { name, topicId }: TopicMetadata, queuesAt: QueuesAt): string[] {
  const prefix = truncatedCompanionSource(name, ['dead'])
  const truncated = prefix === undefined ? [] : topics.keys().filter((source) => source.startsWith(prefix))
  return [...deadLetterSources(name), ...truncated].flatMap((source) =>
    [...queuesAt(topicId), ...queuesAt(topics.get(source)?.topicId ?? '')]
      .map(({ group }) => group)
      .filter((group) => deadLetterTopics(source, group).includes(name)),
  )
}

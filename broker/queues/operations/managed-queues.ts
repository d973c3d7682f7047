/**
 * Creates, changes, lists, counts and deletes managed queues. A managed queue is a topic with one group, which a protocol such as SQS
 * presents as a single object. The transport chooses the group's name, and translates the queue's attributes to topic settings.
 */
import type { TopicMetadata } from '../../../controller/metadata/image.ts'
import { fromErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import { companionTopics } from '../../../protocol/jobs/companion-topics.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { withCurrentImage } from '../../membership/current-image.ts'
import type { PartitionServices } from '../../partitions/services.ts'
import { nodeContext } from '../../records/node-context.ts'
import type { Router } from '../../records/router.ts'
import { alterConfigs, type ConfigsDeps } from '../../topics/operations/configs.ts'
import { createTopics, deleteTopicsById, type DeletionDeps } from '../../topics/operations/topics.ts'
import type { Queues } from '../queues.ts'
import { describeQueues, type DescribeQueuesDeps, type QueueDescription } from './describe-queues.ts'
import { ensureQueue } from './ensure-queue.ts'
import type { JobsDeps } from './jobs.ts'
import type { QueueName } from './reset-queues.ts'

export type ManagedQueueDeps = ConfigsDeps &
  DeletionDeps &
  DescribeQueuesDeps &
  JobsDeps &
  Pick<PartitionServices, 'connectionBudget'> & { readonly queues: Queues }

export type Settings = Readonly<Record<string, string>>

export interface ManagedQueue extends QueueName {
  /** Names the node's own requests for this queue. See `nodeContext`. */
  readonly purpose: string
}

export interface NewManagedQueue extends ManagedQueue {
  readonly configs: Settings
  /** Called if the topic exists, with undefined if it has been deleted again. Throws unless it is the requested queue. */
  readonly checkExisting: (topic: TopicMetadata | undefined) => void
}

/** The topic settings of a new queue before its attributes are applied. */
export const DEFAULT_SETTINGS: Settings = {
  'jobs.retention.ms': '4d',
  'retention.hold.unfinished': 'true',
  'max.message.bytes': '2MiB',
  // Otherwise a Kafka record with an old timestamp would exceed the retention period on arrival.
  'message.timestamp.type': 'append',
  // A cluster-wide default of `compact` would remove unreceived messages.
  'cleanup.policy': 'delete',
}

/** Repeats an idempotent operation for the duration of a failover, because the retries of an SDK last less than a second. */
export function retried<Result>(
  context: RequestContext,
  { router }: { readonly router: Router },
  operation: () => Promise<Result>,
): Promise<Result> {
  return router.retry(context, router.failoverMs, operation)
}

/** Call this before reporting that a queue does not exist, because frameworks then stop or create it. */
export function syncMetadata(context: RequestContext, broker: ManagedQueueDeps): Promise<void> {
  return retried(context, broker, () => broker.catchUp.requireSync())
}

/** Creates the topic with one partition, and then its queue. Idempotent. */
export async function createManagedQueue(context: RequestContext, broker: ManagedQueueDeps, queue: NewManagedQueue): Promise<void> {
  const request = { topics: [{ name: queue.topic, partitions: 1, configs: queue.configs }], validateOnly: false }
  const { topics } = await retried(context, broker, () => createTopics(context, broker, request))
  const error = topics[0]?.error
  if (error?.code === 'TOPIC_ALREADY_EXISTS') {
    await syncMetadata(context, broker)
    queue.checkExisting(broker.view.image.topics.get(queue.topic))
  } else if (error !== undefined) throw error
  await ensureQueue(nodeContext(broker, queue.purpose), broker, queue)
}

/** Applies settings that depend on the current ones. Calls `changeOf` again if another client changes those first. */
export async function alterManagedQueue(
  context: RequestContext,
  broker: ManagedQueueDeps,
  changeOf: () => Promise<{ readonly topic: string; readonly set: Settings }>,
): Promise<void> {
  const [result] = await withCurrentImage(broker, [changeOf], async (_, { version: asOfVersion }) => {
    const { topic, set } = await changeOf()
    const change = { resource: { scope: 'topic', name: topic }, set, reset: [] } as const
    const request = { resources: [change], validateOnly: false, asOfVersion }
    return (await retried(context, broker, () => alterConfigs(context, broker, request))).resources
  })
  if (result?.error !== undefined) throw result.error
}

/** Also deletes the results topic that deduplication creates, because the queue's clients cannot see it. Idempotent. */
export async function deleteManagedQueue(
  context: RequestContext,
  broker: ManagedQueueDeps,
  { topic, topicId, group }: QueueName & { readonly topicId: string },
): Promise<void> {
  const companionIds = companionTopics(topic, group, 'results')
    .filter((companion) => context.access.allows('delete', 'topic', companion))
    .flatMap((companion) => broker.view.image.topics.get(companion)?.topicId ?? [])
  for (const { error } of await retried(context, broker, () => deleteTopicsById(context, broker, [topicId, ...companionIds])))
    if (error !== undefined && error.code !== 'UNKNOWN_TOPIC_ID') throw error
}

/** Looks up the topic that is to receive a queue's dead letters. The caller must be allowed to write to it. */
export async function findDeadLetterTarget(
  context: RequestContext,
  broker: ManagedQueueDeps,
  topic: string,
): Promise<TopicMetadata | undefined> {
  context.access.check('write', 'topic', topic)
  await syncMetadata(context, broker)
  return broker.view.image.topics.get(topic)
}

/** The sorted names of the topics that `isListed` selects and the caller may describe. */
export function listManagedQueues(
  { access }: RequestContext,
  { view }: ManagedQueueDeps,
  isListed: (topic: TopicMetadata) => boolean,
): string[] {
  return [...view.image.topics.values()]
    .filter((topic) => isListed(topic) && access.allows('describe', 'topic', topic.name))
    .map(({ name }) => name)
    .sort()
}

/**
 * The caller must have authorized the request. This uses the node's own permissions, because Celery's producers read the counts and have no
 * access to the group.
 */
export async function countJobs(
  broker: ManagedQueueDeps,
  { topic, group, purpose }: ManagedQueue,
): Promise<{ readonly ready: number; readonly inFlight: number }> {
  const context = nodeContext(broker, purpose)
  const queue = { topic, group }
  let partitions = await describeQueues(context, broker, queue)
  if (partitions.length === 0) partitions = await ensureQueue(context, broker, queue).then(() => describeQueues(context, broker, queue))
  for (const { error } of partitions) if (error !== undefined) throw fromErrorDetail(error)
  const sum = (countOf: (partition: QueueDescription) => number): number => partitions.reduce((total, one) => total + countOf(one), 0)
  return { ready: sum(({ ready }) => ready), inFlight: sum(({ leased, delayed, dead }) => leased + delayed + dead) }
}

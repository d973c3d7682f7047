/**
 * Resets and deletes share groups for Kafka's admin clients, with the permissions that Kafka requires. The group's coordinator handles the
 * request, because only it tracks the members. The state of a share group is one queue per topic (`reset-queues.ts`).
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { QueuePosition } from '../../../protocol/gen/tidemark/v1/queues.ts'
import { validateGroupId } from '../../../protocol/naming/names.ts'
import type { Permission } from '../../access/access.ts'
import { audited } from '../../access/audit/audited.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { GROUP_DELETION } from '../../groups/audit-changes.ts'
import type { GroupCoordinator, GroupShard } from '../../groups/coordinator.ts'
import type { GroupResult } from '../../groups/operations/groups.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { QUEUE_DELETION, SHARE_OFFSET_RESET } from '../audit-changes.ts'
import { listQueues } from '../list-queues.ts'
import type { QueueSummary } from '../coordinator/queue-summary.ts'
import type { ShareGroups } from '../shares/share-groups.ts'
import type { ResetQueuesDeps } from './reset-queues.ts'
import {
  checkDeletable,
  deleteQueue,
  type FoundQueue,
  findQueue,
  type PartitionOutcome,
  type QueueName,
  removeQueue,
  resetPartitions,
  resolveTargets,
  type TopicPositions,
} from './reset-queues.ts'

export type ShareAdminDeps = ResetQueuesDeps & { readonly groups: GroupCoordinator; readonly shares: ShareGroups }

interface TopicOutcome {
  readonly topic: string
  /** The topic id. Undefined if the topic does not exist, or the caller may not describe it. */
  readonly topicId: string | undefined
}

/**
 * Sets the start offsets of a share group, creating the queues that do not exist. A retriable error fails the whole request, which may then
 * be repeated.
 */
export async function alterShareOffsets(
  context: RequestContext,
  broker: ShareAdminDeps,
  { group, topics }: { readonly group: string; readonly topics: readonly TopicPositions[] },
): Promise<(TopicOutcome & { readonly partitions: readonly PartitionOutcome[] })[]> {
  checkNoMembers(broker, group, await coordinatorShard(context, broker, ['read', 'group', group]))
  const results = []
  for (const { topic, positions } of topics) {
    const partitions = await resetTopic(context, broker, { group, topic, positions }).catch((caught: unknown) => {
      const error = permanentError(caught)
      return positions.map(({ partition }) => ({ partition, error }))
    })
    results.push({ ...topicOutcome(context, broker, topic), partitions })
  }
  return results
}

const resetTopic = audited(
  async (context: RequestContext, broker: ShareAdminDeps, request: QueueName & TopicPositions): Promise<PartitionOutcome[]> => {
    const { group, topic, positions } = request
    const queue = await findQueue(context, broker, request, [
      ['read', 'group', group],
      ['read', 'topic', topic],
    ])
    if (new Set(positions.map(({ partition }) => partition)).size < positions.length)
      throw new TidemarkError('INVALID_REQUEST', `a partition of topic ${topic} is named more than once`, { outcome: 'failed' })
    const targets = positions.map(({ partition, offset }) => ({ partition, target: { kind: 'offset', offset } as const }))
    const resolved = await resolveTargets(context, broker, topic, targets)
    const valid = resolved.filter((one): one is QueuePosition => !TidemarkError.is(one))
    await resetPartitions(context, broker, queue, valid)
    return positions.map(({ partition }, at) => ({ partition, error: TidemarkError.is(resolved[at]) ? resolved[at] : undefined }))
  },
  SHARE_OFFSET_RESET,
)

/** Deletes the group's queue on each topic. Retriable errors reject the whole request. */
export async function deleteShareOffsets(
  context: RequestContext,
  broker: ShareAdminDeps,
  { group, topics }: { readonly group: string; readonly topics: readonly string[] },
): Promise<(TopicOutcome & { readonly error: TidemarkError | undefined })[]> {
  checkNoMembers(broker, group, await coordinatorShard(context, broker, ['delete', 'group', group]))
  const results = []
  for (const topic of new Set(topics)) {
    const error = await deleteOneQueue(context, broker, { group, topic }).then(() => undefined, permanentError)
    results.push({ ...topicOutcome(context, broker, topic), error })
  }
  const hasNoQueue = ({ error }: { readonly error: TidemarkError | undefined }): boolean => error?.code === 'GROUP_ID_NOT_FOUND'
  if (results.some(hasNoQueue) && results.every(({ error }) => error !== undefined)) await checkExists(broker, group)
  // Kafka reports a topic without offsets in an existing group as an unknown topic.
  return results.map((one) => (hasNoQueue(one) ? { ...one, error: noOffsets(group, one.topic) } : one))
}

const deleteOneQueue = audited<RequestContext, ShareAdminDeps, QueueName, void>(deleteQueue, QUEUE_DELETION)

/**
 * Deletes those of `groups` that are share groups. Other names get no result, and the caller then deletes them as consumer groups.
 *
 * A name that belongs to both a share group and a consumer group is rejected. `kafka-share-groups.sh` and `kafka-consumer-groups.sh` send
 * the same request, so deleting either group could destroy offsets that the user meant to keep.
 */
export async function deleteShareGroups(
  context: RequestContext,
  broker: ShareAdminDeps,
  groups: readonly string[],
): Promise<GroupResult[]> {
  let listing: Promise<Map<string, QueueSummary[]>> | undefined
  const queuesOf = async (group: string): Promise<readonly QueueSummary[]> => {
    listing ??= listByGroup(broker, groups.length === 1 ? group : '')
    return (await listing).get(group) ?? []
  }
  const results = groups.map(async (group): Promise<GroupResult[]> => {
    try {
      const shard = await coordinatorShard(context, broker, ['delete', 'group', group])
      const queues = byTopic(broker, group, await queuesOf(group))
      if (queues.length === 0 && broker.shares.find(group, shard) === undefined) return []
      checkNoConsumerGroup(broker, group, shard)
      checkNoMembers(broker, group, shard)
      await deleteQueues(context, broker, { group, queues })
      return [{ group, error: undefined }]
    } catch (error) {
      return [{ group, error: TidemarkError.from(error) }]
    }
  })
  return (await Promise.all(results)).flat()
}

/** An empty `group` selects all groups. */
async function listByGroup(broker: ShareAdminDeps, group: string): Promise<Map<string, QueueSummary[]>> {
  const queues = await listQueues(broker, { group }, broker.router.failoverMs)
  // With stale metadata, a queue on a new topic would be mistaken for the queue of a deleted topic.
  if (queues.some(({ topicId }) => !broker.view.image.topicNamesById.has(topicId))) await broker.catchUp.requireSync()
  return Map.groupBy(queues, (queue) => queue.group)
}

/** Deletes all queues of a share group. Every queue is checked before any is deleted, so that a failed check leaves the group intact. */
const deleteQueues = audited(
  async (
    context: RequestContext,
    broker: ShareAdminDeps,
    { queues }: { readonly group: string; readonly queues: readonly FoundQueue[] },
  ) => {
    for (const queue of queues) await checkDeletable(broker, queue)
    for (const queue of queues) await removeQueue(context, broker, queue)
  },
  GROUP_DELETION,
)

/** Groups per-partition queue summaries by topic. Omits the queues of deleted topics, which their coordinators remove automatically. */
function byTopic({ view }: ShareAdminDeps, group: string, summaries: readonly QueueSummary[]): FoundQueue[] {
  return [...Map.groupBy(summaries, ({ topicId }) => topicId)].flatMap(([topicId, queues]) => {
    const topic = view.image.topicNamesById.get(topicId)
    return topic === undefined ? [] : [{ group, topic, topicId, queues, permissions: [['delete', 'group', group]] }]
  })
}

/** Authorizes the caller and returns the group's shard. Throws `NOT_COORDINATOR` unless this node coordinates the group. */
async function coordinatorShard({ access }: RequestContext, broker: ShareAdminDeps, permission: Permission): Promise<GroupShard> {
  const [, , group] = permission
  broker.checkServing()
  access.check(...permission)
  validateGroupId(group)
  const shard = await broker.groups.shardOf(group)
  shard.checkActive()
  return shard
}

function checkNoMembers({ shares }: ShareAdminDeps, group: string, shard: GroupShard): void {
  const count = shares.find(group, shard)?.members.size ?? 0
  if (count > 0)
    throw new TidemarkError('NON_EMPTY_GROUP', `share group ${group} has ${count} members; stop them first`, { outcome: 'failed' })
}

function checkNoConsumerGroup({ runtime }: ShareAdminDeps, group: string, shard: GroupShard): void {
  if (shard.entities.get(group)?.isGone !== false) return
  const message = `a consumer group and a share group are both named ${group}; delete one with \`tidemark group delete\` or \`kafka-share-groups.sh --delete-offsets\``
  // Log the explanation too, because the DeleteGroups response has no message field. For this error code, Kafka's clients refer users to
  // the broker log.
  runtime.log.warn('group.deletion-ambiguous', { group, message })
  throw invalidRequest(message)
}

async function checkExists(broker: ShareAdminDeps, group: string): Promise<void> {
  if ((await listQueues(broker, { group }, broker.router.failoverMs)).length === 0)
    throw new TidemarkError('GROUP_ID_NOT_FOUND', `no share group named ${JSON.stringify(group)}`, { outcome: 'failed' })
}

function noOffsets(group: string, topic: string): TidemarkError {
  return new TidemarkError('UNKNOWN_TOPIC', `share group ${group} has no offsets for topic ${topic}`, { outcome: 'failed' })
}

function topicOutcome({ access }: RequestContext, { view }: ShareAdminDeps, topic: string): TopicOutcome {
  return { topic, topicId: access.allows('describe', 'topic', topic) ? view.image.topics.get(topic)?.topicId : undefined }
}

/**
 * Returns a non-retriable error, for use as the result of one topic. A retriable error is thrown instead, because Kafka clients retry only
 * on a top-level error.
 */
function permanentError(caught: unknown): TidemarkError {
  const error = TidemarkError.from(caught)
  if (error.retriable) throw new TidemarkError('COORDINATOR_LOAD_IN_PROGRESS', error.message, { cause: error })
  return error
}

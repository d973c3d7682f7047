/** Describes queues, combining the state from the coordinators with the offsets from the partition leaders. */
import type { DescribeQueuesRequest, QueueDescription as QueueDescriptionMessage } from '../../../protocol/gen/tidemark/v1/queues.ts'
import { toErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { AccessServices } from '../../access/services.ts'
import { visibleTo } from '../../access/topic-visibility.ts'
import { groupConfigOf } from '../../groups/group-config.ts'
import type { DecodingFilterDeps } from '../../records/decoding-filter.ts'
import type { LogPositionsDeps } from '../../records/log-positions.ts'
import { countRecords, lookUpPositions } from '../../records/log-positions.ts'
import type { Sent } from '../../records/method.ts'
import type { ListQueuesDeps } from '../list-queues.ts'
import { listQueues, queueIdsOf } from '../list-queues.ts'
import type { Queues } from '../queues.ts'
import type { QueueTotals } from '../state/queue-state.ts'
import { type PartitionSummary, unstartedPartitions } from '../unstarted.ts'

export type DescribeQueuesDeps = { readonly queues: Queues } & Pick<AccessServices, 'quotas' | 'readMemory' | 'runtime' | 'time' | 'view'> &
  DecodingFilterDeps &
  ListQueuesDeps &
  LogPositionsDeps

/** How long to wait for another node. */
const TIMEOUT_MS = 5000

/** If the offset lookup on the partition leader has failed, `error` is set and `ready` counts only the records that the queue has scanned. */
export interface QueueDescription extends Sent<QueueDescriptionMessage>, QueueTotals {
  /** Whether any worker has requested jobs from this partition yet. */
  readonly isStarted: boolean
}

/**
 * Describes the queues of a group on a topic, with one entry per partition. An empty `group` or `topic` matches all that the caller is
 * authorized to describe. Rejects with a retriable error while a coordinator is down or loading.
 */
export async function describeQueues(
  { access }: RequestContext,
  broker: DescribeQueuesDeps,
  { group, topic }: DescribeQueuesRequest,
): Promise<QueueDescription[]> {
  broker.checkServing()
  if (group !== '') access.check('describe', 'group', group)
  if (topic !== '') {
    access.check('describe', 'topic', topic)
    await broker.catchUp.ensureTopics([topic])
  }
  const metadata = broker.view.image.topics.get(topic)
  if (topic !== '' && metadata === undefined) throw new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(topic)}`)
  const knownQueues = metadata === undefined || group === '' ? undefined : queueIdsOf(group, metadata)
  const found = await listQueues(broker, { group, topicId: metadata?.topicId ?? '', knownQueues }, TIMEOUT_MS)
  const allowed = [...found, ...unstartedPartitions(broker.view.image, found)].filter((queue) =>
    access.allows('describe', 'group', queue.group),
  )
  const isVisible = visibleTo(access)
  return (await describe(broker, allowed)).filter((queue) => isVisible(queue.topic))
}

/**
 * Completes the coordinators' queue summaries with offsets and timestamps from the partition leaders. Omits the queues of deleted topics.
 */
export async function describe(broker: DescribeQueuesDeps, queues: readonly PartitionSummary[]): Promise<QueueDescription[]> {
  const { topicNamesById } = broker.view.image
  const named = queues.flatMap((queue) => {
    const topic = topicNamesById.get(queue.topicId)
    return topic === undefined ? [] : [{ ...queue, topic }]
  })
  named.sort((a, b) => compare(a.group, b.group) || compare(a.topic, b.topic) || a.partition - b.partition)
  const positions = await lookUpPositions(
    broker,
    named.map(({ topic, partition, startOffset }) => ({ topic, partition, target: { kind: 'offset', offset: startOffset } })),
  )
  const newCounts = await countRecords(
    broker,
    named.map(({ topic, partition, nextOffset }, at) => ({ topic, partition, from: nextOffset, end: positions[at] })),
  )
  const nowMs = broker.time.atMost()
  return named.map(({ totals, unstarted, blocked = 0, filter = [], finishedAhead = 0, ...queue }, at) => {
    const position = positions[at]
    const { paused } = groupConfigOf(broker.view.image, queue.group)
    const known = { ...queue, ...totals, blocked, filter, paused, unchecked: 0, isStarted: unstarted === undefined }
    if (position === undefined || TidemarkError.is(position)) return { ...known, error: toErrorDetail(position), oldestAgeMs: 0 }
    const newCount = Math.max(0, (newCounts[at] as number) - finishedAhead)
    return {
      ...known,
      startOffset: known.isStarted ? queue.startOffset : position.logStartOffset,
      ready: queue.ready + newCount,
      unchecked: filter.length > 0 ? newCount : 0,
      error: toErrorDetail(position.archiveError),
      oldestAgeMs: position.found === undefined ? 0 : Math.max(0, nowMs - position.found.timestampMs),
    }
  })
}

function compare(a: string, b: string): number {
  return a < b ? -1 : Number(a > b)
}

/**
 * Describes and peeks at queues, combining the state from the coordinators with the offsets and records from the partition leaders.
 */
import type { KeptJob } from '../../../protocol/gen/tidemark/v1/queue_coordinator.ts'
import type {
  DescribeQueuesRequest,
  PeekJobsRequest,
  QueueDescription as QueueDescriptionMessage,
} from '../../../protocol/gen/tidemark/v1/queues.ts'
import { toErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import { isForOtherGroup } from '../../../protocol/jobs/dead-letters.ts'
import type { RecordView } from '../../../protocol/records/batch-reader.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { NODE_ACCESS } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { AccessServices } from '../../access/services.ts'
import { visibleTo } from '../../access/topic-visibility.ts'
import { groupConfigOf } from '../../groups/group-config.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { DecodingFilter, type DecodingFilterDeps } from '../../records/decoding-filter.ts'
import type { LogPositionsDeps } from '../../records/log-positions.ts'
import { countRecords, lookUpPositions } from '../../records/log-positions.ts'
import type { Sent } from '../../records/method.ts'
import { callCoordinator } from '../coordinator/coordinator-client.ts'
import type { ListQueuesDeps } from '../list-queues.ts'
import { listQueues, queueIdsOf } from '../list-queues.ts'
import { type FilteredScan, scanFiltered } from '../leader/filtered-scan.ts'
import { callShared } from '../coordinator/shared-calls.ts'
import type { Queues } from '../queues.ts'
import { RecordReader } from '../leader/record-reader.ts'
import type { QueueTotals } from '../state/queue-state.ts'
import { type PartitionSummary, unstartedPartitions } from '../unstarted.ts'

export type DescribeQueuesDeps = { readonly queues: Queues } & Pick<AccessServices, 'quotas' | 'readMemory' | 'runtime' | 'time' | 'view'> &
  DecodingFilterDeps &
  ListQueuesDeps &
  LogPositionsDeps

/** How long to wait for another node. */
const TIMEOUT_MS = 5000

const PEEKED_MAX = 1000

/** Maximum size of the peeked records. Fits into the default message limit of gRPC clients. */
const PEEKED_BYTES = 3 * 1024 * 1024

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

export interface PeekedJob extends Readonly<KeptJob> {
  readonly record: RecordView
}

/**
 * Returns the oldest unfinished jobs of a queue with their records, without leasing them. Must run on the partition leader, which has the
 * records.
 */
export async function peekJobs(context: RequestContext, broker: DescribeQueuesDeps, request: PeekJobsRequest): Promise<PeekedJob[]> {
  broker.checkServing()
  const { group, topic, fromOffset, state } = request
  const { access } = context
  access.check('describe', 'group', group)
  access.check('read', 'topic', topic)
  const includesUnread = state === undefined || ['any', 'ready', 'unread'].includes(state)
  if (!includesUnread && !['blocked', 'dead', 'delayed', 'leased'].includes(state))
    throw invalidRequest('state must be any, blocked, dead, delayed, leased, ready or unread')
  const partition = broker.partitions.find(topic, request.partition, undefined)
  partition.checkLeadership(undefined)
  partition.checkWatermarkKnown()
  const { leaderEpoch } = partition
  const overQuota = broker.quotas.refusal(context, 'consumer_byte_rate')
  if (overQuota !== undefined) throw overQuota
  const bytesMax = Math.min(PEEKED_BYTES, broker.quotas.readableBytes(context))
  const queueId = { group, topicId: partition.topicId, partition: request.partition }
  const max = Math.min(request.maxJobs || 10, PEEKED_MAX)
  const peek = { ...queueId, maxJobs: max, fromOffset, state }
  const options = { caller: { access }, permissions: [['read', 'topic', topic]] } as const
  const { jobs, nextOffset } = await callCoordinator(broker, queueId, 'QueueCoordinator/Peek', peek, options)
  const stored = jobs.filter(({ offset }) => offset < partition.stableOffset)
  // Either a newer leader has scanned the other jobs, or their records were lost.
  if (stored.length < jobs.length) {
    await broker.catchUp.requireSync()
    partition.checkLeadership(leaderEpoch)
  }
  const reader = new RecordReader(partition, broker.readMemory)
  const from = Math.max(nextOffset ?? 0, fromOffset ?? 0, partition.records.logStartOffset)
  const unscanned: ReadAhead = async (count, mayWait) => {
    if (!includesUnread) return []
    const conditions = (await callShared(broker, { ...queueId, topic }, {})).filter
    const filter = new DecodingFilter(broker, conditions, { access: NODE_ACCESS })
    const scan = { group, filter, from, count, timers: broker.runtime.timers }
    return readUnscanned(reader, scan, mayWait, jobs.length === 0)
  }
  const all = await readJobs(reader, stored, unscanned, max).finally(() => reader.close())
  // An empty page would end the list, although only the records of these jobs are deleted.
  const nextFrom = Math.max(...jobs.map(({ offset }) => offset)) + 1
  if (all.length === 0 && jobs.length === max)
    return (await peekJobs(context, broker, { ...request, fromOffset: nextFrom, maxJobs: PEEKED_MAX })).slice(0, max)
  const peeked: PeekedJob[] = []
  let bytes = 0
  for (const job of all.slice(0, max)) {
    const jobBytes = 100 + (job.record.key?.length ?? 0) + (job.record.value?.length ?? 0)
    if (peeked.length > 0 && bytes + jobBytes > bytesMax) break
    peeked.push(job)
    bytes += jobBytes
  }
  broker.quotas.count('consumer_byte_rate', context, bytes)
  return peeked
}

/** Reads at most `count` of the records that will become the next jobs. */
type ReadAhead = (count: number, mayWait: boolean) => Promise<readonly RecordView[]>

/** With `isFirst`, throws the error of a blocked filter instead of returning no records. */
async function readUnscanned(
  reader: RecordReader,
  scan: Omit<FilteredScan<number>, 'convert' | 'mayContinue'>,
  mayWait: boolean,
  isFirst: boolean,
): Promise<readonly RecordView[]> {
  if (scan.filter?.isEmpty !== false) {
    const { records } = await reader.ahead(scan.from, scan.count, mayWait)
    if (!records.some((record) => isForOtherGroup(record, scan.group))) return records
  }
  const { matches, blocked } = await scanFiltered(reader, { ...scan, convert: ({ offset }) => offset, mayContinue: () => true })
  if (blocked !== undefined && isFirst && matches.length === 0) throw blocked
  return [...(await reader.at(matches, PEEKED_BYTES, mayWait)).records.values()].sort((a, b) => a.offset - b.offset)
}

/**
 * Reads the records of the coordinator's jobs, followed by the records that the queue has not scanned. Stops early if the read memory
 * budget is exhausted.
 */
async function readJobs(reader: RecordReader, jobs: readonly KeptJob[], unscanned: ReadAhead, max: number): Promise<PeekedJob[]> {
  const offsets = jobs.map(({ offset }) => offset).sort((a, b) => a - b)
  const { records, upTo } = await reader.at(offsets, PEEKED_BYTES, true)
  const known = jobs.flatMap((job) => {
    const record = records.get(job.offset)
    return record === undefined ? [] : [{ ...job, record }]
  })
  if (Number.isFinite(upTo)) return known
  const ahead = await unscanned(max - jobs.length, known.length === 0)
  const fresh = ahead.map((record): PeekedJob => ({ offset: record.offset, attempts: 0, state: 'ready', worker: '', reason: '', record }))
  return [...known, ...fresh]
}

function compare(a: string, b: string): number {
  return a < b ? -1 : Number(a > b)
}

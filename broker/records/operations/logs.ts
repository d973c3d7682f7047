/** Questions about logs, and the removal of their oldest records. */
import type { LogDescription } from '../../../log/partition-log.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { isInternalTopic } from '../../../protocol/internal-topics.ts'
import { createDeferred } from '../../../runtime/deferred.ts'
import { CLUSTER_NAME } from '../../access/access.ts'
import { onlyAllowed } from '../../access/only-allowed.ts'
import { visibleTo } from '../../access/topic-visibility.ts'
import type { Broker } from '../../broker.ts'
import type { Partition } from '../../partitions/partition.ts'
import type { RequestContext } from '../../access/request-context.ts'

/** A little less than clients wait for an answer. A client that asks again finds the records deleted, or waits for the rest. */
const DELETE_MAX_MS = 4000

/** Partitions in one question. */
const PARTITIONS_MAX = 10_000

/** A place in a log whose offset is wanted. */
export type OffsetTarget =
  /** The log start offset, the high watermark, the record with the largest timestamp. */
  | { readonly kind: 'earliest' | 'latest' | 'max-timestamp' }
  /** The first record whose timestamp is this or later. */
  | { readonly kind: 'timestamp'; readonly timestampMs: number }
  /** The first record at this offset or behind it, for its timestamp. */
  | { readonly kind: 'offset'; readonly offset: number }
  /** A place that only newer versions know. It is refused for its partition alone, and the others are answered. */
  | { readonly kind: 'unknown'; readonly name: string }

export interface ListOffsetsPartition {
  readonly topic: string
  readonly partition: number
  /** Undefined: not checked. */
  readonly leaderEpoch: number | undefined
  readonly target: OffsetTarget
}

export interface ListOffsetsResult {
  readonly topic: string
  readonly partition: number
  readonly error: TidemarkError | undefined
  /** Undefined: no such record. `timestampMs` is undefined where no record was looked for. */
  readonly found: { readonly offset: number; readonly timestampMs: number | undefined } | undefined
  /** Undefined with an error. */
  readonly leaderEpoch: number | undefined
}

export interface DeleteRecordsPartition {
  readonly topic: string
  /** Undefined: the topic of that name, whichever it is. */
  readonly topicId: string | undefined
  readonly partition: number
  /** Records below this offset go. Undefined: the request names none, and is refused. */
  readonly before: number | 'high-watermark' | undefined
}

export interface DeleteRecordsResult {
  readonly topic: string
  readonly partition: number
  readonly error: TidemarkError | undefined
  /** As it is now; undefined with an error. */
  readonly logStartOffset: number | undefined
}

export interface PartitionLogDescription extends LogDescription {
  readonly topic: string
  readonly partition: number
  /** Why the high watermark may be too low: this node does not lead, or does not know yet how far earlier leaders committed. */
  readonly error: TidemarkError | undefined
  readonly highWatermark: number
}

/** One result per entry, in order. */
export async function listOffsets(
  { access }: RequestContext,
  broker: Broker,
  partitions: readonly ListOffsetsPartition[],
): Promise<readonly ListOffsetsResult[]> {
  return onlyAllowed(
    partitions,
    ({ topic }) => access.refusal('describe', 'topic', topic),
    (allowed) => findOffsets(broker, allowed),
    ({ topic, partition }, error) => ({ topic, partition, error, found: undefined, leaderEpoch: undefined }),
  )
}

/** The same for the node itself, whoever made it ask. */
export async function findOffsets(broker: Broker, partitions: readonly ListOffsetsPartition[]): Promise<ListOffsetsResult[]> {
  broker.checkServing()
  checkCount('partitions', partitions.length, PARTITIONS_MAX)
  return Promise.all(
    partitions.map(async ({ topic, partition: number, leaderEpoch, target }): Promise<ListOffsetsResult> => {
      try {
        await broker.catchUp.knowingAll([{ topic, partition: number }])
        const partition = broker.partitions.find(topic, number, undefined)
        partition.checkLeadership(leaderEpoch)
        const found = await findOffset(broker, partition, target)
        return { topic, partition: number, error: undefined, found, leaderEpoch: partition.leaderEpoch }
      } catch (error) {
        return { topic, partition: number, error: TidemarkError.from(error), found: undefined, leaderEpoch: undefined }
      }
    }),
  )
}

async function findOffset({ offsetLookups }: Broker, partition: Partition, target: OffsetTarget): Promise<ListOffsetsResult['found']> {
  const { log } = partition
  if (target.kind === 'earliest') return { offset: log.logStartOffset, timestampMs: undefined }
  partition.checkWatermarkKnown()
  const { highWatermark } = partition
  switch (target.kind) {
    case 'latest':
      return { offset: highWatermark, timestampMs: undefined }
    case 'max-timestamp':
      return offsetLookups.inTurn(() => log.offsetOfMaxTimestamp(highWatermark))
    case 'timestamp':
      return offsetLookups.inTurn(() => log.offsetForTimestamp(target.timestampMs, highWatermark))
    case 'offset':
      return offsetLookups.recordAt(partition, target.offset)
    case 'unknown':
      throw new TidemarkError('INVALID_REQUEST', `unknown offset position ${target.name}`)
  }
}

export interface EpochQuestion {
  readonly topic: string
  readonly partition: number
  /** That the sender knows. Undefined: not checked. */
  readonly leaderEpoch: number | undefined
  /** Whose end is wanted. */
  readonly epoch: number
}

export interface EpochEnd {
  readonly partition: number
  readonly error: TidemarkError | undefined
  /**
   * The largest epoch up to the one that was asked about, and the offset at which the next begins. Undefined: nothing is known of such an
   * epoch.
   */
  readonly end: { readonly epoch: number; readonly endOffset: number } | undefined
}

/** Where leader epochs end: what a reader had beyond the end of its epoch is not in the log any more. One result per entry, in order. */
export async function epochEnds({ access }: RequestContext, broker: Broker, questions: readonly EpochQuestion[]): Promise<EpochEnd[]> {
  broker.checkServing()
  checkCount('partitions', questions.length, PARTITIONS_MAX)
  const ends = questions.map(async ({ topic, partition: number, leaderEpoch, epoch }): Promise<EpochEnd> => {
    try {
      access.check('describe', 'topic', topic)
      await broker.catchUp.knowingAll([{ topic, partition: number }])
      const partition = broker.partitions.find(topic, number, undefined)
      partition.checkLeadership(leaderEpoch)
      const isKnown = epoch >= 0 && epoch <= partition.leaderEpoch
      return { partition: number, error: undefined, end: isKnown ? partition.log.epochEnd(epoch) : undefined }
    } catch (error) {
      return { partition: number, error: TidemarkError.from(error), end: undefined }
    }
  })
  return Promise.all(ends)
}

/** Moves log start offsets forward. One result per entry, in order. */
export async function deleteRecords(
  context: RequestContext,
  broker: Broker,
  partitions: readonly DeleteRecordsPartition[],
): Promise<DeleteRecordsResult[]> {
  broker.checkServing()
  checkCount('partitions', partitions.length, PARTITIONS_MAX)
  return Promise.all(
    partitions.map(async ({ topic, topicId, partition: number, before }): Promise<DeleteRecordsResult> => {
      try {
        context.access.check('delete', 'topic', topic)
        if (isInternalTopic(topic)) throw new TidemarkError('INVALID_REQUEST', `topic ${topic} is internal: only tidemark deletes from it`)
        await broker.catchUp.knowingAll([{ topic, topicId, partition: number }])
        const partition = broker.partitions.find(topic, number, topicId)
        partition.checkLeadership(undefined)
        const logStartOffset = await partition.log.deleteRecordsBefore(newLogStart(partition, before))
        // The records are gone from the leader now, even if waiting for the followers fails.
        const details = `partition ${number} below ${logStartOffset}`
        broker.audit?.changed(context, { action: 'delete-records', type: 'topic', name: topic, details })
        await deletedEverywhere(broker, partition, logStartOffset)
        return { topic, partition: number, error: undefined, logStartOffset }
      } catch (error) {
        return { topic, partition: number, error: TidemarkError.from(error), logStartOffset: undefined }
      }
    }),
  )
}

/** Resolves when every replica has deleted the records. A replica that kept them would bring them back when it leads. */
function deletedEverywhere({ runtime }: Broker, partition: Partition, logStartOffset: number): Promise<void> {
  const { promise, resolve, reject } = createDeferred<void>()
  partition.when('deleted', logStartOffset, runtime.clock.monotonic() + DELETE_MAX_MS, (error) => (error ? reject(error) : resolve()))
  return promise
}

function newLogStart(partition: Partition, before: DeleteRecordsPartition['before']): number {
  if (before === undefined) throw new TidemarkError('INVALID_REQUEST', 'deleting records needs an offset, or all')
  const { highWatermark, name } = partition
  partition.checkWatermarkKnown()
  if (before === 'high-watermark') return highWatermark
  if (before < 0 || before > highWatermark)
    throw new TidemarkError(
      'OFFSET_OUT_OF_RANGE',
      `cannot delete records below offset ${before}: ${name} has records from 0 to its high watermark, ${highWatermark}`,
    )
  return before
}

/** The logs this node holds of `topics`; of all topics when none is named. Those that the caller may not see are left out. */
export async function describeLogs(
  { access }: RequestContext,
  broker: Broker,
  topics: readonly string[],
): Promise<PartitionLogDescription[]> {
  broker.checkServing()
  await broker.catchUp.knowing(topics)
  const isVisible = visibleTo(access)
  if (topics.length === 0)
    return broker.partitions
      .all()
      .filter(({ topic }) => isVisible(topic))
      .map(describePartition)
  // Filtered first: `ofTopic` throws for an unknown topic, which would reveal whether a hidden one exists.
  return topics.filter(isVisible).flatMap((topic) => broker.partitions.ofTopic(topic).map(describePartition))
}

export interface DataDirDescription {
  readonly path: string
  /** Of the file system. Each is undefined if the file system does not report it. */
  readonly freeBytes: number | undefined
  readonly totalBytes: number | undefined
}

/** Where this node stores everything. */
export async function describeDataDir({ access }: RequestContext, { config, runtime }: Broker): Promise<DataDirDescription> {
  access.check('describe', 'cluster', CLUSTER_NAME)
  const path = config.dataDir
  const [freeBytes, totalBytes] = await Promise.all([
    runtime.files.freeBytes(path).catch(() => undefined),
    runtime.files.totalBytes(path).catch(() => undefined),
  ])
  return { path, freeBytes, totalBytes }
}

export interface DiskUsage extends Omit<DataDirDescription, 'path'> {
  /** Size of the segments of all replicas on this node. */
  readonly logBytes: number
}

/** Sums segment sizes that are already in memory, so it reads no directory. */
export async function describeDiskUsage(context: RequestContext, broker: Broker): Promise<DiskUsage> {
  broker.checkServing()
  const { freeBytes, totalBytes } = await describeDataDir(context, broker)
  let logBytes = 0
  for (const { log } of broker.partitions.open()) logBytes += log.describe().sizeBytes
  return { logBytes, freeBytes, totalBytes }
}

export function describePartition(partition: Partition): PartitionLogDescription {
  return {
    topic: partition.topic,
    partition: partition.partition,
    error: objectionTo(partition),
    highWatermark: partition.highWatermark,
    ...partition.log.describe(),
  }
}

function objectionTo(partition: Partition): TidemarkError | undefined {
  try {
    partition.checkLeadership(undefined)
    partition.checkWatermarkKnown()
    return undefined
  } catch (error) {
    return TidemarkError.from(error)
  }
}

/** Throws `LIMIT_EXCEEDED`. */
export function checkCount(what: string, count: number, max: number): void {
  if (count > max) throw new TidemarkError('LIMIT_EXCEEDED', `${count} ${what} in one request, at most ${max} are allowed`)
}

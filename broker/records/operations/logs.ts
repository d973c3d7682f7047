/** Log operations: ListOffsets, leader epoch end offsets, DeleteRecords and DescribeLogs. */
import type { LogCompactor } from '../../../log/compaction/compaction.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type * as messages from '../../../protocol/gen/tidemark/v1/log.ts'
import type { Internal } from '../../../protocol/grpc/entry-errors.ts'
import { topicIdOf } from '../../../protocol/naming/ids.ts'
import { isInternalTopic } from '../../../protocol/naming/internal-topics.ts'
import { stepBack } from '../../../protocol/records/offset-gaps.ts'
import { waitAtMost } from '../../../protocol/retry.ts'
import { isCompacted } from '../../../protocol/settings/topic-config.ts'
import { CLUSTER_NAME } from '../../access/access.ts'
import { onlyAllowed } from '../../access/only-allowed.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { visibleTo } from '../../access/topic-visibility.ts'
import { checkCount } from '../../limits/request-checks.ts'
import { readErrorOf } from '../../partitions/log-reads.ts'
import type { Partition } from '../../partitions/partition.ts'
import { leadershipUnknown } from '../../partitions/partition-errors.ts'
import type { PartitionServices } from '../../partitions/services.ts'
import type { OffsetLookups } from '../offset-lookups.ts'
import type { LogView, TransactionalLookups } from '../transactional-lookups.ts'
import { mirroredError } from '../../../controller/metadata/mirror-state.ts'

export type LogsDeps = Pick<PartitionServices, 'audit' | 'catchUp' | 'checkServing' | 'config' | 'partitions' | 'runtime' | 'time'> & {
  readonly offsetLookups: OffsetLookups
}

/**
 * How long DeleteRecords waits for the followers to delete the records. It is slightly less than the client's request timeout. A client
 * that retries either finds the records deleted or waits again.
 */
const DELETE_TIMEOUT_MS = 4000

/** How long a lookup by offset waits for the object store. A slow store must not make the other lookups of a lag request time out. */
const ARCHIVE_WAIT_MS = 1000

/** Maximum partitions per request. */
const PARTITIONS_MAX = 10_000

/** A log position to resolve to an offset. */
export type OffsetTarget =
  /** The log start offset or, with `isLocal`, the first offset that is not only in the archive. */
  | { readonly kind: 'earliest'; readonly isLocal?: boolean }
  /** The end of the readable range. */
  | { readonly kind: 'latest' }
  /** The record with the largest timestamp. */
  | { readonly kind: 'max-timestamp' }
  /** The first record with a timestamp at or after this one. */
  | { readonly kind: 'timestamp'; readonly timestampMs: number }
  /** The first record at or after this offset, used to get its timestamp. */
  | { readonly kind: 'offset'; readonly offset: number }
  /** The start of the last `count` records before `beforeOffset`, by default before the end of the readable range. */
  | { readonly kind: 'last'; readonly count: number; readonly beforeOffset?: number | undefined }
  /**
   * A position type that only a newer version supports. The lookup fails for that partition, and the other partitions of the request are
   * still served.
   */
  | { readonly kind: 'unknown'; readonly name: string }

export interface ListOffsetsPartition {
  readonly topic: string
  /** The id that the caller knows. A node that does not know it catches up first, because it may have a deleted topic of that name. */
  readonly topicId?: string | undefined
  readonly partition: number
  /** The leader epoch that the client knows, which must match the partition's. Undefined skips the check. */
  readonly leaderEpoch: number | undefined
  readonly target: OffsetTarget
  /** Searches up to the high watermark and includes aborted records. By default, the lookup ends at the last stable offset. */
  readonly isUncommitted?: boolean
  /** Also requires `read` on the topic. */
  readonly isForRead?: boolean
}

export interface ListOffsetsResult {
  readonly topic: string
  readonly partition: number
  readonly error: TidemarkError | undefined
  /**
   * The offset and timestamp that were found, or undefined if there is no such record. `timestampMs` is undefined for `earliest` and
   * `latest`.
   */
  readonly found: { readonly offset: number; readonly timestampMs: number | undefined } | undefined
  /** The partition's current leader epoch. Undefined on error. */
  readonly leaderEpoch: number | undefined
  /** Set only if the partition has had transactions. */
  readonly highWatermark?: number | undefined
  /** For a lookup by offset in a partition that has had transactions: the number of readable records from that offset on. */
  readonly recordCount?: number | undefined
  /** For `latest`: the offsets that restores have skipped. */
  readonly gaps?: Partition['gaps']
  /** For `latest` in a partition that has had transactions. See `Partition.heldBackMs`. */
  readonly heldBackMs?: number | undefined
  /** For `latest` in a compacted partition. */
  readonly tombstones?: Pick<LogCompactor, 'appliedBelow' | 'expiredBelow'> | undefined
}

export type DiskUsage = messages.DiskUsage
export type PartitionLogDescription = Internal<messages.PartitionLogDescription>

/** Records below this offset are deleted. Undefined if the request omits it, which is an error. */
type DeletionEnd = number | 'high-watermark' | undefined

/**
 * Resolves positions such as `earliest` or a timestamp to offsets, on partitions that this node leads. Returns one result per partition, in
 * request order.
 */
export async function listOffsets(
  { access }: RequestContext,
  broker: LogsDeps,
  partitions: readonly ListOffsetsPartition[],
): Promise<readonly ListOffsetsResult[]> {
  return onlyAllowed(
    partitions,
    ({ topic, isForRead }) =>
      access.refusal('describe', 'topic', topic) ?? (isForRead ? access.refusal('read', 'topic', topic) : undefined),
    (allowed) => findOffsets(broker, allowed),
    ({ topic, partition }, error) => ({ topic, partition, error, found: undefined, leaderEpoch: undefined }),
  )
}

/** Like `listOffsets`, but without authorization, for the node's own lookups. */
export async function findOffsets(broker: LogsDeps, partitions: readonly ListOffsetsPartition[]): Promise<ListOffsetsResult[]> {
  broker.checkServing()
  checkCount('partitions', partitions.length, PARTITIONS_MAX)
  return Promise.all(
    partitions.map(
      async ({ topic, topicId, partition: number, leaderEpoch, target, isUncommitted = false }): Promise<ListOffsetsResult> => {
        try {
          await broker.catchUp.ensureAll([{ topic, topicId, partition: number }])
          const partition = broker.partitions.find(topic, number, undefined)
          partition.checkLeadership(leaderEpoch)
          const lookup = findOffset(broker, partition, target, isUncommitted).catch((error: unknown) => {
            throw readErrorOf(partition, error)
          })
          const isArchived = target.kind === 'offset' && partition.isTiered && target.offset < partition.log.logStartOffset
          const found = await (isArchived ? withinArchiveWait(broker, lookup) : lookup)
          return { topic, partition: number, error: undefined, ...found, leaderEpoch: partition.leaderEpoch }
        } catch (error) {
          return { topic, partition: number, error: TidemarkError.from(error), found: undefined, leaderEpoch: undefined }
        }
      },
    ),
  )
}

type Found = Pick<ListOffsetsResult, 'found' | 'highWatermark' | 'recordCount' | 'gaps' | 'heldBackMs' | 'tombstones'>

async function findOffset(
  { offsetLookups, time }: LogsDeps,
  partition: Partition,
  target: OffsetTarget,
  isUncommitted: boolean,
): Promise<Found> {
  const { records: log, highWatermark, gaps } = partition
  if (target.kind === 'earliest') return atOffset(Math.max(log.logStartOffset, target.isLocal ? partition.log.logStartOffset : 0))
  partition.checkWatermarkKnown()
  if (target.kind === 'unknown') throw new TidemarkError('INVALID_REQUEST', `unknown offset position ${target.name}`)
  const { appliedBelow, expiredBelow } = partition.log.compactor
  const tombstones = isCompacted(partition.log.config) ? { appliedBelow, expiredBelow } : undefined
  if (log.transactions !== undefined) {
    const view = { partition, isUncommitted, endOffset: isUncommitted ? highWatermark : partition.stableOffset }
    if (target.kind === 'latest')
      return { highWatermark, gaps, tombstones, heldBackMs: partition.heldBackMs(time.atMost()), ...atOffset(view.endOffset) }
    return { highWatermark, ...(await findAmongTransactions(offsetLookups.transactional, view, target)) }
  }
  switch (target.kind) {
    case 'latest':
      return { gaps, tombstones, ...atOffset(highWatermark) }
    case 'max-timestamp':
      return { found: await offsetLookups.runLimited(() => log.offsetOfMaxTimestamp(highWatermark)) }
    case 'timestamp':
      return { found: await offsetLookups.runLimited(() => log.offsetForTimestamp(target.timestampMs, highWatermark)) }
    case 'offset':
      return { found: await offsetLookups.recordAt(partition, target.offset) }
    case 'last':
      // Offset arithmetic would end in a gap of which the partition knows nothing.
      if (partition.log.compactor.sparseBelow > log.logStartOffset || partition.isTiered) {
        const view = { partition, isUncommitted, endOffset: highWatermark }
        return { highWatermark, ...(await findAmongTransactions(offsetLookups.transactional, view, target)) }
      }
      return atOffset(
        Math.max(log.logStartOffset, stepBack(gaps, Math.min(target.beforeOffset ?? highWatermark, highWatermark), target.count)),
      )
  }
}

/** The lookup continues after the timeout, so a later one finds its result in the cache. */
async function withinArchiveWait({ runtime }: LogsDeps, lookup: Promise<Found>): Promise<Found> {
  let found: Found | undefined
  await waitAtMost(
    runtime.timers,
    ARCHIVE_WAIT_MS,
    lookup.then((result) => (found = result)),
  )
  if (found === undefined) throw new TidemarkError('ARCHIVE_UNAVAILABLE', 'the object store is slow')
  return found
}

async function findAmongTransactions(
  lookups: TransactionalLookups,
  view: LogView,
  target: Exclude<OffsetTarget, { readonly kind: 'earliest' | 'latest' | 'unknown' }>,
): Promise<Found> {
  switch (target.kind) {
    case 'max-timestamp':
      return { found: await lookups.atMaxTimestamp(view) }
    case 'timestamp':
      return { found: await lookups.atTimestamp(view, target.timestampMs) }
    case 'offset':
      return lookups.recordsFrom(view, target.offset)
    case 'last':
      return atOffset(await lookups.startOfLast(view, target.count, target.beforeOffset ?? view.endOffset))
  }
}

function atOffset(offset: number): Found {
  return { found: { offset, timestampMs: undefined } }
}

export interface EpochQuery {
  readonly topic: string
  readonly partition: number
  /** The client's known leader epoch. Undefined skips the check. */
  readonly leaderEpoch: number | undefined
  /** The epoch whose end offset is requested. */
  readonly epoch: number
}

export interface EpochEnd {
  readonly partition: number
  readonly error: TidemarkError | undefined
  /** The largest epoch not above the requested one, and the start offset of the next epoch. Undefined if the requested epoch is unknown. */
  readonly end: { readonly epoch: number; readonly endOffset: number } | undefined
}

/**
 * Returns the end offsets of leader epochs, for truncation detection: records that a consumer read beyond the end of their epoch are no
 * longer in the log. One result per entry, in order.
 */
export async function epochEnds({ access }: RequestContext, broker: LogsDeps, queries: readonly EpochQuery[]): Promise<EpochEnd[]> {
  broker.checkServing()
  checkCount('partitions', queries.length, PARTITIONS_MAX)
  const ends = queries.map(async ({ topic, partition: number, leaderEpoch, epoch }): Promise<EpochEnd> => {
    try {
      access.check('describe', 'topic', topic)
      await broker.catchUp.ensureAll([{ topic, partition: number }])
      const partition = broker.partitions.find(topic, number, undefined)
      partition.checkLeadership(leaderEpoch)
      const isKnown = epoch >= 0 && epoch <= partition.leaderEpoch
      return { partition: number, error: undefined, end: isKnown ? partition.records.epochEnd(epoch) : undefined }
    } catch (error) {
      return { partition: number, error: TidemarkError.from(error), end: undefined }
    }
  })
  return Promise.all(ends)
}

/** Advances log start offsets. One result per entry, in order. */
export async function deleteRecords(
  context: RequestContext,
  broker: LogsDeps,
  { partitions }: messages.DeleteRecordsRequest,
): Promise<Internal<messages.DeleteRecordsResponse>> {
  broker.checkServing()
  checkCount('partitions', partitions.length, PARTITIONS_MAX)
  const results = partitions.map(async ({ topic, topicId: idBytes, partition: number, target }) => {
    const topicId = topicIdOf(idBytes)
    const before = target?.$case === 'all' ? (target.value ? 'high-watermark' : undefined) : target?.value
    try {
      context.access.check('delete', 'topic', topic)
      if (isInternalTopic(topic)) throw new TidemarkError('INVALID_REQUEST', `topic ${topic} is internal: only tidemark deletes from it`)
      await broker.catchUp.ensureAll([{ topic, topicId, partition: number }])
      const partition = broker.partitions.find(topic, number, topicId)
      partition.checkLeadership(undefined)
      if (partition.isMirrored) throw mirroredError(topic, 'delete records of')
      if (dependsOnEnd(partition, before)) await confirmLeadership(broker, partition)
      const logStartOffset = await partition.records.deleteRecordsBefore(newLogStart(partition, before))
      // Audit now: the records are deleted on the leader even if waiting for the followers fails.
      const details = `partition ${number} below ${logStartOffset}`
      broker.audit?.changed(context, { action: 'delete-records', type: 'topic', name: topic, details })
      await waitForReplicasToDelete(broker, partition, logStartOffset)
      return { topic, partition: number, error: undefined, logStartOffset }
    } catch (error) {
      return { topic, partition: number, error: TidemarkError.from(error), logStartOffset: 0 }
    }
  })
  return { partitions: await Promise.all(results) }
}

/**
 * Whether a deletion would be refused, or would have no effect, only because of where this log ends. The followers do not confirm such a
 * result, and a deposed leader lacks its successor's records. Other deletions need no controller, so that they can free a full disk.
 */
function dependsOnEnd({ highWatermark, metadata, records }: Partition, before: DeletionEnd): boolean {
  if (before === undefined || metadata.replicas.length === 1) return false
  return before === 'high-watermark' ? records.logStartOffset >= highWatermark : before > highWatermark
}

async function confirmLeadership({ catchUp, config }: LogsDeps, partition: Partition): Promise<void> {
  const isCurrent = await catchUp.sync()
  partition.checkLeadership(undefined)
  if (!isCurrent) throw leadershipUnknown(partition.name, config.nodeId)
}

/** Resolves when every in-sync replica has deleted the records. Without this wait, deleted records could reappear after a failover. */
function waitForReplicasToDelete({ runtime }: LogsDeps, partition: Partition, logStartOffset: number): Promise<void> {
  const { promise, resolve, reject } = Promise.withResolvers<void>()
  partition.when('deleted', logStartOffset, runtime.clock.monotonic() + DELETE_TIMEOUT_MS, (error) => (error ? reject(error) : resolve()))
  return promise
}

function newLogStart(partition: Partition, before: DeletionEnd): number {
  if (before === undefined) throw new TidemarkError('INVALID_REQUEST', 'deleting records requires either an offset or `all`')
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

/** Describes this node's logs of `topics`, or of all topics if the list is empty. Omits topics that the caller may not describe. */
export async function describeLogs(
  { access }: RequestContext,
  broker: LogsDeps,
  topics: readonly string[],
): Promise<PartitionLogDescription[]> {
  broker.checkServing()
  const isVisible = visibleTo(access)
  await broker.catchUp.ensureTopics(topics.filter(isVisible))
  if (topics.length === 0)
    return broker.partitions
      .all()
      .filter(({ topic }) => isVisible(topic))
      .map(describePartition)
  // Remove the topics that the caller may not describe first. `ofTopic` throws for an unknown topic, which would reveal whether such a
  // topic exists.
  return topics.filter(isVisible).flatMap((topic) => broker.partitions.ofTopic(topic).map(describePartition))
}

export interface DataDirDescription {
  readonly path: string
  /** Free and total space of the file system. Each is undefined if the file system does not report it. */
  readonly freeBytes: number | undefined
  readonly totalBytes: number | undefined
}

/** The path and disk space of this node's data directory. */
export async function describeDataDir({ access }: RequestContext, { config, runtime }: LogsDeps): Promise<DataDirDescription> {
  access.check('describe', 'cluster', CLUSTER_NAME)
  const path = config.dataDir
  const [freeBytes, totalBytes] = await Promise.all([
    runtime.files.freeBytes(path).catch(() => undefined),
    runtime.files.totalBytes(path).catch(() => undefined),
  ])
  return { path, freeBytes, totalBytes }
}

/**
 * Returns the size of this node's logs and the free and total disk space. The segment sizes are already in memory, so no directory is read.
 */
export async function describeDiskUsage(context: RequestContext, broker: LogsDeps): Promise<DiskUsage> {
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
    error: highWatermarkError(partition),
    highWatermark: partition.highWatermark,
    ...(partition.records.transactions !== undefined && { lastStableOffset: partition.stableOffset }),
    gaps: partition.gaps,
    ...partition.log.describe(),
    logStartOffset: partition.records.logStartOffset,
  }
}

function highWatermarkError(partition: Partition): TidemarkError | undefined {
  try {
    partition.checkLeadership(undefined)
    partition.checkWatermarkKnown()
    return undefined
  } catch (error) {
    return TidemarkError.from(error)
  }
}

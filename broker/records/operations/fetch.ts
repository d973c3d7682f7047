/**
 * The fetch operation: a long poll over any number of partitions, served in request order.
 *
 * A fetch completes immediately if `minBytes` are available, if the size limits are reached, if a partition has an error, or if `maxWaitMs`
 * is 0. Otherwise it is parked until a commit satisfies it, and then reads again.
 *
 * A parked fetch with a `PushCredit` sends new records without completing, which saves the consumer a request per batch. Everything else,
 * such as an error, a disk read or an exhausted limit, wakes the fetch as usual.
 *
 * Batches are never split. The first batch is returned even if it exceeds the limits, so that a large record cannot block a consumer.
 *
 * A fetch does not wait for the object store while it has other records to return. It starts the downloads that it needs and is parked
 * until one ends, even beyond `maxWaitMs`: an empty response would look like the end of the partition. While the cache is full of unread
 * records, it starts a download only if none of them are its own.
 *
 * By default a fetch is read-committed: it ends at the last stable offset, and returns aborted batches and markers without their records.
 *
 * Only the leader serves a fetch, unless the consumer has a rack (`../rack-fetch.ts`).
 */
import { retainsTooMuch } from '../../../log/batch-memory.ts'
import {
  type BatchesWithAborted,
  readCachedWithAborted,
  readWithAborted,
  type TransactionalLog,
  withOutcomesApplied,
  withoutAborted,
} from '../../../log/transactions/committed-reads.ts'
import { readBatchSize, readLastOffset, readLeaderEpoch } from '../../../protocol/records/batch-header.ts'
import { detachSlice, totalBytes } from '../../../protocol/bytes/buffers.ts'
import { Loan } from '../../../protocol/bytes/message-pool.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { TombstoneOffsets } from '../../../protocol/gen/tidemark/v1/log.ts'
import { gapAt } from '../../../protocol/records/offset-gaps.ts'
import { isCompacted } from '../../../protocol/settings/topic-config.ts'
import type { Access } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { ResponseShare } from '../../limits/response-memory.ts'
import { overtakenError } from '../../membership/metadata-catch-up.ts'
import { markerIfEmpty } from '../../partitions/gap-batches.ts'
import type { Partition } from '../../partitions/partition.ts'
import { readErrorOf } from '../../partitions/log-reads.ts'
import { leadershipUnknown } from '../../partitions/partition-errors.ts'
import type { ParkedFetch, ParkingPlace } from '../../partitions/purgatory.ts'
import type { PartitionServices } from '../../partitions/services.ts'
import { RACK_REVIEW_MS, type RackDeps, RackFetch } from '../rack-fetch.ts'

export type FetchDeps = RackDeps &
  Pick<PartitionServices, 'catchUp' | 'checkServing' | 'counters' | 'isOvertaken' | 'partitions' | 'purgatory' | 'quotas'>

/** The response size for requests without `maxBytes`. By default, gRPC clients reject messages larger than 4 MiB. */
const DEFAULT_RESPONSE_BYTES = 3 * 1024 * 1024

/** The uncharged bytes that a stream's only unsent response may retain. This saves a copy per subscriber in a broadcast. */
const RETAINED_SLACK_BYTES = 64 * 1024

/** A read starts no further download from the archive once it waits for this many. */
const DOWNLOADS_MAX = 16

/** How long a fetch is parked at a time while it waits for a download. Each download ends or fails sooner. */
const DOWNLOAD_WAIT_MS = 10_000

/** Maximum partitions per request. A client with more must send several requests. */
export const FETCH_PARTITIONS_MAX = 10_000

export interface FetchPartition {
  readonly topic: string
  /** The expected id of the topic. If undefined, the topic is identified by name only. */
  readonly topicId: string | undefined
  readonly partition: number
  /** The leader epoch that the client knows, which must match the partition's. Undefined skips the check. */
  readonly leaderEpoch: number | undefined
  /** The leader epoch of the last batch read, which ended just before `offset`. Undefined skips the truncation check. */
  readonly lastEpoch: number | undefined
  readonly offset: number
  /** Maximum bytes to return for this partition. 0 means that only the request's limit applies. */
  readonly maxBytes: number
  /** Set if the client previously received a corrupt batch at `offset`. The read then bypasses the cache. */
  readonly isSuspect: boolean
}

/** A fetch entry without a topic id, epoch checks or a size limit. */
export function fetchPartition(topic: string, partition: number, offset: number): FetchPartition {
  return { topic, topicId: undefined, partition, leaderEpoch: undefined, lastEpoch: undefined, offset, maxBytes: 0, isSuspect: false }
}

/**
 * How a fetch treats transactions:
 *
 * - `committed`: reads up to the last stable offset. Aborted batches and markers have no records.
 * - `client-filtered`: reads up to the last stable offset, and returns the stored batches with the aborted transactions, as Kafka does.
 * - `uncommitted`: returns the stored batches up to the high watermark. Restored batches have their outcomes applied.
 */
export type Isolation = 'committed' | 'client-filtered' | 'uncommitted'

export interface FetchRequest {
  /** The default is `committed`. */
  readonly isolation?: Isolation | undefined
  /** The consumer's rack. Empty or undefined if it reads only from leaders. */
  readonly rack?: string | undefined
  readonly maxWaitMs: number
  readonly minBytes: number
  /** Maximum bytes in the response. 0 selects `DEFAULT_RESPONSE_BYTES`. */
  readonly maxBytes: number
  readonly partitions: readonly FetchPartition[]
  /** The fetch session. If set, it selects the partitions for each read, and `partitions` is ignored. */
  readonly session?: FetchSelection | undefined
  /** Ignored with `minBytes` above 1, and for rack-aware fetches. `maxWaitMs` and `maxBytes` apply to all responses together. */
  readonly push?: PushCredit | undefined
}

/** Allows responses before the one that completes a fetch. */
export interface PushCredit {
  /** The remaining size of their batches. The caller can set it to 0 at any time. */
  bytes: number
  /** The monotonic time at which the credit expires. */
  readonly untilMs: number
}

/** Selects the partitions of a fetch session that may have something to return, and notifies parked fetches of changes to all of them. */
export interface FetchSelection extends ParkingPlace {
  /** True if a partition has changed since the last call of `select`. */
  readonly isChanged: boolean
  select(access: Access): readonly FetchPartition[]
}

export interface FetchResult {
  readonly topic: string
  readonly partition: number
  readonly error: TidemarkError | undefined
  /** The end of the readable range: the last stable offset, unless the isolation is `uncommitted`. */
  readonly highWatermark: number
  readonly logStartOffset: number
  readonly batches: readonly Buffer[]
  /** The partition's actual high watermark and last stable offset. Set only if the partition has had transactions. */
  readonly watermarks?: Watermarks
  /** The aborted transactions that overlap the batches. Set only for the isolation `client-filtered`, if there are any. */
  readonly aborted?: BatchesWithAborted['aborted']
  /** The follower from which the consumer should read. The result then has no batches. */
  readonly preferredReplica?: number | undefined
  /** Set only for a compacted topic. */
  readonly tombstones?: TombstoneOffsets | undefined
}

export interface Watermarks {
  readonly highWatermark: number
  readonly lastStableOffset: number
}

export interface FetchResponse {
  readonly results: FetchResult[]
  /** Total size of the batches, charged to the caller's `ResponseShare` until the caller releases it. */
  readonly bytes: number
  /** If true, another response follows, which continues each partition at its `highWatermark`. */
  readonly isPushed?: boolean
  /** Holds the memory of the batches. The caller may end it once the response has been written. */
  readonly loan?: Loan
}

/** A fetch in progress. */
export interface PendingFetch {
  /** Cancels the fetch. `done` is not called afterwards. */
  cancel(): void
}

/**
 * Starts a fetch and calls `done` once after any pushed responses, possibly synchronously. Throws if the node is not serving. The response
 * bytes are charged to `memory`, and the caller must release them after sending the response.
 */
export function fetch(
  context: RequestContext,
  broker: FetchDeps,
  memory: ResponseShare,
  request: FetchRequest,
  done: (response: FetchResponse) => void,
): PendingFetch {
  broker.checkServing()
  const operation = new FetchOperation(context, broker, memory, request, done)
  operation.start()
  return operation
}

class FetchOperation implements PendingFetch {
  readonly #context: RequestContext
  readonly #broker: FetchDeps
  readonly #memory: ResponseShare
  readonly #request: FetchRequest
  readonly #done: (response: FetchResponse) => void
  readonly #deadlineMs: number
  #maxBytes: number
  readonly #minBytes: number
  /** Undefined unless both the consumer and this node have a rack. */
  readonly #rack: RackFetch | undefined
  /** The partitions of the current read. */
  #partitions: readonly FetchPartition[]
  #parked: ParkedFetch | undefined
  /** Holds the cached batches that have been read, until they are discarded or become a response. */
  readonly #loan = new Loan()
  /** Bytes that the caller's quota currently allows. At 0, not even a first batch is returned. */
  #quotaBytes = Number.POSITIVE_INFINITY
  /** The downloads from the archive that the current read waits for. Undefined if there are none. */
  #downloads: { count: number; hasEnded: boolean } | undefined
  /** The first partition of the current read whose download was not started. */
  #deferred: { readonly partition: Partition; readonly offset: number } | undefined
  /** The partition that is downloaded even without spare room, so that the fetch makes progress. */
  #required: Partition | undefined
  /** Whether the current read has found downloaded records. */
  #hasArchived = false
  #isDone = false

  constructor(
    context: RequestContext,
    broker: FetchDeps,
    memory: ResponseShare,
    request: FetchRequest,
    done: (response: FetchResponse) => void,
  ) {
    const { limits } = broker.config
    this.#context = context
    this.#broker = broker
    this.#memory = memory
    this.#request = request
    this.#done = done
    this.#rack = request.rack && broker.config.rack ? new RackFetch(context, broker, request.rack) : undefined
    this.#partitions = request.session === undefined ? request.partitions : []
    this.#maxBytes = Math.min(request.maxBytes || DEFAULT_RESPONSE_BYTES, limits.fetchBytesMax)
    this.#minBytes = Math.min(Math.max(1, request.minBytes), this.#maxBytes)
    this.#deadlineMs = broker.runtime.clock.monotonic() + Math.min(request.maxWaitMs, limits.fetchMaxWaitMs)
  }

  start(): void {
    if (this.#partitions.length > FETCH_PARTITIONS_MAX) {
      this.#respondWithError(
        new TidemarkError(
          'LIMIT_EXCEEDED',
          `${this.#partitions.length} partitions in one fetch, at most ${FETCH_PARTITIONS_MAX} are allowed`,
        ),
      )
      return
    }
    this.#readWhenMemoryAvailable()
  }

  cancel(): void {
    this.#isDone = true
    if (this.#parked !== undefined) this.#broker.purgatory.remove(this.#parked)
    this.#parked = undefined
  }

  #readWhenMemoryAvailable(): void {
    this.#memory.whenRoom(() => {
      if (this.#isDone || this.#waitForBarrier() || this.#waitForQuota()) return
      this.#partitions = this.#request.session?.select(this.#context.access) ?? this.#partitions
      this.#downloads = this.#deferred = undefined
      this.#hasArchived = false
      this.#read(0, [], 0)
    })
  }

  /** Parks the fetch and returns true if it has to wait for a follower's high watermark. */
  #waitForBarrier(): boolean {
    if (this.#rack === undefined) return false
    if (this.#broker.purgatory.isFull) this.#rack.expire()
    const { awaited } = this.#rack
    if (awaited !== undefined) this.#park([awaited.partition], 0, awaited.untilMs)
    return awaited !== undefined
  }

  /**
   * Parks the fetch and returns true if the caller is over its quota. If the deadline passes first, the fetch completes without batches.
   */
  #waitForQuota(): boolean {
    const { quotas, runtime, purgatory, isStopping } = this.#broker
    this.#quotaBytes = quotas.readableBytes(this.#context)
    if (this.#quotaBytes > 0 || isStopping) return false
    const nowMs = runtime.clock.monotonic()
    if (nowMs >= this.#deadlineMs || purgatory.isFull) return false
    quotas.recordThrottled()
    this.#park([], Number.POSITIVE_INFINITY, Math.min(nowMs + quotas.waitMs('consumer_byte_rate', this.#context), this.#deadlineMs))
    return true
  }

  /**
   * Reads the partitions starting at index `first`. Stays synchronous while the tail cache has the records, and resumes asynchronously
   * after a disk read.
   */
  #read(first: number, results: FetchResult[], bytesBefore: number): void {
    const partitions = this.#partitions
    const maxBytes = Math.min(this.#maxBytes, this.#memory.responseBytesMax, this.#quotaBytes)
    let bytes = bytesBefore
    for (let index = first; index < partitions.length; index++) {
      const entry = partitions[index] as FetchPartition
      const budgetBytes = Math.min(maxBytes - bytes, entry.maxBytes || maxBytes)
      const isFirst = bytes === 0 && this.#quotaBytes > 0
      const result = this.#readCached(entry, budgetBytes, isFirst)
      if (result === undefined) {
        void this.#readAsync(entry, budgetBytes, isFirst).then((asyncResult) => this.#resume(index, asyncResult, results, bytes))
        return
      }
      results.push(result)
      bytes += totalBytes(result.batches)
    }
    this.#finish(results, bytes)
  }

  #resume(index: number, asyncResult: FetchResult, results: FetchResult[], bytesBefore: number): void {
    if (this.#isDone) return
    results.push(asyncResult)
    this.#read(index + 1, results, bytesBefore + totalBytes(asyncResult.batches))
  }

  /**
   * Reads one partition synchronously from the tail cache. Returns undefined if the result requires a disk read or a check with the
   * controller.
   */
  #readCached(entry: FetchPartition, budgetBytes: number, isFirst: boolean): FetchResult | undefined {
    try {
      // Authorize on every read, because the permission may have been revoked while the fetch was parked.
      this.#context.access.check('read', 'topic', entry.topic)
      if (this.#broker.isOvertaken()) throw overtakenError()
      const partition = this.#broker.partitions.find(entry.topic, entry.partition, entry.topicId)
      if (this.#rack?.admit(partition, entry) !== true) partition.checkLeadership(entry.leaderEpoch)
      partition.checkWatermarkKnown()
      if (isBeyondEnd(partition, entry)) return undefined
      partition.records.checkOffset(entry.offset)
      checkNotTruncated(partition, entry)
      const endOffset = this.#endOffsetOf(partition)
      const preferredReplica = this.#rack?.redirect(partition, entry, endOffset)
      if (preferredReplica !== undefined) return { ...resultOf(partition, endOffset, []), preferredReplica }
      if (entry.offset >= endOffset || (budgetBytes <= 0 && !isFirst)) return resultOf(partition, endOffset, [])
      const read = entry.isSuspect
        ? undefined
        : readCachedWithAborted(this.#logOf(partition), entry.offset, budgetBytes, endOffset, this.#loan)
      return read && this.#resultOf(partition, read, budgetBytes, isFirst)
    } catch (error) {
      return failedResult(entry, TidemarkError.from(error))
    }
  }

  #readAsync(entry: FetchPartition, budgetBytes: number, isFirst: boolean): Promise<FetchResult> {
    const partition = this.#broker.partitions.find(entry.topic, entry.partition, entry.topicId)
    if (entry.offset < partition.log.logStartOffset) return this.#readFromArchive(partition, entry, budgetBytes, isFirst)
    return isBeyondEnd(partition, entry) ? this.#confirmOutOfRange(entry) : this.#readFromLog(partition, entry, budgetBytes, isFirst)
  }

  /** Returns the batches if they have been downloaded. Otherwise starts the download, and returns a result without batches. */
  async #readFromArchive(partition: Partition, entry: FetchPartition, budgetBytes: number, isFirst: boolean): Promise<FetchResult> {
    const mayStart = (this.#downloads?.count ?? 0) < DOWNLOADS_MAX
    // A failed download is reported by the read that follows it.
    const download =
      partition === this.#required ? downloadOf(partition, entry.offset) : partition.downloadAhead(entry.offset, mayStart).catch(isTrue)
    const nextTurn = new Promise<undefined>((resolve) => this.#broker.runtime.timers.nextTurn(() => resolve(undefined)))
    const isDownloaded = await Promise.race([download, nextTurn])
    if (isDownloaded === true) {
      const result = await this.#readFromLog(partition, entry, budgetBytes, isFirst)
      if (result.error !== undefined) return result
      this.#hasArchived = true
      // The batch did not fit into the response, so it is still unread.
      if (result.batches.length === 0) void partition.downloadAhead(entry.offset, false).catch(isTrue)
      return result
    }
    if (isDownloaded === false) this.#deferred ??= { partition, offset: entry.offset }
    else this.#wakeAfter(download)
    return resultOf(partition, this.#endOffsetOf(partition), [])
  }

  #wakeAfter(download: Promise<unknown>): void {
    this.#downloads ??= { count: 0, hasEnded: false }
    const downloads = this.#downloads
    downloads.count++
    void download.then(() => {
      downloads.hasEnded = true
      if (this.#downloads === downloads) this.#parked?.wake()
    })
  }

  /**
   * Handles a fetch offset beyond the log end offset. Confirms with the controller that this node is still the leader before it reports the
   * offset as out of range, because a former leader that is cut off from the cluster lacks the records that its successor has committed.
   */
  async #confirmOutOfRange(entry: FetchPartition): Promise<FetchResult> {
    try {
      const isCurrent = await this.#broker.catchUp.sync()
      const partition = this.#broker.partitions.find(entry.topic, entry.partition, entry.topicId)
      partition.checkLeadership(entry.leaderEpoch)
      partition.checkWatermarkKnown()
      if (!isCurrent) throw leadershipUnknown(partition.name, this.#broker.config.nodeId)
      partition.records.checkOffset(entry.offset)
      return resultOf(partition, this.#endOffsetOf(partition), [])
    } catch (error) {
      return failedResult(entry, TidemarkError.from(error))
    }
  }

  async #readFromLog(partition: Partition, entry: FetchPartition, budgetBytes: number, isFirst: boolean): Promise<FetchResult> {
    // Reserve the memory before reading, so that many concurrent disk reads stay within the budget.
    this.#memory.take(budgetBytes)
    try {
      const read = await readWithAborted(this.#logOf(partition), entry.offset, budgetBytes, this.#endOffsetOf(partition), entry.isSuspect)
      this.#broker.counters.coldReadCount++
      this.#rack?.confirm(partition, entry)
      return this.#resultOf(partition, read, budgetBytes, isFirst)
    } catch (error) {
      return failedResult(entry, readErrorOf(partition, error))
    } finally {
      this.#memory.release(budgetBytes)
    }
  }

  /**
   * The log to read. An uncommitted fetch does not need the aborted transactions, whose lookup may read files. The exception is restored
   * records: their markers can be missing, so a mirror would never learn the outcomes.
   */
  #logOf(partition: Partition): TransactionalLog {
    const log = partition.records
    if (this.#request.isolation !== 'uncommitted' || log.transactions === undefined) return log
    const read: TransactionalLog['read'] = (offset, ...rest) =>
      offset < restoredBelow(partition) ? readWithAborted(log, offset, ...rest).then(withOutcomesApplied) : log.read(offset, ...rest)
    return { transactions: undefined, read, readCached: log.readCached.bind(log), findAborted: async () => [] }
  }

  #endOffsetOf(partition: Partition): number {
    return this.#request.isolation === 'uncommitted' ? partition.highWatermark : partition.stableOffset
  }

  #resultOf(partition: Partition, read: BatchesWithAborted, budgetBytes: number, isFirst: boolean): FetchResult {
    const { isolation = 'committed' } = this.#request
    const isFiltered = isolation === 'committed' && partition.records.transactions !== undefined
    const batches = withinBudget(isFiltered ? withoutAborted(read) : read.batches, budgetBytes, isFirst)
    const mayNeedMarker = isolation !== 'committed' && (partition.gaps !== undefined || restoredBelow(partition) > 0)
    const result = resultOf(partition, this.#endOffsetOf(partition), mayNeedMarker ? markerIfEmpty(batches) : batches)
    return isolation === 'client-filtered' && read.aborted.length > 0 ? { ...result, aborted: read.aborted } : result
  }

  #finish(results: FetchResult[], bytes: number): void {
    if (this.#rack?.isStale(this.#partitions, (at) => reachesEnd(results[at] as FetchResult, this.#partitions[at] as FetchPartition))) {
      this.#readWhenMemoryAvailable()
      return
    }
    if (this.#deferred !== undefined && this.#downloads === undefined && !this.#hasArchived) {
      this.#required = this.#deferred.partition
      this.#wakeAfter(downloadOf(this.#required, this.#deferred.offset))
    }
    const isDue =
      bytes >= this.#minBytes ||
      results.length === 0 ||
      results.some(({ error, preferredReplica }) => error !== undefined || preferredReplica !== undefined) ||
      (bytes > 0 && results.some((result, index) => isCutShort(result, this.#partitions[index] as FetchPartition)))
    const nowMs = this.#broker.runtime.clock.monotonic()
    const untilMs = this.#downloads === undefined ? this.#deadlineMs : nowMs + DOWNLOAD_WAIT_MS
    if (isDue || nowMs >= untilMs || this.#broker.isStopping) {
      this.#respond(results, bytes)
      return
    }
    try {
      const partitions = this.#partitions.map((entry) => this.#broker.partitions.find(entry.topic, entry.partition, entry.topicId))
      // Another partition may have committed new records during a disk read.
      const { session } = this.#request
      if (
        session?.isChanged === true ||
        this.#downloads?.hasEnded === true ||
        partitions.some((partition, index) => this.#endOffsetOf(partition) !== results[index]?.highWatermark)
      ) {
        this.#readWhenMemoryAvailable()
        return
      }
      const wakeMs = this.#rack === undefined ? untilMs : Math.min(untilMs, nowMs + RACK_REVIEW_MS)
      this.#park(session === undefined ? partitions : [session], this.#downloads === undefined ? this.#minBytes - bytes : 1, wakeMs)
    } catch (error) {
      this.#respondWithError(TidemarkError.from(error))
    }
  }

  /**
   * Parks the fetch until more records are committed or `untilMs` passes. This is a separate method because a closure created in `#finish`
   * would retain the read results while the fetch is parked.
   */
  #park(places: readonly ParkingPlace[], missingBytes: number, untilMs: number): void {
    this.#loan.end()
    this.#parked = this.#broker.purgatory.park(places, missingBytes, untilMs, () => {
      this.#parked = undefined
      // One fsync or follower report commits records in many partitions. Let them all reach the same response.
      if (places.length > 1 || this.#request.session !== undefined) queueMicrotask(() => this.#readWhenMemoryAvailable())
      else this.#readWhenMemoryAvailable()
    })
    const { push } = this.#request
    if (push !== undefined && this.#minBytes === 1 && this.#rack === undefined) this.#parked.push = () => this.#push(push)
  }

  /** Sends all new records if they are cached and within every limit. Otherwise changes nothing, and returns false. */
  #push(credit: PushCredit): boolean {
    const { runtime, quotas } = this.#broker
    // A consumer that does not keep up returns to polling, so that small responses cannot accumulate.
    if (!this.#memory.isDrained || runtime.clock.monotonic() >= credit.untilMs) return false
    const maxBytes = Math.min(credit.bytes, this.#maxBytes - 1, quotas.readableBytes(this.#context))
    const results: FetchResult[] = []
    const next: FetchPartition[] = []
    let bytes = 0
    for (const entry of this.#partitions) {
      const result = this.#readCached(entry, Math.min(maxBytes - bytes, entry.maxBytes || maxBytes), false)
      if (result === undefined || result.error !== undefined) return false
      const advanced = entryAfter(entry, result)
      if (advanced.offset !== result.highWatermark) return false
      results.push(result)
      next.push(advanced)
      bytes += totalBytes(result.batches)
    }
    if (bytes === 0) return false
    this.#partitions = next
    this.#maxBytes -= bytes
    credit.bytes -= bytes
    this.#respond(results, bytes, true)
    return true
  }

  #respond(results: FetchResult[], bytes: number, isPushed = false): void {
    this.#isDone = !isPushed
    this.#detachBatches(results)
    const loan = new Loan()
    for (const { batches } of results) for (const { buffer } of batches) loan.add(buffer)
    this.#loan.end()
    this.#memory.take(bytes)
    this.#broker.counters.fetchedBytes += bytes
    this.#broker.quotas.count('consumer_byte_rate', this.#context, bytes)
    if (this.#rack !== undefined) this.#settleFollowerReads(this.#rack, results)
    this.#done({ results, bytes, isPushed, loan })
  }

  /** Cached batches are slices of larger messages, which a stalled consumer would keep in memory without being charged for them. */
  #detachBatches(results: FetchResult[]): void {
    const batches: Buffer[] = []
    for (const result of results) for (const batch of result.batches) batches.push(batch)
    if (!retainsTooMuch(batches, this.#memory.isDrained ? RETAINED_SLACK_BYTES : 0)) return
    for (const [index, result] of results.entries()) results[index] = { ...result, batches: result.batches.map(detachSlice) }
  }

  /** Counts the bytes that this node serves as a follower, and replaces a follower's errors. */
  #settleFollowerReads(rack: RackFetch, results: FetchResult[]): void {
    for (const [index, { error, batches }] of results.entries()) {
      const entry = this.#partitions[index] as FetchPartition
      if (error !== undefined) results[index] = failedResult(entry, rack.errorFor(entry.topic, entry.partition, error))
      else if (rack.isFollowerRead(entry)) this.#broker.counters.followerFetchedBytes += totalBytes(batches)
    }
  }

  #respondWithError(error: TidemarkError): void {
    const [first] = this.#partitions
    this.#respond(first === undefined ? [] : [failedResult(first, error)], 0)
  }
}

/** Resolves with true when the download has ended, even if it has failed. */
function downloadOf(partition: Partition, offset: number): Promise<boolean> {
  return Promise.resolve(partition.download(offset)).then(isTrue, isTrue)
}

/** The end of the restored records that are only in the archive, and therefore stable. */
function restoredBelow({ archiveState, log }: Partition): number {
  return Math.min(archiveState?.restoredOffset ?? 0, log.logStartOffset)
}

function isTrue(): boolean {
  return true
}

function isBeyondEnd({ log }: Partition, { offset }: FetchPartition): boolean {
  return offset > log.logEndOffset
}

/** Throws `LOG_TRUNCATED` if the log has diverged from what the consumer read, which happens when it is truncated and then grows again. */
function checkNotTruncated({ records: log, name, gaps }: Partition, { offset, lastEpoch }: FetchPartition): void {
  if (lastEpoch === undefined || offset <= log.logStartOffset) return
  const { endOffset } = log.epochEnd(lastEpoch)
  if (endOffset >= offset && lastEpoch <= log.latestEpoch) return
  // The consumer has read records that a restore has lost, but no other records have taken their offsets.
  if (gapAt(gaps, offset - 1) !== undefined) return
  throw new TidemarkError(
    'LOG_TRUNCATED',
    `the records read from ${name} up to offset ${offset} in leader epoch ${lastEpoch} were truncated: the log diverges at offset ${Math.min(endOffset, offset)}`,
  )
}

/** Returns the batches, or none if they exceed `budgetBytes`. Only the first batch of a response may exceed the limit. */
function withinBudget(batches: Buffer[], budgetBytes: number, isFirst: boolean): Buffer[] {
  return !isFirst && totalBytes(batches) > budgetBytes ? [] : batches
}

/**
 * True if the size limits left committed records out of the result. Such a fetch must not be parked: batches are never split, so it might
 * never reach `minBytes`.
 */
function isCutShort({ batches, highWatermark }: FetchResult, { offset }: FetchPartition): boolean {
  const last = batches.at(-1)
  if (last === undefined) return offset < highWatermark
  return readLastOffset(last, lastBatchStart(last)) + 1 < highWatermark
}

/** The entry with which a consumer would continue after this result. */
function entryAfter(entry: FetchPartition, { batches }: FetchResult): FetchPartition {
  const last = batches.at(-1)
  if (last === undefined) return entry
  const at = lastBatchStart(last)
  return { ...entry, offset: readLastOffset(last, at) + 1, lastEpoch: readLeaderEpoch(last, at) }
}

/** The position of the last batch in a buffer of whole batches. */
function lastBatchStart(batches: Buffer): number {
  let at = 0
  while (at + readBatchSize(batches, at) < batches.length) at += readBatchSize(batches, at)
  return at
}

function reachesEnd(result: FetchResult, entry: FetchPartition): boolean {
  return result.error === undefined && !isCutShort(result, entry)
}

function resultOf(partition: Partition, endOffset: number, batches: readonly Buffer[]): FetchResult {
  const result = {
    topic: partition.topic,
    partition: partition.partition,
    error: undefined,
    highWatermark: endOffset,
    logStartOffset: partition.records.logStartOffset,
    batches,
    tombstones: isCompacted(partition.config) ? tombstonesOf(partition) : undefined,
  }
  if (partition.records.transactions === undefined) return result
  return { ...result, watermarks: { highWatermark: partition.highWatermark, lastStableOffset: partition.stableOffset } }
}

function tombstonesOf({ log: { compactor } }: Partition): TombstoneOffsets {
  return { appliedBelow: compactor.appliedBelow, expiredBelow: compactor.expiredBelow }
}

function failedResult(entry: FetchPartition, error: TidemarkError): FetchResult {
  return { topic: entry.topic, partition: entry.partition, error, highWatermark: 0, logStartOffset: 0, batches: [] }
}

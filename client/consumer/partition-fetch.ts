/** The read state of one partition: its fetch offset, prefetched batches and delivery position. */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { TombstoneOffsets } from '../../protocol/gen/tidemark/v1/log.ts'
import { readLastOffset } from '../../protocol/records/batch-header.ts'

/** A fetched batch that has not been decoded yet. */
export interface FetchedBatch {
  readonly buffer: Buffer
  /** The first offset to deliver. The batch may start earlier. */
  readonly from: number
}

/** One partition in an in-flight fetch request. */
export interface PendingFetch {
  readonly partition: PartitionFetch
  readonly address: string
  /** The estimated size of this partition's data in the response. 0 if the partition is caught up, so that the request may be parked. */
  expectedBytes: number
}

export class PartitionFetch {
  readonly topic: string
  readonly partition: number
  /** The topic id at the first fetch. Later fetches send it, to detect that the topic was deleted and recreated. */
  topicId: Buffer | undefined
  /** The next offset to fetch. */
  fetchOffset: number
  /** The leader epoch of the batch before `fetchOffset`, or -1 if unknown. */
  lastEpoch = -1
  /** True if the last batch was corrupt. The next fetch then makes the leader verify its copy on disk. */
  isSuspect = false
  /** The offset after the last batch that the application took. */
  position: number
  /** The next offset within a partially delivered batch. Undefined if the whole batch was delivered. */
  withinBatch: number | undefined
  /** Reading stops before this offset. */
  endOffset = Number.POSITIVE_INFINITY
  highWatermark = 0
  /** Whether the last fetched batch had small records, whose decoding limits the throughput. */
  hasSmallRecords = false
  buffered: FetchedBatch[] = []
  bufferedBytes = 0
  /** The current fetch. Responses to earlier fetches are discarded. */
  pending: PendingFetch | undefined
  /** The address of the follower to which the leader has redirected this partition. */
  follower: string | undefined
  isPaused = false
  isWaiting = false
  /** Incremented by each seek, to invalidate batches that were taken before it. */
  generation = 0
  /**
   * The offset after the last record delivered since the last seek. Only an explicit seek, not an out-of-range reset, may move the position
   * below it.
   */
  deliveredOffset = 0
  /** The tombstones below this offset had taken effect at every fetch since the last seek, so they delete nothing that was read. */
  settledBelow: number | undefined
  failureCount = 0
  /** The last fetch error. Only meaningful while `failureCount` is above 0. */
  lastError: TidemarkError | undefined
  /** Set while the schema of the next record is missing. The record is not decoded again until `isDue`. */
  schemaRetry: { readonly error: TidemarkError; isDue: boolean } | undefined
  /** Monotonic time at which the application last received a batch or the partition was caught up. */
  progressMs: number

  constructor(topic: string, partition: number, position: number, nowMs: number) {
    this.topic = topic
    this.partition = partition
    this.fetchOffset = position
    this.position = position
    this.progressMs = nowMs
  }

  /** Whether the last response reported a high watermark above the fetch offset. */
  get isBehind(): boolean {
    return this.fetchOffset < Math.min(this.highWatermark, this.endOffset)
  }

  get isAtEnd(): boolean {
    return this.position >= this.endOffset
  }

  /** Whether compaction has removed a tombstone that was still to be fetched, and whose key may have been read. Call it for each result. */
  hasMissedTombstone(tombstones: TombstoneOffsets | undefined): boolean {
    if (tombstones === undefined) return false
    // Replicas compact independently, so a new leader may still have records that the former one had removed.
    this.settledBelow = Math.min(this.settledBelow ?? Number.POSITIVE_INFINITY, tombstones.appliedBelow)
    return tombstones.expiredBelow > Math.max(this.fetchOffset, this.settledBelow)
  }

  /** Advances the position past `lastOffset`. */
  advancePast(lastOffset: number): void {
    this.position = Math.min(lastOffset + 1, this.endOffset)
    this.#skipToEnd()
    this.deliveredOffset = this.position
    this.isSuspect = false
    this.schemaRetry = undefined
  }

  /**
   * Skips to `endOffset`. Called when a fetched batch starts at or after `endOffset`, which means that compaction removed the records in
   * between.
   */
  passedEnd(): void {
    this.fetchOffset = this.endOffset
    this.#skipToEnd()
  }

  #skipToEnd(): void {
    if (this.fetchOffset >= this.endOffset && this.buffered.length === 0) this.position = this.endOffset
  }

  /** The offset of the next record to deliver. */
  get nextOffset(): number {
    return this.withinBatch ?? this.position
  }

  /** Moves the position to `offset`. Discards all prefetched batches and returns their size. */
  seek(offset: number, nowMs: number): number {
    const droppedBytes = this.bufferedBytes
    this.buffered = []
    this.bufferedBytes = 0
    this.withinBatch = undefined
    this.schemaRetry = undefined
    this.settledBelow = undefined
    this.generation++
    this.readFrom(offset, nowMs)
    return droppedBytes
  }

  /** Continues fetching at `offset`. Discards the prefetched batches from that offset on and returns their size. */
  readFrom(offset: number, nowMs: number): number {
    const kept = this.buffered.filter(({ buffer }) => readLastOffset(buffer) < offset)
    const keptBytes = kept.reduce((sum, { buffer }) => sum + buffer.length, 0)
    const droppedBytes = this.bufferedBytes - keptBytes
    this.buffered = kept
    this.bufferedBytes = keptBytes
    this.fetchOffset = offset
    this.lastEpoch = -1
    if (kept.length === 0) this.position = offset
    this.pending = undefined
    this.failureCount = 0
    this.progressMs = nowMs
    return droppedBytes
  }

  /** Requeues a partially delivered batch, to continue at offset `from`. Returns the increase in buffered bytes. */
  putBack({ buffer }: FetchedBatch, from: number): number {
    this.position = from
    this.withinBatch = undefined
    // The batch may already have been requeued with a later offset.
    const isRequeued = this.buffered[0]?.buffer === buffer
    this.buffered.splice(0, isRequeued ? 1 : 0, { buffer, from })
    if (isRequeued) return 0
    this.bufferedBytes += buffer.length
    return buffer.length
  }
}

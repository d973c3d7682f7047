/**
 * Prefetches records within a memory budget, by keeping long polls open to each leader, or to the follower that it selects.
 *
 * - A partition is in at most one request at a time. It is fetched again as soon as its response arrives and the budget allows, while the
 *   application is still processing earlier records.
 * - Partitions that become fetchable in the same event loop turn share a request. A partition that becomes fetchable while other requests
 *   are parked gets a new request, so an idle partition never delays a busy one.
 * - A request for partitions that have caught up lets the node push several responses, within a small part of the budget.
 * - The budget covers prefetched batches and the data in flight for lagging partitions. It is exceeded only if the application is waiting
 *   and cannot use any of the prefetched data.
 * - The data in flight from a node is limited to what the connection can transfer in one or two seconds.
 */
import { readBaseOffset, readLastOffset, readLeaderEpoch, readRecordCount } from '../../protocol/records/batch-header.ts'
import { splitBatches } from '../../protocol/records/batch-reader.ts'
import { fromErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { AdaptiveFetchSize } from '../../protocol/grpc/adaptive-fetch-size.ts'
import type { PartitionFetchResultMessage } from '../../protocol/grpc/log-codec.ts'
import type { Timer } from '../../runtime/runtime.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { inRequests } from '../transport/transport.ts'
import { backoffMs } from '../../protocol/retry.ts'
import { type FetchSettings, FetchStream } from './fetch-stream.ts'
import type { PendingFetch, FetchedBatch, PartitionFetch } from './partition-fetch.ts'

/** Records count as small if their batch stores them in fewer bytes than this, on average. */
const SMALL_RECORD_BYTES = 400

export interface FetcherEvents {
  /** Batches arrived, or a high watermark moved. */
  arrived(): void
  /** The position of the partition is outside the log. */
  outOfRange(partition: PartitionFetch, error: TidemarkError): void
  /** Whether to retry the partition after this error. */
  isRetriable(error: TidemarkError): boolean
  /** The partition failed with a non-retriable error. */
  failed(partition: PartitionFetch, error: TidemarkError): void
}

/**
 * The maximum number of partitions per fetch request. Each response costs CPU time for every partition in the request, even if only one has
 * records.
 */
const PARTITIONS_PER_REQUEST = 50
/** The minimum fetch size as a fraction of `prefetchBytes`, because many small responses are inefficient. */
const BUDGET_FRACTION_MIN = 1 / 16
/** Limits the data that a node pushes for one request, and so the data that still arrives after a pause. */
const PUSH_BYTES_MAX = 64 * 1024

/** The flow control state for one node. */
interface Link {
  readonly fetchSize: AdaptiveFetchSize
  /** The bytes expected from in-flight fetches of lagging partitions. */
  expectedBytes: number
}

export class Fetcher {
  readonly #client: ClusterClient
  readonly #settings: FetchSettings
  readonly #events: FetcherEvents
  readonly #partitions = new Set<PartitionFetch>()
  /** Keyed by node address. Another stream is opened when the existing ones are full. */
  readonly #streams = new Map<string, FetchStream[]>()
  readonly #links = new Map<string, Link>()
  readonly #timers = new Set<Timer>()
  #bufferedBytes = 0
  #expectedBytes = 0
  /** True while the application is waiting and cannot use any of the prefetched data. Fetches may then exceed the memory budget. */
  #isStarving = false
  #isScheduled = false
  #isHeld = false
  #isClosed = false

  constructor(client: ClusterClient, settings: FetchSettings, events: FetcherEvents) {
    this.#client = client
    this.#settings = settings
    this.#events = events
  }

  add(partition: PartitionFetch): void {
    this.#partitions.add(partition)
    this.schedule()
  }

  /** Stops fetching the partition. Discards its prefetched batches and any pending response. */
  remove(partition: PartitionFetch): void {
    this.#partitions.delete(partition)
    this.#bufferedBytes -= partition.seek(partition.fetchOffset, this.#client.runtime.clock.monotonic())
    this.schedule()
  }

  /** Returns the bytes of a batch to the prefetch budget, after the application has taken the batch. */
  release(batch: FetchedBatch, partition: PartitionFetch): void {
    partition.bufferedBytes -= batch.buffer.length
    this.#bufferedBytes -= batch.buffer.length
    this.#isStarving = false
    this.schedule()
  }

  /** Allows fetches to exceed the prefetch budget, because the application is waiting for a batch. Applies until the next `release`. */
  starve(): void {
    this.#isStarving = true
    this.schedule()
  }

  seek(partition: PartitionFetch, offset: number): void {
    this.#bufferedBytes -= partition.seek(offset, this.#client.runtime.clock.monotonic())
    this.schedule()
  }

  /** Continues fetching at `offset`, and keeps the prefetched batches before it. */
  readFrom(partition: PartitionFetch, offset: number): void {
    this.#bufferedBytes -= partition.readFrom(offset, this.#client.runtime.clock.monotonic())
    this.schedule()
  }

  putBack(batch: FetchedBatch, partition: PartitionFetch, from: number): void {
    this.#bufferedBytes += partition.putBack(batch, from)
  }

  /**
   * Fetches the batch at `offset` again after it was found corrupt. The second copy may be intact, because the corruption may have happened
   * in transit. If the leader's disk is at fault, the refetch triggers a failover. Rethrows `error` if it is not a corruption error or the
   * batch was already refetched.
   */
  refetchCorrupt(partition: PartitionFetch, offset: number, error: unknown): void {
    if (partition.isSuspect || !TidemarkError.is(error) || error.code !== 'CORRUPT_BATCH') throw error
    this.readFrom(partition, offset)
    partition.isSuspect = true
  }

  /** Suspends or resumes fetching. Requests in flight still complete. */
  hold(isHeld: boolean): void {
    this.#isHeld = isHeld
    this.schedule()
  }

  /** Schedules requests for all fetchable partitions: in a microtask if `isUrgent`, and otherwise after the pending I/O events. */
  schedule(isUrgent = true): void {
    if (this.#isScheduled || this.#isClosed || this.#areAllPending()) return
    this.#isScheduled = true
    if (isUrgent) queueMicrotask(this.#sendScheduled)
    else this.#client.runtime.timers.nextTurn(this.#sendScheduled)
  }

  #areAllPending(): boolean {
    for (const { pending } of this.#partitions) if (pending === undefined) return false
    return true
  }

  readonly #sendScheduled = (): void => {
    this.#isScheduled = false
    if (!this.#isClosed && !this.#isHeld) this.#sendFetches()
  }

  /** Call after a metadata refresh. Redirects pending fetches whose partition has a new leader. */
  followLeaders(): void {
    for (const partition of this.#partitions) {
      const address = this.#addressOf(partition)
      if (address !== undefined && partition.pending !== undefined && partition.pending.address !== address) partition.pending = undefined
    }
    this.schedule()
  }

  close(): void {
    this.#isClosed = true
    for (const stream of [...this.#streams.values()].flat()) stream.close()
    for (const timer of this.#timers) timer.cancel()
  }

  #sendFetches(): void {
    const { prefetchBytes, fetchBytes, smallRecordsFetchBytes } = this.#settings
    const freeBytes = prefetchBytes - this.#bufferedBytes - this.#expectedBytes
    if (freeBytes <= 0 && !this.#isStarving) return
    const byNode = new Map<string, PendingFetch[]>()
    const shareBytes = freeBytes > 0 ? prefetchBytes / this.#partitions.size : 0
    for (const partition of this.#partitions) {
      if (!this.#isFetchable(partition, shareBytes)) continue
      const address = this.#addressOf(partition)
      if (address === undefined) {
        this.#findLeader(partition)
        continue
      }
      const link = this.#linkTo(address)
      if (partition.isBehind && link.expectedBytes >= link.fetchSize.bytes) continue
      const pending = { partition, address, expectedBytes: 0 }
      partition.pending = pending
      const group = byNode.get(address)
      if (group === undefined) byNode.set(address, [pending])
      else group.push(pending)
    }
    const requests = [...byNode].flatMap(([address, pending]) => {
      const { fetchSize, expectedBytes } = this.#linkTo(address)
      const parts = inRequests(pending, PARTITIONS_PER_REQUEST)
      return parts.map((part) => ({ address, part, linkBytes: Math.max(fetchSize.bytes - expectedBytes, 1) / parts.length }))
    })
    const shareMaxBytes = Math.min(fetchBytes, Math.max(freeBytes, prefetchBytes * BUDGET_FRACTION_MIN) / requests.length)
    for (const { address, part, linkBytes } of requests) {
      const decodableBytes = part.every(({ partition }) => partition.hasSmallRecords) ? part.length * smallRecordsFetchBytes : fetchBytes
      const maxBytes = Math.ceil(Math.min(shareMaxBytes, linkBytes, decodableBytes))
      const lagging = part.filter(({ partition }) => partition.isBehind)
      for (const pending of lagging) this.#expect(pending, Math.ceil(maxBytes / lagging.length))
      const pushBytes = Math.min(PUSH_BYTES_MAX, freeBytes, ...part.map(({ partition }) => pushableBytes(partition, shareBytes)))
      this.#streamTo(address).fetch(part, maxBytes, Math.max(0, Math.floor(pushBytes)))
    }
  }

  #addressOf({ follower, topic, partition }: PartitionFetch): string | undefined {
    return follower ?? this.#client.knownTopic(topic)?.partitions[partition]?.address
  }

  #linkTo(address: string): Link {
    let link = this.#links.get(address)
    if (link === undefined) {
      link = { fetchSize: new AdaptiveFetchSize(this.#settings.prefetchBytes), expectedBytes: 0 }
      this.#links.set(address, link)
    }
    return link
  }

  /** Sets the bytes expected from this fetch and updates the totals. */
  #expect(pending: PendingFetch, bytes: number): void {
    const deltaBytes = bytes - pending.expectedBytes
    if (deltaBytes === 0) return
    pending.expectedBytes = bytes
    this.#expectedBytes += deltaBytes
    this.#linkTo(pending.address).expectedBytes += deltaBytes
  }

  #isFetchable(partition: PartitionFetch, shareBytes: number): boolean {
    if (partition.pending !== undefined || partition.isPaused || partition.isWaiting || partition.fetchOffset >= partition.endOffset)
      return false
    return partition.bufferedBytes === 0 || partition.bufferedBytes < shareBytes
  }

  #streamTo(address: string): FetchStream {
    const existing = this.#streams.get(address)?.find((stream) => stream.hasCapacity || stream.resetIfMostlyObsolete())
    if (existing !== undefined) return existing
    this.#closeIdle()
    const stream = new FetchStream(this.#client, address, this.#settings, {
      onResult: (pending, result, isPushed) => this.#onResult(pending, result, isPushed),
      onLost: (pending, error) => {
        this.#expect(pending, 0)
        this.#onFetchError(pending, error)
      },
      onTransfer: (sample) => this.#linkTo(address).fetchSize.onResponse(sample),
      onDone: () => {
        this.#events.arrived()
        // A consumer that has caught up lets the process deliver its records, and those of other consumers, before it polls again.
        if (!this.#areAllPending()) this.schedule(this.#partitions.values().some(({ isBehind }) => isBehind))
      },
    })
    this.#streams.set(address, [...(this.#streams.get(address) ?? []), stream])
    return stream
  }

  /** Closes streams that have been idle for a long time, which indicates that their node no longer leads any of the fetched partitions. */
  #closeIdle(): void {
    const nowMs = this.#client.runtime.clock.monotonic()
    for (const [address, streams] of this.#streams) {
      for (const stream of streams) if (stream.isIdle(nowMs)) stream.close()
      const busy = streams.filter((stream) => !stream.isIdle(nowMs))
      if (busy.length > 0) this.#streams.set(address, busy)
      else {
        this.#streams.delete(address)
        this.#links.delete(address)
      }
    }
  }

  #onResult(pending: PendingFetch, result: PartitionFetchResultMessage, isPushed: boolean): void {
    const { partition } = pending
    this.#expect(pending, 0)
    if (partition.pending !== pending) return
    if (result.error !== undefined) {
      this.#onFetchError(pending, fromErrorDetail(result.error))
      return
    }
    partition.pending = undefined
    if (partition.hasMissedTombstone(result.tombstones) && this.#settings.onOutOfRange === 'error') {
      this.#events.outOfRange(partition, missedTombstoneError(partition))
      return
    }
    partition.failureCount = 0
    partition.highWatermark = result.highWatermark
    if (result.preferredReplica !== undefined) partition.follower = this.#client.addressOf(result.preferredReplica)
    // Nodes fill a response in request order. Move a partition that received batches to the end, for fairness.
    if (!isPushed && result.batches.length > 0 && this.#partitions.delete(partition)) this.#partitions.add(partition)
    try {
      for (const joined of result.batches) for (const buffer of splitBatches(joined)) this.#bufferBatch(partition, buffer)
      // The next response continues at the high watermark. From any other offset, that would skip records.
      if (isPushed && partition.fetchOffset === result.highWatermark) partition.pending = pending
    } catch (error) {
      this.#fail(partition, TidemarkError.from(error))
    }
  }

  #fail(partition: PartitionFetch, error: TidemarkError): void {
    if (!this.#isClosed && this.#partitions.has(partition)) this.#events.failed(partition, error)
  }

  #bufferBatch(partition: PartitionFetch, buffer: Buffer): void {
    const lastOffset = readLastOffset(buffer)
    if (lastOffset < partition.fetchOffset) return
    if (readBaseOffset(buffer) >= partition.endOffset) {
      partition.passedEnd()
      return
    }
    partition.buffered.push({ buffer, from: partition.fetchOffset })
    partition.bufferedBytes += buffer.length
    this.#bufferedBytes += buffer.length
    partition.fetchOffset = lastOffset + 1
    partition.lastEpoch = readLeaderEpoch(buffer)
    partition.hasSmallRecords = buffer.length < readRecordCount(buffer) * SMALL_RECORD_BYTES
  }

  #onFetchError(pending: PendingFetch, error: TidemarkError): void {
    const { partition } = pending
    if (partition.pending !== pending || this.#isClosed) return
    partition.pending = undefined
    if (partition.follower !== undefined) {
      // Return to the leader, whatever the error is. The leader or the follower's address may have changed.
      partition.follower = undefined
      this.#client.updateLeader(partition.topic, partition.partition, error)
      this.#client.refreshNodes()
    } else if (error.code === 'OFFSET_OUT_OF_RANGE') this.#events.outOfRange(partition, error)
    else if (error.code === 'UNKNOWN_TOPIC_ID' || error.code === 'UNKNOWN_PARTITION') this.#checkTopic(pending, error)
    else if (this.#events.isRetriable(error)) this.#retryLater(partition, error)
    else this.#fail(partition, error)
  }

  /**
   * Handles `UNKNOWN_TOPIC_ID` and `UNKNOWN_PARTITION` by refreshing the metadata. If the topic still has the same id, the node's metadata
   * was lagging and the fetch is retried. Otherwise the topic was deleted, and the partition fails.
   */
  #checkTopic({ partition }: PendingFetch, error: TidemarkError): void {
    partition.isWaiting = true
    this.#client.refresh(partition.topic).then(
      (info) => {
        partition.isWaiting = false
        if (this.#isClosed) return
        if (partition.topicId?.equals(info.topicId) === true) this.#retryLater(partition, error)
        else this.#fail(partition, error)
      },
      (caught: unknown) => this.#onMetadataError(partition, TidemarkError.from(caught)),
    )
  }

  #retryLater(partition: PartitionFetch, error: TidemarkError): void {
    if (error.code !== 'BUSY') this.#client.updateLeader(partition.topic, partition.partition, error)
    const { random, timers } = this.#client.runtime
    partition.isWaiting = true
    partition.lastError = error
    const timer = timers.after(backoffMs(++partition.failureCount, random, error.retryAfterMs), () => {
      this.#timers.delete(timer)
      partition.isWaiting = false
      this.schedule()
    })
    this.#timers.add(timer)
  }

  #findLeader(partition: PartitionFetch): void {
    partition.isWaiting = true
    this.#client.refresh(partition.topic).then(
      (info) => {
        partition.isWaiting = false
        if (info.partitions[partition.partition]?.address === undefined)
          this.#retryLater(partition, new TidemarkError('LEADER_NOT_AVAILABLE'))
        else this.schedule()
      },
      (caught: unknown) => this.#onMetadataError(partition, TidemarkError.from(caught)),
    )
  }

  #onMetadataError(partition: PartitionFetch, error: TidemarkError): void {
    partition.isWaiting = false
    if (this.#isClosed) return
    if (this.#events.isRetriable(error)) this.#retryLater(partition, error)
    else this.#fail(partition, error)
  }
}

function missedTombstoneError({ topic, partition, fetchOffset }: PartitionFetch): TidemarkError {
  const cause = `a tombstone of ${topic}-${partition} at or after offset ${fetchOffset} has expired before this consumer read it`
  return new TidemarkError(
    'OFFSET_OUT_OF_RANGE',
    `${cause}; rebuild what you have derived from the topic, and use a group or raise delete.retention.ms`,
  )
}

/** The unused part of the partition's share of the budget, or 0 unless it follows the end of the log. */
function pushableBytes({ isBehind, endOffset, bufferedBytes }: PartitionFetch, shareBytes: number): number {
  return isBehind || Number.isFinite(endOffset) ? 0 : shareBytes - bufferedBytes
}

/**
 * Reads ahead: keeps long polls open at every leader, within a budget of bytes.
 *
 * - A partition is in at most one request at a time. It is asked for again as soon as its answer is here and the budget allows, while the
 *   application still works on that answer.
 * - Partitions that become free in the same turn share requests. A partition that becomes free while other requests are parked gets one of
 *   its own, so that an idle partition never holds up a busy one.
 * - The budget counts the batches that were read ahead, and what is on its way from partitions that are behind. It is exceeded only when
 *   the application waits and can use nothing of what is there.
 * - No more is on its way from a node than the link to it carries in a second or two.
 */
import { readBaseOffset, readLastOffset, readLeaderEpoch } from '../../protocol/batch-header.ts'
import { splitBatches } from '../../protocol/batch-reader.ts'
import { fromErrorDetail } from '../../protocol/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { LinkPace } from '../../protocol/link-pace.ts'
import type { PartitionFetchResultMessage } from '../../protocol/log-codec.ts'
import type { Timer } from '../../runtime/runtime.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { inRequests } from '../transport/transport.ts'
import { backoffMs } from '../../protocol/retry.ts'
import { type FetchSettings, FetchStream } from './fetch-stream.ts'
import type { Asked, FetchedBatch, PartitionFetch } from './partition-fetch.ts'

export interface FetcherEvents {
  /** Batches arrived, or a high watermark moved. */
  arrived(): void
  /** The log does not have the position of this partition any more. */
  outOfRange(partition: PartitionFetch, error: TidemarkError): void
  /** Whether to retry the partition after this error. */
  isRetriable(error: TidemarkError): boolean
  /** This partition cannot be read. */
  failed(partition: PartitionFetch, error: TidemarkError): void
}

/** Partitions in one request. Each answer costs work for all partitions of its request, even if it brings records of only one. */
const PARTITIONS_PER_REQUEST = 50
/** A request asks for at least this share of the budget: many small answers cost more than they save. */
const LEAST_SHARE = 1 / 16

/** The link to a node. */
interface Link {
  readonly pace: LinkPace
  /** Bytes on their way, from partitions that are behind. */
  expectedBytes: number
}

export class Fetcher {
  readonly #client: ClusterClient
  readonly #settings: FetchSettings
  readonly #events: FetcherEvents
  readonly #partitions = new Set<PartitionFetch>()
  /** By address of the node. Several streams when one is full. */
  readonly #streams = new Map<string, FetchStream[]>()
  readonly #links = new Map<string, Link>()
  readonly #timers = new Set<Timer>()
  #bufferedBytes = 0
  #expectedBytes = 0
  /** The application waits, and can use nothing of what was read ahead. */
  #isStarving = false
  #isDue = false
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

  /** Reads this partition no more. Drops what was read ahead, and the answer that is still to come. */
  remove(partition: PartitionFetch): void {
    this.#partitions.delete(partition)
    this.#bufferedBytes -= partition.seek(partition.fetchOffset, this.#client.runtime.clock.monotonic())
    this.schedule()
  }

  /** The application took the oldest batch of a partition. */
  took(batch: FetchedBatch, partition: PartitionFetch): void {
    partition.bufferedBytes -= batch.buffer.length
    this.#bufferedBytes -= batch.buffer.length
    this.#isStarving = false
    this.schedule()
  }

  /** The application waits for a batch. `took` ends that. */
  starve(): void {
    this.#isStarving = true
    this.schedule()
  }

  seek(partition: PartitionFetch, offset: number): void {
    this.#bufferedBytes -= partition.seek(offset, this.#client.runtime.clock.monotonic())
    this.schedule()
  }

  /** Continues from `offset`. Earlier batches that were read ahead still count. */
  readFrom(partition: PartitionFetch, offset: number): void {
    this.#bufferedBytes -= partition.readFrom(offset, this.#client.runtime.clock.monotonic())
    this.schedule()
  }

  putBack(batch: FetchedBatch, partition: PartitionFetch, from: number): void {
    this.#bufferedBytes += partition.putBack(batch, from)
  }

  /**
   * Fetches a damaged batch, which begins at `offset`, once more. Its bytes may have changed on the way. If the leader's disk is at fault,
   * another node will lead. Throws `error` if it is no damage, or if the batch comes damaged again.
   */
  askAgain(partition: PartitionFetch, offset: number, error: unknown): void {
    if (partition.isSuspect || !TidemarkError.is(error) || error.code !== 'CORRUPT_BATCH') throw error
    this.readFrom(partition, offset)
    partition.isSuspect = true
  }

  /** While it is held, nothing more is asked for. What is on its way still comes. */
  hold(isHeld: boolean): void {
    this.#isHeld = isHeld
    this.schedule()
  }

  /** Sends requests for all partitions that may be asked for, at the end of this turn. */
  schedule(): void {
    if (this.#isDue || this.#isClosed) return
    this.#isDue = true
    queueMicrotask(() => {
      this.#isDue = false
      if (!this.#isClosed && !this.#isHeld) this.#ask()
    })
  }

  /** The metadata is fresh: partitions whose leader has moved are asked for at the new leader. */
  followLeaders(): void {
    for (const partition of this.#partitions) {
      const address = this.#client.knownTopic(partition.topic)?.partitions[partition.partition]?.address
      if (address !== undefined && partition.asked !== undefined && partition.asked.address !== address) partition.asked = undefined
    }
    this.schedule()
  }

  close(): void {
    this.#isClosed = true
    for (const stream of [...this.#streams.values()].flat()) stream.close()
    for (const timer of this.#timers) timer.cancel()
  }

  #ask(): void {
    const { prefetchBytes, fetchBytes } = this.#settings
    const roomBytes = prefetchBytes - this.#bufferedBytes - this.#expectedBytes
    if (roomBytes <= 0 && !this.#isStarving) return
    const byNode = new Map<string, Asked[]>()
    const shareBytes = roomBytes > 0 ? prefetchBytes / this.#partitions.size : 0
    for (const partition of this.#partitions) {
      if (!this.#isAskable(partition, shareBytes)) continue
      const address = this.#client.knownTopic(partition.topic)?.partitions[partition.partition]?.address
      if (address === undefined) {
        this.#findLeader(partition)
        continue
      }
      const link = this.#linkTo(address)
      if (partition.isBehind && link.expectedBytes >= link.pace.bytes) continue
      const asked = { partition, address, expectedBytes: 0 }
      partition.asked = asked
      const group = byNode.get(address)
      if (group === undefined) byNode.set(address, [asked])
      else group.push(asked)
    }
    const requests = [...byNode].flatMap(([address, asked]) => {
      const { pace, expectedBytes } = this.#linkTo(address)
      const parts = inRequests(asked, PARTITIONS_PER_REQUEST)
      return parts.map((part) => ({ address, part, linkBytes: Math.max(pace.bytes - expectedBytes, 1) / parts.length }))
    })
    const shareMaxBytes = Math.min(fetchBytes, Math.max(roomBytes, prefetchBytes * LEAST_SHARE) / requests.length)
    for (const { address, part, linkBytes } of requests) {
      const maxBytes = Math.ceil(Math.min(shareMaxBytes, linkBytes))
      const behind = part.filter(({ partition }) => partition.isBehind)
      for (const asked of behind) this.#expect(asked, Math.ceil(maxBytes / behind.length))
      this.#streamTo(address).ask(part, maxBytes)
    }
  }

  #linkTo(address: string): Link {
    let link = this.#links.get(address)
    if (link === undefined) {
      link = { pace: new LinkPace(this.#settings.prefetchBytes), expectedBytes: 0 }
      this.#links.set(address, link)
    }
    return link
  }

  /** Counts `bytes` as expected of this partition. */
  #expect(asked: Asked, bytes: number): void {
    const moreBytes = bytes - asked.expectedBytes
    asked.expectedBytes = bytes
    this.#expectedBytes += moreBytes
    this.#linkTo(asked.address).expectedBytes += moreBytes
  }

  #isAskable(partition: PartitionFetch, shareBytes: number): boolean {
    if (partition.asked !== undefined || partition.isPaused || partition.isWaiting || partition.fetchOffset >= partition.endOffset)
      return false
    return partition.bufferedBytes === 0 || partition.bufferedBytes < shareBytes
  }

  #streamTo(address: string): FetchStream {
    const present = this.#streams.get(address)?.find((stream) => stream.hasRoom || stream.makeRoom())
    if (present !== undefined) return present
    this.#closeIdle()
    const stream = new FetchStream(this.#client, address, this.#settings, {
      answered: (asked, result) => this.#answered(asked, result),
      lost: (asked, error) => {
        this.#expect(asked, 0)
        this.#failed(asked, error)
      },
      carried: (carried) => this.#linkTo(address).pace.answered(carried),
      done: () => {
        this.#events.arrived()
        this.schedule()
      },
    })
    this.#streams.set(address, [...(this.#streams.get(address) ?? []), stream])
    return stream
  }

  /** A node that was asked for nothing for long leads none of these partitions. */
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

  #answered(asked: Asked, result: PartitionFetchResultMessage): void {
    const { partition } = asked
    this.#expect(asked, 0)
    if (partition.asked !== asked) return
    if (result.error !== undefined) {
      this.#failed(asked, fromErrorDetail(result.error))
      return
    }
    partition.asked = undefined
    partition.failureCount = 0
    partition.highWatermark = result.highWatermark
    // Nodes serve partitions in the order of the request. A partition that got batches goes to the end, so that the others have their turn.
    if (result.batches.length > 0 && this.#partitions.delete(partition)) this.#partitions.add(partition)
    try {
      for (const joined of result.batches) for (const buffer of splitBatches(joined)) this.#keep(partition, buffer)
    } catch (error) {
      this.#fail(partition, TidemarkError.from(error))
    }
  }

  #fail(partition: PartitionFetch, error: TidemarkError): void {
    if (!this.#isClosed && this.#partitions.has(partition)) this.#events.failed(partition, error)
  }

  #keep(partition: PartitionFetch, buffer: Buffer): void {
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
  }

  #failed(asked: Asked, error: TidemarkError): void {
    const { partition } = asked
    if (partition.asked !== asked || this.#isClosed) return
    partition.asked = undefined
    if (error.code === 'OFFSET_OUT_OF_RANGE') this.#events.outOfRange(partition, error)
    else if (error.code === 'UNKNOWN_TOPIC_ID' || error.code === 'UNKNOWN_PARTITION') this.#checkTopic(asked, error)
    else if (this.#events.isRetriable(error)) this.#retryLater(partition, error)
    else this.#fail(partition, error)
  }

  /** The node does not know the id of the topic, or this partition: it was deleted, or the node has not heard of it yet. */
  #checkTopic({ partition }: Asked, error: TidemarkError): void {
    partition.isWaiting = true
    this.#client.refresh(partition.topic).then(
      (info) => {
        partition.isWaiting = false
        if (this.#isClosed) return
        if (partition.topicId?.equals(info.topicId) === true) this.#retryLater(partition, error)
        else this.#fail(partition, error)
      },
      (caught: unknown) => this.#notTold(partition, TidemarkError.from(caught)),
    )
  }

  #retryLater(partition: PartitionFetch, error: TidemarkError): void {
    if (error.code !== 'BUSY') this.#client.learnLeader(partition.topic, partition.partition, error)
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
      (caught: unknown) => this.#notTold(partition, TidemarkError.from(caught)),
    )
  }

  /** The topic could not be looked up. */
  #notTold(partition: PartitionFetch, error: TidemarkError): void {
    partition.isWaiting = false
    if (this.#isClosed) return
    if (this.#events.isRetriable(error)) this.#retryLater(partition, error)
    else this.#fail(partition, error)
  }
}

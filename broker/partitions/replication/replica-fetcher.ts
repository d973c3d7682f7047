/**
 * Replicates the partitions that this node follows, with one fetcher per leader.
 *
 * A fetcher has one fetch in flight, a long poll over all of its partitions. It sends the next fetch once the previous response is written
 * to the logs, so that the offsets it reports survive a process crash. The fsync takes longer, and the leader's acknowledgements wait for
 * it. An fsync that completes while a fetch is parked is therefore reported immediately, in a separate request that fetches no records.
 *
 * Requests list only the partitions that changed (`follower-session.ts`), and all changes in one turn of the event loop share one request.
 *
 * A throttled replica stays in the fetch request with a byte limit, which may be 0. The leader ignores that limit once the high watermark
 * starts to wait for the replica. The follower cannot make that decision itself, because only the leader knows when the wait starts.
 */

import { AdaptiveFetchSize } from '../../../protocol/grpc/adaptive-fetch-size.ts'
import { readBaseOffset } from '../../../protocol/records/batch-header.ts'
import { splitBatches } from '../../../protocol/records/batch-reader.ts'
import { totalBytes } from '../../../protocol/bytes/buffers.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { ReplicaFetchRequest } from '../../../protocol/gen/tidemark/v1/replica.ts'
import type { ReplicaFetchResponseMessage, ReplicaFetchResultMessage } from '../../../protocol/grpc/replica-codec.ts'
import type { Runtime, Timer } from '../../../runtime/runtime.ts'
import type { Partition } from '../partition.ts'
import { stepFor } from './follower-rules.ts'
import { type FetchState, FollowerSession, type SessionRequest } from './follower-session.ts'
import type { Grant, Throttle } from './throttle.ts'

const WAIT_MS = 500
const RESPONSE_BYTES = 8 * 1024 * 1024

/**
 * A full fetch of this many partitions is not abandoned for newly followed ones, and waits only briefly instead. Otherwise a node that opens
 * thousands of logs would list them all again after each, because only a response confirms the session.
 */
const LARGE_FETCH_PARTITIONS = 100

/** The initial backoff after a retriable error or a broken stream. Jitter is added. */
const RETRY_MS = 50
const RETRY_MAX_MS = 1000

/**
 * The initial response timeout. It doubles after each timeout, because the cause may be a large batch on a slow link rather than a stalled
 * leader or a network failure.
 */
const RESPONSE_TIMEOUT_MS = 5000
const RESPONSE_TIMEOUT_MAX_MS = 600_000

/** A follower serves consumers for this long after it sent a fetch that succeeded. That covers two long polls, with a margin. */
const READ_LEASE_MS = 2000
/** For this long after a consumer's last read, the leader sends each new high watermark immediately. */
const CONSUMED_MS = 10_000

/** The node services that fetchers depend on. */
export interface FollowerNode {
  readonly nodeId: number
  readonly clusterId: () => string
  readonly nodeEpoch: () => number
  readonly runtime: Pick<Runtime, 'clock' | 'timers' | 'random' | 'log'>
  readonly channel: ReplicaChannel
  readonly throttle: Pick<Throttle, 'grant' | 'revision'>
  truncate(partition: Partition, offset: number): Promise<void>
  /** Quarantines the log of a partition and starts an empty one at `offset`. */
  reset(partition: Partition, offset: number, producers?: Buffer, hasDiverged?: boolean): Promise<void>
}

/** The transport from fetchers to leaders. */
export interface ReplicaChannel {
  /** Opens a stream to a node. If the node cannot be reached, the stream breaks soon. */
  open(nodeId: number, events: ReplicaStreamEvents): ReplicaStream
}

/** A stream to a leader. Requests are sent in order, and responses are matched by correlation id. */
export interface ReplicaStream {
  send(request: ReplicaFetchRequest): void
  close(): void
}

export interface ReplicaStreamEvents {
  /** The response's batches may be freed after the call, so they must be appended or copied synchronously. */
  received(response: ReplicaFetchResponseMessage): void
  /** The stream has failed and is unusable. Called at most once, and not after `close`. */
  broken(error: Error): void
}

/** The fetchers of a node. */
export class ReplicaFetchers {
  readonly #node: FollowerNode
  readonly #fetchers = new Map<number, ReplicaFetcher>()
  readonly #leaders = new Map<Partition, number>()
  #isClosed = false

  constructor(node: FollowerNode) {
    this.#node = node
  }

  /** Assigns a partition to the fetcher of its current leader. Call it when the partition has been opened or its metadata has changed. */
  review(partition: Partition): void {
    // A partition that was still being opened when shutdown began can arrive here after `close`.
    if (this.#isClosed) return
    const { leader } = partition.metadata
    const isFollowed = leader >= 0 && leader !== this.#node.nodeId && !partition.isRetired
    const before = this.#leaders.get(partition)
    if (before !== undefined && (!isFollowed || before !== leader)) this.forget(partition)
    if (!isFollowed) return
    this.#leaders.set(partition, leader)
    let fetcher = this.#fetchers.get(leader)
    if (fetcher === undefined) {
      fetcher = new ReplicaFetcher(leader, this.#node)
      this.#fetchers.set(leader, fetcher)
    }
    fetcher.follow(partition)
  }

  forget(partition: Partition): void {
    const leader = this.#leaders.get(partition)
    if (leader === undefined) return
    this.#leaders.delete(partition)
    const fetcher = this.#fetchers.get(leader)
    fetcher?.unfollow(partition)
    if (fetcher?.isIdle !== true) return
    fetcher.close()
    this.#fetchers.delete(leader)
  }

  /** Called when the log of a followed partition has changed. */
  progressed(partition: Partition): void {
    const leader = this.#leaders.get(partition)
    if (leader !== undefined) this.#fetchers.get(leader)?.progressed(partition)
  }

  /** See `ReplicaFetcher.admitConsumer`. */
  admitConsumer(partition: Partition): boolean {
    return this.#fetchers.get(partition.metadata.leader)?.admitConsumer(partition) === true
  }

  close(): void {
    this.#isClosed = true
    for (const fetcher of this.#fetchers.values()) fetcher.close()
    this.#fetchers.clear()
    this.#leaders.clear()
  }
}

interface PendingFetch {
  readonly correlationId: number
  readonly sentMs: number
  /** The byte allowance of each throttled replica. */
  readonly grants: ReadonlyMap<FetchState, Grant>
  /** See `LARGE_FETCH_PARTITIONS`. */
  readonly isAwaited: boolean
}

/** Fetches from one leader. */
export class ReplicaFetcher {
  readonly #leaderId: number
  readonly #node: FollowerNode
  readonly #session: FollowerSession
  #stream: ReplicaStream | undefined
  #retryMs = RETRY_MS
  #retry: Timer | undefined
  #timeout: Timer | undefined
  #timeoutMs = RESPONSE_TIMEOUT_MS
  readonly #pace = new AdaptiveFetchSize(RESPONSE_BYTES)
  #correlationId = 0
  #fetch: PendingFetch | undefined
  /** The correlation id of the progress report in flight. Only a report outside a session gets a response. */
  #reportId: number | undefined
  /** The number of the last successful fetch, and the read lease that it has granted. */
  #succeededFetch = 0
  #leaseUntilMs = Number.NEGATIVE_INFINITY
  #isSendDue = false
  /** True if the long poll in flight must be abandoned, so that a newly followed or consumed partition does not wait for it to return. */
  #isRestartDue = false
  #isClosed = false

  constructor(leaderId: number, node: FollowerNode) {
    this.#leaderId = leaderId
    this.#node = node
    this.#session = new FollowerSession(node.nodeId)
  }

  get isIdle(): boolean {
    return this.#session.size === 0
  }

  /** Adds a partition, or refreshes one whose metadata has changed. */
  follow(partition: Partition): void {
    const known = this.#session.stateOf(partition)
    const followed = known ?? this.#session.add(partition)
    if (known?.leaderEpoch !== partition.leaderEpoch) this.#startEpoch(followed, partition)
    followed.retryAtMs = 0
    this.progressed(partition)
  }

  unfollow(partition: Partition): void {
    const known = this.#session.stateOf(partition)
    if (known === undefined) return
    this.#session.remove(known)
    // Try to fetch again, because the next fetch may have been waiting only for the removed partition's records to be written.
    this.#sendSoon()
  }

  /** Called when the log of a partition has changed. */
  progressed(partition: Partition): void {
    const known = this.#session.stateOf(partition)
    if (known === undefined) return
    this.#session.touch(known)
    if (this.#fetch !== undefined || this.#session.isWritten) this.#sendSoon()
  }

  /**
   * Returns true if a recent response shows that the log is a prefix of the leader's and has all committed records. If so, subscribes to
   * the partition's high watermark.
   */
  admitConsumer(partition: Partition): boolean {
    const followed = this.#session.stateOf(partition)
    const nowMs = this.#node.runtime.clock.monotonic()
    if (followed?.sent?.leaderEpoch !== partition.leaderEpoch || followed.verifiedBy > this.#succeededFetch) return false
    if (nowMs >= this.#leaseUntilMs || followed.leaderHighWatermark > partition.log.logEndOffset) return false
    followed.consumedUntilMs = nowMs + CONSUMED_MS
    if (followed.sent.hasConsumers !== true) {
      this.#isRestartDue = true
      this.progressed(partition)
    }
    return true
  }

  close(): void {
    this.#isClosed = true
    this.#retry?.cancel()
    this.#timeout?.cancel()
    this.#stream?.close()
    this.#stream = undefined
  }

  #startEpoch(followed: FetchState, partition: Partition): void {
    followed.leaderEpoch = partition.leaderEpoch
    followed.verifiedBy = Number.POSITIVE_INFINITY
    followed.isSuspect = false
    followed.hasLoggedCorruption = false
    this.#isRestartDue = true
  }

  /** Sends a fetch or a progress report in the next turn of the event loop. */
  #sendSoon(): void {
    if (this.#isSendDue) return
    this.#isSendDue = true
    this.#node.runtime.timers.nextTurn(() => {
      this.#isSendDue = false
      if (this.#isRestartDue && this.#fetch?.isAwaited !== true) this.#fetch = undefined
      if (this.#fetch === undefined) this.#fetchNext()
      else this.#report()
    })
  }

  #fetchNext(): void {
    // Wait until all fetched records are written to the logs. `progressed` then calls this method again.
    if (this.#isClosed || this.#fetch !== undefined || this.isIdle || !this.#session.isWritten) return
    const now = this.#node.runtime.clock.monotonic()
    const { throttle } = this.#node
    const plan = this.#session.nextFetch(now, (partition) => throttle.grant(partition, this.#leaderId), throttle.revision)
    if (plan === undefined) {
      this.#fetchLater(RETRY_MS)
      return
    }
    const { request, grants, isPartial } = plan
    const correlationId = ++this.#correlationId
    const isAwaited = this.#isRestartDue && request.sessionEpoch === 1 && request.partitions.length >= LARGE_FETCH_PARTITIONS
    this.#isRestartDue = false
    this.#fetch = { correlationId, sentMs: now, grants, isAwaited }
    // Shorten the long poll so that it returns when a partition that was left out, or a throttled replica, may fetch again.
    let maxWaitMs = isPartial || isAwaited ? RETRY_MS : WAIT_MS
    for (const { waitMs } of grants.values()) maxWaitMs = Math.min(maxWaitMs, waitMs || maxWaitMs)
    this.#send(correlationId, request, maxWaitMs, this.#pace.bytes)
    this.#timeout?.cancel()
    this.#timeout = this.#node.runtime.timers.after(this.#timeoutMs, () => {
      this.#timeoutMs = Math.min(2 * this.#timeoutMs, RESPONSE_TIMEOUT_MAX_MS)
      this.#broken(new TidemarkError('REQUEST_TIMED_OUT', `the replica fetch from node ${this.#leaderId} timed out`))
    })
  }

  #report(): void {
    if (this.#reportId !== undefined || this.#stream === undefined) return
    const request = this.#session.nextReport(this.#node.runtime.clock.monotonic())
    if (request === undefined) return
    const correlationId = ++this.#correlationId
    if (request.sessionEpoch === 0) this.#reportId = correlationId
    this.#send(correlationId, request, 0, 0)
  }

  #send(correlationId: number, { sessionEpoch, partitions, forgotten }: SessionRequest, maxWaitMs: number, maxBytes: number): void {
    const { nodeId, clusterId, nodeEpoch } = this.#node
    this.#openStream().send({
      correlationId,
      clusterId: clusterId(),
      nodeId,
      nodeEpoch: nodeEpoch(),
      maxWaitMs,
      minBytes: 1,
      maxBytes,
      partitions,
      sessionEpoch,
      forgotten,
    })
  }

  #openStream(): ReplicaStream {
    if (this.#stream !== undefined) return this.#stream
    const stream: ReplicaStream = this.#node.channel.open(this.#leaderId, {
      received: (response) => {
        if (this.#stream === stream) this.#handleResponse(response)
      },
      broken: (error) => {
        if (this.#stream === stream) this.#broken(error)
      },
    })
    this.#stream = stream
    return stream
  }

  #handleResponse(response: ReplicaFetchResponseMessage): void {
    this.#retryMs = RETRY_MS
    if (response.correlationId !== this.#fetch?.correlationId) {
      // The response is to a progress report or an abandoned fetch. The leader does not repeat its offsets, so they are still applied.
      this.#applyResponse(response, false)
      if (response.correlationId !== this.#reportId) return
      this.#reportId = undefined
      if (this.#fetch !== undefined) this.#report()
      return
    }
    const { sentMs, grants } = this.#fetch
    this.#session.confirm(response.hasSession)
    this.#fetch = undefined
    this.#timeout?.cancel()
    const nowMs = this.#node.runtime.clock.monotonic()
    const bytes = response.partitions.reduce((sum, { batches }) => sum + totalBytes(batches), 0)
    if (grants.size > 0) this.#charge(grants, response)
    this.#pace.onResponse({ bytes, requestedAtMs: sentMs, nowMs, mayHaveWaited: false })
    this.#timeoutMs = Math.max(RESPONSE_TIMEOUT_MS, 2 * (nowMs - sentMs))
    this.#applyResponse(response, true)
    if (response.error !== undefined) {
      this.#fetchLater(this.#backoff())
      return
    }
    this.#succeededFetch = this.#session.fetchCount
    this.#leaseUntilMs = sentMs + READ_LEASE_MS
    this.#fetchNext()
  }

  #charge(grants: PendingFetch['grants'], { partitions }: ReplicaFetchResponseMessage): void {
    for (const result of partitions) {
      const followed = this.#session.find(result)
      if (followed !== undefined) grants.get(followed)?.charge(totalBytes(result.batches))
    }
  }

  /** Applies a leader's response to each partition in it. Unless it is the response to the current fetch, only its offsets are applied. */
  #applyResponse({ error, partitions }: ReplicaFetchResponseMessage, isCurrent: boolean): void {
    if (error !== undefined)
      this.#node.runtime.log.debug('replica.refused', { leaderId: this.#leaderId, code: error.code, message: error.message })
    for (const result of partitions) {
      const followed = this.#session.find(result)
      if (followed?.sent === undefined || followed.partition.isChanging || followed.sent.leaderEpoch !== followed.partition.leaderEpoch)
        continue
      try {
        this.#applyResult(followed, result, isCurrent ? followed.sent.fetchOffset : undefined)
      } catch (caught) {
        this.#postpone(followed, TidemarkError.from(caught))
      }
    }
  }

  #applyResult(followed: FetchState, result: ReplicaFetchResultMessage, fetchOffset: number | undefined): void {
    const { partition } = followed
    const { log } = partition
    if (fetchOffset === undefined) {
      if (result.error === undefined && result.diverging === undefined)
        partition.applyLeaderOffsets(result.highWatermark, result.replicatedBelow)
      return
    }
    followed.leaderHighWatermark = result.highWatermark
    const step = stepFor(log, fetchOffset, result)
    switch (step.kind) {
      case 'append':
        // The append fails on a full disk, which only this deletion can free.
        if (log.isDiskFull) this.#followLogStart(followed, result.logStartOffset)
        followed.isSuspect = true
        if (result.expiredBelow !== undefined) log.compactor.noteExpired(result.expiredBelow)
        for (const batches of step.batches)
          for (const batch of splitBatches(batches))
            log.appendAsFollower(batch, followed.leaderEpoch, result.sparseBelow, result.lateAppendMs)
        followed.isSuspect = false
        this.#session.touch(followed)
        this.#session.rotate(followed)
        partition.replicated(totalBytes(step.batches))
        break
      case 'truncate':
        this.#node.runtime.log.info('replica.truncated', {
          topic: partition.topic,
          partition: partition.partition,
          from: log.logEndOffset,
          to: step.offset,
        })
        this.#change(followed, this.#node.truncate(partition, step.offset))
        return
      case 'reset':
        this.#node.runtime.log.warn('replica.begun-anew', { topic: partition.topic, partition: partition.partition, at: step.offset })
        this.#change(followed, this.#node.reset(partition, step.offset, result.producers, result.diverging !== undefined))
        return
      case 'start-with':
        this.#change(followed, this.#startWith(followed, Buffer.from(step.batch), result.lateAppendMs))
        return
      case 'wait':
        this.#postpone(followed, step.error)
        return
      case 'nothing':
        break
    }
    partition.applyLeaderOffsets(result.highWatermark, result.replicatedBelow)
    this.#followLogStart(followed, result.logStartOffset)
  }

  #followLogStart(followed: FetchState, offset: number): void {
    const { log } = followed.partition
    if (offset > log.logStartOffset && offset <= log.flushedOffset)
      log.deleteRecordsBefore(offset).catch((error: unknown) => this.#postpone(followed, TidemarkError.from(error)))
  }

  /** Restarts an empty log with the batch that contains the leader's log start offset, which cannot be fetched from its base offset. */
  async #startWith({ partition, leaderEpoch }: FetchState, batch: Buffer, lateAppendMs: number | undefined): Promise<void> {
    await this.#node.reset(partition, readBaseOffset(batch), partition.log.producersBelow(readBaseOffset(batch)))
    const isUnchanged = partition.leaderEpoch === leaderEpoch && !partition.isChanging && !partition.isRetired
    if (isUnchanged) partition.log.appendAsFollower(batch, leaderEpoch, 0, lateAppendMs)
    this.progressed(partition)
  }

  #change(followed: FetchState, change: Promise<void>): void {
    followed.verifiedBy = Number.POSITIVE_INFINITY
    // Only a failed truncation or reset needs handling here. After a successful one, the partition notifies its current fetcher, which
    // resumes fetching.
    change.catch((error: unknown) => this.#postpone(followed, TidemarkError.from(error)))
  }

  #postpone(followed: FetchState, error: TidemarkError): void {
    const { runtime } = this.#node
    followed.verifiedBy = Number.POSITIVE_INFINITY
    followed.retryAtMs = runtime.clock.monotonic() + RETRY_MS * (1 + runtime.random.float())
    this.#session.touch(followed)
    const { topic, partition } = followed.partition
    // Corruption may need an operator, so log it at level error, but only once.
    const isDamage = error.code === 'CORRUPT_BATCH' || error.code === 'CORRUPT_LOG'
    const level = isDamage && !followed.hasLoggedCorruption ? 'error' : 'debug'
    followed.hasLoggedCorruption ||= isDamage
    runtime.log[level]('replica.postponed', { topic, partition, leaderId: this.#leaderId, code: error.code, error: error.message })
    this.#fetchLater(2 * RETRY_MS)
  }

  #broken(error: Error): void {
    this.#node.runtime.log.debug('replica.stream-broken', { leaderId: this.#leaderId, error })
    this.#stream?.close()
    this.#stream = undefined
    this.#fetch = undefined
    this.#reportId = undefined
    this.#session.confirm(false)
    this.#timeout?.cancel()
    this.#fetchLater(this.#backoff())
  }

  #backoff(): number {
    const delay = this.#retryMs * (0.5 + this.#node.runtime.random.float())
    this.#retryMs = Math.min(RETRY_MAX_MS, this.#retryMs * 2)
    return delay
  }

  #fetchLater(delayMs: number): void {
    if (this.#isClosed) return
    this.#retry?.cancel()
    this.#retry = this.#node.runtime.timers.after(delayMs, () => this.#fetchNext())
  }
}

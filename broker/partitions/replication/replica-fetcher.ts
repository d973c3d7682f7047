/**
 * Fetches the records of the partitions that this node follows, with one fetcher for each leader.
 *
 * A fetcher has one fetch under way, a long poll over all partitions it follows. The next one goes out as soon as the answer is written to
 * the logs, so that what it tells the leader does not die with the process. Flushing takes longer, and the acknowledgements of the leader
 * wait for it. So a flush that ends while a fetch is parked is reported at once, by a request of its own that asks for no records.
 *
 * A throttled replica stays in the fetch with a limit on its bytes, which may be 0. Only the leader knows when the high watermark begins to
 * wait for the replica, and it ignores the limit from then on.
 */
import { splitBatches } from '../../../protocol/batch-reader.ts'
import { totalBytes } from '../../../protocol/buffers.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { LinkPace } from '../../../protocol/link-pace.ts'
import type { ReplicaFetchRequest } from '../../../protocol/gen/tidemark/v1/replica.ts'
import type { ReplicaFetchResponseMessage, ReplicaFetchResultMessage } from '../../../protocol/replica-codec.ts'
import type { Runtime, Timer } from '../../../runtime/runtime.ts'
import type { Partition } from '../partition.ts'
import { nextFetch, stepFor } from './follower-rules.ts'
import type { Grant, Throttle } from './throttle.ts'

const WAIT_MS = 500
const ANSWER_BYTES = 8 * 1024 * 1024
const PARTITION_BYTES = 2 * 1024 * 1024

/** How long a fetcher waits after an answer that says "not now", and at first after a broken stream; varied by chance. */
const RETRY_MS = 50
const RETRY_MAX_MS = 1000

/**
 * How long a fetcher waits for an answer. Without one the leader hangs, or the network swallows everything, or a large batch passes a slow
 * link. For the last reason the next answer may take twice as long.
 */
const SILENCE_MS = 5000
const SILENCE_MAX_MS = 600_000

/** What fetchers need of their node. */
export interface FollowerNode {
  readonly nodeId: number
  readonly clusterId: () => string
  readonly nodeEpoch: () => number
  readonly runtime: Pick<Runtime, 'clock' | 'timers' | 'random' | 'log'>
  readonly channel: ReplicaChannel
  readonly throttle: Pick<Throttle, 'grant'>
  /** Truncates the log of a partition. */
  truncate(partition: Partition, offset: number): Promise<void>
  /** Sets the log of a partition aside, and begins a new one at `offset`. */
  reset(partition: Partition, offset: number): Promise<void>
}

/** How fetchers reach leaders. */
export interface ReplicaChannel {
  /** Opens a stream to a node. If the node cannot be reached, the stream breaks soon. */
  open(nodeId: number, events: ReplicaStreamEvents): ReplicaStream
}

/** A stream to a leader. Requests go out in order; each answer names its request. */
export interface ReplicaStream {
  send(request: ReplicaFetchRequest): void
  close(): void
}

export interface ReplicaStreamEvents {
  answered(response: ReplicaFetchResponseMessage): void
  /** Nothing more comes or is sent. Called once, and not after `close`. */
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

  /** The partition was opened, or its metadata changed: its present leader is followed from here on. */
  review(partition: Partition): void {
    // The partition was still being opened when the node was told to stop.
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

  /** The log of a followed partition has written or flushed something. */
  progressed(partition: Partition): void {
    const leader = this.#leaders.get(partition)
    if (leader !== undefined) this.#fetchers.get(leader)?.progressed(partition)
  }

  close(): void {
    this.#isClosed = true
    for (const fetcher of this.#fetchers.values()) fetcher.close()
    this.#fetchers.clear()
    this.#leaders.clear()
  }
}

/** A partition that is followed. */
interface Followed {
  readonly partition: Partition
  /** The epoch in which it is followed. */
  leaderEpoch: number
  /** It is not asked for before this (monotonic). */
  retryAtMs: number
  /** The last records could not be appended: the leader has to check whether its disk is at fault. */
  isSuspect: boolean
  /** The log has reported that the leader sends damaged records. */
  isDamageSaid: boolean
  /** The flushed offset that the leader was told last. */
  reportedOffset: number
}

interface PendingFetch {
  readonly correlationId: number
  /** Where each log ended when the fetch was sent. */
  readonly asked: ReadonlyMap<Partition, number>
  readonly askedMs: number
  /** The byte allowance of each throttled replica, keyed by `keyOf`. */
  readonly grants: ReadonlyMap<string, Grant>
}

/** Follows one leader. */
export class ReplicaFetcher {
  readonly #leaderId: number
  readonly #node: FollowerNode
  /** In the order in which they are asked for. A partition that got records goes to the end. */
  readonly #followed = new Map<Partition, Followed>()
  readonly #byKey = new Map<string, Followed>()
  readonly #unreported = new Set<Followed>()
  #stream: ReplicaStream | undefined
  #retryMs = RETRY_MS
  #retry: Timer | undefined
  #silence: Timer | undefined
  #silenceMs = SILENCE_MS
  readonly #pace = new LinkPace(ANSWER_BYTES)
  #correlationId = 0
  #fetch: PendingFetch | undefined
  /** The correlation id of the report under way. */
  #reportId: number | undefined
  #isRestartDue = false
  #isClosed = false

  constructor(leaderId: number, node: FollowerNode) {
    this.#leaderId = leaderId
    this.#node = node
  }

  get isIdle(): boolean {
    return this.#followed.size === 0
  }

  /** Begins to follow a partition, or looks again at one whose metadata changed. */
  follow(partition: Partition): void {
    const { leaderEpoch } = partition
    const known = this.#followed.get(partition)
    if (known?.leaderEpoch === leaderEpoch) {
      known.retryAtMs = 0
      this.#fetchNext()
      return
    }
    const followed = known ?? { partition, leaderEpoch, retryAtMs: 0, isSuspect: false, isDamageSaid: false, reportedOffset: -1 }
    followed.leaderEpoch = leaderEpoch
    followed.isSuspect = false
    followed.isDamageSaid = false
    followed.retryAtMs = 0
    this.#followed.set(partition, followed)
    this.#byKey.set(keyOf(partition), followed)
    this.#restart()
  }

  unfollow(partition: Partition): void {
    const known = this.#followed.get(partition)
    if (known === undefined) return
    this.#followed.delete(partition)
    this.#byKey.delete(keyOf(partition))
    this.#unreported.delete(known)
    // The next fetch may have waited only for this partition to be written.
    this.#node.runtime.timers.nextTurn(() => this.#fetchNext())
  }

  /** The log of a partition has written or flushed something. */
  progressed(partition: Partition): void {
    const known = this.#followed.get(partition)
    if (known === undefined || partition.isChanging) return
    if (partition.log.flushedOffset > known.reportedOffset) this.#unreported.add(known)
    if (this.#fetch === undefined) this.#fetchNext()
    else this.#report()
  }

  close(): void {
    this.#isClosed = true
    this.#followed.clear()
    this.#byKey.clear()
    this.#retry?.cancel()
    this.#silence?.cancel()
    this.#stream?.close()
    this.#stream = undefined
  }

  /** A new partition would have to wait for the parked fetch. That is given up for a new one, once for all changes of this turn. */
  #restart(): void {
    if (this.#isRestartDue) return
    this.#isRestartDue = true
    this.#node.runtime.timers.nextTurn(() => {
      this.#isRestartDue = false
      // Its answer is ignored, should it come.
      this.#fetch = undefined
      this.#fetchNext()
    })
  }

  #fetchNext(): void {
    if (this.#isClosed || this.#fetch !== undefined || this.#followed.size === 0) return
    const now = this.#node.runtime.clock.monotonic()
    const present = [...this.#followed.values()].filter(({ partition }) => !partition.isChanging)
    // `progressed` calls again once the logs are written.
    if (!present.every(isWritten)) return
    const ready = present.filter(({ retryAtMs }) => retryAtMs <= now)
    if (ready.length === 0) {
      this.#fetchLater(RETRY_MS)
      return
    }
    const stream = this.#openStream()
    const correlationId = ++this.#correlationId
    const asked = new Map(ready.map(({ partition }) => [partition, partition.log.logEndOffset]))
    const grants = this.#grantsFor(ready)
    this.#fetch = { correlationId, asked, askedMs: now, grants }
    // The fetch returns in time to ask again for a replica that has to wait for its throttle.
    const maxWaitMs = [...grants.values()].reduce((least, { waitMs }) => Math.min(least, waitMs || least), WAIT_MS)
    stream.send(this.#requestOf(correlationId, ready, { maxWaitMs, maxBytes: this.#pace.bytes }, grants))
    this.#silence?.cancel()
    this.#silence = this.#node.runtime.timers.after(this.#silenceMs, () => {
      this.#silenceMs = Math.min(2 * this.#silenceMs, SILENCE_MAX_MS)
      this.#broken(new TidemarkError('REQUEST_TIMED_OUT', `node ${this.#leaderId} does not answer`))
    })
  }

  #grantsFor(followed: readonly Followed[]): Map<string, Grant> {
    const { nodeId, throttle } = this.#node
    const grants = new Map<string, Grant>()
    for (const { partition } of followed) {
      const grant = partition.metadata.isr.includes(nodeId) ? undefined : throttle.grant(partition, this.#leaderId)
      if (grant !== undefined) grants.set(keyOf(partition), grant)
    }
    return grants
  }

  #report(): void {
    if (this.#reportId !== undefined || this.#stream === undefined || this.#unreported.size === 0) return
    const now = this.#node.runtime.clock.monotonic()
    const news = [...this.#unreported].filter((one) => !one.partition.isChanging && one.retryAtMs <= now && isWritten(one))
    if (news.length === 0) return
    this.#reportId = ++this.#correlationId
    this.#stream.send(this.#requestOf(this.#reportId, news, { maxWaitMs: 0, maxBytes: 0 }))
  }

  #requestOf(
    correlationId: number,
    followed: readonly Followed[],
    limits: { maxWaitMs: number; maxBytes: number },
    grants?: PendingFetch['grants'],
  ): ReplicaFetchRequest {
    const { nodeId, clusterId, nodeEpoch } = this.#node
    const partitions = followed.map((one) => {
      const { topicId, partition, leaderEpoch, log } = one.partition
      one.reportedOffset = log.flushedOffset
      this.#unreported.delete(one)
      const entry = nextFetch(log, { topicId, partition, leaderEpoch, suspect: one.isSuspect }, PARTITION_BYTES)
      const grant = grants?.size ? grants.get(keyOf(entry)) : undefined
      return grant === undefined ? entry : { ...entry, throttledMaxBytes: Math.min(grant.bytes, ANSWER_BYTES) }
    })
    return { correlationId, clusterId: clusterId(), nodeId, nodeEpoch: nodeEpoch(), minBytes: 1, ...limits, partitions }
  }

  #openStream(): ReplicaStream {
    if (this.#stream !== undefined) return this.#stream
    const stream: ReplicaStream = this.#node.channel.open(this.#leaderId, {
      answered: (response) => {
        if (this.#stream === stream) this.#answered(response)
      },
      broken: (error) => {
        if (this.#stream === stream) this.#broken(error)
      },
    })
    this.#stream = stream
    return stream
  }

  #answered(response: ReplicaFetchResponseMessage): void {
    this.#retryMs = RETRY_MS
    if (response.correlationId === this.#reportId) {
      this.#reportId = undefined
      this.#take(response, undefined)
      this.#report()
      return
    }
    if (response.correlationId !== this.#fetch?.correlationId) return
    const { asked, askedMs, grants } = this.#fetch
    this.#fetch = undefined
    this.#silence?.cancel()
    const nowMs = this.#node.runtime.clock.monotonic()
    const bytes = response.partitions.reduce((sum, { batches }) => sum + totalBytes(batches), 0)
    if (grants.size > 0) for (const result of response.partitions) grants.get(keyOf(result))?.charge(totalBytes(result.batches))
    this.#pace.answered({ bytes, askedMs, nowMs, mayHaveWaited: false })
    this.#silenceMs = Math.max(SILENCE_MS, 2 * (nowMs - askedMs))
    this.#take(response, asked)
    if (response.error === undefined) this.#fetchNext()
    else this.#fetchLater(this.#backoff())
  }

  /** `asked`: undefined for a report, whose answer has no records. */
  #take({ error, partitions }: ReplicaFetchResponseMessage, asked: ReadonlyMap<Partition, number> | undefined): void {
    if (error !== undefined)
      this.#node.runtime.log.debug('replica.refused', { leaderId: this.#leaderId, code: error.code, message: error.message })
    for (const result of partitions) {
      const followed = this.#byKey.get(keyOf(result))
      if (followed === undefined || followed.partition.isChanging || followed.leaderEpoch !== followed.partition.leaderEpoch) continue
      try {
        this.#takeOne(followed, result, asked?.get(followed.partition))
      } catch (caught) {
        this.#postpone(followed, TidemarkError.from(caught))
      }
    }
  }

  #takeOne(followed: Followed, result: ReplicaFetchResultMessage, asked: number | undefined): void {
    const { partition } = followed
    const { log } = partition
    if (asked === undefined) {
      if (result.error === undefined && result.diverging === undefined) partition.told(result.highWatermark, result.replicatedBelow)
      return
    }
    const step = stepFor(log, asked, result)
    switch (step.kind) {
      case 'append':
        followed.isSuspect = true
        for (const batch of step.batches.flatMap(splitBatches))
          log.appendAsFollower(batch, followed.leaderEpoch, result.sparseBelow, result.lateAppendMs)
        followed.isSuspect = false
        // The others come first next time: an answer may be full before it reaches the last partition.
        this.#followed.delete(partition)
        this.#followed.set(partition, followed)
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
        this.#change(followed, this.#node.reset(partition, step.offset))
        return
      case 'wait':
        this.#postpone(followed, step.error)
        return
      case 'nothing':
        break
    }
    partition.told(result.highWatermark, result.replicatedBelow)
    if (result.logStartOffset > log.logStartOffset && result.logStartOffset <= log.flushedOffset)
      log.deleteRecordsBefore(result.logStartOffset).catch((error: unknown) => this.#postpone(followed, TidemarkError.from(error)))
  }

  #change(followed: Followed, change: Promise<void>): void {
    // When the change is over, whichever fetcher follows the partition by then goes on.
    change.catch((error: unknown) => this.#postpone(followed, TidemarkError.from(error)))
  }

  #postpone(followed: Followed, error: TidemarkError): void {
    const { runtime } = this.#node
    followed.retryAtMs = runtime.clock.monotonic() + RETRY_MS * (1 + runtime.random.float())
    const { topic, partition } = followed.partition
    // Damage may not go away by itself, so a person has to hear of it, once.
    const isDamage = error.code === 'CORRUPT_BATCH' || error.code === 'CORRUPT_LOG'
    const level = isDamage && !followed.isDamageSaid ? 'error' : 'debug'
    followed.isDamageSaid ||= isDamage
    runtime.log[level]('replica.postponed', { topic, partition, leaderId: this.#leaderId, code: error.code, error: error.message })
    this.#fetchLater(2 * RETRY_MS)
  }

  #broken(error: Error): void {
    this.#node.runtime.log.debug('replica.stream-broken', { leaderId: this.#leaderId, error })
    this.#stream?.close()
    this.#stream = undefined
    this.#fetch = undefined
    this.#reportId = undefined
    this.#silence?.cancel()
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

/** All appended records are written to the file. */
function isWritten({ partition: { log } }: Followed): boolean {
  return log.writtenOffset === log.logEndOffset
}

function keyOf({ topicId, partition }: { readonly topicId: string; readonly partition: number }): string {
  return `${topicId}-${partition}`
}

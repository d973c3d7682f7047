/**
 * The queue coordinator: runs the rounds of the queues whose state this node stores, expires leases and backoffs, dead-letters jobs, and
 * removes the queues of deleted topics.
 *
 * The state is stored in the shards of `__queue_state` (`../coordinator/shards.ts`). Workers send their requests to the partition leader
 * (`partition-queue.ts`), which calls the coordinator.
 */
import { allNodesSupport } from '../../controller/metadata/feature-levels.ts'
import { topicById } from '../../controller/metadata/lookup.ts'
import type { MetadataView } from '../../controller/metadata-view.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { isCompacted } from '../../protocol/topic-config.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import type { SharedTime } from '../../runtime/shared-time.ts'
import type { QueueSettings } from '../config/config.ts'
import type { InternalTopic } from '../coordinator/internal-topic.ts'
import type { Decision, Shard } from '../coordinator/shard.ts'
import { PartitionShardLog } from '../coordinator/shard-log.ts'
import { Shards } from '../coordinator/shards.ts'
import type { MetadataCatchUp } from '../membership/metadata-catch-up.ts'
import type { PartitionRegistry } from '../partitions/partition-registry.ts'
import { type DeadLetters, LETTERS_MAX } from './dead-letters.ts'
import { type DeadJobResult, expireJobs, finishDead, deleteState, purge, restart } from './finish-jobs.ts'
import { rescanOffset } from './intake.ts'
import { LiveQueue, QUEUES } from './live-queue.ts'
import { queueKey } from './queue-records.ts'
import {
  BLOCK_OFFSETS,
  isUnfinished,
  type Job,
  type QueueCounts,
  type QueuePlace,
  type QueueProgress,
  type QueueRecord,
  type QueueState,
  type QueueTotals,
} from './queue-state.ts'
import { MIXED_ORDERING_WINDOW_MS, type QueueWarning, warningsOf } from './warnings.ts'
import { passTime, work, type WorkRequest } from './work.ts'

/** Backoff after a failed write of a queue's state, for example because the ISR is too small. */
const RETRY_MS = 1000

/**
 * The coordinator keeps a lease this much longer than it reports to the worker. This covers workers that count the lease from the arrival
 * of the response.
 */
export const LEASE_GRACE_MS = 500

/** Maximum number of queues whose dead letters are copied concurrently. Each needs memory for its records. */
const CONCURRENT_COPIES_MAX = 8

export type QueueShard = Shard<LiveQueue, QueueRecord>

export interface DecidedLease {
  readonly offset: number
  readonly attempt: number
  readonly leaseMs: number
  readonly isSuspect: boolean
  /** A retry would dead-letter the job. Undefined if the coordinator runs an earlier version. */
  readonly isLast?: boolean | undefined
}

/** The coordinator's response for one worker. */
export interface WorkerResponse {
  /** Indexes, within the call, of the settlements that had no effect. */
  readonly lost: readonly number[]
  readonly leased: readonly DecidedLease[]
}

export interface Decided {
  /** One for each call, in order. */
  readonly answers: readonly WorkerResponse[]
  /** The first offset that has not been scanned. */
  readonly nextOffset: number
  /** See `QueueProgress`. If it is not the epoch of the requesting leader, no jobs were leased. */
  readonly leaderEpoch?: number | undefined
  /** Waiting jobs, including those blocked by an earlier job with the same key. */
  readonly readyCount: number
  /** More jobs can be leased immediately. */
  readonly hasMore: boolean
  /** The lease limit is reached: workers must settle jobs before more can be leased. */
  readonly isFull: boolean
  /**
   * Time until more jobs may become available without a request, for example because a lease expires. Undefined if no such event is
   * pending.
   */
  readonly nextChangeMs: number | undefined
  /** Some keys have a backlog, so the leader must report the key of every record. */
  readonly hasBacklogs: boolean
  /** The offset from which the leader must rescan the log to refill a backlog. Undefined if no rescan is needed. */
  readonly rescanOffset?: number | undefined
}

/** The progress of a group in one partition. */
export interface QueueSummary
  extends QueuePlace,
    QueueCounts,
    Pick<QueueProgress, 'startOffset' | 'nextOffset' | 'initialPartitionCount' | 'fromEnd'> {
  readonly totals: QueueTotals
  readonly warnings: readonly QueueWarning[]
}

/** The queues that one node coordinates. */
export interface QueueListing {
  readonly queues: readonly QueueSummary[]
  /** The partitions of the state topic that the listing covers. Undefined if the node runs an earlier version. */
  readonly loadedShards: readonly number[] | undefined
}

/** The result of a retention check on the leader of a partition. */
export interface RetentionReport {
  readonly logStartOffset: number
  /** Retention will soon delete the records below this offset. */
  readonly atRiskOffset: number
  /** How long `atRiskOffset` stays valid unless it is reported again. */
  readonly validMs: number
  /** If no worker has reached the partition yet, its queue is created at this offset. Undefined: it is not created. */
  readonly createAtOffset?: number | undefined
}

/** An unfinished job. */
export interface KeptJob {
  readonly offset: number
  readonly attempts: number
  readonly state: 'ready' | 'delayed' | 'leased' | 'dead'
  readonly worker: string
  readonly reason: string
}

export interface Peeked {
  readonly jobs: readonly KeptJob[]
  /** The first offset that has not been scanned. Undefined if the queue does not exist yet. */
  readonly nextOffset: number | undefined
  /** See `QueueProgress`. */
  readonly initialPartitionCount?: number | undefined
}

export interface CoordinatorParts {
  readonly nodeId: number
  readonly runtime: Pick<Runtime, 'clock' | 'timers' | 'log'>
  readonly time: SharedTime
  readonly view: MetadataView
  readonly catchUp: MetadataCatchUp
  readonly partitions: PartitionRegistry
  readonly topic: InternalTopic
  readonly settings: QueueSettings
  readonly deadLetters: Pick<DeadLetters, 'bury'>
  readonly isUpToDate: () => boolean
  readonly graceMs: () => number
}

export class QueueCoordinator {
  readonly topic: InternalTopic
  readonly #parts: CoordinatorParts
  readonly #shards: Shards<LiveQueue, QueueRecord>
  readonly #unsubscribe: () => void
  #copyingCount = 0
  /** The difference between each shard's clock and the monotonic clock. */
  readonly #clockOffsetMs = new WeakMap<QueueShard, number>()

  constructor(parts: CoordinatorParts) {
    const { runtime, view, time } = parts
    this.#parts = parts
    this.topic = parts.topic
    this.#shards = new Shards({
      ...parts,
      kind: QUEUES,
      openLog: (partition) => new PartitionShardLog(partition, runtime, time),
      prepare: async () => {},
      activated: (shard) => this.#removeOrphanedQueues(shard),
      tick: (shard) => this.#onTick(shard),
    })
    this.#unsubscribe = view.subscribe((_image, { removedTopics }) => {
      if (removedTopics.length > 0) for (const shard of this.shards()) this.#removeOrphanedQueues(shard)
    })
  }

  /** The shards that this node leads and has loaded. */
  shards(): QueueShard[] {
    return this.#shards.active()
  }

  /**
   * Runs one round. Rejects with the errors of `Shards.shardOf`, with `UNKNOWN_TOPIC_ID`, or with `LIMIT_EXCEEDED` if a new queue would
   * exceed the node's limit.
   */
  async decide(topic: string, place: QueuePlace, request: WorkRequest): Promise<Decided> {
    const key = queueKey(place)
    const shard = await this.#shards.shardOf(key)
    await this.#checkTopic(topic, place)
    const { settings, view } = this.#parts
    const limits = {
      leasesMax: settings.leases,
      unfinishedMax: settings.unfinished,
      allowsBacklogs: allNodesSupport(view.image, 'key-backlogs'),
    }
    const partitionCount = this.#partitionCount(topic)
    const calls = request.calls.map(withLeaseGrace)
    const { state, answers } = await this.#change(shard, key, (queue, nowMs) => {
      if (queue.isGone) this.#checkQueueLimit()
      if (request.hasMixedOrdering === true) queue.mixedOrderingUntilMs = nowMs + MIXED_ORDERING_WINDOW_MS
      const result = work(queue.state, { ...request, calls }, { ...limits, partitionCount, nowMs })
      return { records: result.records, answer: () => ({ state: queue.state, answers: result.answers }) }
    })
    const nowMs = this.#nowMs(shard)
    return {
      ...queueStatus(state, nowMs, settings),
      answers: answers.map(({ refusals, leased }) => ({
        lost: refusals.flatMap((refusal, place) => (refusal === undefined ? [] : [place])),
        leased: leased.map(({ offset, attempt, untilMs, isSuspect, isLast }) => ({
          offset,
          attempt,
          isLast,
          leaseMs: Math.max(0, untilMs - LEASE_GRACE_MS - nowMs),
          isSuspect,
        })),
      })),
    }
  }

  /** Lists the queues in the shards that this node has loaded. An undefined filter matches all queues. */
  list(group: string | undefined, topicId: string | undefined): QueueListing {
    const { view, settings } = this.#parts
    // A partition whose log was opened after the last metadata change has no shard yet.
    this.#shards.review()
    const shards = this.shards()
    const queues = shards.flatMap((shard) =>
      [...shard.entities.values()].flatMap((queue): QueueSummary[] => {
        const { place, counts, progress } = queue.state
        const isMatch = (group ?? place.group) === place.group && (topicId ?? place.topicId) === place.topicId
        if (!isMatch || progress === undefined) return []
        const { startOffset, nextOffset, initialPartitionCount, fromEnd, totals, backlogs } = progress
        const ready = backlogs.reduce((sum, { count }) => sum + count, counts.ready)
        const warnings = warningsOf(queue, view.image.topicNamesById.get(place.topicId) ?? '', settings, this.#nowMs(shard))
        return [{ ...place, ...counts, ready, startOffset, nextOffset, initialPartitionCount, fromEnd, totals, warnings }]
      }),
    )
    return { queues, loadedShards: shards.map(({ partition }) => partition) }
  }

  /** The oldest tracked jobs. */
  async peek(place: QueuePlace, max: number): Promise<Peeked> {
    const key = queueKey(place)
    const shard = await this.#shards.shardOf(key)
    return shard.change(key, ({ state }) => {
      const { nextOffset, initialPartitionCount } = state.progress ?? {}
      return { records: [], answer: () => ({ jobs: oldestOf(state, max), nextOffset, initialPartitionCount }) }
    })
  }

  /**
   * Runs `decide` on the state of a queue, and resolves when the result is committed. If it returns no records, the queue is not created.
   */
  async change<Result>(
    topic: string,
    place: QueuePlace,
    decide: (state: QueueState, nowMs: number) => Decision<QueueRecord, Result>,
  ): Promise<Result> {
    const key = queueKey(place)
    const shard = await this.#shards.shardOf(key)
    await this.#checkTopic(topic, place)
    return this.#change(shard, key, (queue, nowMs) => {
      const decision = decide(queue.state, nowMs)
      if (queue.isGone && decision.records.length > 0) this.#checkQueueLimit()
      return decision
    })
  }

  /** Resolves with the number of waiting jobs that were discarded. */
  purge(topic: string, place: QueuePlace, range: { readonly from: number; readonly upTo: number }): Promise<number> {
    return this.change(topic, place, (state, nowMs) => {
      const { records, purged } = purge(state, range, nowMs)
      return { records, answer: () => purged }
    })
  }

  /** Restarts a queue at `offset`, or deletes it if that is undefined. Rejects with `NON_EMPTY_GROUP` while jobs are in progress. */
  async reset(topic: string, place: QueuePlace, offset: number | undefined): Promise<void> {
    const key = queueKey(place)
    const shard = await this.#shards.shardOf(key)
    await this.#checkTopic(topic, place)
    await shard.changeInPieces(key, ({ state }) => {
      const count = state.counts.leased + state.counts.dead
      if (count > 0) {
        const message = `group ${place.group} has ${count} jobs of ${topic}-${place.partition} in progress; stop its workers or pause it`
        throw new TidemarkError('NON_EMPTY_GROUP', message, { outcome: 'failed' })
      }
      if (offset === undefined) return deleteState(state)
      if (state.isGone) this.#checkQueueLimit()
      return restart(state, offset, this.#partitionCount(topic))
    })
  }

  async reportRetention(place: QueuePlace, { logStartOffset, atRiskOffset, validMs, createAtOffset }: RetentionReport): Promise<void> {
    const key = queueKey(place)
    await this.#change(await this.#shards.shardOf(key), key, (queue, nowMs) => {
      queue.retentionRisk = { offset: atRiskOffset, untilMs: nowMs + validMs }
      return { records: expireJobs(queue.state, logStartOffset, createAtOffset, nowMs), answer: () => undefined }
    })
  }

  close(reason: TidemarkError): void {
    this.#unsubscribe()
    this.#shards.close(reason)
  }

  /** Every change that can expire jobs goes through here, so that `queue.jobs-expired` is always logged. */
  #change<Result>(
    shard: QueueShard,
    key: string,
    decide: (queue: LiveQueue, nowMs: number) => Decision<QueueRecord, Result>,
  ): Promise<Result> {
    return shard.change(key, (queue) => {
      const expiredBefore = queue.state.progress?.totals.expired ?? 0
      const { records, answer } = decide(queue, this.#nowMs(shard))
      const logged = (): Result => {
        const { place, progress } = queue.state
        const count = (progress?.totals.expired ?? 0) - expiredBefore
        if (count > 0) this.#parts.runtime.log.warn('queue.jobs-expired', { ...this.#logFieldsOf(place), count })
        return answer()
      }
      return { records, answer: logged, isProgress: true }
    })
  }

  #partitionCount(topic: string): number {
    return this.#parts.view.image.topics.get(topic)?.partitions.length ?? 0
  }

  #logFieldsOf(place: QueuePlace): QueuePlace & { readonly topic: string | undefined } {
    return { ...place, topic: this.#parts.view.image.topicNamesById.get(place.topicId) }
  }

  /** Waits for the topic's metadata. Otherwise the queue of a topic that this node does not know yet would be removed immediately. */
  async #checkTopic(topic: string, { topicId, partition }: QueuePlace): Promise<void> {
    const { view, catchUp } = this.#parts
    const known = view.image.topics.get(topic)
    // A new queue records the partition count, which has to include its own partition.
    if (known?.topicId === topicId && partition < known.partitions.length) return
    await catchUp.present()
    if (view.image.topics.get(topic)?.topicId !== topicId)
      throw new TidemarkError('UNKNOWN_TOPIC_ID', `topic ${topic} does not have the id ${topicId}; it may have been deleted or recreated`, {
        outcome: 'failed',
      })
  }

  #checkQueueLimit(): void {
    const count = this.shards().reduce((sum, { entities }) => sum + entities.size, 0)
    const { max } = this.#parts.settings
    if (count >= max)
      throw new TidemarkError(
        'LIMIT_EXCEEDED',
        `cannot create the queue: this node coordinates ${count} queues, and at most ${max} are allowed`,
        { outcome: 'failed' },
      )
  }

  /**
   * The shard's time in milliseconds since 1970. It is anchored on first use and then follows the monotonic clock, so a wall clock
   * correction neither shortens nor lengthens a lease.
   */
  #nowMs(shard: QueueShard): number {
    const { time, runtime } = this.#parts
    const monotonicMs = runtime.clock.monotonic()
    const knownMs = this.#clockOffsetMs.get(shard)
    const offsetMs = knownMs ?? (time.atLeast() ?? runtime.clock.now()) - monotonicMs
    const nowMs = Math.floor(monotonicMs + offsetMs)
    if (knownMs === undefined) {
      this.#clockOffsetMs.set(shard, offsetMs)
      for (const { state } of shard.entities.values()) state.restartLeases(nowMs)
    }
    return nowMs
  }

  #onTick(shard: QueueShard): void {
    const nowMs = this.#nowMs(shard)
    const monotonicMs = this.#parts.runtime.clock.monotonic()
    for (const [key, queue] of shard.entities) {
      if (monotonicMs < queue.retryAtMs) continue
      if (queue.state.dead.size > 0) void this.#copyDeadLetters(shard, key, queue)
      if ((queue.state.nextTimeMs ?? Number.POSITIVE_INFINITY) > nowMs) continue
      shard
        .change(key, ({ state }) => ({ records: passTime(state, nowMs), answer: () => undefined, isProgress: true }))
        .catch((error: unknown) => this.#onWriteFailed(queue, error))
    }
  }

  async #copyDeadLetters(shard: QueueShard, key: string, queue: LiveQueue): Promise<void> {
    if (queue.isCopyingDeadLetters || this.#copyingCount >= CONCURRENT_COPIES_MAX) return
    queue.isCopyingDeadLetters = true
    this.#copyingCount++
    const { state } = queue
    const offsets = [...state.dead].sort((a, b) => a - b).slice(0, LETTERS_MAX)
    const jobs = offsets.map((offset) => ({ offset, ...(state.job(offset) as Job) }))
    try {
      const copied = await this.#parts.deadLetters.bury({ place: state.place, leaderEpoch: state.progress?.leaderEpoch, jobs })
      const config = topicById(this.#parts.view.image, state.place.topicId)?.config
      const missing = config !== undefined && isCompacted(config) ? 'compacted' : 'expired'
      const finished = jobs.map((job): DeadJobResult => ({ ...job, fate: copied.has(job.offset) ? 'deadLettered' : missing }))
      await this.#change(shard, key, (current, nowMs) => ({ records: finishDead(current.state, finished, nowMs), answer: () => undefined }))
      if (copied.size > 0) this.#parts.runtime.log.warn('queue.dead-letters', { ...this.#logFieldsOf(state.place), count: copied.size })
    } catch (error) {
      this.#onWriteFailed(queue, error)
    } finally {
      queue.isCopyingDeadLetters = false
      this.#copyingCount--
    }
  }

  #removeOrphanedQueues(shard: QueueShard): void {
    const { topicNamesById } = this.#parts.view.image
    for (const [key, queue] of shard.entities)
      if (!topicNamesById.has(queue.state.place.topicId))
        shard.changeInPieces(key, ({ state }) => deleteState(state)).catch((error: unknown) => this.#onWriteFailed(queue, error))
  }

  /** Backs off after a failed write. A later tick retries it. */
  #onWriteFailed(queue: LiveQueue, error: unknown): void {
    const { clock, log } = this.#parts.runtime
    queue.retryAtMs = clock.monotonic() + RETRY_MS
    log.debug('queue.unwritten', { ...queue.state.place, error: TidemarkError.from(error).message })
  }
}

function oldestOf(state: QueueState, max: number): KeptJob[] {
  const jobs: KeptJob[] = []
  for (const number of [...state.blockNumbers()].sort((a, b) => a - b))
    for (const [place, job] of state.block(number).entries()) {
      if (!isUnfinished(job)) continue
      if (jobs.length >= max) return jobs
      const { attempts, worker, reason, timeMs } = job
      const isDelayed = job.state === 'ready' && timeMs > 0
      jobs.push({ offset: number * BLOCK_OFFSETS + place, attempts, worker, reason, state: isDelayed ? 'delayed' : job.state })
    }
  return jobs
}

function withLeaseGrace(call: WorkRequest['calls'][number]): WorkRequest['calls'][number] {
  const { settlements, wanted } = call
  return {
    ...call,
    wanted: { ...wanted, leaseMs: wanted.leaseMs + LEASE_GRACE_MS },
    settlements: settlements.map((settlement) =>
      settlement.outcome.kind === 'extend'
        ? { ...settlement, outcome: { ...settlement.outcome, leaseMs: settlement.outcome.leaseMs + LEASE_GRACE_MS } }
        : settlement,
    ),
  }
}

/** Poll interval while dead jobs are being copied: finishing them can unblock later jobs with the same key at any time. */
const DEAD_POLL_MS = 200

function queueStatus(state: QueueState, nowMs: number, { leases: leasesMax, unfinished }: QueueSettings): Omit<Decided, 'answers'> {
  const { counts, nextTimeMs, progress } = state
  const waitMs = nextTimeMs === undefined ? undefined : Math.max(0, nextTimeMs - nowMs)
  return {
    nextOffset: progress?.nextOffset ?? 0,
    leaderEpoch: progress?.leaderEpoch,
    readyCount: counts.ready,
    hasMore: counts.leased < leasesMax && state.available(1).length > 0,
    isFull: counts.leased >= leasesMax,
    nextChangeMs: counts.dead > 0 ? Math.min(DEAD_POLL_MS, waitMs ?? DEAD_POLL_MS) : waitMs,
    hasBacklogs: (progress?.backlogs.length ?? 0) > 0,
    rescanOffset: rescanOffset(state, unfinished),
  }
}

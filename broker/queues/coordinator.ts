/**
 * The queues whose state this node keeps: decides what becomes of jobs, ends leases and pauses, forgets queues of topics that are gone.
 *
 * They live in the shards of `__queue_state` (`../coordinator/shards.ts`). Workers talk to the leaders of their partitions
 * (`partition-queue.ts`), which ask here.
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
import { type BuriedJob, expireJobs, finishDead, forget, purge, restart } from './finish-jobs.ts'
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

/** A queue that could not be written, as while too few replicas are in sync, is left alone for so long. */
const RETRY_MS = 1000

/**
 * A lease holds for so much longer than its worker is told. So nobody else has the job while a worker believes in it that counts from the
 * arrival of the answer.
 */
export const LEASE_GRACE_MS = 500

/** Queues whose dead letters are copied at the same time: each takes memory for its records. */
const SETTING_ASIDE_MAX = 8

export type QueueShard = Shard<LiveQueue, QueueRecord>

export interface DecidedLease {
  readonly offset: number
  readonly attempt: number
  readonly leaseMs: number
  readonly isSuspect: boolean
  /** A retry would dead-letter the job. Undefined: the coordinator is of an earlier version. */
  readonly isLast?: boolean | undefined
}

/** What a worker gets. */
export interface DecidedAnswer {
  /** Settlements without effect, by their place in the call. */
  readonly lost: readonly number[]
  readonly leased: readonly DecidedLease[]
}

export interface Decided {
  /** One for each call, in order. */
  readonly answers: readonly DecidedAnswer[]
  /** Where the records begin that nobody has looked at. */
  readonly nextOffset: number
  /** See `QueueProgress`. When it is not that of the leader who asks, nothing was handed out. */
  readonly leaderEpoch?: number | undefined
  /** Jobs that wait, also those that come after another one of their key. */
  readonly readyCount: number
  /** More can be handed out at once. */
  readonly hasMore: boolean
  /** Workers have as many as they may: they have to settle some before there are more. */
  readonly isFull: boolean
  /** How long until more may come by itself. Undefined: that is not so. */
  readonly nextChangeMs: number | undefined
  /** Some keys have a backlog, so the leader must report the key of every record. */
  readonly hasBacklogs: boolean
  /** Where the leader has to scan the log again for such a key. Undefined: nowhere. */
  readonly rescanOffset?: number | undefined
}

/** How far a group has come with a partition. */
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
  /** The partitions of the state topic that the listing covers. Undefined: the node is of an earlier version. */
  readonly loadedShards: readonly number[] | undefined
}

/** The result of a retention check on the leader of a partition. */
export interface RetentionReport {
  readonly logStartOffset: number
  /** Retention will soon delete the records below this offset. */
  readonly atRiskOffset: number
  /** For how long that holds unless it is reported again. */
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
  /** Where the records begin that nobody has looked at. Undefined: nobody has begun. */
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
  #settingAsideCount = 0
  /** How far the time of each shard is ahead of the monotonic clock. */
  readonly #aheadMs = new WeakMap<QueueShard, number>()

  constructor(parts: CoordinatorParts) {
    const { runtime, view, time } = parts
    this.#parts = parts
    this.topic = parts.topic
    this.#shards = new Shards({
      ...parts,
      kind: QUEUES,
      openLog: (partition) => new PartitionShardLog(partition, runtime, time),
      prepare: async () => {},
      activated: (shard) => this.#forgetMissing(shard),
      tick: (shard) => this.#onTick(shard),
    })
    this.#unsubscribe = view.subscribe((_image, { removedTopics }) => {
      if (removedTopics.length > 0) for (const shard of this.shards()) this.#forgetMissing(shard)
    })
  }

  /** Shards that can be worked on. */
  shards(): QueueShard[] {
    return this.#shards.active()
  }

  /** Rejects with the errors of `shardOf` of `Shards`; with `UNKNOWN_TOPIC_ID`; and with `LIMIT_EXCEEDED` for a queue too many. */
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
    const calls = request.calls.map(heldLonger)
    const { state, answers } = await this.#change(shard, key, (queue, nowMs) => {
      if (queue.isGone) this.#checkRoom()
      if (request.hasMixedOrdering === true) queue.mixedOrderingUntilMs = nowMs + MIXED_ORDERING_WINDOW_MS
      const worked = work(queue.state, { ...request, calls }, { ...limits, partitionCount, nowMs })
      return { records: worked.records, answer: () => ({ state: queue.state, answers: worked.answers }) }
    })
    const nowMs = this.#nowMs(shard)
    return {
      ...outlook(state, nowMs, settings),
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

  /** The queues in the shards that this node has loaded. Undefined: of every group, of every topic. */
  list(group: string | undefined, topicId: string | undefined): QueueListing {
    const { view, settings } = this.#parts
    // A partition whose log was opened after the last metadata change has no shard yet.
    this.#shards.review()
    const shards = this.shards()
    const queues = shards.flatMap((shard) =>
      [...shard.entities.values()].flatMap((queue): QueueSummary[] => {
        const { place, counts, progress } = queue.state
        const isWanted = (group ?? place.group) === place.group && (topicId ?? place.topicId) === place.topicId
        if (!isWanted || progress === undefined) return []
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

  /** Runs a decision on the state of a queue, and resolves when the result is committed. Without records it creates nothing. */
  async change<Answer>(
    topic: string,
    place: QueuePlace,
    decide: (state: QueueState, nowMs: number) => Decision<QueueRecord, Answer>,
  ): Promise<Answer> {
    const key = queueKey(place)
    const shard = await this.#shards.shardOf(key)
    await this.#checkTopic(topic, place)
    return this.#change(shard, key, (queue, nowMs) => {
      const decision = decide(queue.state, nowMs)
      if (queue.isGone && decision.records.length > 0) this.#checkRoom()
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
      if (offset === undefined) return forget(state)
      if (state.isGone) this.#checkRoom()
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

  /** Every change that can expire jobs goes through here, so that none is missing from the log. */
  #change<Answer>(
    shard: QueueShard,
    key: string,
    decide: (queue: LiveQueue, nowMs: number) => Decision<QueueRecord, Answer>,
  ): Promise<Answer> {
    return shard.change(key, (queue) => {
      const expiredBefore = queue.state.progress?.totals.expired ?? 0
      const { records, answer } = decide(queue, this.#nowMs(shard))
      const logged = (): Answer => {
        const { place, progress } = queue.state
        const count = (progress?.totals.expired ?? 0) - expiredBefore
        if (count > 0) this.#parts.runtime.log.warn('queue.jobs-expired', { ...this.#namesOf(place), count })
        return answer()
      }
      return { records, answer: logged, isProgress: true }
    })
  }

  #partitionCount(topic: string): number {
    return this.#parts.view.image.topics.get(topic)?.partitions.length ?? 0
  }

  #namesOf(place: QueuePlace): QueuePlace & { readonly topic: string | undefined } {
    return { ...place, topic: this.#parts.view.image.topicNamesById.get(place.topicId) }
  }

  /** A queue of a topic that this node has not heard of yet would be forgotten at once. */
  async #checkTopic(topic: string, { topicId, partition }: QueuePlace): Promise<void> {
    const { view, catchUp } = this.#parts
    const known = view.image.topics.get(topic)
    // A new queue records the partition count, which has to include its own partition.
    if (known?.topicId === topicId && partition < known.partitions.length) return
    await catchUp.present()
    if (view.image.topics.get(topic)?.topicId !== topicId)
      throw new TidemarkError('UNKNOWN_TOPIC_ID', `topic ${topic} is not the one with the id ${topicId}`, { outcome: 'failed' })
  }

  #checkRoom(): void {
    const count = this.shards().reduce((sum, { entities }) => sum + entities.size, 0)
    const { max } = this.#parts.settings
    if (count >= max)
      throw new TidemarkError('LIMIT_EXCEEDED', `this node keeps ${count} queues, at most ${max} are allowed`, { outcome: 'failed' })
  }

  /**
   * In milliseconds since 1970, by the clock with which the shard began: a clock that is put right meanwhile ends no lease early, and
   * lengthens none.
   */
  #nowMs(shard: QueueShard): number {
    const { time, runtime } = this.#parts
    const monotonicMs = runtime.clock.monotonic()
    const knownMs = this.#aheadMs.get(shard)
    const aheadMs = knownMs ?? (time.atLeast() ?? runtime.clock.now()) - monotonicMs
    const nowMs = Math.floor(monotonicMs + aheadMs)
    if (knownMs === undefined) {
      this.#aheadMs.set(shard, aheadMs)
      for (const { state } of shard.entities.values()) state.takenOver(nowMs)
    }
    return nowMs
  }

  #onTick(shard: QueueShard): void {
    const nowMs = this.#nowMs(shard)
    const monotonicMs = this.#parts.runtime.clock.monotonic()
    for (const [key, queue] of shard.entities) {
      if (monotonicMs < queue.retryAtMs) continue
      if (queue.state.dead.size > 0) void this.#setAside(shard, key, queue)
      if ((queue.state.nextTimeMs ?? Number.POSITIVE_INFINITY) > nowMs) continue
      shard
        .change(key, ({ state }) => ({ records: passTime(state, nowMs), answer: () => undefined, isProgress: true }))
        .catch((error: unknown) => this.#failed(queue, error))
    }
  }

  async #setAside(shard: QueueShard, key: string, queue: LiveQueue): Promise<void> {
    if (queue.isSettingAside || this.#settingAsideCount >= SETTING_ASIDE_MAX) return
    queue.isSettingAside = true
    this.#settingAsideCount++
    const { state } = queue
    const offsets = [...state.dead].sort((a, b) => a - b).slice(0, LETTERS_MAX)
    const jobs = offsets.map((offset) => ({ offset, ...(state.job(offset) as Job) }))
    try {
      const copied = await this.#parts.deadLetters.bury({ place: state.place, leaderEpoch: state.progress?.leaderEpoch, jobs })
      const config = topicById(this.#parts.view.image, state.place.topicId)?.config
      const missing = config !== undefined && isCompacted(config) ? 'compacted' : 'expired'
      const buried = jobs.map((job): BuriedJob => ({ ...job, fate: copied.has(job.offset) ? 'deadLettered' : missing }))
      await this.#change(shard, key, (present, nowMs) => ({ records: finishDead(present.state, buried, nowMs), answer: () => undefined }))
      if (copied.size > 0) this.#parts.runtime.log.warn('queue.dead-letters', { ...this.#namesOf(state.place), count: copied.size })
    } catch (error) {
      this.#failed(queue, error)
    } finally {
      queue.isSettingAside = false
      this.#settingAsideCount--
    }
  }

  #forgetMissing(shard: QueueShard): void {
    const { topicNamesById } = this.#parts.view.image
    for (const [key, queue] of shard.entities)
      if (!topicNamesById.has(queue.state.place.topicId))
        shard.changeInPieces(key, ({ state }) => forget(state)).catch((error: unknown) => this.#failed(queue, error))
  }

  /** A later tick finds again what could not be written. */
  #failed(queue: LiveQueue, error: unknown): void {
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

function heldLonger(call: WorkRequest['calls'][number]): WorkRequest['calls'][number] {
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

/** While jobs are dead and not set aside, those that come after them by their key may become free at any time. */
const DEAD_LOOK_MS = 200

function outlook(state: QueueState, nowMs: number, { leases: leasesMax, unfinished }: QueueSettings): Omit<Decided, 'answers'> {
  const { counts, nextTimeMs, progress } = state
  const waitMs = nextTimeMs === undefined ? undefined : Math.max(0, nextTimeMs - nowMs)
  return {
    nextOffset: progress?.nextOffset ?? 0,
    leaderEpoch: progress?.leaderEpoch,
    readyCount: counts.ready,
    hasMore: counts.leased < leasesMax && state.available(1).length > 0,
    isFull: counts.leased >= leasesMax,
    nextChangeMs: counts.dead > 0 ? Math.min(DEAD_LOOK_MS, waitMs ?? DEAD_LOOK_MS) : waitMs,
    hasBacklogs: (progress?.backlogs.length ?? 0) > 0,
    rescanOffset: rescanOffset(state, unfinished),
  }
}

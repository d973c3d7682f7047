/**
 * The queue coordinator. For the queues whose state this node stores, it decides rounds (batches of worker requests), expires leases and
 * backoffs, dead-letters jobs, and removes the queues of deleted topics.
 *
 * The state is stored in the shards of `__queue_state` (`../../coordinator/shards.ts`). Workers send their requests to the partition leader
 * (`../leader/partition-queue.ts`), which calls the coordinator.
 */
import { gapsOf } from '../../../controller/metadata/archives.ts'
import { allNodesSupport } from '../../../controller/metadata/feature-levels.ts'
import { topicById } from '../../../controller/metadata/lookup.ts'
import type { MetadataView } from '../../../controller/feed/metadata-view.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type {
  JobCutoff,
  KeptJob,
  ListedQueueFilter,
  ListQueueStatesRequest,
  PeekQueueStateRequest,
  PeekQueueStateResponse,
  PurgeQueueStateRequest,
  PurgeQueueStateResponse,
  ReportRetentionRequest,
  ResetQueueStateRequest,
  VerifyPermitsRequest,
} from '../../../protocol/gen/tidemark/v1/queue_coordinator.ts'
import { type Gaps, mergeGaps } from '../../../protocol/records/offset-gaps.ts'
import { type LeaseRules, leaseRulesOf } from '../../../protocol/jobs/queue-rules.ts'
import { isCompacted } from '../../../protocol/settings/topic-config.ts'
import type { Runtime } from '../../../runtime/runtime.ts'
import type { QueueSettings } from '../../config/node-config.ts'
import type { InternalTopic } from '../../coordinator/internal-topic.ts'
import type { Decision, Shard } from '../../coordinator/shard.ts'
import { PartitionShardLog } from '../../coordinator/shard-log.ts'
import { Shards } from '../../coordinator/shards.ts'
import type { FailingTasks } from '../../limits/failing-tasks.ts'
import type { ItemKind, StateMemory } from '../../limits/state-memory.ts'
import type { ClusterTime } from '../../membership/cluster-time.ts'
import type { MetadataCatchUp } from '../../membership/metadata-catch-up.ts'
import type { PartitionRegistry } from '../../partitions/partition-registry.ts'
import type { Sent } from '../../records/method.ts'
import type { Marker } from '../../transactions/markers.ts'
import { openAdvanceLease } from '../state/advance-lease.ts'
import { DEFAULT_LEASE_RULES } from '../state/attempts.ts'
import { DeadLetterMover, type DeadLetterMoverParts, type StateChange } from '../dead-letters/mover.ts'
import { applyTimeouts, decideRound, refusedSettlements, type WorkerResult } from '../state/decide-round.ts'
import { isDeadLetterHolder } from '../exchange-workers.ts'
import { Draft } from '../state/draft.ts'
import { deleteState, expireJobs, expireOldJobs, purge, restart } from '../state/finish-jobs.ts'
import type { ScannedRange } from '../state/intake.ts'
import { Reports, type ReportsParts } from './reports.ts'
import { LiveQueue, QUEUES } from './live-queue.ts'
import { activeTaskOf, isMovingBatch } from '../move-tasks/task-state.ts'
import { HeldPermits, type PermitParts } from '../limits/concurrency/partition-permits.ts'
import { isBlocked } from '../state/option-state.ts'
import { DEDUPE_FULL_WARNING_MS } from '../option-warnings.ts'
import { queueStatus } from '../state/queue-status.ts'
import { type QueueFilter, type QueueListing, type QueueSummary, summaryOf } from './queue-summary.ts'
import { QueueTransactions, type QueueTransactionsParts } from './queue-transactions.ts'
import { JOB } from '../state/queue-memory.ts'
import { queueKey } from '../state/queue-records.ts'
import { BLOCK_OFFSETS, blockOf, isUnfinished, type QueueId, type QueueRecord, type QueueState } from '../state/queue-state.ts'
import { Archiver, type ArchiverParts, isArchiveBehind } from '../results/archiver.ts'
import { type RoundRequest, type RoundResponse, resultBytesOf, type WorkerCall, type WorkerResponse } from '../state/round.ts'
import { unreadOffset } from '../status/token-decisions.ts'
import { MEMORY_FULL_WARNING_MS, MIXED_ORDERING_WINDOW_MS, warningsOf } from '../warnings.ts'

/** Backoff after a failed write of a queue's state, for example because the ISR is too small. */
const RETRY_MS = 1000

/** How far a shard's time may be outside the bounds of the cluster time. Delayed heartbeats must not reach this. */
const CLOCK_ERROR_MAX_MS = 5000

/**
 * The coordinator keeps a lease this much longer than the duration that it reports to the worker. The margin protects workers that start
 * their lease timer only when the response arrives. It does not apply with `jobs.lease.expiry=count`, where workers time their retries
 * by the lease.
 */
export const LEASE_GRACE_MS = 500

export type QueueShard = Shard<LiveQueue, QueueRecord>

export interface CoordinatorParts
  extends Pick<QueueTransactionsParts, 'inquire' | 'wakeLeader'>,
    Pick<ReportsParts, 'requestReport'>,
    Pick<PermitParts, 'requestPermits'>,
    Pick<ArchiverParts, 'resultsTopic' | 'retentionCheckMs'>,
    Pick<DeadLetterMoverParts, 'deadLetters'> {
  readonly nodeId: number
  readonly runtime: Pick<Runtime, 'clock' | 'timers' | 'log' | 'random'>
  readonly failingTasks: FailingTasks
  readonly stateMemory: StateMemory
  readonly time: ClusterTime
  readonly view: MetadataView
  readonly catchUp: MetadataCatchUp
  readonly partitions: PartitionRegistry
  readonly topic: InternalTopic
  readonly settings: QueueSettings
  readonly isUpToDate: () => boolean
  readonly graceMs: () => number
  /** Does the background work for the queue's job options. */
  readonly serveOptions: (queue: LiveQueue) => void
  /** Selects the rescanned records that a review ignores. */
  readonly neverRun: (state: QueueState, rescanned: ScannedRange) => Promise<ReadonlyMap<number, boolean>>
  readonly serveMoveTask: (state: QueueState) => void
}

export class QueueCoordinator {
  readonly topic: InternalTopic
  readonly reports: Reports
  readonly #parts: CoordinatorParts
  readonly #shards: Shards<LiveQueue, QueueRecord>
  readonly #transactions: QueueTransactions
  readonly #archiver: Archiver
  readonly #permits: HeldPermits
  readonly #deadLetters: DeadLetterMover
  readonly #unsubscribe: () => void
  /** The difference between each shard's clock and the monotonic clock. */
  readonly #clockOffsetMs = new WeakMap<QueueShard, number>()
  /** The number of each shard's queues whose topic may be undeleted, and when the first of them expires. */
  readonly #kept = new WeakMap<QueueShard, { readonly count: number; readonly untilMs: number }>()

  constructor(parts: CoordinatorParts) {
    const { runtime, view, time } = parts
    this.#parts = parts
    this.topic = parts.topic
    this.#transactions = new QueueTransactions({ ...parts, nowMs: (shard) => this.#nowMs(shard) })
    this.#archiver = new Archiver({ ...parts, shards: () => this.shards() })
    this.reports = new Reports(parts)
    this.#permits = new HeldPermits(parts)
    this.#deadLetters = new DeadLetterMover(parts)
    this.#shards = new Shards({
      ...parts,
      kind: QUEUES,
      openLog: (partition) => new PartitionShardLog(partition, runtime, time),
      prepare: () => time.whenKnown(runtime.clock.monotonic()),
      activated: (shard) => {
        this.#removeOrphanedQueues(shard)
        this.#transactions.adopt(shard)
      },
      tick: (shard) => this.#onTick(shard),
    })
    this.#unsubscribe = view.subscribe((_image, { removedTopics, createdTopics }) => {
      const isRestored = createdTopics.some(({ restoreId }) => restoreId !== undefined)
      if (removedTopics.length === 0 && !isRestored) return
      for (const shard of this.shards()) {
        const hasQueues = removedTopics.some(({ topicId }) => [...shard.entitiesOf(topicId)].length > 0)
        if (isRestored || hasQueues || (this.#kept.get(shard)?.count ?? 0) > 0) this.#removeOrphanedQueues(shard)
      }
    })
  }

  /** Excludes the queues that are kept for the undeletion of their topic, so that deleting a topic frees its share of `queues.max`. */
  get queueCount(): number {
    return this.shards().reduce((count, shard) => count - (this.#kept.get(shard)?.count ?? 0), this.#shards.entityCount)
  }

  get memoryBytes(): number {
    return this.#shards.memoryBytes
  }

  /** How many items a queue may hold if it has `count` now: the setting `max`, or fewer if the node is short of memory. */
  capacity(max: number, count: number, item: ItemKind): number {
    return Math.min(max, this.#parts.stateMemory.allowance(count, item, this.#shards.entityCount))
  }

  /** The shards that this node leads and has loaded. */
  shards(): QueueShard[] {
    return this.#shards.active()
  }

  /**
   * Decides one round: a batch of worker requests from the partition leader. Rejects with the errors of `Shards.shardOf`, with
   * `UNKNOWN_TOPIC_ID`, or with `LIMIT_EXCEEDED` if a new queue would exceed the node's limit.
   */
  async decide(topic: string, queueId: QueueId, request: RoundRequest): Promise<RoundResponse> {
    const key = queueKey(queueId)
    const shard = await this.#shards.shardOf(key)
    await this.#checkTopic(topic, queueId)
    const { settings, view, runtime } = this.#parts
    const config = view.image.topics.get(topic)?.config
    const known = shard.entities.get(key)?.state
    // Otherwise blocked jobs could keep out the dependencies behind them.
    const unfinished = settings.unfinished + (known?.options.blocked.size ?? 0)
    const limits = {
      neverRun: known?.progress?.review && request.rescanned && (await this.#parts.neverRun(known, request.rescanned)),
      leasesMax: settings.leases,
      unfinishedMax: this.capacity(unfinished, known?.trackedCount ?? 0, JOB),
      isMemoryFull: this.#parts.stateMemory.usedBytes >= this.#parts.stateMemory.maxBytes,
      isCompacted: config !== undefined && isCompacted(config),
      gaps: this.#gapsOf(queueId, request.gaps),
      rules: this.#rulesOf(queueId),
    }
    const partitionCount = this.#partitionCount(topic)
    const graceMs = limits.rules.countsEveryExpiry ? 0 : LEASE_GRACE_MS
    const calls = graceMs === 0 ? request.calls : request.calls.map(withLeaseGrace)
    const resultBytes = calls.reduce((sum, call) => sum + resultBytesOf(call), 0)
    if (resultBytes > 0) this.#archiver.admit(shard, resultBytes)
    const { live, results, hasSkippedJobs, isDeferred, hasAdmittedUrgent } = await this.#change(shard, key, (queue, nowMs) => {
      if (queue.isGone) this.#checkQueueLimit(topic, queueId)
      if (request.hasMixedOrdering === true) queue.mixedOrderingUntilMs = nowMs + MIXED_ORDERING_WINDOW_MS
      if (request.isDedupeFull === true) queue.dedupeFullUntilMs = nowMs + DEDUPE_FULL_WARNING_MS
      // A new partition leader does not know yet that the workers disagree, so it could request to supersede jobs.
      const isMixed = request.policy?.ordering === 'latest' && nowMs < queue.mixedOrderingUntilMs
      const policy = isMixed ? { ...request.policy, ordering: 'key' as const } : request.policy
      const permitCount =
        request.concurrency === undefined ? limits.leasesMax : this.#permits.open(shard, queueId, request.pool).usableCount
      const leasesMax = isArchiveBehind(queue.state) || isMovingBatch(queue.state) ? 0 : Math.min(limits.leasesMax, permitCount)
      const { jobCutoff } = queue
      const cutoffOffset =
        jobCutoff && jobCutoff.leaderEpoch === request.leader?.epoch && this.#isCurrent(queueId, jobCutoff) ? jobCutoff.offset : 0
      const advance = this.#allowedAdvance(queue, request)
      const latestLeaderEpoch = this.#observeLeader(queue, request)
      const mayReserve = this.#mayReserve(queue, calls)
      const result = decideRound(
        queue.state,
        { ...request, calls, policy, advance },
        { ...limits, leasesMax, partitionCount, nowMs, cutoffOffset, latestLeaderEpoch, mayReserve },
      )
      const { offsets = [], isExact = false } = advance?.report ?? {}
      if (mayReserve || (offsets.length > 0 && !isExact)) queue.reservedAtMs = runtime.clock.monotonic()
      const respond = () => {
        if (result.isDeferred !== true) queue.watch.report(calls, result.results)
        return { ...result, live: queue }
      }
      return { records: result.records, respond }
    })
    const permits = isDeferred === true ? undefined : this.#permits.ofRound(shard, key, queueId, request)
    const permitWaitMs = permits && (await permits.afterRound(live.state, request, results, this.#nowMs(shard)))
    const nowMs = this.#nowMs(shard)
    const isShortOfMemory = limits.unfinishedMax < unfinished && live.state.trackedCount >= limits.unfinishedMax
    if (isShortOfMemory && (live.state.progress?.nextOffset ?? 0) < request.scanned.upTo)
      live.memoryFullUntilMs = nowMs + MEMORY_FULL_WARNING_MS
    if (live.state.options.unwatched.size > 0) this.#parts.serveOptions(live)
    if (live.state.pendingAcks !== undefined && isDeferred !== true) this.#transactions.expediteBlockers(live.state, calls, results)
    return {
      ...queueStatus(live, nowMs, { leases: settings.leases, unfinished: limits.unfinishedMax, isShortOfMemory }),
      permitWaitMs,
      hasSkippedJobs,
      isDeferred,
      hasAdmittedUrgent,
      answers: results.map((result) => answerOf(result, nowMs, graceMs)),
    }
  }

  /** Returns the latest known leader epoch. The metadata replaces what an earlier coordinator has seen. */
  #observeLeader(queue: LiveQueue, { leader }: RoundRequest): number {
    const { topicId, partition } = queue.state.queueId
    const known = queue.latestLeaderEpoch ?? topicById(this.#parts.view.image, topicId)?.partitions[partition]?.leaderEpoch ?? 0
    queue.latestLeaderEpoch = Math.max(known, leader?.epoch ?? 0)
    return queue.latestLeaderEpoch
  }

  #mayReserve(queue: LiveQueue, calls: readonly WorkerCall[]): boolean {
    const isWanted = calls.some(({ wanted }) => (wanted.reserve ?? 0) > 0)
    return isWanted && this.reports.allowsReservation(queue) && allNodesSupport(this.#parts.view.image, 'reservations')
  }

  #allowedAdvance(queue: LiveQueue, { advance }: RoundRequest): RoundRequest['advance'] {
    if (advance?.wanted === undefined) return advance
    const { report, wanted } = advance
    if (wanted.endOffset === undefined ? this.reports.isRecalling(queue) : !this.reports.allowsReservation(queue)) return { report }
    const endOffset = wanted.endOffset && allNodesSupport(this.#parts.view.image, 'reservations') ? wanted.endOffset : undefined
    return { report, wanted: { ...wanted, endOffset, leaseMs: wanted.leaseMs + LEASE_GRACE_MS } }
  }

  /** Returns the unused permits of a holding that an earlier coordinator or a failed request has left in the pool. */
  async verifyPermits({ token, pool, ...queueId }: VerifyPermitsRequest): Promise<void> {
    this.#permits.open(await this.#shards.shardOf(queueKey(queueId)), queueId, pool).verify(token)
  }

  /** Applies the outcome of a transaction to the jobs that it has acknowledged, and resolves when that is committed. */
  async endTransaction(queueId: QueueId, marker: Marker): Promise<void> {
    const key = queueKey(queueId)
    await this.#transactions.applyMarker(await this.#shards.shardOf(key), key, marker)
  }

  /** Like `list`, but waits for the reports on advance leases and reservations. */
  async listCurrent(filter: Sent<ListQueueStatesRequest>): Promise<QueueListing> {
    const queues = this.shards().flatMap((shard) => [...queuesOf(shard, filter)])
    await Promise.all(queues.flatMap((queue) => this.reports.recall(queue) ?? []))
    return this.list(filter)
  }

  /** Lists the queues in the shards that this node has loaded. */
  list(filter: QueueFilter = {}): QueueListing {
    const { view, settings } = this.#parts
    // Check leadership first, because a partition whose log was opened after the last metadata change has no shard yet.
    this.#shards.review()
    const shards = this.shards()
    const filters: Sent<ListedQueueFilter>[] = []
    const queues: QueueSummary[] = []
    for (const shard of shards) {
      for (const queue of queuesOf(shard, filter)) {
        const { queueId, progress } = queue.state
        if (progress === undefined || view.image.restorableTopics.has(queueId.topicId)) continue
        const nowMs = this.#nowMs(shard)
        const untilMs = progress.shared?.pause?.untilMs ?? 0
        if (progress.shared === undefined)
          queues.push(summaryOf(queue.state, progress, warningsOf(queue, topicById(view.image, queueId.topicId), settings, nowMs)))
        else filters.push({ ...queueId, conditions: progress.shared.filter, pausedUntilMs: untilMs > nowMs ? untilMs : undefined })
      }
    }
    return { queues, filters, loaded: { partitions: shards.map(({ partition }) => partition) } }
  }

  /** Returns up to `maxJobs` of the queue's oldest unfinished jobs, without leasing them. */
  async peek(request: PeekQueueStateRequest): Promise<PeekQueueStateResponse> {
    if (request.maxJobs > 0) await this.reports.recall(await this.inspect(request, (queue) => queue))
    return this.inspect(request, ({ state }) => {
      const { nextOffset, initialPartitionCount, isProvisional, retryCount } = state.progress ?? {}
      const jobs = oldestOf(state, request)
      const backlogs = request.listsSkipped === true ? [...(state.progress?.backlogs ?? [])] : []
      return { jobs, backlogs, nextOffset: isProvisional === true ? undefined : nextOffset, initialPartitionCount, retryCount }
    })
  }

  /** Resolves with the result of `read` once the state that it has seen is committed. */
  async inspect<Result>(queueId: QueueId, read: (queue: LiveQueue) => Result): Promise<Result> {
    const key = queueKey(queueId)
    const shard = await this.#shards.shardOf(key)
    return shard.change(key, (queue) => ({ records: [], respond: () => read(queue) }))
  }

  /**
   * Runs `decide` on the state of a queue, and resolves when the result is committed. A missing queue is created only if `decide` returns
   * records.
   */
  async change<Result>(
    topic: string,
    queueId: QueueId,
    decide: (state: QueueState, nowMs: number) => Decision<QueueRecord, Result>,
  ): Promise<Result> {
    const key = queueKey(queueId)
    const shard = await this.#shards.shardOf(key)
    await this.#checkTopic(topic, queueId)
    return this.#changeAfterRecall(shard, key, (queue, nowMs) => {
      const decision = decide(queue.state, nowMs)
      if (queue.isGone && decision.records.length > 0) this.#checkQueueLimit(topic, queueId)
      return decision
    })
  }

  /** The states of the loaded queues, each with the time of its shard. */
  states(): { readonly state: QueueState; readonly nowMs: number }[] {
    return this.shards().flatMap((shard) => Array.from(shard.entities.values(), ({ state }) => ({ state, nowMs: this.#nowMs(shard) })))
  }

  purge({
    topic,
    group,
    topicId,
    partition,
    logStartOffset: from,
    gaps,
    ...range
  }: PurgeQueueStateRequest): Promise<PurgeQueueStateResponse> {
    const queueId = { group, topicId, partition }
    return this.change(topic, queueId, (state, nowMs) => {
      if (range.includesLeased !== true) this.#checkReported(topic, state)
      const { records, purged } = purge(state, { ...range, from }, nowMs, this.#gapsOf(queueId, gaps))
      return { records, respond: () => ({ purged }) }
    })
  }

  /**
   * Restarts a queue at `offset`, or deletes the queue if `offset` is undefined. Rejects with `NON_EMPTY_GROUP` while jobs are in progress.
   */
  async reset({ topic, offset, ...queueId }: ResetQueueStateRequest): Promise<void> {
    const key = queueKey(queueId)
    const shard = await this.#shards.shardOf(key)
    await this.#checkTopic(topic, queueId)
    const decide = ({ state }: LiveQueue): readonly QueueRecord[] => {
      this.#checkReported(topic, state)
      const count = state.counts.leased + state.counts.dead
      if (count > 0) {
        const message = `group ${queueId.group} has ${count} jobs of ${topic}-${queueId.partition} in progress; stop its workers or pause it`
        throw new TidemarkError('NON_EMPTY_GROUP', message, { outcome: 'failed' })
      }
      if (offset === undefined) return deleteState(state)
      if (state.isGone) this.#checkQueueLimit(topic, queueId)
      return restart(state, offset, this.#partitionCount(topic))
    }
    await this.reports.after(shard.entities.get(key), () => shard.changeInPieces(key, decide))
  }

  async reportRetention(report: ReportRetentionRequest): Promise<void> {
    const { logStartOffset, gaps, atRiskOffset, validMs, createAtOffset, jobCutoff, provisionalTopic, ...queueId } = report
    const key = queueKey(queueId)
    if (provisionalTopic !== undefined) {
      // `change` would recall the advance lease of an existing queue.
      if (await this.inspect(queueId, ({ state }) => state.progress !== undefined)) return
      return this.change(provisionalTopic, queueId, (state) => ({
        records: new Draft(state, { offset: logStartOffset, isProvisional: true }).records(),
        respond: () => undefined,
      }))
    }
    await this.#changeAfterRecall(await this.#shards.shardOf(key), key, (queue, nowMs) => {
      if (jobCutoff !== undefined) {
        queue.jobCutoff = jobCutoff
        const records = this.#isCurrent(queueId, jobCutoff)
          ? expireOldJobs(queue.state, jobCutoff, createAtOffset, nowMs, this.#gapsOf(queueId, gaps))
          : []
        return { records, respond: () => undefined }
      }
      queue.retentionRisk = { offset: atRiskOffset, untilMs: nowMs + validMs }
      return {
        records: expireJobs(queue.state, logStartOffset, createAtOffset, nowMs, this.#gapsOf(queueId, gaps)),
        respond: () => undefined,
      }
    })
  }

  close(reason: TidemarkError): void {
    this.#unsubscribe()
    this.#shards.close(reason)
  }

  /**
   * Wraps `Shard.change` to log `queue.jobs-expired` when retention has deleted unfinished jobs. Every change that can count jobs as
   * expired must use this method.
   */
  #change<Result>(
    shard: QueueShard,
    key: string,
    decide: (queue: LiveQueue, nowMs: number) => Decision<QueueRecord, Result>,
  ): Promise<Result> {
    return shard.change(key, (queue) => {
      const expiredBefore = queue.state.progress?.totals.expired ?? 0
      const { records, respond } = decide(queue, this.#nowMs(shard))
      const logged = (): Result => {
        const { queueId, progress } = queue.state
        const count = (progress?.totals.expired ?? 0) - expiredBefore
        if (count > 0) this.#parts.runtime.log.warn('queue.jobs-expired', { ...this.#logFieldsOf(queueId), count })
        return respond()
      }
      return { records, respond: logged, isProgress: true }
    })
  }

  #changeAfterRecall<Result>(
    shard: QueueShard,
    key: string,
    decide: (queue: LiveQueue, nowMs: number) => Decision<QueueRecord, Result>,
  ): Promise<Result> {
    return this.reports.after(shard.entities.get(key), () => this.#change(shard, key, decide))
  }

  /** Throws a retriable error if a job may be running under an advance lease or a reservation. */
  #checkReported(topic: string, { progress, reservedCount, queueId: { group, partition } }: QueueState): void {
    if (openAdvanceLease(progress) === undefined && reservedCount === 0) return
    const message = `a node has not reported yet which jobs of ${topic}-${partition} group ${group} is running; try again`
    throw new TidemarkError('LEADER_NOT_AVAILABLE', message, { retryAfterMs: 100, outcome: 'failed' })
  }

  #gapsOf({ topicId, partition }: QueueId, reported: Gaps): Gaps {
    return mergeGaps(gapsOf(topicById(this.#parts.view.image, topicId), partition), reported)
  }

  /** Whether `jobs.retention.ms` is unchanged since the leader found the cutoff. */
  #isCurrent({ topicId }: QueueId, { retentionMs }: JobCutoff): boolean {
    return topicById(this.#parts.view.image, topicId)?.config.jobRetentionMs === retentionMs
  }

  #rulesOf({ topicId, group }: QueueId): LeaseRules {
    const topic = topicById(this.#parts.view.image, topicId)
    return topic === undefined ? DEFAULT_LEASE_RULES : leaseRulesOf(topic.config, topic.name, group)
  }

  #partitionCount(topic: string): number {
    return this.#parts.view.image.topics.get(topic)?.partitions.length ?? 0
  }

  #logFieldsOf(queueId: QueueId): QueueId & { readonly topic: string | undefined } {
    return { ...queueId, topic: this.#parts.view.image.topicNamesById.get(queueId.topicId) }
  }

  /**
   * Ensures that this node's metadata has the topic, or throws `UNKNOWN_TOPIC_ID`. A queue for a topic that this node does not know yet
   * would be removed immediately as an orphan.
   */
  async #checkTopic(topic: string, { topicId, partition }: QueueId): Promise<void> {
    const { view, catchUp } = this.#parts
    const known = view.image.topics.get(topic)
    // The metadata must have the partition too, because a new queue stores the topic's partition count.
    if (known?.topicId === topicId && partition < known.partitions.length) return
    await catchUp.sync()
    if (view.image.topics.get(topic)?.topicId !== topicId)
      throw new TidemarkError('UNKNOWN_TOPIC_ID', `topic ${topic} does not have the id ${topicId}; it may have been deleted or recreated`, {
        outcome: 'failed',
      })
  }

  /** The queues of a webhook are exempt, so that abandoned queues of workers cannot block its deliveries. */
  #checkQueueLimit(topic: string, { group }: QueueId): void {
    const { settings, view, stateMemory } = this.#parts
    const [count, { max }] = [this.queueCount, settings]
    if (view.image.pushes.get(group)?.topic === topic) return
    stateMemory.checkNew('create the queue')
    if (count >= max)
      throw new TidemarkError(
        'LIMIT_EXCEEDED',
        `cannot create the queue: this node coordinates ${count} queues, and at most ${max} are allowed (queues.max)`,
        { outcome: 'failed' },
      )
  }

  /**
   * The shard's current time, in milliseconds since 1970. It is set from the cluster time on first use and then advances with the
   * monotonic clock, so a clock correction cannot shorten a lease.
   */
  #nowMs(shard: QueueShard): number {
    const { time, runtime } = this.#parts
    const monotonicMs = runtime.clock.monotonic()
    const knownMs = this.#clockOffsetMs.get(shard)
    const offsetMs = knownMs ?? time.steady() - monotonicMs
    const nowMs = Math.floor(monotonicMs + offsetMs)
    if (knownMs === undefined) {
      this.#clockOffsetMs.set(shard, offsetMs)
      for (const { state } of shard.entities.values()) state.restartLeases(nowMs)
    }
    return nowMs
  }

  #onTick(shard: QueueShard): void {
    const nowMs = this.#nowMs(shard)
    const { runtime, time, view } = this.#parts
    if (nowMs > time.atMost() + CLOCK_ERROR_MAX_MS || nowMs < (time.atLeast() ?? 0) - CLOCK_ERROR_MAX_MS) {
      // Loading already converts leases, backoffs and rate limits from the clock of a previous coordinator.
      runtime.log.warn('queues.clock-corrected', { partition: shard.partition, aheadMs: nowMs - time.now() })
      this.#shards.reload(shard, 'the cluster time has changed')
      return
    }
    const monotonicMs = runtime.clock.monotonic()
    const kept = this.#kept.get(shard)
    if (kept !== undefined && kept.untilMs <= (time.atLeast() ?? 0)) this.#removeOrphanedQueues(shard)
    this.#archiver.tick(shard)
    this.#permits.tick(shard)
    for (const queue of shard.busy) {
      if (monotonicMs < queue.retryAtMs || view.image.restorableTopics.has(queue.state.queueId.topicId)) continue
      const key = queueKey(queue.state.queueId)
      if (queue.state.pendingAcks !== undefined) this.#transactions.inquireOverdue(shard, key, queue.state)
      if (queue.state.options.needsBackgroundWork) this.#parts.serveOptions(queue)
      if (activeTaskOf(queue.state) !== undefined) this.#parts.serveMoveTask(queue.state)
      if (queue.state.dead.size > 0) this.#deadLetters.tick(queue, (change) => this.#commit(shard, key, change))
      if ((queue.state.nextTimeMs ?? Number.POSITIVE_INFINITY) > nowMs) continue
      const rules = this.#rulesOf(queue.state.queueId)
      shard
        .change(key, ({ state }) => ({ records: applyTimeouts(state, nowMs, rules), respond: () => undefined, isProgress: true }))
        .catch((error: unknown) => this.#onTimeoutsFailed(shard, queue, error))
    }
  }

  #commit(shard: QueueShard, key: string, change: StateChange): Promise<void> {
    return this.#change(shard, key, ({ state }, nowMs) => ({ records: change(state, nowMs), respond: () => undefined }))
  }

  #removeOrphanedQueues(shard: QueueShard): void {
    const { topicNamesById, restorableTopics } = this.#parts.view.image
    const nowMs = this.#parts.time.atLeast() ?? 0
    const kept = { count: 0, untilMs: Number.POSITIVE_INFINITY }
    for (const [key, queue] of shard.entities) {
      const { topicId } = queue.state.queueId
      const untilMs = restorableTopics.get(topicId)?.untilMs ?? 0
      if (untilMs > nowMs) {
        kept.count++
        kept.untilMs = Math.min(kept.untilMs, untilMs)
      } else if (!topicNamesById.has(topicId))
        shard.changeInPieces(key, ({ state }) => deleteState(state)).catch((error: unknown) => this.#onWriteFailed(queue, error))
    }
    this.#kept.set(shard, kept)
  }

  #onTimeoutsFailed(shard: QueueShard, queue: LiveQueue, error: unknown): void {
    this.#onWriteFailed(queue, error)
    const { runtime, failingTasks } = this.#parts
    const { group, topic, partition } = this.#logFieldsOf(queue.state.queueId)
    if (topic === undefined) return
    // Any write of the queue may apply its timeouts, so the failure ends when no further retry fails.
    const untilMs = queue.retryAtMs + RETRY_MS
    const isCurrent = (): boolean => shard.isActive && runtime.clock.monotonic() < untilMs
    failingTasks.failed('queue-timeouts', { name: `queue ${group} of ${topic}-${partition}`, topic, group, isCurrent }, error)
  }

  /** Backs off after a failed write. A later tick retries it. */
  #onWriteFailed(queue: LiveQueue, error: unknown): void {
    const { clock, log } = this.#parts.runtime
    queue.retryAtMs = clock.monotonic() + RETRY_MS
    log.debug('queue.unwritten', { ...queue.state.queueId, error: TidemarkError.from(error).message })
  }
}

function queuesOf(shard: QueueShard, { group = '', topicId = '', topicIds = [] }: QueueFilter): Iterable<LiveQueue> {
  const wantedIds = topicId === '' ? topicIds : [topicId]
  const queues = wantedIds.length === 0 ? shard.entities.values() : wantedIds.values().flatMap((id) => shard.entitiesOf(id))
  return group === '' ? queues : queues.filter(({ state }) => state.queueId.group === group)
}

/** The lease durations exclude `graceMs`. */
function answerOf(result: WorkerResult, nowMs: number, graceMs: number): WorkerResponse {
  const leased = result.leased.map(({ offset, attempt, untilMs, isSuspect, isLast, isReserved, uncountedAttempts, expiresMs }) => ({
    offset,
    attempt,
    isLast,
    isReserved,
    uncountedAttempts,
    leaseMs: Math.max(0, untilMs - nowMs - graceMs),
    startWithinMs: expiresMs && Math.max(0, Math.floor(expiresMs - nowMs)),
    isSuspect,
  }))
  const { lost, blocked, cancelled } = refusedSettlements(result)
  return { lost, blocked, cancelled, leased }
}

function oldestOf(queue: QueueState, { maxJobs: max, fromOffset = 0, state: wanted, listsSkipped }: PeekQueueStateRequest): KeptJob[] {
  const jobs: KeptJob[] = []
  if (max === 0) return jobs
  const skippedFrom = listsSkipped === true ? unreadOffset(queue) : Number.POSITIVE_INFINITY
  for (const number of [...queue.blockNumbers()].filter((one) => one >= blockOf(fromOffset)).sort((a, b) => a - b))
    for (const [index, job] of queue.block(number).entries()) {
      const offset = number * BLOCK_OFFSETS + index
      if (job === undefined || offset < fromOffset) continue
      if (jobs.length >= max) return jobs
      const { attempts, reason, timeMs } = job
      const worker = job.state === 'leased' ? job.worker : ''
      const own = isDeadLetterHolder(worker) ? 'dead' : job.state
      const state = wanted !== undefined && isBlocked(job) ? 'blocked' : own === 'ready' && timeMs > 0 ? 'delayed' : own
      const isWanted = isUnfinished(job) && (wanted === undefined || wanted === 'any' || wanted === state)
      if (isWanted || offset >= skippedFrom) jobs.push({ offset, attempts, worker, reason, state: isWanted ? state : 'skipped' })
    }
  return jobs
}

function withLeaseGrace(call: WorkerCall): WorkerCall {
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

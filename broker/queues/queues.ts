/**
 * The queue subsystem of a node. It has the coordinator for the queue state that this node stores. For each partition that this node leads,
 * it also has one `PartitionQueue` per group with active workers.
 */
import { allNodesSupport, type Feature, levelOf } from '../../controller/metadata/feature-levels.ts'
import { enableFeature } from '../../controller/requests/enable-feature.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type {
  ClaimIdsResponse,
  PeekQueueStateResponse,
  RefreshQueueRequest,
  RefreshQueueResponse,
} from '../../protocol/gen/tidemark/v1/queue_coordinator.ts'
import type { TopicPartition } from '../../protocol/naming/ids.ts'
import { QUEUE_STATE_TOPIC } from '../../protocol/naming/internal-topics.ts'
import type { Timer } from '../../runtime/runtime.ts'
import { InternalTopic, replicationSettings } from '../coordinator/internal-topic.ts'
import type { Sent } from '../records/method.ts'
import { callCoordinator } from './coordinator/coordinator-client.ts'
import { optionsQueueOf } from './coordinator/option-services.ts'
import { decodeDecided, encodeRound } from './coordinator/round-codec.ts'
import { consumerCountOf } from './exchange-workers.ts'
import { groupConfigOf } from '../groups/group-config.ts'
import { Deadlines } from '../limits/deadlines.ts'
import type { FailingTasks } from '../limits/failing-tasks.ts'
import type { StateMemory } from '../limits/state-memory.ts'
import type { Partition } from '../partitions/partition.ts'
import { DecodingFilter, type DecodingFilterDeps } from '../records/decoding-filter.ts'
import type { Router } from '../records/router.ts'
import { THIS_NODE } from '../records/router.ts'
import type { Transactions } from '../transactions/transactions.ts'
import { AddedQueues } from './added-queues.ts'
import { QueueCoordinator } from './coordinator/coordinator.ts'
import { DeadLetterWriter } from './dead-letters/writer.ts'
import type { ScannedRange } from './state/intake.ts'
import { CancellationSweeper } from './status/cancellation-sweeper.ts'
import { Deduplicator } from './deduplication/deduplicator.ts'
import { IdRegistry } from './deduplication/id-registry.ts'
import { DependencyWaits } from './dependencies/dependency-waits.ts'
import { Dependents } from './dependencies/dependents.ts'
import { JobResolver } from './status/job-resolver.ts'
import type { ClaimCall } from './leader/leader-options.ts'
import { ResultHolds } from './dependencies/result-holds.ts'
import { TokenSearch, type TokenSearchDeps } from './status/token-search.ts'
import { PartitionQueue } from './leader/partition-queue.ts'
import { RecordReader } from './leader/record-reader.ts'
import { pauseQueue, withPausedKeys } from './limits/pause.ts'
import { doubtfulOffsets, hasNeverRun } from './limits/review.ts'
import { callShared, refreshLeader, requestPermits, type SharedCallDeps, sharedQueue } from './coordinator/shared-calls.ts'
import type { SharedId } from './limits/shared-state.ts'
import { queueKey } from './state/queue-records.ts'
import type { QueueId, QueueState } from './state/queue-state.ts'
import type { QueueSummary } from './coordinator/queue-summary.ts'
import { placeById } from './status/job-queries.ts'
import { JobRequests } from './status/job-requests.ts'
import { ResultsTopic } from './results/results-topic.ts'
import type { RetentionGuardDeps } from './leader/retention-guard.ts'
import { RetentionGuard } from './leader/retention-guard.ts'
import { FailedDependents } from './retries/failed-dependents.ts'
import { JobRetries, type JobRetriesDeps } from './retries/job-retries.ts'
import type { RoundRequest, RoundResponse, Settlement } from './state/round.ts'
import { mixedOrderingMessage, rateLimitedWarning } from './warnings.ts'

export type QueuesDeps = {
  readonly router: Router
  readonly failingTasks: FailingTasks
  readonly isUpToDate: () => boolean
  readonly stateMemory: StateMemory
  readonly transactions: Pick<Transactions, 'inquire'>
  readonly moveTasks: { tick(state: QueueState): Promise<void> }
} & JobRetriesDeps &
  DecodingFilterDeps &
  TokenSearchDeps &
  RetentionGuardDeps

/** A `PartitionQueue` is dropped after this long without a request. */
const IDLE_MS = 10_000

/** Timeout of a coordinator request. The coordinator responds once the change is committed or has failed. */
const DECIDE_TIMEOUT_MS = 15_000

/** The clock of a test node, which runs ahead of the real one. */
export interface AdvancedClock {
  readonly offsetMs: number
  /** What `offsetMs` was at this real time. */
  offsetAt(timeMs: number): number
}

export class Queues {
  readonly testClock: AdvancedClock | undefined
  readonly coordinator: QueueCoordinator
  readonly jobs: JobResolver
  readonly retries: JobRetries
  readonly search: TokenSearch
  readonly deduplicator: Deduplicator
  readonly ids: IdRegistry
  readonly holds: ResultHolds
  readonly added: AddedQueues
  /** The queues with a call of `#wakeLeader` in flight, and whether another is due after it. */
  readonly #wakeUps = new Map<string, 'sent' | 'due'>()
  readonly #dependencyWaits: DependencyWaits
  readonly retentionGuard: RetentionGuard
  readonly #broker: QueuesDeps
  readonly #deadlines: Deadlines
  readonly #queues = new Map<string, { readonly group: string; readonly partition: Partition; readonly queue: PartitionQueue }>()
  readonly #unsubscribe: () => void
  /** The timer that drops idle queues. It runs only while there are queues. */
  #idleTimer: Timer | undefined
  #isClosed = false

  constructor(
    broker: QueuesDeps,
    { isUpToDate, graceMs }: { readonly isUpToDate: () => boolean; readonly graceMs: () => number },
    testClock?: AdvancedClock,
  ) {
    this.testClock = testClock
    const { config, view, controller, runtime, time, catchUp, partitions } = broker
    const { nodeId, queues: settings } = config
    this.#broker = broker
    this.#deadlines = new Deadlines(runtime.clock, runtime.timers)
    const topic = new InternalTopic({
      name: QUEUE_STATE_TOPIC,
      view,
      controller,
      partitions: settings.statePartitions,
      ...replicationSettings(config),
    })
    const deadLetters = new DeadLetterWriter(broker)
    const parts = { nodeId, runtime, time, view, catchUp, partitions, topic, settings, deadLetters, isUpToDate, graceMs }
    const resultsTopic = new ResultsTopic(broker)
    const wakeLeader = (queueId: QueueId): void => void this.#wakeLeader(queueId)
    this.coordinator = new QueueCoordinator({
      ...parts,
      resultsTopic,
      failingTasks: broker.failingTasks,
      stateMemory: broker.stateMemory,
      retentionCheckMs: config.retentionCheckMs,
      inquire: (inquiry) => broker.transactions.inquire(inquiry),
      requestPermits: (queueId, pool, request) => requestPermits(this.#sharedDeps, queueId, pool, request),
      wakeLeader,
      requestReport: (queueId) => void this.#wakeLeader(queueId, true),
      serveMoveTask: (state) => void broker.moveTasks.tick(state),
      serveOptions: (queue) => {
        const { options } = queue.state
        const { blocked, claimCount, cancelled, causes } = options
        if (blocked.size > 0) dependents.tick(queue)
        if (claimCount > 0 && options.claims.size > 0) this.deduplicator.tick(queue.state)
        if (claimCount > 0 && claimCount > options.claims.size) this.ids.tick(queue.state)
        if (cancelled.size > 0) sweeper.tick(queue.state)
        if (causes.size > 0) failed.tick(queue)
      },
      neverRun: (state, rescanned) => this.#neverRun(jobs, state, rescanned),
    })
    this.search = new TokenSearch(broker)
    const jobs: JobRequests = new JobRequests(broker, this.coordinator, resultsTopic, (queue, causes) => failed.explain(queue, causes))
    this.jobs = new JobResolver(broker, jobs, this.search, ({ queueId }) => wakeLeader(queueId))
    this.retries = new JobRetries(broker, { jobs, wakeLeader })
    const retryCountOf = async (queueId: QueueId): Promise<number> => (await this.#peek(queueId)).retryCount ?? 0
    const failed = new FailedDependents(broker, {
      jobs,
      resolver: this.jobs,
      retries: this.retries,
      retryCountOf,
      failingTasks: broker.failingTasks,
    })
    this.deduplicator = new Deduplicator(broker)
    this.ids = new IdRegistry(broker)
    this.holds = new ResultHolds(broker)
    this.added = new AddedQueues(broker)
    this.#dependencyWaits = new DependencyWaits(runtime, this.jobs, broker.router.failoverMs)
    const dependents = new Dependents(broker, { waits: this.#dependencyWaits, holds: this.holds, resolver: this.jobs, wakeLeader })
    const sweeper = new CancellationSweeper(broker, this.search)
    this.retentionGuard = new RetentionGuard(broker, this.holds)
    this.#unsubscribe = view.subscribe((image, { changedGroups }) => {
      if (changedGroups.length === 0) return
      for (const { group, queue } of this.#queues.values()) queue.setPaused(groupConfigOf(image, group).paused)
    })
  }

  /** The warnings of the queues that this node coordinates. */
  warnings(): Pick<QueueSummary, 'group' | 'topicId' | 'warnings'>[] {
    const { queues, filters } = this.coordinator.list()
    const pauses = filters.flatMap(({ group, topicId, pausedUntilMs }) => {
      const topic = this.#broker.view.image.topicNamesById.get(topicId) ?? ''
      return pausedUntilMs === undefined ? [] : { group, topicId, warnings: [rateLimitedWarning(group, topic, pausedUntilMs)] }
    })
    return [...queues, ...pauses]
  }

  /** The queues with active workers on the partitions that this node leads. */
  active(): PartitionQueue[] {
    return Array.from(this.#queues.values(), ({ queue }) => queue)
  }

  /** Returns the group's queue on a partition that this node leads, creating it if necessary. */
  at(group: string, partition: Partition): PartitionQueue {
    const queueId = { group, topicId: partition.topicId, partition: partition.partition }
    const key = queueKey(queueId)
    const known = this.#queues.get(key)
    if (known?.partition === partition) return known.queue
    known?.queue.dropRecords()
    const { runtime, purgatory, view, readMemory, counters, failingTasks } = this.#broker
    const onUndecodable = counters.undecodable.counterOf({ kind: 'queue', group, topic: partition.topic })
    const isCurrent = (): boolean => partition.isLeader && this.#queues.has(key)
    const subject = { name: `queue ${group} of ${partition.name}`, key, topic: partition.topic, group, isCurrent }
    const queue = new PartitionQueue({
      partition,
      clock: runtime.clock,
      timers: runtime.timers,
      random: runtime.random,
      purgatory,
      deadlines: this.#deadlines,
      readMemory,
      isPaused: groupConfigOf(view.image, group).paused,
      decide: (request) => this.#decide(partition.topic, queueId, request),
      consumerCountOf: (worker) => consumerCountOf(view.image, partition.topic, worker),
      isAddedLater: () => this.#isAddedLater(queueId),
      supportsPriorities: () => allNodesSupport(view.image, 'priorities'),
      shared: sharedQueue(this.#sharedDeps, { group, topic: partition.topic, topicId: partition.topicId }, partition.partition),
      options: {
        name: { group, topic: partition.topic },
        time: this.#broker.time,
        testClock: this.testClock,
        claim: (call) => this.#claim(queueId, partition, call),
        finishedAmong: (offsets) => this.jobs.finishedAmong({ group, topic: partition.topic, partition: partition.partition }, offsets),
      },
      // A queue has no owner, and its filter must give the same result for all workers.
      createFilter: (conditions) => new DecodingFilter(this.#broker, conditions, { access: THIS_NODE.access, onUndecodable }),
      onScanned: (blocked) => {
        const failing = blocked && (blocked.code === 'TOPIC_AUTHORIZATION_FAILED' ? 'queue-dependencies' : 'queue-filter')
        for (const task of ['queue-dependencies', 'queue-filter'] as const)
          if (task === failing) failingTasks.failed(task, subject, blocked)
          else failingTasks.succeeded(task, key)
      },
      mixedOrdering: mixedOrderingMessage({ group, partition: partition.name }),
      log: runtime.log,
    })
    this.#queues.set(key, { group, partition, queue })
    this.#idleTimer ??= runtime.timers.every(IDLE_MS, () => this.#dropIdle())
    return queue
  }

  async #neverRun(jobs: JobRequests, state: QueueState, rescanned: ScannedRange): Promise<ReadonlyMap<number, boolean>> {
    const [place, offsets] = [await placeById(this.#broker, state.queueId), doubtfulOffsets(state, rescanned)]
    const statuses = place === undefined || offsets.length === 0 ? [] : await jobs.stored(place, offsets)
    return new Map(statuses.map((status) => [status.offset, hasNeverRun(status)]))
  }

  /** A queue stops reading while its claims fail, so that is reported. */
  async #claim(queueId: QueueId, partition: Partition, call: ClaimCall): Promise<Sent<ClaimIdsResponse>> {
    const { failingTasks } = this.#broker
    const [{ group }, { topic }, key] = [queueId, partition, queueKey(queueId)]
    const request = { ...queueId, topic, ...call }
    try {
      const result = await callCoordinator(this.#sharedDeps, optionsQueueOf(queueId), 'QueueCoordinator/ClaimIds', request)
      failingTasks.succeeded('deduplication', key)
      return result
    } catch (error) {
      const isCurrent = (): boolean => call.claims.length > 0 && partition.isLeader && this.#queues.has(key)
      failingTasks.failed('deduplication', { name: `queue ${group} of ${partition.name}`, key, topic, group, isCurrent }, error)
      throw error
    }
  }

  /**
   * Drops the cached position of a queue, which is needed when the queue is reset or deleted. Returns the number of waiting worker
   * requests. Throws unless this node leads the partition. With `keepsPosition`, the queue only checks for available jobs. With
   * `needsReport`, it also reports on its advance lease.
   */
  refresh({ topic, keepsPosition, needsReport, ...queueId }: RefreshQueueRequest): RefreshQueueResponse {
    const partition = this.#broker.partitions.find(topic, queueId.partition, queueId.topicId)
    partition.checkLeadership(undefined)
    const queue = this.#queues.get(queueKey(queueId))?.queue
    if (keepsPosition) queue?.wake()
    else queue?.refresh()
    if (needsReport && !this.#isClosed) this.at(queueId.group, partition).reportAdvanceLease()
    return { waitingCount: queue?.workerCallCount ?? 0 }
  }

  /** Pauses the queues in all their partitions, because a job was rate-limited. */
  async pause(ids: readonly SharedId[], pauseMs: number): Promise<void> {
    await Promise.all(ids.map((id) => pauseQueue(this.#sharedDeps, id, pauseMs)))
  }

  /** Returns undefined if the cluster has the feature's level already. */
  enable(feature: Feature): Promise<void> | undefined {
    return this.#broker.view.image.featureLevel >= levelOf(feature) ? undefined : enableFeature(this.#broker, feature)
  }

  /** Adds the hashes of the keys that the settlements pause. */
  async withPausedKeys(partition: Partition, settlements: readonly Settlement[]): Promise<Settlement[]> {
    await this.enable('key-turns')
    return withPausedKeys(new RecordReader(partition, this.#broker.readMemory), partition, settlements)
  }

  /** Ends the pause of a whole queue. Call it on the leader of each partition. */
  async endPause(group: string, { topic, topicId, partition }: Partition): Promise<void> {
    await callShared(this.#sharedDeps, { group, topic, topicId }, { pauseMs: 0 })
    this.refresh({ group, topic, topicId, partition })
  }

  /** Expires the leases of a worker that has exited, on a partition that this node leads. */
  async expireLeases(group: string, { topic, partition }: TopicPartition, worker: string): Promise<void> {
    const led = this.#broker.partitions.find(topic, partition, undefined)
    const { jobs } = await this.#peek({ group, topicId: led.topicId, partition }, this.#broker.config.queues.unfinished)
    const leased = jobs.filter((job) => job.state === 'leased' && job.worker === worker)
    if (leased.length > 0 && !this.#isClosed) this.at(group, led).expireLeases(worker, leased)
  }

  /** Throws `BUSY` when the number of waiting worker requests has reached `limits.fetch_parked`. */
  checkParkedLimit(): void {
    const max = this.#broker.config.limits.fetchParkedMax
    if (this.#deadlines.size >= max)
      throw new TidemarkError(
        'BUSY',
        `${this.#deadlines.size} worker requests are waiting on this node, which is the limit (limits.fetch_parked)`,
        { retryAfterMs: 1000 },
      )
  }

  close(reason: TidemarkError): void {
    this.#isClosed = true
    this.#unsubscribe()
    this.#idleTimer?.cancel()
    this.#idleTimer = undefined
    for (const { queue } of this.#queues.values()) queue.close(reason)
    this.#queues.clear()
    this.#deadlines.close()
    this.#dependencyWaits.close()
    this.coordinator.close(reason)
  }

  /** Returns the partition of `__queue_state` whose leader coordinates the queue. Creates that topic if necessary. */
  async coordinatorOf(queueId: QueueId): Promise<TopicPartition> {
    const { topic } = this.coordinator
    await topic.ensure()
    return { topic: topic.name, partition: topic.partitionOf(queueKey(queueId))?.number ?? 0 }
  }

  get #sharedDeps(): SharedCallDeps {
    const { router, view, catchUp, runtime } = this.#broker
    return { router, view, catchUp, runtime, queues: this }
  }

  async #decide(topic: string, queueId: QueueId, request: RoundRequest): Promise<RoundResponse> {
    const { config, isUpToDate, view } = this.#broker
    // Without its lease, a leader may have missed a confirmed pause. A former leader still reports its last settlements.
    if (!isUpToDate() && view.image.topics.get(topic)?.partitions[queueId.partition]?.leader === config.nodeId)
      throw new TidemarkError('COORDINATOR_NOT_AVAILABLE', `the leader of ${topic}-${queueId.partition} has no current metadata`, {
        retryAfterMs: 100,
        outcome: 'failed',
      })
    if (request.urgent !== undefined) await this.enable('priorities')
    return this.#broker.router.toLeader(THIS_NODE, await this.coordinatorOf(queueId), {
      kind: 'idempotent',
      timeoutMs: DECIDE_TIMEOUT_MS,
      local: () => this.coordinator.decide(topic, queueId, request),
      remote: (node) => node.call('QueueCoordinator/Decide', encodeRound(topic, queueId, request)).then(decodeDecided),
    })
  }

  /**
   * Notifies the partition leader that a key may be unblocked or a report is needed, with at most one call of each kind in flight per queue.
   * If that fails, the leader finds out when it next calls the coordinator.
   */
  async #wakeLeader(queueId: QueueId, needsReport?: true): Promise<void> {
    const topic = this.#broker.view.image.topicNamesById.get(queueId.topicId)
    if (topic === undefined) return
    const key = `${needsReport ? 'report' : 'wake'} ${queueKey(queueId)}`
    const isInFlight = this.#wakeUps.has(key)
    this.#wakeUps.set(key, 'due')
    if (isInFlight) return
    while (this.#wakeUps.get(key) === 'due') {
      this.#wakeUps.set(key, 'sent')
      await refreshLeader(this.#sharedDeps, { ...queueId, topic }, queueId.partition, { keepsPosition: true, needsReport })
    }
    this.#wakeUps.delete(key)
  }

  /**
   * Whether the queue does not exist yet and its partition was added to the topic after the group started. The group's queue on partition 0
   * stores the partition count at that start.
   */
  async #isAddedLater(queueId: QueueId): Promise<boolean> {
    if (queueId.partition === 0 || (await this.#peek(queueId)).nextOffset !== undefined) return false
    const { nextOffset, initialPartitionCount } = await this.#peek({ ...queueId, partition: 0 })
    if (initialPartitionCount !== undefined) return queueId.partition >= initialPartitionCount
    // Partition 0 has no stored partition count, so its queue is missing or was created by an earlier version. In the second case, the group
    // started before the upgrade, and this partition counts as added later.
    return nextOffset !== undefined
  }

  #peek(queueId: QueueId, maxJobs = 0): Promise<Sent<PeekQueueStateResponse>> {
    const options = { timeoutMs: DECIDE_TIMEOUT_MS, retryMs: this.#broker.router.failoverMs }
    return callCoordinator(this.#sharedDeps, queueId, 'QueueCoordinator/Peek', { ...queueId, maxJobs }, options)
  }

  #dropIdle(): void {
    const nowMs = this.#broker.runtime.clock.monotonic()
    for (const [key, { queue }] of this.#queues) {
      if (queue.waitingCount > 0 || queue.hasRateSlot || nowMs - queue.usedMs <= IDLE_MS) continue
      queue.dropRecords()
      this.#queues.delete(key)
    }
    if (this.#queues.size > 0) return
    this.#idleTimer?.cancel()
    this.#idleTimer = undefined
  }
}

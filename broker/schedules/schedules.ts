/**
 * The coordinator for delayed records and schedules, which are stored in the internal topic `__scheduled`. Each partition of that topic is
 * a shard (`schedule-shard.ts`): its leader stores the records and moves them to their topics when they are due. This class routes requests
 * to the shards, and opens and closes the local ones.
 */
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import type {
  ChangeScheduleResponse,
  DelayRecordsRequest,
  DelayRecordsResponse,
  Schedule,
  StageDelayedRecordsRequest,
  StageDelayedRecordsResponse,
} from '../../protocol/gen/tidemark/v1/schedules.ts'
import { BatchBuilder } from '../../protocol/records/batch-builder.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { type DelayedJobRequest, type DelayedJobResponse } from '../../protocol/gen/tidemark/v1/job_retries.ts'
import { SCHEDULED_TOPIC } from '../../protocol/naming/internal-topics.ts'
import { InternalTopic, replicationSettings } from '../coordinator/internal-topic.ts'
import { type FailShard, Leadership, type OpenedShard } from '../coordinator/leadership.ts'
import { ByteBudget } from '../limits/backpressure.ts'
import type { NodeServices } from '../membership/services.ts'
import type { Partition } from '../partitions/partition.ts'
import type { MethodName, RequestOf, ResponseOf, Sent } from '../records/method.ts'
import { type Caller, type CallOptions, type Router, THIS_NODE } from '../records/router.ts'
import type { DelayedParticipant } from '../transactions/participants.ts'
import type { MarkerReceiver } from '../transactions/write-markers.ts'
import type { DelayStatus } from './dispatcher.ts'
import type { ScheduleChange } from './recurring.ts'
import { authorizeChange, redacted } from './schedule-access.ts'
import type { ScheduleStatus } from './schedule-runner.ts'
import { ScheduleShard, type ScheduleShardDeps, type TimedRecord } from './schedule-shard.ts'
import { findJobInShard, listInShard } from './shard-queries.ts'

export type SchedulesDeps = { readonly router: Router } & Pick<NodeServices, 'config' | 'controller' | 'failingTasks'> & ScheduleShardDeps

/** The partition count of `__scheduled`, which is created on first use and never resized. Topics are distributed over its partitions. */
const PARTITIONS = 8

/** Backoff before a shard is reloaded after a read or write error. */
const RELOAD_AFTER_MS = 200

const FORWARD_TIMEOUT_MS = 12_000

const PENDING_PAGE_RECORDS = 200

/** The memory overhead of a decoded record or header. */
const OBJECT_BYTES = 256

type ChangeMethod = 'Schedules/CreateSchedule' | 'Schedules/ChangeSchedule'

export interface ShardCall<Name extends MethodName> extends Omit<CallOptions<Name>, 'local'> {
  local(shard: ScheduleShard): Sent<ResponseOf<Name>> | Promise<Sent<ResponseOf<Name>>>
}

export class Schedules {
  readonly topic: InternalTopic
  readonly #broker: SchedulesDeps
  readonly #leadership: Leadership<ScheduleShard>
  readonly #clientBudget: ByteBudget
  /**
   * The memory budget for requests that other nodes have forwarded. It is separate from the client budget, so that two nodes whose budgets
   * are full of requests for each other still make progress.
   */
  readonly #forwardedBudget: ByteBudget
  readonly #testClock: { readonly offsetMs: number } | undefined

  constructor(broker: SchedulesDeps, testClock?: { readonly offsetMs: number }) {
    const { config, view, controller, runtime, partitions } = broker
    this.#broker = broker
    this.#testClock = testClock
    const budget = (label: string): ByteBudget => new ByteBudget(label, config.limits.produceInflightBytesMax, runtime.clock, runtime.log)
    this.#clientBudget = budget('bytes of delayed records in flight')
    this.#forwardedBudget = budget('bytes of forwarded delayed records in flight')
    this.topic = new InternalTopic({ name: SCHEDULED_TOPIC, view, controller, partitions: PARTITIONS, ...replicationSettings(config) })
    this.#leadership = new Leadership({
      runtime,
      failingTasks: broker.failingTasks,
      view,
      partitions,
      topic: this.topic,
      plural: 'schedules',
      open: (partition, fail) => this.#open(partition, fail),
      lostError: ({ name }) => new TidemarkError('NOT_COORDINATOR', `this node no longer leads ${name}`, { outcome: 'failed' }),
    })
  }

  /** The shards of the partitions that this node leads. */
  shards(): readonly ScheduleShard[] {
    return this.#leadership.shards()
  }

  get memoryBytes(): number {
    return this.shards().reduce((sum, { memoryBytes }) => sum + memoryBytes, 0)
  }

  /** The numbers of undelivered records in the partitions that this node leads: in open transactions, not yet due, and due. */
  get counts(): { readonly staged: number; readonly waiting: number; readonly due: number } {
    const shards = this.#leadership.shards()
    return {
      staged: shards.reduce((sum, { stagedCount }) => sum + stagedCount, 0),
      waiting: shards.reduce((sum, { waitingCount }) => sum + waitingCount, 0),
      due: shards.reduce((sum, { dueCount }) => sum + dueCount, 0),
    }
  }

  /** How long the most overdue record in the partitions that this node leads has been due. 0 if none is due. */
  get overdueMs(): number {
    const earliestMs = Math.min(...this.#leadership.shards().map(({ earliestDueMs }) => earliestDueMs))
    return Math.max(0, this.nowMs() - earliestMs)
  }

  /** The schedules in the partitions that this node leads. */
  get statuses(): ScheduleStatus[] {
    return this.shards().flatMap(({ recurring }) => recurring.statuses)
  }

  /** The topics to which this node cannot write a due record, each with one of its errors. */
  get blockedTopics(): DelayStatus[] {
    return [...new Map(this.shards().flatMap(({ blockedTopics }) => blockedTopics.map((status) => [status.topic, status]))).values()]
  }

  /** The cluster time, plus the advances of the test clock. */
  nowMs(): number {
    return this.#broker.time.now() + (this.#testClock?.offsetMs ?? 0)
  }

  /**
   * Stores delayed records on the leader of their shard, which may be this node. Resolves with their due times once they are committed.
   * `records` are those of the request, with the times that this node has computed. Rejects with `BUSY` while too many are in flight.
   */
  store(caller: Caller, request: DelayRecordsRequest, records: readonly TimedRecord[]): Promise<Sent<DelayRecordsResponse>> {
    return this.#withinBudget(caller, records, () =>
      this.atShard(caller, this.#shardFor(request.topic), 'Schedules/DelayRecords', withDueTimes(request, records), {
        permissions: [['write', 'topic', request.topic]],
        local: async (shard) => ({ dueMs: await this.#storeIn(shard, request, records) }),
      }),
    )
  }

  /** Like `store`, for the records of a transaction. The request must have the topic id. */
  stage(caller: Caller, request: StageDelayedRecordsRequest, records: readonly TimedRecord[]): Promise<Sent<StageDelayedRecordsResponse>> {
    const { topic, producerId, epoch } = request
    const topicId = request.topicId.toString('base64url')
    return this.#withinBudget(caller, records, () =>
      this.atShard(caller, this.#shardFor(topic), 'Schedules/StageDelayedRecords', withDueTimes(request, records), {
        permissions: [['write', 'topic', topic]],
        local: async (shard) => ({ topicId, ...(await shard.stage(records, { topic, topicId, producerId, epoch })) }),
      }),
    )
  }

  markerReceiver({ topic, offset }: DelayedParticipant): MarkerReceiver {
    return {
      locate: async () => {
        await this.#leadership.ensureTopic()
        return { topic: SCHEDULED_TOPIC, partition: this.#shardFor(topic) }
      },
      end: (marker) => this.#shardOf(this.#shardFor(topic)).applyMarker(offset, marker),
    }
  }

  async #withinBudget<Result>(caller: Caller, records: readonly TimedRecord[], write: () => Promise<Result>): Promise<Result> {
    const budget = caller.isForwarded === true ? this.#forwardedBudget : this.#clientBudget
    const bytes = memoryOf(records)
    if (!budget.fits(bytes)) throw budget.refuse(bytes)
    budget.take(bytes)
    try {
      await this.#leadership.ensureTopic()
      return await write()
    } finally {
      budget.release(bytes)
    }
  }

  /** Applies the change that `request` asks for, on the leader of the schedule's shard. */
  async change(
    caller: Caller,
    change: ScheduleChange,
    name: ChangeMethod,
    request: RequestOf<ChangeMethod>,
  ): Promise<Sent<ChangeScheduleResponse>> {
    await (change.kind === 'create' ? this.#leadership.ensureTopic() : this.shardCount())
    const partition = this.topic.partitionOf(change.name)?.number
    if (partition === undefined) {
      authorizeChange(caller.access, change, undefined)
      throw new TidemarkError('UNKNOWN_SCHEDULE', 'there are no schedules yet', { outcome: 'failed' })
    }
    const { schedule } = await this.atShard(caller, partition, name, request, {
      local: async (shard) => ({ schedule: await shard.recurring.change(change, caller.access) }),
    })
    return { schedule: schedule && redacted(caller.access, schedule) }
  }

  /** Lists schedules without checking permissions. With `isLocalOnly`, lists only those in the shards that this node leads. */
  async list(isLocalOnly: boolean): Promise<Sent<Schedule[]>> {
    const { router } = this.#broker
    if (!isLocalOnly) return router.retry(THIS_NODE, router.failoverMs, () => this.#listAll())
    await this.#catchUp()
    return this.#listLocal()
  }

  /** The first page of the delayed records that were sent to a topic and are due in this range. It checks no permission. */
  async firstPending({ name: topic, topicId }: Pick<TopicMetadata, 'name' | 'topicId'>, dueFromMs: number, dueBeforeMs: number) {
    if ((await this.shardCount()) === 0) return { records: [], hasMore: false }
    const [shard, filter] = [this.#shardFor(topic), { dueFromMs, dueBeforeMs }]
    const request = { topic, shard, filter, cursor: '', limit: PENDING_PAGE_RECORDS }
    const page = await this.atShard(THIS_NODE, shard, 'Schedules/ListDelayedRecords', request, {
      local: (localShard) => listInShard(localShard, { shard, topicId, filter, cursor: undefined }, PENDING_PAGE_RECORDS),
    })
    const records = page.records.map(({ dueMs, record }) => ({
      dueMs,
      headers: record?.headers.map(({ name, value }) => [name, value ?? null] as const) ?? [],
    }))
    return { records, hasMore: page.nextCursor !== '' }
  }

  /** Finds the record of a delayed job, and delivers it early if requested. It checks no permission. */
  async findJob(request: DelayedJobRequest, caller: Caller = THIS_NODE): Promise<DelayedJobResponse> {
    if ((await this.shardCount()) === 0) return { isFound: false, duplicates: [] }
    const found = await this.atShard(caller, this.#shardFor(request.topic), 'QueueCoordinator/FindDelayedJob', request, {
      kind: 'idempotent',
      local: (shard) => findJobInShard(shard, request),
    })
    return { ...found, duplicates: [...found.duplicates] }
  }

  /** The number of partitions of `__scheduled`. It is 0 only if the controller confirms that the topic does not exist. */
  async shardCount(): Promise<number> {
    if (this.topic.metadata === undefined) await this.#catchUp()
    return this.topic.metadata?.partitions.length ?? 0
  }

  /**
   * Runs `call` on the leader of a partition of `__scheduled`. Retries during a failover, and while the leader is loading the partition.
   */
  atShard<Name extends MethodName>(
    caller: Caller,
    partition: number,
    name: Name,
    request: Sent<RequestOf<Name>>,
    call: ShardCall<Name>,
  ): Promise<Sent<ResponseOf<Name>>> {
    const { router } = this.#broker
    const local = () => call.local(this.#shardOf(partition))
    const options = { ...call, local, timeoutMs: FORWARD_TIMEOUT_MS, retryMs: router.failoverMs }
    return router.callLeader(caller, { topic: SCHEDULED_TOPIC, partition }, name, request, options)
  }

  close(reason: TidemarkError): void {
    this.#leadership.close(reason)
  }

  async #storeIn(
    shard: ScheduleShard,
    { producerId, baseSequence }: DelayRecordsRequest,
    records: readonly TimedRecord[],
  ): Promise<number[]> {
    const producer = producerId === undefined ? undefined : { id: producerId, epoch: 0, baseSequence }
    try {
      return await shard.store(records, producer)
    } catch (error) {
      if (TidemarkError.from(error).code !== 'OUT_OF_ORDER_SEQUENCE') throw error
      // The request has no leader epoch, so it can reach a deposed leader, which lacks the producer's last batches.
      await this.#catchUp()
      return shard.store(records, producer)
    }
  }

  #listLocal(): Sent<Schedule[]> {
    const { nodeId } = this.#broker.config
    const partitions = this.topic.metadata?.partitions ?? []
    return partitions.flatMap(({ leader }, number) => (leader === nodeId ? [...this.#shardOf(number).recurring.list()] : []))
  }

  /**
   * Lists the schedules of the whole cluster, by asking each node for the partitions that it leads. The combined result is complete only if
   * no leader changed between the first request and the last response, so this throws a retriable error otherwise.
   */
  async #listAll(): Promise<Sent<Schedule[]>> {
    const { router } = this.#broker
    const epochs = (): string | undefined =>
      this.topic.metadata?.partitions.map(({ leader, leaderEpoch }) => `${leader}/${leaderEpoch}`).join()
    const before = epochs()
    const options = { timeoutMs: FORWARD_TIMEOUT_MS, local: () => ({ schedules: this.#listLocal() }) }
    const listAt = (nodeId: number) => router.callNode(THIS_NODE, nodeId, 'Schedules/ListSchedules', {}, options)
    const lists = await Promise.all(router.leadersOf(SCHEDULED_TOPIC).map(listAt))
    await this.#catchUp()
    if (epochs() === before) return lists.flatMap(({ schedules }) => schedules)
    throw new TidemarkError('COORDINATOR_NOT_AVAILABLE', `a leader of ${SCHEDULED_TOPIC} changed while the schedules were listed`)
  }

  async #catchUp(): Promise<void> {
    if (await this.#broker.catchUp.sync()) return
    const message = `this node cannot reach the controller to look up the leaders of ${SCHEDULED_TOPIC}`
    throw new TidemarkError('COORDINATOR_NOT_AVAILABLE', message, { retryAfterMs: 100, outcome: 'failed' })
  }

  /** All delayed records of a topic go to one shard, whose log defines their order and deduplicates retries. */
  #shardFor(topic: string): number {
    return this.topic.partitionOf(topic)?.number ?? 0
  }

  #shardOf(number: number): ScheduleShard {
    const shard = this.#leadership.find(number)
    if (shard !== undefined) return shard
    throw new TidemarkError('COORDINATOR_LOAD_IN_PROGRESS', `this node has not opened ${SCHEDULED_TOPIC}-${number} as leader yet`, {
      retryAfterMs: 50,
      outcome: 'failed',
    })
  }

  #open(partition: Partition, fail: FailShard): OpenedShard<ScheduleShard> {
    const onFailure = (error: TidemarkError): void => fail(error, RELOAD_AFTER_MS)
    const shard = new ScheduleShard(this.#broker, partition, () => this.nowMs(), onFailure)
    const loaded = shard.loaded.then((error) => {
      if (error !== undefined) return onFailure(error)
      const { leaderEpoch, waitingCount } = shard
      this.#broker.runtime.log.info('schedules.loaded', { partition: partition.partition, leaderEpoch, waitingCount })
    })
    return { shard, loaded }
  }
}

/** Replaces the delays by times, so that the leader does not count them from a later moment. */
function withDueTimes<Request extends Pick<DelayRecordsRequest, 'records'>>(request: Request, timed: readonly TimedRecord[]): Request {
  const records = timed.map(({ partition, dueMs, delayStartMs }, at) => ({
    record: request.records[at]?.record,
    partition,
    due: { $case: 'deliverAtMs', value: dueMs } as const,
    originalDelayMs: delayStartMs === undefined ? undefined : dueMs - delayStartMs,
  }))
  return { ...request, records }
}

/**
 * Estimates the memory that records use until they are committed. Their bytes count twice, because they are held both in the request and in
 * a log batch.
 */
function memoryOf(records: readonly TimedRecord[]): number {
  return records.reduce(
    (sum, { key, value, headers }) => sum + 2 * BatchBuilder.sizeBoundBytes(key, value, headers) + OBJECT_BYTES * (1 + headers.length),
    0,
  )
}

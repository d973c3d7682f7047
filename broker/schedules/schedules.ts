/**
 * Delayed records and schedules. They are kept in the internal topic `__scheduled`: whoever leads one of its partitions keeps the records
 * there and moves them into their topics when they are due (`schedule-shard.ts`).
 */
import { BatchBuilder, type ProducerStamp } from '../../protocol/batch-builder.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { SCHEDULED_TOPIC } from '../../protocol/internal-topics.ts'
import type { Timer } from '../../runtime/runtime.ts'
import { ByteBudget } from '../limits/backpressure.ts'
import type { Broker } from '../broker.ts'
import { copiesWanted, InternalTopic } from '../coordinator/internal-topic.ts'
import type { Partition } from '../partitions/partition.ts'
import type { RemoteNode } from '../records/remote-node.ts'
import { type Caller, type RetriedCall, THIS_NODE } from '../records/router.ts'
import { isPlacedByTopic } from './delay-feature.ts'
import type { ScheduleChange, ScheduleDescription } from './recurring.ts'
import { authorizeChange } from './schedule-access.ts'
import { type KeptRecord, ScheduleShard } from './schedule-shard.ts'

/** Made with the first delayed record; fixed from then on. Topics are spread over their leaders. */
const PARTITIONS = 8

/** When a log could not be read or written, it is read again after this time. */
const RELOAD_AFTER_MS = 200

/** How long another node may take to commit the records. */
const FORWARD_TIMEOUT_MS = 12_000

/** Memory of a decoded record or header besides its content. */
const OBJECT_BYTES = 256

/** Records for one topic. */
export interface DelayRequest {
  readonly topic: string
  readonly topicId: string
  /** Undefined: repeated records are not recognised. */
  readonly producer: ProducerStamp | undefined
  readonly records: readonly KeptRecord[]
}

export interface ShardCall<Result> extends Pick<RetriedCall<Result>, 'kind' | 'permissions' | 'onIndeterminate'> {
  local(shard: ScheduleShard): Result | Promise<Result>
  remote(node: RemoteNode): Promise<Result>
}

export class Schedules {
  readonly topic: InternalTopic
  readonly #broker: Broker
  /** By partition number. */
  readonly #shards = new Map<number, ScheduleShard>()
  readonly #unsubscribe: () => void
  readonly #reloads = new Set<Timer>()
  readonly #clientBudget: ByteBudget
  /** Separate, so that two nodes whose budgets are full of requests for each other still make progress. */
  readonly #forwardedBudget: ByteBudget
  #turn = 0
  #isClosed = false

  constructor(broker: Broker) {
    const { config, view, controller, runtime } = broker
    this.#broker = broker
    const budget = (what: string): ByteBudget => new ByteBudget(what, config.limits.produceInflightBytesMax, runtime.clock, runtime.log)
    this.#clientBudget = budget('bytes of delayed records in flight')
    this.#forwardedBudget = budget('bytes of forwarded delayed records in flight')
    this.topic = new InternalTopic({ name: SCHEDULED_TOPIC, view, controller, partitions: PARTITIONS, ...copiesWanted(config) })
    this.#unsubscribe = view.subscribe((_image, { changedTopics, removedTopics }) => {
      if ([...changedTopics, ...removedTopics].some(({ name }) => name === SCHEDULED_TOPIC)) this.#reviewWhenOpen()
    })
    this.#reviewWhenOpen()
  }

  /** The records in the partitions that this node leads: those that are not due yet, and those that are and are not written yet. */
  get counts(): { readonly waiting: number; readonly due: number } {
    const shards = [...this.#shards.values()]
    return {
      waiting: shards.reduce((sum, { waitingCount }) => sum + waitingCount, 0),
      due: shards.reduce((sum, { dueCount }) => sum + dueCount, 0),
    }
  }

  /** In milliseconds since 1970: by the clock of this node, as long as those of the others do not contradict. */
  nowMs(): number {
    const { time, runtime } = this.#broker
    const ownMs = runtime.clock.now()
    return Math.min(Math.max(ownMs, time.atLeast() ?? ownMs), time.atMost())
  }

  /**
   * Resolves with the due times of the records when they are committed, here or on the leader of their shard. Rejects with `BUSY` while too
   * many bytes of delayed records are in flight.
   */
  async keep(request: DelayRequest, caller: Caller): Promise<number[]> {
    const budget = caller.isForwarded === true ? this.#forwardedBudget : this.#clientBudget
    const bytes = memoryOf(request.records)
    if (!budget.fits(bytes)) throw budget.refuse(bytes)
    budget.take(bytes)
    try {
      await this.#ensureTopic()
      return await this.atShard(caller, this.#placeFor(request), {
        kind: 'write',
        permissions: [['write', 'topic', request.topic]],
        local: (shard) => shard.keep(request.records, request.producer),
        remote: (node) => node.delayRecords(request),
      })
    } finally {
      budget.release(bytes)
    }
  }

  /** Resolves with the schedule as it is then; undefined: it is deleted. */
  async change(change: ScheduleChange, caller: Caller): Promise<ScheduleDescription | undefined> {
    await (change.kind === 'create' ? this.#ensureTopic() : this.shardCount())
    const partition = this.topic.partitionOf(change.name)?.number
    if (partition === undefined) {
      authorizeChange(caller.access, change, undefined)
      throw new TidemarkError('UNKNOWN_SCHEDULE', 'there are no schedules yet', { outcome: 'failed' })
    }
    return this.atShard(caller, partition, {
      kind: 'write',
      local: (shard) => shard.recurring.change(change, caller.access),
      remote: (node) => node.changeSchedule(change),
    })
  }

  /** All schedules, whatever the caller may see. `isOwn`: those that this node keeps. */
  async list(isOwn: boolean): Promise<readonly ScheduleDescription[]> {
    const { router } = this.#broker
    if (!isOwn) return router.retry(THIS_NODE, router.failoverMs, () => this.#listAll())
    await this.#catchUp()
    return this.#own()
  }

  /** The number of partitions of `__scheduled`. It is 0 only if the controller confirms that the topic does not exist. */
  async shardCount(): Promise<number> {
    if (this.topic.metadata === undefined) await this.#catchUp()
    return this.topic.metadata?.partitions.length ?? 0
  }

  /** Runs `call` on the leader of a partition of `__scheduled`. Retries through a failover, and while the leader loads the partition. */
  atShard<Result>(caller: Caller, partition: number, call: ShardCall<Result>): Promise<Result> {
    const { router } = this.#broker
    const local = (): Result | Promise<Result> => call.local(this.#shardOf(partition))
    const routed = { ...call, local, timeoutMs: FORWARD_TIMEOUT_MS, retryMs: router.failoverMs }
    return router.toLeader(caller, { topic: SCHEDULED_TOPIC, partition }, routed)
  }

  close(reason: TidemarkError): void {
    this.#isClosed = true
    this.#unsubscribe()
    for (const timer of this.#reloads) timer.cancel()
    for (const shard of this.#shards.values()) shard.close(reason)
    this.#shards.clear()
  }

  async #ensureTopic(): Promise<void> {
    if (!(await this.topic.ensure())) return
    await this.#broker.partitions.opened([SCHEDULED_TOPIC])
    this.#review()
    await Promise.all(this.#shards.values().map(({ loaded }) => loaded))
  }

  #own(): readonly ScheduleDescription[] {
    const { nodeId } = this.#broker.config
    const partitions = this.topic.metadata?.partitions ?? []
    return partitions.flatMap(({ leader }, place) => (leader === nodeId ? [...this.#shardOf(place).recurring.present()] : []))
  }

  /**
   * Each node returns the schedules of the partitions that it leads according to current metadata. The union is complete if no leader has
   * changed between the first request and the last response.
   */
  async #listAll(): Promise<readonly ScheduleDescription[]> {
    const { router } = this.#broker
    const epochs = (): string | undefined =>
      this.topic.metadata?.partitions.map(({ leader, leaderEpoch }) => `${leader}/${leaderEpoch}`).join()
    const before = epochs()
    const listAt = (nodeId: number): Promise<readonly ScheduleDescription[]> =>
      router.toNode(THIS_NODE, nodeId, {
        kind: 'read',
        timeoutMs: FORWARD_TIMEOUT_MS,
        local: () => this.#own(),
        remote: (node) => node.listSchedules(),
      })
    const lists = await Promise.all(router.leadersOf(SCHEDULED_TOPIC).map(listAt))
    await this.#catchUp()
    if (epochs() === before) return lists.flat()
    throw new TidemarkError('COORDINATOR_NOT_AVAILABLE', `a leader of ${SCHEDULED_TOPIC} changed while the schedules were listed`)
  }

  async #catchUp(): Promise<void> {
    if (await this.#broker.catchUp.present()) return
    const message = `this node cannot reach the controller to look up the leaders of ${SCHEDULED_TOPIC}`
    throw new TidemarkError('COORDINATOR_NOT_AVAILABLE', message, { retryAfterMs: 100, outcome: 'failed' })
  }

  /**
   * All delayed records of a topic go to one shard, whose log defines their order and detects repeated requests. During a rolling upgrade
   * the choice has to match that of older nodes: by producer id, or else any shard, preferably a local one.
   */
  #placeFor({ topic, producer }: DelayRequest): number {
    if (isPlacedByTopic(this.#broker.view.image)) return this.topic.partitionOf(topic)?.number ?? 0
    const count = this.topic.metadata?.partitions.length ?? 1
    if (producer !== undefined) return producer.id % count
    const turn = this.#turn++
    const own = [...this.#shards.keys()]
    return own[turn % own.length] ?? turn % count
  }

  #shardOf(place: number): ScheduleShard {
    this.#review()
    const shard = this.#shards.get(place)
    if (shard !== undefined) return shard
    throw new TidemarkError('COORDINATOR_LOAD_IN_PROGRESS', `this node is about to lead ${SCHEDULED_TOPIC}-${place}`, {
      retryAfterMs: 50,
      outcome: 'failed',
    })
  }

  #reviewWhenOpen(): void {
    // The partitions follow the metadata in this turn.
    this.#broker.runtime.timers.nextTurn(() => {
      this.#review()
      void this.#broker.partitions.opened([SCHEDULED_TOPIC]).then(() => this.#review())
    })
  }

  /** Closes the shards of partitions that are not led any more, and opens those of partitions that are. */
  #review(): void {
    if (this.#isClosed) return
    const { view, partitions } = this.#broker
    const topic = view.image.topics.get(SCHEDULED_TOPIC)
    for (const [number, shard] of this.#shards) {
      const present = topic && partitions.peekById(topic.topicId, number)
      if (present === shard.partition && isLed(present) && present.leaderEpoch === shard.leaderEpoch) continue
      this.#shards.delete(number)
      shard.close(new TidemarkError('NOT_COORDINATOR', `this node no longer leads ${shard.partition.name}`, { outcome: 'failed' }))
    }
    for (const number of topic?.partitions.keys() ?? []) {
      const present = partitions.peekById((topic as { topicId: string }).topicId, number)
      if (present !== undefined && isLed(present) && !this.#shards.has(number)) this.#open(number, present)
    }
  }

  #open(number: number, partition: Partition): void {
    const { log } = this.#broker.runtime
    const broken = (error: TidemarkError): void => {
      if (shard.isClosed) return
      log[isLed(partition) ? 'warn' : 'debug']('schedules.broken', { partition: number, code: error.code, error: error.message })
      const message = `this node has to read its delayed records again: ${error.message}`
      shard.close(new TidemarkError('COORDINATOR_LOAD_IN_PROGRESS', message, { retryAfterMs: 100 }))
      const timer = this.#broker.runtime.timers.after(RELOAD_AFTER_MS, () => {
        this.#reloads.delete(timer)
        if (this.#shards.get(number) === shard) this.#shards.delete(number)
        this.#review()
      })
      this.#reloads.add(timer)
    }
    const shard = new ScheduleShard(this.#broker, partition, () => this.nowMs(), broken)
    this.#shards.set(number, shard)
    void shard.loaded.then((error) => {
      if (error !== undefined) broken(error)
      else log.info('schedules.loaded', { partition: number, leaderEpoch: shard.leaderEpoch, waitingCount: shard.waitingCount })
    })
  }
}

function isLed({ isLeader, isRetired }: Partition): boolean {
  return isLeader && !isRetired
}

/** Until they are committed, records are in memory twice: in the request, and in a batch. */
function memoryOf(records: readonly KeptRecord[]): number {
  return records.reduce(
    (sum, { key, value, headers }) => sum + 2 * BatchBuilder.sizeBoundBytes(key, value, headers) + OBJECT_BYTES * (1 + headers.length),
    0,
  )
}

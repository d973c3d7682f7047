/**
 * Delayed records and schedules. They are kept in the internal topic `__scheduled`: whoever leads one of its partitions keeps the records
 * there and moves them into their topics when they are due (`schedule-shard.ts`).
 */
import type { ProducerStamp } from '../../protocol/batch-builder.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { SCHEDULED_TOPIC } from '../../protocol/internal-topics.ts'
import type { Timer } from '../../runtime/runtime.ts'
import type { Broker } from '../broker.ts'
import { copiesWanted, InternalTopic } from '../coordinator/internal-topic.ts'
import type { Partition } from '../partition.ts'
import { type Caller, THIS_NODE } from '../records/router.ts'
import type { ScheduleChange, ScheduleDescription } from './recurring.ts'
import { authorizeChange } from './schedule-access.ts'
import { type KeptRecord, ScheduleShard } from './schedule-shard.ts'

/** Made with the first delayed record; fixed from then on. Producers are spread over their leaders. */
const PARTITIONS = 8

/** When a log could not be read or written, it is read again after this time. */
const RELOAD_AFTER_MS = 200

/** How long another node may take to commit the records. */
const FORWARD_TIMEOUT_MS = 12_000

/** Records for one topic. */
export interface DelayRequest {
  readonly topic: string
  readonly topicId: string
  /** Undefined: repeated records are not recognised. */
  readonly producer: ProducerStamp | undefined
  readonly records: readonly KeptRecord[]
}

export class Schedules {
  readonly topic: InternalTopic
  readonly #broker: Broker
  /** By partition number. */
  readonly #shards = new Map<number, ScheduleShard>()
  readonly #unsubscribe: () => void
  readonly #reloads = new Set<Timer>()
  #turn = 0
  #isClosed = false

  constructor(broker: Broker) {
    const { config, view, controller } = broker
    this.#broker = broker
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

  /** Resolves when the records are committed, here or on the node that leads their place. */
  async keep(request: DelayRequest, caller: Caller): Promise<void> {
    await this.#ensureTopic()
    const partition = this.#placeFor(request, this.topic.metadata?.partitions.length ?? 1)
    await this.#broker.router.toLeader(
      caller,
      { topic: SCHEDULED_TOPIC, partition },
      {
        kind: 'write',
        permissions: [['write', 'topic', request.topic]],
        timeoutMs: FORWARD_TIMEOUT_MS,
        retryMs: this.#broker.router.failoverMs,
        local: () => this.#shardOf(partition).keep(request.records, request.producer),
        remote: (node) => node.delayRecords(request),
      },
    )
  }

  /** Resolves with the schedule as it is then; undefined: it is deleted. */
  async change(change: ScheduleChange, caller: Caller): Promise<ScheduleDescription | undefined> {
    if (change.kind === 'create') await this.#ensureTopic()
    const partition = this.topic.partitionOf(change.name)?.number
    if (partition === undefined) {
      authorizeChange(caller.access, change, undefined)
      throw new TidemarkError('UNKNOWN_SCHEDULE', 'there are no schedules yet', { outcome: 'failed' })
    }
    return this.#broker.router.toLeader(
      caller,
      { topic: SCHEDULED_TOPIC, partition },
      {
        kind: 'write',
        timeoutMs: FORWARD_TIMEOUT_MS,
        retryMs: this.#broker.router.failoverMs,
        local: () => this.#shardOf(partition).recurring.change(change, caller.access),
        remote: (node) => node.changeSchedule(change),
      },
    )
  }

  /** All schedules, whatever the caller may see. `isOwn`: those that this node keeps. */
  async list(isOwn: boolean): Promise<readonly ScheduleDescription[]> {
    if (isOwn) return this.#own()
    const { router } = this.#broker
    const listAt = (nodeId: number): Promise<readonly ScheduleDescription[]> =>
      router.toNode(THIS_NODE, nodeId, {
        kind: 'read',
        timeoutMs: FORWARD_TIMEOUT_MS,
        local: () => this.#own(),
        remote: (node) => node.listSchedules(),
      })
    return (await router.retry(THIS_NODE, router.failoverMs, () => Promise.all(router.leadersOf(SCHEDULED_TOPIC).map(listAt)))).flat()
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

  /** A producer always comes to the same place, which knows what it has sent. Others are best served here. */
  #placeFor({ producer }: DelayRequest, count: number): number {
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

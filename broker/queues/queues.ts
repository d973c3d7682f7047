/** The queues of a node: of those whose state it keeps the coordinator, and the workers of partitions that it leads. */
import { allNodesSupport } from '../../controller/metadata/feature-levels.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { TopicPartition } from '../../protocol/ids.ts'
import { QUEUE_STATE_TOPIC } from '../../protocol/internal-topics.ts'
import type { Timer } from '../../runtime/runtime.ts'
import type { Broker } from '../broker.ts'
import { copiesWanted, InternalTopic } from '../coordinator/internal-topic.ts'
import { Deadlines } from '../limits/deadlines.ts'
import { groupConfigOf } from '../groups/group-config.ts'
import type { Partition } from '../partitions/partition.ts'
import { THIS_NODE } from '../records/router.ts'
import { type Decided, type Peeked, QueueCoordinator } from './coordinator.ts'
import { DeadLetters } from './dead-letters.ts'
import { PartitionQueue } from './partition-queue.ts'
import { queueKey } from './queue-records.ts'
import type { QueuePlace } from './queue-state.ts'
import { RetentionGuard } from './retention-guard.ts'
import { mixedOrderingMessage } from './warnings.ts'
import type { WorkRequest } from './work.ts'

/** What is known of a queue is forgotten when no worker has asked for so long. */
const IDLE_MS = 10_000

/** How long to wait for the node that keeps the state of a queue. It answers when the change is committed, or says that it is not. */
const DECIDE_TIMEOUT_MS = 15_000

export class Queues {
  readonly coordinator: QueueCoordinator
  readonly retentionGuard: RetentionGuard
  readonly #broker: Broker
  readonly #deadlines: Deadlines
  readonly #queues = new Map<string, { readonly group: string; readonly partition: Partition; readonly queue: PartitionQueue }>()
  readonly #unsubscribe: () => void
  /** Runs only while there are queues. */
  #review: Timer | undefined

  constructor(broker: Broker, { isUpToDate, graceMs }: { readonly isUpToDate: () => boolean; readonly graceMs: () => number }) {
    const { config, view, controller, runtime, time, catchUp, partitions } = broker
    const { nodeId, queues: settings } = config
    this.#broker = broker
    this.#deadlines = new Deadlines(runtime.clock, runtime.timers)
    const topic = new InternalTopic({
      name: QUEUE_STATE_TOPIC,
      view,
      controller,
      partitions: settings.statePartitions,
      ...copiesWanted(config),
    })
    const deadLetters = new DeadLetters(broker)
    const parts = { nodeId, runtime, time, view, catchUp, partitions, topic, settings, deadLetters, isUpToDate, graceMs }
    this.coordinator = new QueueCoordinator(parts)
    this.retentionGuard = new RetentionGuard(broker)
    this.#unsubscribe = view.subscribe((image, { changedGroups }) => {
      if (changedGroups.length === 0) return
      for (const { group, queue } of this.#queues.values()) queue.setPaused(groupConfigOf(image, group).paused)
    })
  }

  /** The workers of a group at a partition that this node leads. Throws `BUSY` when too many wait on this node. */
  at(group: string, partition: Partition): PartitionQueue {
    const place = { group, topicId: partition.topicId, partition: partition.partition }
    const key = queueKey(place)
    const known = this.#queues.get(key)
    if (known?.partition === partition) return known.queue
    known?.queue.dropRecords()
    const { runtime, purgatory, view, readMemory } = this.#broker
    const queue = new PartitionQueue({
      partition,
      clock: runtime.clock,
      timers: runtime.timers,
      random: runtime.random,
      purgatory,
      deadlines: this.#deadlines,
      readMemory,
      isPaused: groupConfigOf(view.image, group).paused,
      decide: (request) => this.#decide(partition.topic, place, request),
      isAddedLater: () => this.#isAddedLater(place),
      mixedOrdering: mixedOrderingMessage({ group, partition: partition.name }),
      log: runtime.log,
    })
    this.#queues.set(key, { group, partition, queue })
    this.#review ??= runtime.timers.every(IDLE_MS, () => this.#forgetIdle())
    return queue
  }

  /** The queue was reset or deleted, or is about to be. Returns how many requests wait here. Throws unless this node leads the partition. */
  refresh(topic: string, place: QueuePlace): number {
    this.#broker.partitions.find(topic, place.partition, place.topicId).checkLeadership(undefined)
    const queue = this.#queues.get(queueKey(place))?.queue
    queue?.refresh()
    return queue?.waitingCount ?? 0
  }

  /** Throws `BUSY` when as many workers wait as fetches may. */
  checkRoom(): void {
    const max = this.#broker.config.limits.fetchParkedMax
    if (this.#deadlines.size >= max)
      throw new TidemarkError('BUSY', `${this.#deadlines.size} workers wait, the node allows no more`, { retryAfterMs: 1000 })
  }

  close(reason: TidemarkError): void {
    this.#unsubscribe()
    this.#review?.cancel()
    this.#review = undefined
    for (const { queue } of this.#queues.values()) queue.close(reason)
    this.#queues.clear()
    this.#deadlines.close()
    this.coordinator.close(reason)
  }

  /** The partition of the state topic whose leader coordinates the queue. Creates that topic if necessary. */
  async coordinatorOf(place: QueuePlace): Promise<TopicPartition> {
    const { topic } = this.coordinator
    await topic.ensure()
    return { topic: topic.name, partition: topic.partitionOf(queueKey(place))?.number ?? 0 }
  }

  async #decide(topic: string, place: QueuePlace, request: WorkRequest): Promise<Decided> {
    return this.#broker.router.toLeader(THIS_NODE, await this.coordinatorOf(place), {
      kind: 'idempotent',
      timeoutMs: DECIDE_TIMEOUT_MS,
      local: () => this.coordinator.decide(topic, place, request),
      remote: (node) => node.decideJobs(topic, place, request),
    })
  }

  /** Whether the queue does not exist yet although its group began before the topic had this partition. Partition 0 knows when that was. */
  async #isAddedLater(place: QueuePlace): Promise<boolean> {
    if (place.partition === 0 || (await this.#peek(place)).nextOffset !== undefined) return false
    const { nextOffset, initialPartitionCount } = await this.#peek({ ...place, partition: 0 })
    if (initialPartitionCount !== undefined) return place.partition >= initialPartitionCount
    // An earlier version created that queue. Unless such a version is still running, the group began before the upgrade.
    return nextOffset !== undefined && allNodesSupport(this.#broker.view.image, 'queue-origin')
  }

  async #peek(place: QueuePlace): Promise<Peeked> {
    const { router } = this.#broker
    return router.toLeader(THIS_NODE, await this.coordinatorOf(place), {
      kind: 'read',
      timeoutMs: DECIDE_TIMEOUT_MS,
      retryMs: router.failoverMs,
      local: () => this.coordinator.peek(place, 0),
      remote: (node) => node.peekQueue(place, 0),
    })
  }

  #forgetIdle(): void {
    const nowMs = this.#broker.runtime.clock.monotonic()
    for (const [key, { queue }] of this.#queues) {
      if (queue.waitingCount > 0 || nowMs - queue.usedMs <= IDLE_MS) continue
      queue.dropRecords()
      this.#queues.delete(key)
    }
    if (this.#queues.size > 0) return
    this.#review?.cancel()
    this.#review = undefined
  }
}

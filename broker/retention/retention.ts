/**
 * Makes retention wait for the queues, webhooks, routes and unresolved dead letters of the partitions that this node leads. The state is in
 * memory, and each retention check computes it again. Compaction keeps the tombstones that those readers and consumer groups have not reached.
 *
 * A reader that has stopped would let its topic fill the disk, which stops every topic. When space is low, writes to that topic alone are
 * therefore refused.
 */
import type { StoredRoute } from '../../controller/metadata/routes.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { isInternalTopic } from '../../protocol/naming/internal-topics.ts'
import { countOffsets } from '../../protocol/records/offset-gaps.ts'
import type { CommittedOffset } from '../groups/operations/groups.ts'
import { slowestGroups } from '../groups/slowest-group.ts'
import type { Partition } from '../partitions/partition.ts'
import type { RetentionHook } from '../partitions/retention-loop.ts'
import type { PartitionServices } from '../partitions/services.ts'
import { unheldOffset } from '../partitions/unheld-offset.ts'
import type { QueueSummary } from '../queues/coordinator/queue-summary.ts'
import { listQueues } from '../queues/list-queues.ts'
import type { Queues } from '../queues/queues.ts'
import { loadOffsets } from '../routes/position-store.ts'
import { positionOf } from '../routes/position.ts'
import type { RouteServices } from '../routes/services.ts'
import { deadLetterTargets, type Holder, hasDeadLetters, queueHolders } from './holders.ts'

export type RetentionDeps = PartitionServices & RouteServices & { readonly queues: Queues }

/** Disk space is low if less than this fraction of it is free, not counting `limits.disk_min_free`. */
const LOW_SPACE_SHARE = 0.1

const RETRY_AFTER_MS = 1000

const UNKNOWN_HOLDER: Holder = { kind: 'unknown', offset: 0 }

/** A partition that keeps expired records. */
export interface Hold {
  readonly partition: Partition
  /** The reader that is furthest behind. */
  readonly holder: Holder
  /** The estimated size of the expired records on this node's disk. */
  readonly bytes: number
  /** Whether the reader has not advanced since the previous check. */
  readonly isStalled: boolean
}

export class Retention implements RetentionHook {
  readonly #broker: RetentionDeps
  readonly #holds = new Map<Partition, Hold>()
  readonly #unresolvedCounts = new Map<Partition, number>()
  #refusedTopics: ReadonlySet<string> = new Set()
  /** The high watermarks at the start of the check. A later record may belong to a queue that the check has not listed. */
  #checkedBelow = new Map<Partition, number>()
  /** Loaded at most once per check, and only if needed. */
  readonly #routeOffsets = new Map<string, Promise<ReadonlyMap<number, CommittedOffset | undefined> | undefined>>()
  #targets: ReadonlySet<string> = new Set()

  constructor(broker: RetentionDeps) {
    this.#broker = broker
  }

  get holds(): Hold[] {
    return [...this.#holds.values()].filter(({ partition }) => isLed(partition))
  }

  /** The number of unresolved letters in each dead-letter partition that this node leads. */
  get unresolvedCounts(): [Partition, number][] {
    return [...this.#unresolvedCounts].filter(([partition]) => isLed(partition))
  }

  refusesWrites(topic: string): boolean {
    return this.#refusedTopics.has(topic)
  }

  /** The message names no group, because a producer may not describe groups. */
  writeRefusal(topic: string): TidemarkError {
    const message = `disk space is low, and topic ${topic} keeps expired records that are still unprocessed; \`tidemark cluster health\` names the queue, webhook or route to resume or delete`
    return new TidemarkError('BACKLOG_FULL', message, { retryAfterMs: RETRY_AFTER_MS, outcome: 'failed' })
  }

  beginPass(): void {
    const { partitions, view, queues } = this.#broker
    this.#checkedBelow = new Map(partitions.open().map((partition) => [partition, partition.highWatermark]))
    this.#routeOffsets.clear()
    this.#targets = deadLetterTargets(view.image)
    queues.retentionGuard.beginPass()
  }

  async applyRetention(partition: Partition): Promise<number> {
    const { log } = partition
    const before = this.#holds.get(partition)
    const limit = await this.#review(partition)
    if (!this.#holds.has(partition)) await this.#reviewTombstones(partition, before)
    // A follower takes its log start offset from the leader.
    if (!partition.isLeader || partition.log !== log) return 0
    return this.#broker.queues.retentionGuard.applyRetention(partition, limit)
  }

  /** Refuses writes to each topic whose expired records take more space than is left. Smaller ones are not the cause of the shortage. */
  async endPass(): Promise<void> {
    for (const map of [this.#holds, this.#unresolvedCounts])
      for (const partition of map.keys()) if (!isLed(partition)) map.delete(partition)
    const byTopic = Map.groupBy(this.#holds.values(), ({ partition }) => partition.topic)
    const leftBytes = byTopic.size === 0 ? undefined : await this.#lowSpaceBytes()
    const isRefused = (holds: readonly Hold[]): boolean =>
      leftBytes !== undefined && holds.reduce((sum, { bytes }) => sum + bytes, 0) > leftBytes
    const refused = new Set(byTopic.entries().flatMap(([topic, holds]) => (isRefused(holds) ? [topic] : [])))
    for (const topic of refused.difference(this.#refusedTopics))
      this.#broker.runtime.log.warn('retention.writes-refused', { topic, leftBytes })
    this.#refusedTopics = refused
  }

  /** The first offset that a reader still needs, as of the current check at the earliest. */
  async neededOffset(partition: Partition): Promise<number> {
    return partition.config.holdsUnfinished
      ? (slowestOf(await this.#holdersOf(partition))?.offset ?? Number.POSITIVE_INFINITY)
      : Number.POSITIVE_INFINITY
  }

  /** The first offset whose tombstone a reader still needs. Each replica asks for itself, because they compact independently. */
  async neededTombstoneOffset(partition: Partition): Promise<number> {
    return (await this.#tombstoneHolder(partition))?.offset ?? Number.POSITIVE_INFINITY
  }

  /** A reader without a stored position has seen no key, so it needs no tombstone. The queues are listed unless they are `known`. */
  async #tombstoneHolder({ config, topic, topicId, partition }: Partition, known?: readonly QueueSummary[]): Promise<Holder | undefined> {
    if (!config.holdsUnfinished || isInternalTopic(topic)) return undefined
    try {
      const [queues, groups] = await Promise.all([
        known ?? listQueues(this.#broker, { topicId }, 0),
        slowestGroups(this.#broker, topicId, partition),
      ])
      const { pushes, routes } = this.#broker.view.image
      return slowestOf([
        ...queues
          .filter((queue) => queue.partition === partition)
          .map(({ group, startOffset }): Holder => ({ kind: pushes.has(group) ? 'webhook' : 'queue', group, offset: startOffset })),
        ...groups.map(({ group = '', offset }): Holder => ({ kind: routes.has(group) ? 'route' : 'group', group, offset })),
      ])
    } catch (error) {
      this.#broker.runtime.log.debug('retention.readers-unknown', { topic, partition, error: TidemarkError.from(error).message })
      return UNKNOWN_HOLDER
    }
  }

  async #reviewTombstones(partition: Partition, before: Hold | undefined): Promise<void> {
    const { overdueBytes, overdueBelow } = partition.log.compactor.overdue
    if (overdueBytes === 0 || !partition.config.holdsUnfinished || isInternalTopic(partition.topic)) return
    const queuesAt = await this.#broker.queues.retentionGuard.queues()
    const queues = queuesAt?.(partition.topicId, partition.partition).filter(({ unstarted }) => unstarted === undefined)
    const holder = queues === undefined ? UNKNOWN_HOLDER : await this.#tombstoneHolder(partition, queues)
    if (holder !== undefined && holder.offset < overdueBelow) this.#hold(partition, holder, overdueBytes, before)
  }

  /** Updates the partition's state, and returns the offset up to which retention may delete. */
  async #review(partition: Partition): Promise<number> {
    const { log, records, config, highWatermark } = partition
    const topic = this.#broker.view.image.topics.get(partition.topic)
    const isDeadLetters = topic !== undefined && hasDeadLetters(topic, this.#targets)
    const { logStartOffset } = records
    const expiredOffset = config.holdsUnfinished ? await records.retentionOffset(highWatermark, 1) : logStartOffset
    const isNeeded = expiredOffset > logStartOffset || (isDeadLetters && highWatermark > logStartOffset)
    const holders = isNeeded ? await this.#holdersOf(partition) : []
    if (!isDeadLetters) this.#unresolvedCounts.delete(partition)
    else if (holders.every(({ kind }) => kind !== 'unknown')) this.#unresolvedCounts.set(partition, countUnresolved(partition, holders))
    if (expiredOffset <= logStartOffset) {
      this.#holds.delete(partition)
      return config.holdsUnfinished ? logStartOffset : highWatermark
    }
    const holder = slowestOf(holders)
    const limit = Math.max(holder?.offset ?? highWatermark, await unheldOffset(partition, 1))
    if (holder !== undefined && limit < expiredOffset)
      this.#hold(partition, holder, log.estimateBytesFrom(holder.offset) - log.estimateBytesFrom(expiredOffset), this.#holds.get(partition))
    else this.#holds.delete(partition)
    return Math.min(limit, this.#checkedBelow.get(partition) ?? 0)
  }

  #hold(partition: Partition, holder: Holder, bytes: number, before: Hold | undefined): void {
    const { topic, records } = partition
    const isStalled = before?.holder.offset === holder.offset
    this.#holds.set(partition, { partition, holder, bytes, isStalled })
    const fields = { topic, partition: partition.partition, group: holder.group, offset: Math.max(holder.offset, records.logStartOffset) }
    if (isStalled && !before.isStalled) this.#broker.runtime.log.info('retention.held', fields)
  }

  async #holdersOf(partition: Partition): Promise<Holder[]> {
    const queuesAt = await this.#broker.queues.retentionGuard.queues()
    const { image } = this.#broker.view
    const topic = image.topics.get(partition.topic)
    if (queuesAt === undefined || topic?.topicId !== partition.topicId) return [UNKNOWN_HOLDER]
    const routes = [...image.routes.values()].filter(({ source }) => source === topic.name)
    return [
      ...queueHolders(image, { topic, partition: partition.partition }, queuesAt, this.#targets),
      ...(await Promise.all(routes.map((route) => this.#routeHolder(route, partition)))),
    ]
  }

  /** A route whose position is unavailable needs all records. */
  async #routeHolder(route: StoredRoute, partition: Partition): Promise<Holder> {
    const key = `${partition.topicId} ${route.routeId}`
    const offsets = await this.#routeOffsets.getOrInsertComputed(key, () => this.#loadRouteOffsets(route, partition.topicId))
    const offset = offsets === undefined ? 0 : positionOf(route, partition, offsets.get(partition.partition)).offset
    return { kind: 'route', group: route.name, offset }
  }

  async #loadRouteOffsets({ name }: StoredRoute, topicId: string): Promise<Map<number, CommittedOffset | undefined> | undefined> {
    try {
      return await loadOffsets(this.#broker, name, topicId)
    } catch (error) {
      this.#broker.runtime.log.debug('retention.route-unknown', { route: name, error: TidemarkError.from(error).message })
      return undefined
    }
  }

  /** The space that is left before all writes stop. Undefined unless it is known to be low. */
  async #lowSpaceBytes(): Promise<number | undefined> {
    const { runtime, config } = this.#broker
    const sizes = Promise.all([runtime.files.freeBytes(config.dataDir), runtime.files.totalBytes(config.dataDir)])
    const [freeBytes, totalBytes] = await sizes.catch(() => [Number.POSITIVE_INFINITY, 0] as const)
    const leftBytes = Math.max(0, freeBytes - config.limits.diskMinFreeBytes)
    return leftBytes < totalBytes * LOW_SPACE_SHARE ? leftBytes : undefined
  }
}

function isLed({ isLeader, isRetired }: Partition): boolean {
  return isLeader && !isRetired
}

function slowestOf(holders: readonly Holder[]): Holder | undefined {
  return holders.toSorted((a, b) => a.offset - b.offset)[0]
}

function countUnresolved({ gaps, records, stableOffset }: Partition, holders: readonly Holder[]): number {
  const counts = holders.map(({ kind, queue }) => {
    if (kind !== 'dead-letters') return 0
    const { ready = 0, delayed = 0, leased = 0, dead = 0, nextOffset = 0, finishedAhead = 0 } = queue ?? {}
    const unscanned = countOffsets(gaps, Math.min(stableOffset, Math.max(nextOffset, records.logStartOffset)), stableOffset)
    return ready + delayed + leased + dead + Math.max(0, unscanned - finishedAhead)
  })
  return Math.max(0, ...counts)
}

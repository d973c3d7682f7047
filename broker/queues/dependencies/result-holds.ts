/**
 * Keeps the results of dependencies until the jobs that depend on them have finished.
 *
 * A *hold* is stored with the queue of the dependencies, and names the dependent queue. The retention of the results topic is then applied
 * as of the time at which that queue's oldest unfinished job was added. This needs no state for each job, and covers jobs that are delayed
 * or that no worker has reached. A deleted queue looks like one that no worker has started, so its deletion releases its holds.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import type {
  HoldResultsRequest,
  HoldResultsResponse,
  ReleaseHoldsRequest,
  ReleaseHoldsResponse,
} from '../../../protocol/gen/tidemark/v1/queue_coordinator.ts'
import type { JobRef } from '../../../protocol/jobs/job-ids.ts'
import { HOLD_CACHE_MS } from '../../../protocol/jobs/job-options.ts'
import { resultsTopics } from '../../../protocol/jobs/job-results.ts'
import { sleep } from '../../../protocol/retry.ts'
import type { Partition } from '../../partitions/partition.ts'
import type { Sent } from '../../records/method.ts'
import { THIS_NODE } from '../../records/router.ts'
import type { SharedId } from '../limits/shared-state.ts'
import type { QueueId } from '../state/queue-state.ts'
import type { QueueSummary } from '../coordinator/queue-summary.ts'
import { callCoordinator, TIMEOUT_MS } from '../coordinator/coordinator-client.ts'
import { type OptionDeps, oldestTimestamp, optionsQueueOf } from '../coordinator/option-services.ts'
import type { ResultHold } from '../state/option-state.ts'

const DAY_MS = 86_400_000
const HOLDS_MAX = 2000

export class ResultHolds {
  readonly #broker: OptionDeps
  #placed = { untilMs: 0, keys: new Set<string>() }

  constructor(broker: OptionDeps) {
    this.#broker = broker
  }

  /** Holds the results of the dependency's queue for the jobs of `dependent` that are added now, with a delay of up to `longestMs`. */
  async place(dependency: JobRef, dependent: Omit<QueueId, 'partition'>, longestMs: number): Promise<void> {
    const { view, time, runtime, catchUp } = this.#broker
    const { topic, group } = dependency
    await catchUp.ensureTopics([topic])
    const topicId = view.image.topics.get(topic)?.topicId
    // Round both times up, so that a queue has few holds, and they rarely change.
    const delayMs = longestMs <= 0 ? 0 : 2 ** Math.max(10, Math.ceil(Math.log2(longestMs)))
    const untilMs = (Math.ceil((time.atMost() + delayMs) / DAY_MS) + 1) * DAY_MS
    const hold = { topicId: dependent.topicId, group: dependent.group, delayMs, untilMs }
    const key = JSON.stringify([topicId, group, hold])
    if (runtime.clock.monotonic() >= this.#placed.untilMs)
      this.#placed = { untilMs: runtime.clock.monotonic() + HOLD_CACHE_MS, keys: new Set() }
    const { keys } = this.#placed
    if (topicId === undefined || keys.has(key)) return
    await this.#send({ topic, topicId, group, hold })
    keys.add(key)
  }

  /** Removes the holds of a queue that is being deleted. A job that is added after this resolves places its holds again. */
  async release({ topicId, group }: Omit<QueueId, 'partition'>): Promise<void> {
    const { router, queues, runtime } = this.#broker
    const { name: topic, metadata } = queues.coordinator.topic
    const options = { timeoutMs: TIMEOUT_MS, retryMs: router.failoverMs }
    const releases = (metadata?.partitions ?? []).map((_, shard) =>
      router.callLeader(THIS_NODE, { topic, partition: shard }, 'QueueCoordinator/ReleaseHolds', { topicId, group, shard }, options),
    )
    if ((await Promise.all(releases)).some(({ count }) => count > 0)) await sleep(2 * HOLD_CACHE_MS, runtime.timers)
  }

  /** Runs on the shard's coordinator. */
  async releaseInShard({ topicId, group, shard: number }: ReleaseHoldsRequest): Promise<ReleaseHoldsResponse> {
    const { queues, view } = this.#broker
    const shard = queues.coordinator.shards().find(({ partition }) => partition === number)
    if (shard === undefined) throw new TidemarkError('COORDINATOR_LOAD_IN_PROGRESS')
    const isOther = (hold: ResultHold): boolean => hold.topicId !== topicId || hold.group !== group
    const held = [...shard.entities.values()].filter(({ state }) => !state.options.holds.every(isOther))
    for (const { queueId } of held.map(({ state }) => state)) {
      const topic = view.image.topicNamesById.get(queueId.topicId)
      if (topic === undefined) continue
      await queues.coordinator.change(topic, queueId, ({ options }) => {
        const others = options.holds.filter(isOther)
        return { records: [{ kind: 'holds', ...queueId, value: others.length === 0 ? null : others }], respond: () => undefined }
      })
    }
    return { count: held.length }
  }

  /** The holds on a queue's results. */
  async of({ topic, topicId, group }: SharedId): Promise<readonly ResultHold[]> {
    return (await this.#send({ topic, topicId, group, hold: undefined })).holds
  }

  /** Runs on the coordinator. */
  async change({ hold, ...id }: HoldResultsRequest): Promise<HoldResultsResponse> {
    const { queues, view, catchUp } = this.#broker
    const queueId = optionsQueueOf(id)
    const isSame = (one: ResultHold): boolean => one.topicId === hold?.topicId && one.group === hold.group && one.delayMs === hold.delayMs
    const isPlaced = (holds: readonly ResultHold[]): boolean => (hold?.untilMs ?? 0) <= (holds.find(isSame)?.untilMs ?? 0)
    const holds = await queues.coordinator.change(id.topic, queueId, ({ options }) => ({ records: [], respond: () => [...options.holds] }))
    if (hold === undefined || isPlaced(holds)) return { holds }
    // The holds of deleted topics are dropped below, which needs current metadata.
    await catchUp.requireSync()
    return queues.coordinator.change(id.topic, queueId, ({ options }) => {
      const respond = () => ({ holds: [...options.holds] })
      if (isPlaced(options.holds)) return { records: [], respond }
      const { topicNamesById, restorableTopics } = view.image
      const others = options.holds.filter((one) => !isSame(one) && (topicNamesById.has(one.topicId) || restorableTopics.has(one.topicId)))
      if (others.length >= HOLDS_MAX)
        throw new TidemarkError('LIMIT_EXCEEDED', `${HOLDS_MAX} queues already depend on group ${id.group} of topic ${id.topic}`, {
          outcome: 'failed',
        })
      return { records: [{ kind: 'holds', ...queueId, value: [...others, hold] }], respond }
    })
  }

  /** The offset up to which retention may delete from the partition. `listed` has all queues, or is undefined if they are unknown. */
  async limitOf(partition: Partition, listed: () => readonly QueueSummary[] | undefined): Promise<number> {
    const { topic, records, highWatermark, config } = partition
    if (!topic.endsWith('.results') || !Number.isFinite(config.retentionMs)) return highWatermark
    const queues = listed()
    // While a coordinator or a leader is unavailable, the results are kept.
    const heldMs = queues && (await this.#heldMs(topic, queues).catch(() => undefined))
    if (heldMs === undefined) return records.logStartOffset
    return heldMs === 0 ? highWatermark : records.retentionOffset(highWatermark, 1 + heldMs / Math.max(1, config.retentionMs))
  }

  /** How much longer than its retention the results topic must keep its records. */
  async #heldMs(resultsTopic: string, listed: readonly QueueSummary[]): Promise<number> {
    const { view, time, config } = this.#broker
    let heldMs = 0
    for (const { topicId, group } of new Map(listed.map((queue) => [`${queue.topicId} ${queue.group}`, queue])).values()) {
      const topic = view.image.topicNamesById.get(topicId)
      if (topic === undefined || !resultsTopics(topic, group).includes(resultsTopic)) continue
      for (const hold of await this.of({ topic, topicId, group })) {
        const oldestMs = await oldestTimestamp(this.#broker, hold, listed, 'startOffset')
        // The margin covers the time between the check of a dependency and the timestamp of the dependent job.
        if (oldestMs <= hold.untilMs) heldMs = Math.max(heldMs, time.atMost() - oldestMs + hold.delayMs + 2 * config.retentionCheckMs)
      }
    }
    return heldMs
  }

  #send(request: HoldResultsRequest): Promise<Sent<HoldResultsResponse>> {
    return callCoordinator(this.#broker, optionsQueueOf(request), 'QueueCoordinator/HoldResults', request)
  }
}

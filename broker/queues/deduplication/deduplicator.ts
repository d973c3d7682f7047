/**
 * Serves the claims of a queue's partition leaders (`claim-table.ts`), and evicts the claims that no record can match any more.
 *
 * Eviction follows the queue's *watermark*, the timestamp of its oldest unread record, and not the clock. The result therefore does not
 * depend on how long the records have waited.
 */
import { gapsOf } from '../../../controller/metadata/archives.ts'
import { topicById } from '../../../controller/metadata/lookup.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { type FreeIdsRequest, type FreeIdsResponse } from '../../../protocol/gen/tidemark/v1/job_retries.ts'
import type { ClaimIdsRequest, ClaimIdsResponse } from '../../../protocol/gen/tidemark/v1/queue_coordinator.ts'
import { DESCRIBED_JOBS_MAX } from '../../../protocol/jobs/job-results.ts'
import { gapAt } from '../../../protocol/records/offset-gaps.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import type { Sent } from '../../records/method.ts'
import { callCoordinator } from '../coordinator/coordinator-client.ts'
import { listQueues } from '../list-queues.ts'
import { DEDUPE_ID } from '../state/queue-memory.ts'
import type { QueueId, QueueState } from '../state/queue-state.ts'
import {
  CLAIM_BYTES,
  type ClaimRecord,
  type ClaimRules,
  type ClaimTable,
  claimFrom,
  claimsIn,
  fieldsOfClaim,
  hashOfToken,
  type TableName,
} from './claim-table.ts'
import { ID_RULES, tokenOfMatch } from './id-claims.ts'
import { isRecordLost } from './lost-records.ts'
import { type OptionDeps, oldestTimestamp, optionsQueueOf } from '../coordinator/option-services.ts'

/** How far a record's timestamp may be behind those of earlier records. A producer retries for two minutes by default. */
const LATE_MS = 150_000

const EVICT_MS = 10_000
const CROWDED_EVICT_MS = 500

/** The maximum number of pages that one decision removes. */
const PAGES_MAX = 500

interface Eviction {
  /** When the last pass ended (monotonic). Infinite while one is running. */
  endedMs: number
  watermarkMs: number
}

export class Deduplicator {
  readonly #broker: OptionDeps
  readonly #evictions = new WeakMap<QueueState, Eviction>()

  constructor(broker: OptionDeps) {
    this.#broker = broker
  }

  /** Resolves once the claims are committed. */
  async claim(request: ClaimIdsRequest): Promise<ClaimIdsResponse> {
    const { topic, topicId, partition, leaderEpoch, forgetFrom, hasCustomIds = false } = request
    const claims = hasCustomIds ? request.claims : this.#onTestClock(request.claims)
    const { queues, view, catchUp } = this.#broker
    const queueId = optionsQueueOf(request)
    if (forgetFrom !== undefined)
      for (const name of ['dedupe', 'ids'] as const)
        await this.#remove(topic, queueId, name, (table) => table.forget(partition, leaderEpoch, forgetFrom))
    if (hasCustomIds) await queues.enable('custom-ids')
    await catchUp.ensurePartitions(topic, [{ partition }])
    await this.#forgetLost({ ...request, claims })
    return queues.coordinator.change(topic, queueId, (state, claimedMs) => {
      const source = topicById(view.image, topicId)
      // The records of a deposed leader may be lost, and its successor may have removed their claims already.
      if (source === undefined || (source.partitions[partition]?.leaderEpoch ?? 0) > leaderEpoch)
        throw new TidemarkError('FENCED_LEADER_EPOCH', `leader epoch ${leaderEpoch} of ${topic}-${partition} is stale`, {
          outcome: 'failed',
        })
      const [windowMs, max] = [source.config.dedupeWindowMs, this.#capacityOf(state)]
      const nearMs = (this.#evictions.get(state)?.watermarkMs ?? 0) + Math.max(windowMs, EVICT_MS)
      const idsMax = hasCustomIds ? queues.coordinator.capacity(Number.POSITIVE_INFINITY, state.options.ids.size, DEDUPE_ID) : 0
      const rules: ClaimRules = {
        windowMs: hasCustomIds ? ID_RULES.windowMs : windowMs,
        // Half of the room is kept for the partitions that are furthest behind, because no claim is evicted until those advance.
        hasRoom: (size, timestampMs) => size <= (hasCustomIds ? idsMax : timestampMs <= nearMs ? max : max / 2),
        isLost: (first) => gapAt(gapsOf(source, first.partition), first.offset) !== undefined,
      }
      const table = state.options.table(tableOf(request))
      const { records, count, duplicates } = table.claim({ partition, leaderEpoch, claims, claimedMs }, rules)
      const hashed = duplicates.map(({ timestampMs, ...first }) => {
        const token = hasCustomIds && tokenOfMatch(claims.subarray(first.index * CLAIM_BYTES), { ...first, timestampMs })
        return token === false ? first : { ...first, tokenHash: hashOfToken(token) }
      })
      return { records: records.map((record) => ({ ...queueId, ...record })), respond: () => ({ count, duplicates: hashed }) }
    })
  }

  sendFree(request: Sent<FreeIdsRequest>): Promise<Sent<FreeIdsResponse>> {
    return callCoordinator(this.#broker, optionsQueueOf(request), 'QueueCoordinator/FreeIds', request)
  }

  /** See `FreeIdsRequest`. */
  free({ topic, partition, claim, offsets, fromSlot, toSlot, lookups, ...id }: FreeIdsRequest): Promise<FreeIdsResponse> {
    const queueId = optionsQueueOf(id)
    return this.#broker.queues.coordinator.change<FreeIdsResponse>(topic, queueId, (state, nowMs) => {
      const { claims } = state.options
      if (lookups !== undefined) {
        if (lookups.length % CLAIM_BYTES !== 0) throw invalidRequest(`a claim must have ${CLAIM_BYTES} bytes`)
        const windowMs = topicById(this.#broker.view.image, id.topicId)?.config.dedupeWindowMs ?? 0
        const found = claims.lookUp(this.#onTestClock(lookups), { windowMs, isLost: () => false })
        return { records: [], respond: () => ({ offsets: [], nextSlot: 0, found }) }
      }
      if (claim === undefined && offsets.length === 0)
        return { records: [], respond: () => claims.list(partition, fromSlot, DESCRIBED_JOBS_MAX) }
      if (claim !== undefined && claim.length !== CLAIM_BYTES) throw invalidRequest(`a claim must have ${CLAIM_BYTES} bytes`)
      if (claim !== undefined && claims.size >= this.#capacityOf(state))
        throw invalidRequest(
          'cannot free the deduplication value: the queue is at queues.dedupe_ids or limits.state_memory',
          'LIMIT_EXCEEDED',
        )
      const records = claim === undefined ? claims.remove(partition, new Set(offsets), fromSlot, toSlot) : claims.waive(claim, nowMs)
      return { records: records.map((record) => ({ ...queueId, ...record })), respond: () => ({ offsets: [], nextSlot: 0 }) }
    })
  }

  tick(state: QueueState): void {
    const { runtime } = this.#broker
    const eviction = this.#evictions.get(state) ?? { endedMs: Number.NEGATIVE_INFINITY, watermarkMs: 0 }
    const isCrowded = state.options.claims.size + 1 > this.#capacityOf(state) / 2
    this.#evictions.set(state, eviction)
    if (runtime.clock.monotonic() < eviction.endedMs + (isCrowded ? CROWDED_EVICT_MS : EVICT_MS)) return
    eviction.endedMs = Number.POSITIVE_INFINITY
    void this.#evict(state, eviction, isCrowded)
      .catch((error: unknown) => runtime.log.debug('queue.unwritten', { ...state.queueId, error: TidemarkError.from(error).message }))
      .finally(() => (eviction.endedMs = runtime.clock.monotonic()))
  }

  #capacityOf({ options }: QueueState): number {
    const { queues, config } = this.#broker
    return queues.coordinator.capacity(config.queues.dedupeIds, options.claims.size, DEDUPE_ID)
  }

  /** Adds to each timestamp how far a test had advanced the clock at that time. */
  #onTestClock(claims: Buffer): Buffer {
    const { testClock } = this.#broker.queues
    if (testClock === undefined || testClock.offsetMs === 0) return claims
    const advanced = claimsIn(claims).map((claim) => {
      const { offset, timestampMs, tokenHash } = fieldsOfClaim(claim)
      return claimFrom(claim, offset, timestampMs + testClock.offsetAt(timestampMs), tokenHash)
    })
    return Buffer.concat(advanced)
  }

  /** Removes the matching claims whose records other partitions have lost. Their new leaders do that only once they serve a worker. */
  async #forgetLost(request: ClaimIdsRequest): Promise<void> {
    const source = topicById(this.#broker.view.image, request.topicId)
    if (!source?.partitions.some(({ leaderEpoch }, partition) => partition !== request.partition && leaderEpoch > 0)) return
    const queueId = optionsQueueOf(request)
    const rules = request.hasCustomIds === true ? ID_RULES : { ...ID_RULES, windowMs: source.config.dedupeWindowMs }
    const matches = await this.#broker.queues.coordinator.inspect(queueId, ({ state }) =>
      state.options.table(tableOf(request)).matches(request.claims, rules),
    )
    const doubtful = matches
      .filter(
        ({ partition, leaderEpoch }) => partition !== request.partition && leaderEpoch < (source.partitions[partition]?.leaderEpoch ?? 0),
      )
      .sort((a, b) => b.offset - a.offset)
    for (const ofEpoch of Map.groupBy(doubtful, ({ partition, leaderEpoch }) => `${partition} ${leaderEpoch}`).values())
      for (const { leaderEpoch, ...position } of ofEpoch) {
        // A log loses only its end.
        if (!(await isRecordLost(this.#broker, source, position, leaderEpoch))) break
        await this.#remove(source.name, queueId, tableOf(request), (table) =>
          table.forget(position.partition, leaderEpoch + 1, position.offset),
        )
      }
  }

  async #evict({ queueId, options }: QueueState, eviction: Eviction, isCrowded: boolean): Promise<void> {
    const broker = this.#broker
    const source = topicById(broker.view.image, queueId.topicId)
    if (source === undefined) return
    const windowMs = source.config.dedupeWindowMs
    const keptMs = windowMs + (isCrowded ? Math.min(windowMs, LATE_MS) : LATE_MS)
    // Records with old timestamps, as in an import, are behind the watermark whenever the queue has read them all.
    const claimedMs = isCrowded ? Number.POSITIVE_INFINITY : (broker.time.atLeast() ?? 0) - keptMs
    if (options.claims.evict(Number.POSITIVE_INFINITY, claimedMs, 1).length === 0) return
    eviction.watermarkMs = await oldestTimestamp(broker, queueId, await listQueues(broker, queueId, 0), 'nextOffset')
    await this.#remove(source.name, queueId, 'dedupe', (table) => table.evict(eviction.watermarkMs - keptMs, claimedMs, PAGES_MAX))
  }

  async #remove(topic: string, queueId: QueueId, name: TableName, select: (table: ClaimTable) => readonly ClaimRecord[]): Promise<void> {
    for (let count = PAGES_MAX; count === PAGES_MAX;)
      count = await this.#broker.queues.coordinator.change(topic, queueId, ({ options }) => {
        const records = select(options.table(name)).slice(0, PAGES_MAX)
        return { records: records.map((record) => ({ ...queueId, ...record })), respond: () => records.length }
      })
  }
}

function tableOf({ hasCustomIds }: ClaimIdsRequest): TableName {
  return hasCustomIds === true ? 'ids' : 'dedupe'
}

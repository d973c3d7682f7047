/**
 * The permits that one partition holds under `limits.concurrency`. Runs on the partition's coordinator, which knows when a lease ends.
 *
 * The partition's holding in the pool (`permit-pool.ts`) covers its leases at all times: a permit is committed there before it is used, and
 * is returned only after the end of its lease is committed here. Nothing in this class is stored, so a new coordinator has no usable permits.
 */
import { TidemarkError } from '../../../../protocol/errors.ts'
import type { PermitRequest, PermitResponse } from '../../../../protocol/gen/tidemark/v1/queue_coordinator.ts'
import type { RankedQueue } from '../../../../protocol/gen/tidemark/v1/queue_records.ts'
import { waitAtMost } from '../../../../protocol/retry.ts'
import type { Runtime } from '../../../../runtime/runtime.ts'
import type { Shard } from '../../../coordinator/shard.ts'
import type { WorkerResult } from '../../state/decide-round.ts'
import type { LiveQueue } from '../../coordinator/live-queue.ts'
import { leadershipProof } from '../../state/pending-acks.ts'
import { queueKey } from '../../state/queue-records.ts'
import type { QueueId, QueueRecord, QueueState } from '../../state/queue-state.ts'
import type { RoundRequest } from '../../state/round.ts'
import { sharingKey } from '../queue-ranks.ts'
import { PERMIT_POLL_MS } from './permit-pool.ts'

/** For this long after a grant, the partition reuses its permits for further jobs. Then it queues up behind the other partitions. */
const TURN_MS = 250

/** How long an exchange with the pool may delay the responses to workers. */
const EXCHANGE_WAIT_MS = 500

/** A granted permit that no round has used within this time is returned. */
const UNUSED_MS = 500

const TOKENS = 2 ** 48

export interface PermitParts {
  readonly runtime: Pick<Runtime, 'clock' | 'timers' | 'random'>
  readonly requestPermits: (queueId: QueueId, pool: RankedQueue | undefined, request: PermitRequest) => Promise<PermitResponse>
  readonly wakeLeader: (queueId: QueueId) => void
}

type QueueShard = Shard<LiveQueue, QueueRecord>

/** The permits of all partitions that a node coordinates. */
export class HeldPermits {
  readonly #parts: PermitParts
  /** By queue and pool. A partition has permits of several pools after its workers have changed `sharedLimits`. */
  readonly #byShard = new WeakMap<QueueShard, Map<string, Map<string, PartitionPermits>>>()

  constructor(parts: PermitParts) {
    this.#parts = parts
  }

  /** The permits that a round has used or may have freed. A round that requests jobs abandons those of other pools. */
  ofRound(shard: QueueShard, key: string, queueId: QueueId, { concurrency, pool, calls }: RoundRequest): PartitionPermits | undefined {
    const pools = this.#byShard.get(shard)?.get(key)
    const current = concurrency === undefined ? pools?.get(sharingKey(pool)) : this.open(shard, queueId, pool)
    if (pools !== undefined && calls.some(({ wanted }) => wanted.max > 0))
      for (const permits of pools.values()) permits.isAbandoned = permits !== current
    return current
  }

  open(shard: QueueShard, queueId: QueueId, pool: RankedQueue | undefined): PartitionPermits {
    const all = this.#byShard.get(shard) ?? new Map<string, Map<string, PartitionPermits>>()
    const pools = all.get(queueKey(queueId)) ?? new Map<string, PartitionPermits>()
    const permits = pools.get(sharingKey(pool)) ?? new PartitionPermits(this.#parts, shard, queueId)
    permits.pool = pool
    this.#byShard.set(shard, all.set(queueKey(queueId), pools.set(sharingKey(pool), permits)))
    return permits
  }

  tick(shard: QueueShard): void {
    const all = this.#byShard.get(shard)
    if (all === undefined) return
    for (const [key, pools] of all) {
      for (const [pool, permits] of pools) {
        if (permits.isIdle) pools.delete(pool)
        else permits.returnUnused(permits.isAbandoned ? 0 : (shard.entities.get(key)?.state.counts.leased ?? 0))
      }
      if (pools.size === 0) all.delete(key)
    }
  }
}

class PartitionPermits {
  /** The number of leases that the partition may have. */
  usableCount = 0
  pool: RankedQueue | undefined
  /** True if the partition's leases no longer count in this pool. */
  isAbandoned = false
  readonly #parts: PermitParts
  readonly #shard: QueueShard
  readonly #queueId: QueueId
  /** The holding in the pool, as far as it is known. */
  #held = { count: 0, token: 0 }
  #grantedMs = Number.NEGATIVE_INFINITY
  #refusedMs = Number.NEGATIVE_INFINITY
  #exchange: Promise<TidemarkError | undefined> | undefined
  /** True if a round has ended without the result of the current exchange. */
  #mustWake = false

  constructor(parts: PermitParts, shard: QueueShard, queueId: QueueId) {
    this.#parts = parts
    this.#shard = shard
    this.#queueId = queueId
  }

  get isIdle(): boolean {
    return this.#exchange === undefined && this.#held.count === 0 && !this.#isWaiting
  }

  /**
   * Returns the permits that a round has freed, and requests those that its workers still need. Resolves with `QueueStatus.permitWaitMs`.
   * Rejects with a permanent error of the pool, but only if the round has nothing else to report.
   */
  async afterRound(state: QueueState, request: RoundRequest, results: readonly WorkerResult[], nowMs: number): Promise<number | undefined> {
    const { calls, policy, concurrency: limit = 0 } = request
    const startedCount = results.reduce((sum, { leased }) => sum + leased.length, 0)
    const requestedCount = calls.reduce((sum, { wanted }) => sum + wanted.max, 0)
    const wantedCount = state.available(
      Math.min(limit, Math.min(requestedCount, policy?.startsMax ?? requestedCount) - startedCount),
      nowMs,
    ).length
    if (this.#exchange === undefined && this.#needsExchange(limit, state.counts.leased, wantedCount)) {
      const exchange = this.#start(limit, wantedCount)
      await waitAtMost(this.#parts.runtime.timers, EXCHANGE_WAIT_MS, exchange)
      const error = this.#exchange === undefined ? await exchange : undefined
      if (error?.retriable === false && startedCount === 0 && calls.every(({ settlements }) => settlements.length === 0)) throw error
    }
    if (wantedCount === 0 || this.usableCount > state.counts.leased) return undefined
    this.#mustWake = this.#exchange !== undefined
    return PERMIT_POLL_MS
  }

  /** Returns the permits whose workers have left, or whose leases have ended outside a round. */
  returnUnused(leasedCount: number): void {
    if (this.#exchange !== undefined || this.#held.count <= leasedCount || this.#since(this.#grantedMs) < UNUSED_MS) return
    // The exchange gives up the partition's place among the waiting ones.
    this.#mustWake = this.#isWaiting
    void this.#start(0, 0)
  }

  /** Takes over the holding with this token if it is unknown here, and reduces it to the leases. */
  verify(token: number): void {
    if (this.#exchange === undefined && token !== this.#held.token) void this.#start(0, 0)
  }

  get #isWaiting(): boolean {
    return this.#since(this.#refusedMs) < 2 * PERMIT_POLL_MS
  }

  #since(timeMs: number): number {
    return this.#parts.runtime.clock.monotonic() - timeMs
  }

  #needsExchange(limit: number, leasedCount: number, wantedCount: number): boolean {
    if (limit === 0) return leasedCount < this.#held.count
    if (wantedCount === 0) return leasedCount !== this.#held.count || this.#isWaiting
    const spareCount = this.usableCount - leasedCount
    // Weights divide the starts, so the pool must grant each of them.
    if ((this.pool?.weight ?? 0) > 0) return true
    return spareCount <= 0 || spareCount > wantedCount || this.#since(this.#grantedMs) >= TURN_MS
  }

  /** Starts an exchange with the pool, during which no job is leased. Resolves with its error. */
  #start(limit: number, wantedCount: number): Promise<TidemarkError | undefined> {
    this.usableCount = 0
    this.#exchange = this.#replaceHolding(limit, wantedCount)
      .catch((error: unknown) => {
        // The holding is now unknown. The next exchange recovers it, at the latest when the pool verifies it.
        this.#held = { count: 0, token: 0 }
        return TidemarkError.from(error)
      })
      .finally(() => {
        this.#exchange = undefined
        if (this.#mustWake) this.#parts.wakeLeader(this.#queueId)
        this.#mustWake = false
      })
    return this.#exchange
  }

  async #replaceHolding(limit: number, wantedCount: number): Promise<undefined> {
    const { clock, random } = this.#parts.runtime
    const { partition } = this.#queueId
    let { token } = this.#held
    for (let isTakeover = false; ; isTakeover = true) {
      // An unknown token may belong to a newer coordinator, whose leases this one does not know. In that case the write cannot commit.
      const committedCount = await this.#shard.change(queueKey(this.#queueId), ({ state }) => ({
        records: isTakeover ? leadershipProof(state) : [],
        respond: () => state.counts.leased,
        isProgress: true,
      }))
      const leasedCount = this.isAbandoned ? 0 : committedCount
      const nextToken = 1 + Math.floor(random.float() * TOKENS)
      const response = await this.#parts.requestPermits(this.#queueId, this.pool, {
        partition,
        limit,
        leasedCount,
        wantedCount,
        token,
        nextToken,
      })
      const { grantedCount } = response
      token = response.token
      if (grantedCount === undefined) continue
      this.#held = { count: leasedCount + grantedCount, token }
      const isInLine = grantedCount < wantedCount && (grantedCount === 0 || this.pool !== undefined)
      this.#refusedMs = isInLine ? clock.monotonic() : Number.NEGATIVE_INFINITY
      if (grantedCount > 0) {
        this.usableCount = this.#held.count
        this.#grantedMs = clock.monotonic()
      }
      return undefined
    }
  }
}

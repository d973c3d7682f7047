/** The partition leader's part of filters, `ordering: 'latest'` and limits: determines what applies to each round. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { JobStarts } from '../../../protocol/gen/tidemark/v1/queue_coordinator.ts'
import type { RankedQueue } from '../../../protocol/gen/tidemark/v1/queue_records.ts'
import type { Ordering } from '../../../protocol/jobs/queue-policy.ts'
import type { Clock } from '../../../runtime/runtime.ts'
import type { DecodingFilter } from '../../records/decoding-filter.ts'
import { changesQueue, type JobRequest } from './job-request.ts'
import type { PendingCall } from './pending-call.ts'
import type { QueueStatus, RoundPolicy, RoundResponse } from '../state/round.ts'
import { MIXED_ORDERING_WINDOW_MS } from '../warnings.ts'
import { sharingKey } from '../limits/queue-ranks.ts'
import { RateSlot } from '../limits/rate-slot.ts'
import type { SharedRequest, SharedResponse } from '../limits/shared-state.ts'

/** The state that all partitions of the queue share. */
export interface SharedQueue {
  readonly name: { readonly group: string; readonly topic: string }
  /** Whether the queue has no state in any partition. */
  isNew(): Promise<boolean>
  call(request: SharedRequest): Promise<SharedResponse>
  /** Requests a time slot from the pool, or else from the queue's own state. Resolves with `SharedResponse.waitMs`. */
  reserve(pool: RankedQueue | undefined, starts: JobStarts): Promise<number>
  /** False if the topic of the pool was deleted. */
  exists(pool: RankedQueue): boolean
}

export function orderingOf({ isOrdered, policy }: Pick<JobRequest, 'isOrdered' | 'policy'>): Ordering {
  return policy?.isLatest === true ? 'latest' : isOrdered ? 'key' : 'none'
}

/** Remembers the strictest value of a limit that a worker has requested recently. 0 means no limit. */
class StrictestLimit {
  readonly #stricter: (a: number, b: number) => number
  #value = 0
  #untilMs = 0

  constructor(stricter: (a: number, b: number) => number) {
    this.#stricter = stricter
  }

  at(nowMs: number): number {
    return nowMs < this.#untilMs ? this.#value : 0
  }

  record(value: number, nowMs: number): void {
    if (value === 0 || this.#stricter(value, this.at(nowMs) || value) !== value) return
    this.#value = value
    this.#untilMs = nowMs + MIXED_ORDERING_WINDOW_MS
  }
}

/** How long workers wait for the scan of a backlog to find all keys. After that, the keys that are known so far take turns. */
const TURNS_WAIT_MS = 10_000

export class LeaderPolicies {
  readonly slot: RateSlot
  /** True if the pool holds back other queues under its rate limit, because this partition has jobs. */
  hasDemand = false
  readonly #shared: SharedQueue
  readonly #createFilter: (conditions: readonly string[]) => DecodingFilter
  readonly #clock: Clock
  readonly #perKey = new StrictestLimit(Math.min)
  readonly #startIntervalMs = new StrictestLimit(Math.max)
  readonly #concurrency = new StrictestLimit(Math.min)
  readonly #keyIntervalMs = new StrictestLimit(Math.max)
  readonly #fairness = new StrictestLimit(Math.max)
  /** The pool that workers have requested recently. It is not replaced by another one before `untilMs`. */
  #sharing: { readonly pool: RankedQueue; readonly untilMs: number } | undefined
  /** True if the last worker with `sharedLimits` has requested another pool. */
  #isPoolDisputed = false
  /** The end (monotonic) of the pause that was read together with the filter. */
  #pauseEndMs: number | undefined
  /** The queue's filter, which may be empty. Undefined until it has been looked up. */
  #filter: DecodingFilter | undefined
  /** See `RoundPolicy`. */
  #scanTarget: number | undefined
  /** Since when (monotonic) the scan has not reached its target. */
  #behindSinceMs: number | undefined

  constructor(shared: SharedQueue, clock: Clock, createFilter: (conditions: readonly string[]) => DecodingFilter) {
    this.#createFilter = createFilter
    this.#shared = shared
    this.#clock = clock
    this.slot = new RateSlot(clock)
  }

  /** The queue's filter, or undefined if it has none. */
  get filter(): DecodingFilter | undefined {
    return this.#filter?.isEmpty === false ? this.#filter : undefined
  }

  /** The limit on leases across all partitions, or undefined if there is none. */
  get concurrency(): number | undefined {
    return this.#concurrency.at(this.#clock.monotonic()) || undefined
  }

  /** Where the rate and concurrency limits are counted. Undefined unless the workers have `sharedLimits`. */
  get pool(): RankedQueue | undefined {
    const sharing = this.#sharing
    return sharing !== undefined && this.#clock.monotonic() < sharing.untilMs && this.#shared.exists(sharing.pool)
      ? sharing.pool
      : undefined
  }

  get poolWarning(): string | undefined {
    if (!this.#isPoolDisputed || this.pool === undefined) return undefined
    const { group, topic } = this.#shared.name
    return `the workers of group ${group} on topic ${topic} use sharedLimits with different first queues, so the limits may be exceeded; list the same queues in all workers`
  }

  /** When the pause after a rate-limited job ends (monotonic). Undefined unless the queue is paused. */
  get pausedUntilMs(): number | undefined {
    return this.#pauseEndMs !== undefined && this.#clock.monotonic() < this.#pauseEndMs ? this.#pauseEndMs : undefined
  }

  /** Shortens the pause and the wait for the rate limit, for the test clock. */
  skip(ms: number): void {
    this.slot.skip(ms)
    if (this.#pauseEndMs !== undefined) this.#pauseEndMs -= ms
  }

  /** Discards what is cached about the queue, after a failover or a change by an operator. */
  reset(): void {
    this.#filter = undefined
    this.#pauseEndMs = undefined
    this.#scanTarget = this.#behindSinceMs = undefined
  }

  /** Records the limits of a request. Settlements count too, because a busy worker requests no jobs. */
  record({ policy, pool }: JobRequest): void {
    const nowMs = this.#clock.monotonic()
    if (pool !== undefined) {
      this.#isPoolDisputed = sharingKey(this.pool ?? pool) !== sharingKey(pool)
      if (!this.#isPoolDisputed) this.#sharing = { pool, untilMs: nowMs + MIXED_ORDERING_WINDOW_MS }
    }
    if (policy !== undefined) {
      this.#perKey.record(policy.perKey, nowMs)
      this.#concurrency.record(policy.concurrency, nowMs)
      this.#startIntervalMs.record(policy.startIntervalMs, nowMs)
      this.#keyIntervalMs.record(policy.keyIntervalMs ?? 0, nowMs)
      this.#fairness.record(Number(policy.isFair === true), nowMs)
    }
    this.slot.setInterval(this.#startIntervalMs.at(nowMs))
  }

  /** Whether the request wants jobs with another filter than the cached one. `accept` must check it even if the queue has no jobs. */
  hasOtherFilter({ wanted, policy }: JobRequest): boolean {
    return (
      policy !== undefined && wanted.max > 0 && policy.filter.length > 0 && !isSameFilter(policy.filter, this.#filter?.conditions ?? [])
    )
  }

  /** Whether `accept` has anything to do for these calls. */
  concerns(calls: readonly PendingCall[]): boolean {
    return calls.some(({ request }) => request.wanted.max > 0 && (this.#filter === undefined || request.policy !== undefined))
  }

  /** Looks up the queue's filter if necessary, and fails the calls that request jobs with a different one. Returns the other calls. */
  async accept(calls: readonly PendingCall[]): Promise<PendingCall[]> {
    const conflicts = ({ request }: PendingCall): boolean => this.hasOtherFilter(request)
    const proposed = calls.find(conflicts)?.request.policy?.filter
    if (proposed !== undefined || this.#filter === undefined) {
      const mayPropose = proposed !== undefined && this.filter === undefined && (await this.#shared.isNew())
      const { filter, pausedMs } = await this.#shared.call({ initialFilter: mayPropose ? { conditions: proposed } : undefined })
      this.#pauseEndMs = pausedMs === undefined ? undefined : this.#clock.monotonic() + pausedMs
      this.#filter = this.#createFilter(filter)
    }
    for (const call of calls) if (conflicts(call)) call.complete(this.#conflictError(call.request.policy?.filter ?? []))
    return calls.filter(({ isDone }) => !isDone)
  }

  /** The policy of a round, without its rate limit. Undefined if no request wants jobs. */
  policyOf(
    requests: readonly JobRequest[],
    isMixed: boolean,
    stableOffset: number,
    status: QueueStatus | undefined,
  ): RoundPolicy | undefined {
    const wanting = requests.filter(({ wanted }) => wanted.max > 0)
    const [first] = wanting
    if (first === undefined && !isMixed) return undefined
    for (const request of wanting) this.record(request)
    const nowMs = this.#clock.monotonic()
    const limits = { isFair: this.#fairness.at(nowMs) > 0 || undefined, keyIntervalMs: this.#keyIntervalMs.at(nowMs) || undefined }
    if (first === undefined) return { ordering: 'key', perKey: 0, ...limits }
    const agrees = !isMixed && wanting.every((request) => orderingOf(request) === orderingOf(first))
    const ordering = agrees ? orderingOf(first) : 'key'
    const perKey = this.#perKey.at(nowMs)
    const takesTurns = (ordering === 'none' && perKey > 0) || limits.isFair || limits.keyIntervalMs !== undefined || status?.takesTurns
    this.#scanTarget = ordering === 'latest' || takesTurns === true ? (this.#scanTarget ?? stableOffset) : undefined
    this.#behindSinceMs = this.#scanTarget === undefined ? undefined : (this.#behindSinceMs ?? nowMs)
    const hasWaited = ordering !== 'latest' && nowMs - (this.#behindSinceMs ?? nowMs) > TURNS_WAIT_MS
    return { ordering, perKey, ...limits, scanTarget: hasWaited ? 0 : this.#scanTarget }
  }

  get hasRate(): boolean {
    return this.#startIntervalMs.at(this.#clock.monotonic()) > 0
  }

  /** The number of jobs that the rate limit allows to lease now. Reserves a slot only if the queue has a job for it. */
  async allowedStarts(status: QueueStatus | undefined, requests: readonly JobRequest[]): Promise<number> {
    // A partition that frees a permit must not take the next slot before the partitions that are waiting for the permit.
    const yields = this.concurrency !== undefined && requests.some(changesQueue)
    if (!yields && !this.slot.isReserved && this.slot.beginsAtMs === undefined && status?.hasMore === true) {
      const { pool } = this
      this.hasDemand = pool !== undefined
      await this.slot.reserve(status.readyCount, (starts) => this.#shared.reserve(pool, starts))
    }
    return this.slot.allowedCount
  }

  /** Notifies the pool that the partition has no more jobs. If that fails, its demand expires. */
  endDemand(): void {
    this.hasDemand = false
    this.#shared.reserve(this.pool, { count: 0, intervalMs: 0 }).catch(() => {})
  }

  /** Records the result of a round. Returns false if its jobs must be released, because their time slot is long past. */
  complete(policy: RoundPolicy | undefined, { answers, nextOffset }: RoundResponse): boolean {
    if (policy === undefined) return true
    const count = answers.reduce((sum, { leased }) => sum + leased.length, 0)
    if (nextOffset >= (this.#scanTarget ?? 0)) this.#behindSinceMs = undefined
    if (count > 0 || nextOffset >= (this.#scanTarget ?? 0)) this.#scanTarget = undefined
    return policy.startsMax === undefined || this.slot.use(count)
  }

  #conflictError(requested: readonly string[]): TidemarkError {
    const { group, topic } = this.#shared.name
    const present = this.filter === undefined ? 'no filter' : `the filter ${JSON.stringify(this.filter.conditions)}`
    return new TidemarkError(
      'QUEUE_SETTINGS_CONFLICT',
      `the queue of group ${group} on topic ${topic} has ${present}, but the worker has the filter ${JSON.stringify(requested)}; use another group, or change the queue with \`tidemark queue set-filter\``,
      { outcome: 'failed' },
    )
  }
}

/** Whether two filters have the same conditions, regardless of their order and of repetitions. */
function isSameFilter(a: readonly string[], b: readonly string[]): boolean {
  return a.every((condition) => b.includes(condition)) && b.every((condition) => a.includes(condition))
}

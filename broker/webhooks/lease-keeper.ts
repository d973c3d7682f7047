/**
 * Extends the leases of the records that a webhook delivery holds.
 *
 * Leases are short and independent of the request timeout, so that the next partition leader gets the records soon after a failover. If a
 * lease cannot be extended, it is treated as lost shortly before it expires at the coordinator. That leaves time to abort the HTTP request
 * before another node sends the same record.
 */
import type { Clock, Timer, Timers } from '../../runtime/runtime.ts'
import type { ReceivedJob } from '../queues/operations/jobs.ts'
import type { Settlement } from '../queues/state/round.ts'

const LEASE_MIN_MS = 5000
const LEASE_MAX_MS = 30_000

/**
 * Timings as fractions of the lease duration. `CHECK_SHARE` is the interval between checks, and `EXTEND_SHARE` the age at which a lease is
 * extended. A lease counts as lost when only `MARGIN_SHARE` remains.
 */
const CHECK_SHARE = 1 / 20
const EXTEND_SHARE = 1 / 6
const MARGIN_SHARE = 1 / 10

/**
 * The lease duration for webhook records. It is long enough for a request in flight to survive a failover of the queue coordinator, which
 * takes about one node session timeout.
 */
export function leaseDurationMs(sessionTimeoutMs: number): number {
  return Math.min(LEASE_MAX_MS, Math.max(LEASE_MIN_MS, 2 * sessionTimeoutMs))
}

export interface LeaseKeeperParts {
  readonly clock: Clock
  readonly timers: Timers
  readonly leaseMs: number
  /** Sends lease extensions to the queue, and resolves with those that it rejected. Rejects if the result is unknown. */
  readonly extend: (partition: number, extensions: readonly Settlement[]) => Promise<readonly Settlement[]>
}

interface Lease {
  /** The earliest time (monotonic) at which the lease can expire. */
  expiresMs: number
  isExtending: boolean
  lost?: AbortController
}

export class LeaseKeeper {
  readonly #options: LeaseKeeperParts
  readonly #leases = new Map<ReceivedJob, Lease>()
  /** The timer that checks the leases. It runs only while there are leases. */
  #timer: Timer | undefined

  constructor(options: LeaseKeeperParts) {
    this.#options = options
  }

  /** Starts extending the leases of jobs that have just been received. Each lease is extended until `release` is called for its job. */
  keep(jobs: readonly ReceivedJob[]): void {
    const { clock, timers, leaseMs } = this.#options
    const nowMs = clock.monotonic()
    for (const job of jobs) this.#leases.set(job, { expiresMs: nowMs + job.leaseMs, isExtending: false })
    if (jobs.length > 0) this.#timer ??= timers.every(leaseMs * CHECK_SHARE, () => this.#check())
  }

  /** A signal that aborts when the lease is lost. Undefined if it is lost already. */
  watch(job: ReceivedJob): AbortSignal | undefined {
    const lease = this.#leases.get(job)
    if (lease === undefined || this.#isExpiring(lease)) return undefined
    lease.lost ??= new AbortController()
    return lease.lost.signal
  }

  release(job: ReceivedJob): void {
    this.#leases.delete(job)
    if (this.#leases.size > 0) return
    this.#timer?.cancel()
    this.#timer = undefined
  }

  #isExpiring({ expiresMs }: Lease): boolean {
    return expiresMs - this.#options.clock.monotonic() <= this.#options.leaseMs * MARGIN_SHARE
  }

  #check(): void {
    const { clock, leaseMs } = this.#options
    const extendBeforeMs = clock.monotonic() + leaseMs * (1 - EXTEND_SHARE)
    for (const [job, lease] of this.#leases) if (this.#isExpiring(lease)) this.#lose(job)
    const due = [...this.#leases].filter(([, { expiresMs, isExtending }]) => !isExtending && expiresMs <= extendBeforeMs)
    for (const [partition, leases] of Map.groupBy(due, ([job]) => job.partition)) void this.#extend(partition, leases)
  }

  async #extend(partition: number, leases: readonly (readonly [ReceivedJob, Lease])[]): Promise<void> {
    const { clock, leaseMs, extend } = this.#options
    const sentMs = clock.monotonic()
    for (const [, lease] of leases) lease.isExtending = true
    const outcome = { kind: 'extend', leaseMs } as const
    const extensions = leases.map(([{ record, attempt }]) => ({ offset: record.offset, attempt, outcome }))
    // Ignore errors, because the next check tries to extend the leases again.
    const refused = await extend(partition, extensions).catch(() => undefined)
    const refusedOffsets = new Set(refused?.map(({ offset }) => offset))
    for (const [job, lease] of leases) {
      lease.isExtending = false
      if (refusedOffsets.has(job.record.offset)) this.#lose(job)
      else if (refused !== undefined) lease.expiresMs = sentMs + leaseMs
    }
  }

  #lose(job: ReceivedJob): void {
    this.#leases.get(job)?.lost?.abort(new Error('aborted, because the lease on the record could not be extended'))
    this.release(job)
  }
}

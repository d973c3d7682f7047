/** The partition leader's part of advance leases (`../state/advance-lease.ts`): requests them, uses them and reports on them. */
import type { AdvanceLeaseCall, AdvanceLeaseReport } from '../../../protocol/gen/tidemark/v1/queue_coordinator.ts'
import type { QueueAdvanceLease } from '../../../protocol/gen/tidemark/v1/queue_records.ts'
import type { Clock, Timer, Timers } from '../../../runtime/runtime.ts'
import type { ScannedJob, ScannedRange } from '../state/intake.ts'
import type { DecidedLease, RoundResponse } from '../state/round.ts'
import { changesQueue } from './job-request.ts'
import type { PendingCall } from './pending-call.ts'

/**
 * How long after requesting an advance lease the leader may use it. An unused lease costs a write, so it is requested only while
 * acknowledgements follow each other within this time.
 */
export const ADVANCE_LEASE_MS = 100

interface HeldLease {
  readonly lease: QueueAdvanceLease
  readonly poll: PendingCall
  /** When the lease was requested (monotonic). */
  readonly sentMs: number
}

export class AdvanceDelivery {
  /** The report on the last requested lease, until the coordinator has applied it. */
  report: AdvanceLeaseReport | undefined
  readonly #clock: Clock
  readonly #timers: Timers
  readonly #onReportDue: () => void
  #requested: HeldLease | undefined
  #usable: HeldLease | undefined
  /** Runs from the end of the round that requested a lease until the start of the one that reports on it. */
  #timer: Timer | undefined
  #acknowledgedMs = Number.NEGATIVE_INFINITY

  constructor({ clock, timers }: { readonly clock: Clock; readonly timers: Timers }, onReportDue: () => void) {
    this.#clock = clock
    this.#timers = timers
    this.#onReportDue = onReportDue
  }

  get isOpen(): boolean {
    return this.#timer !== undefined
  }

  /** Ends the previous lease, and requests one on `offset` for the oldest of the `waiting` long polls. */
  beginRound(id: number, offset: number, calls: readonly PendingCall[], waiting: readonly PendingCall[]): AdvanceLeaseCall {
    this.drop()
    const { report } = this
    if (!calls.some(({ request }) => request.settlements[0]?.outcome.kind === 'done')) return { report }
    const sentMs = this.#clock.monotonic()
    const isFrequent = sentMs - this.#acknowledgedMs < ADVANCE_LEASE_MS
    this.#acknowledgedMs = sentMs
    const poll = waiting.find(({ isDone, request }) => !isDone && request.wanted.max > 0 && !changesQueue(request))
    if (!isFrequent || poll === undefined || poll.atMs <= sentMs) return { report }
    const { worker, wanted, policy, isOrdered } = poll.request
    // Only with `reportsStart` is an expiry excused, so that a job which a failover has left undelivered keeps its attempts.
    if (wanted.reportsStart !== true || policy !== undefined || isOrdered) return { report }
    const lease = { id, offset, worker, leaseMs: wanted.leaseMs, attemptsMax: wanted.attemptsMax, isVoid: false }
    this.#requested = { lease, poll, sentMs }
    return { report, wanted: lease }
  }

  /** Call with every response. If an earlier one was lost, it can show that the lease of that round was granted. */
  endRound({ advanceLeaseId, isDeferred }: RoundResponse): void {
    const requested = this.#requested
    if (advanceLeaseId !== this.report?.id) this.report = undefined
    if (requested === undefined || advanceLeaseId !== requested.lease.id) return
    this.#requested = undefined
    this.report = { id: advanceLeaseId, isUnused: true }
    if (isDeferred !== true) this.#usable = requested
    this.#timer = this.#timers.after(ADVANCE_LEASE_MS, () => this.end())
  }

  /** Uses the lease if the scan has found exactly its job, and its poll is among the authorized `calls`. */
  take({ jobs }: ScannedRange, calls: readonly PendingCall[]): (HeldLease & { readonly leased: DecidedLease }) | undefined {
    const held = this.#usable
    if (held === undefined || held.poll.isDone || jobs.length !== 1 || !calls.includes(held.poll)) return undefined
    const { id, offset, leaseMs, attemptsMax } = held.lease
    const report = reportOn(id, offset, jobs[0])
    if (report.token === undefined || this.#clock.monotonic() - held.sentMs >= ADVANCE_LEASE_MS) return undefined
    this.#usable = undefined
    this.report = report
    return { ...held, leased: { offset, attempt: 1, leaseMs, isSuspect: false, isLast: attemptsMax === 1 } }
  }

  /** Ends an unused lease whose poll has ended. */
  review(): void {
    if (this.#usable?.poll.isDone === true) this.end()
  }

  /** Ends the lease, and has it reported at once. */
  end(): void {
    if (!this.isOpen) return
    this.drop()
    this.#onReportDue()
  }

  /** Ends the lease. The next round reports on it. */
  drop(): void {
    this.#timer?.cancel()
    this.#timer = this.#usable = undefined
  }
}

/** Reports the job as delivered if an advance lease can apply to it: it has no options other than an id. */
export function reportOn(id: number, offset: number, job: ScannedJob | undefined): AdvanceLeaseReport {
  const { token = '', expiresMs = 0, hasDependencies = false, claim, problem } = job?.options ?? {}
  const isPlain = job?.offset === offset && expiresMs === 0 && !hasDependencies && claim === undefined && problem === undefined
  return { id, isUnused: false, token: isPlain ? token : undefined }
}

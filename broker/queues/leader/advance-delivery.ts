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

/** The number of offsets that are leased to a node's AMQP and STOMP consumers, whose acknowledgements need no round of their own. */
const RANGE_OFFSETS = 256

interface HeldLease {
  readonly lease: QueueAdvanceLease
  /** Undefined if the lease is for the next poll of its worker. */
  readonly poll: PendingCall | undefined
  /** When the lease was requested (monotonic). */
  readonly sentMs: number
}

interface UsedLease {
  readonly poll: PendingCall
  readonly sentMs: number
  readonly leased: readonly DecidedLease[]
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

  /** Ends the previous lease, and requests one on `offset`, for the worker of the oldest of the `waiting` long polls if there is one. */
  beginRound(id: number, offset: number, calls: readonly PendingCall[], waiting: readonly PendingCall[]): AdvanceLeaseCall {
    const previous = this.#usable?.lease
    this.drop()
    const { report } = this
    if (!calls.some(({ request }) => request.settlements[0]?.outcome.kind === 'done')) return { report }
    const sentMs = this.#clock.monotonic()
    const isFrequent = sentMs - this.#acknowledgedMs < ADVANCE_LEASE_MS
    this.#acknowledgedMs = sentMs
    const wanted = isFrequent ? (leaseForPoll(id, offset, waiting, sentMs) ?? renewalOf(previous, id, offset, waiting)) : undefined
    if (wanted === undefined) return { report }
    this.#requested = { ...wanted, sentMs }
    return { report, wanted: wanted.lease }
  }

  /** Call with every response. If an earlier one was lost, it can show that the lease of that round was granted. */
  endRound({ advanceLeaseId, advanceLeaseEnd, isDeferred }: RoundResponse): void {
    const requested = this.#requested
    if (advanceLeaseId !== this.report?.id) this.report = undefined
    if (requested === undefined || advanceLeaseId !== requested.lease.id) return
    this.#requested = undefined
    this.report = { id: advanceLeaseId, isUnused: true, offsets: [] }
    if (isDeferred !== true) this.#usable = { ...requested, lease: { ...requested.lease, endOffset: advanceLeaseEnd } }
    this.#timer = this.#timers.after(ADVANCE_LEASE_MS, () => this.end())
  }

  /**
   * Uses the lease for the scanned jobs, if its worker's poll is among the authorized `calls`. If others are waiting too, only a round can
   * divide several jobs among them.
   */
  take({ jobs, filtered = [] }: ScannedRange, calls: readonly PendingCall[]): UsedLease | undefined {
    const held = this.#usable
    if (held === undefined || this.#clock.monotonic() - held.sentMs >= ADVANCE_LEASE_MS) return undefined
    const { id, offset, endOffset, worker, leaseMs, attemptsMax } = held.lease
    const poll = held.poll ?? calls.find((call) => isPoll(call) && call.request.worker === worker)
    const isShared = endOffset === undefined ? jobs.length !== 1 : calls.length > 1 || filtered.length > 0
    if (poll === undefined || poll.isDone || !calls.includes(poll) || isShared) return undefined
    const report = reportOn(id, offset, endOffset, jobs.slice(0, poll.request.wanted.max))
    const offsets = report.token === undefined ? report.offsets : [offset]
    if (offsets.length === 0) return undefined
    if (endOffset === undefined) this.#usable = undefined
    this.report = { ...report, offsets: [...(this.report?.offsets ?? []), ...report.offsets], isExact: true }
    const lease = { attempt: 1, leaseMs, isSuspect: false, isLast: attemptsMax === 1, isAhead: endOffset !== undefined || undefined }
    return { poll, sentMs: held.sentMs, leased: offsets.map((at) => ({ offset: at, ...lease })) }
  }

  /** Ends an unused lease whose poll has ended. */
  review(): void {
    if (this.#usable?.poll?.isDone === true) this.end()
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

type WantedLease = Omit<HeldLease, 'sentMs'>

function leaseForPoll(id: number, offset: number, waiting: readonly PendingCall[], nowMs: number): WantedLease | undefined {
  const poll = waiting.find(isPoll)
  // A node sends its consumers' acknowledgements with a request for messages, and polls as soon as that has returned none.
  const call = poll ?? waiting.find(({ isDone, servesConsumers }) => !isDone && servesConsumers)
  if (call === undefined || call.atMs <= nowMs) return undefined
  const { worker, wanted, policy, isOrdered } = call.request
  // Only with `reportsStart` is an expiry excused, so that a job which a failover has left undelivered keeps its attempts.
  const isAllowed = call.servesConsumers ? wanted.reserve !== undefined : wanted.reportsStart === true
  if (!isAllowed || policy !== undefined || isOrdered) return undefined
  const isAlone = waiting.every(({ request }) => request.worker === worker || request.wanted.max === 0)
  const endOffset = call.servesConsumers && isAlone ? offset + RANGE_OFFSETS : undefined
  const lease = { id, offset, endOffset, worker, leaseMs: wanted.leaseMs, attemptsMax: wanted.attemptsMax, isVoid: false }
  return { lease, poll: endOffset === undefined ? poll : undefined }
}

/** Continues the range of a node that has no poll at the moment, because its consumers are busy. */
function renewalOf(
  lease: QueueAdvanceLease | undefined,
  id: number,
  offset: number,
  waiting: readonly PendingCall[],
): WantedLease | undefined {
  if (lease?.endOffset === undefined || waiting.length === 0) return undefined
  const onlySettles = waiting.every(({ request }) => request.worker === lease.worker && request.retirement === undefined)
  return onlySettles ? { lease: { ...lease, id, offset, endOffset: offset + RANGE_OFFSETS }, poll: undefined } : undefined
}

function isPoll({ isDone, request }: PendingCall): boolean {
  return !isDone && request.wanted.max > 0 && !changesQueue(request)
}

/**
 * Reports those of the scanned jobs as delivered to which an advance lease can apply. A range ends before the first job with options. The
 * job of a single offset may have an id.
 */
export function reportOn(id: number, offset: number, endOffset: number | undefined, jobs: readonly ScannedJob[]): AdvanceLeaseReport {
  if (endOffset !== undefined) {
    const count = jobs.findIndex((job) => job.offset >= endOffset || job.options !== undefined)
    return { id, isUnused: false, offsets: (count < 0 ? jobs : jobs.slice(0, count)).map((job) => job.offset) }
  }
  const [job] = jobs
  const { token = '', expiresMs = 0, hasDependencies = false, claim, problem, priority } = job?.options ?? {}
  const isPlain = job?.offset === offset && expiresMs === 0 && !hasDependencies && (claim ?? problem ?? priority) === undefined
  return { id, isUnused: false, token: isPlain ? token : undefined, offsets: [] }
}

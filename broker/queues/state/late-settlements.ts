/**
 * `jobs.late.settlement`: a ready job keeps the id of its last lease holder until it is leased again. A settlement from that worker first
 * restores the lease, and is then applied like any other. Pure.
 */
import { withRestoredLease } from './attempts.ts'
import { keySelector } from '../limits/key-turns.ts'
import type { Draft } from './draft.ts'
import type { LeaseContext } from './lease-jobs.ts'
import type { Job, QueueState } from './queue-state.ts'
import type { Settlement } from './round.ts'

/** The late settlements of one round. */
export class LateSettlements {
  readonly #state: QueueState
  readonly #draft: Draft
  readonly #context: LeaseContext
  readonly #isWithinKeyLimit: ((key: number) => boolean) | undefined
  /** The number of restored leases that outlast the round, and that the state before the round does not count. */
  #addedCount = 0

  constructor(state: QueueState, draft: Draft, context: LeaseContext) {
    this.#state = state
    this.#draft = draft
    this.#context = context
    this.#isWithinKeyLimit = state.isOrderedByKey ? undefined : keySelector((key) => state.freeLeasesOf(key))
  }

  /** The lease limit for the rest of the round. The counts per key include a restored lease only from the next round on. */
  get leasesMax(): number {
    return this.#addedCount > 0 && this.#isWithinKeyLimit !== undefined ? 0 : this.#context.leasesMax - this.#addedCount
  }

  /** Restores the lease that the settlement refers to, if it was the job's newest one and the limits allow it. */
  restoreLease(worker: string, { offset, attempt, outcome: { kind } }: Settlement): void {
    const draft = this.#draft
    const job = draft.job(offset)
    if (job?.state !== 'ready' || job.worker !== worker || (attempt !== 0 && job.attempts !== attempt) || kind === 'progress') return
    if ((kind === 'extend' || kind === 'done-in-transaction') && !this.#reserve(offset, job)) return
    // The end of the lease has already been counted as this attempt's failure.
    if (kind === 'retry' || kind === 'reject') draft.totals.failed--
    draft.set(offset, withRestoredLease(job, this.#context.nowMs))
    draft.hasSkippedJobs = true
  }

  #reserve(offset: number, { key }: Job): boolean {
    const state = this.#state
    if (state.job(offset)?.state === 'leased') return true
    // Under a concurrency limit, the job's permit may belong to another partition by now.
    if (this.#draft.progress.hasConcurrencyLimit === true || state.counts.leased + this.#addedCount >= this.#context.leasesMax) return false
    const isAllowed = this.#isWithinKeyLimit?.(key) ?? (key === 0 || state.offsetsOfKey(key)[0] === offset)
    if (isAllowed) this.#addedCount++
    return isAllowed
  }
}

/**
 * Delays the requests that must know whether a job is running, until the partition leader has reported on its advance lease, and the nodes
 * on their reservations.
 */
import type { QueueAdvanceLease } from '../../../protocol/gen/tidemark/v1/queue_records.ts'
import { sleep } from '../../../protocol/retry.ts'
import type { Runtime } from '../../../runtime/runtime.ts'
import { RESERVATION_MS } from '../exchange-workers.ts'
import { ADVANCE_LEASE_MS } from '../leader/advance-delivery.ts'
import { openAdvanceLease } from '../state/advance-lease.ts'
import type { QueueId } from '../state/queue-state.ts'
import type { LiveQueue } from './live-queue.ts'

/** After this time, a leader that has not reported can no longer use its lease, and its jobs count as waiting. So do reserved ones. */
const RECALL_MS = 10 * ADVANCE_LEASE_MS
const POLL_MS = 5

export interface ReportsParts {
  readonly runtime: Pick<Runtime, 'clock' | 'timers'>
  /** Makes the partition leader report on the queue's advance lease. The request may be lost. */
  readonly requestReport: (queueId: QueueId) => void
}

export class Reports {
  readonly #parts: ReportsParts
  readonly #recalls = new Map<LiveQueue, Promise<void>>()
  readonly #timedOut = new WeakSet<QueueAdvanceLease>()

  constructor(parts: ReportsParts) {
    this.#parts = parts
  }

  /** While this is true, the queue must not get another advance lease. */
  isRecalling(queue: LiveQueue): boolean {
    return this.#recalls.has(queue)
  }

  /** The pause after a recall spares a client that alternates such requests with others from waiting each time. */
  allowsReservation(queue: LiveQueue): boolean {
    return !this.isRecalling(queue) && this.#parts.runtime.clock.monotonic() - queue.recalledAtMs >= RESERVATION_MS
  }

  /** Calls `proceed` when no report is due: synchronously, if none is due now. */
  after<Result>(queue: LiveQueue | undefined, proceed: () => Promise<Result>): Promise<Result> {
    return this.recall(queue)?.then(() => this.after(queue, proceed)) ?? proceed()
  }

  /** Resolves when the current advance lease and reservations have ended. Returns undefined if there is nothing to wait for. */
  recall(queue: LiveQueue | undefined): Promise<void> | undefined {
    if (queue === undefined || queue.watch.isClosed) return undefined
    const lease = openAdvanceLease(queue.state.progress)
    const isTimedOut = lease !== undefined && this.#timedOut.has(lease)
    if (isTimedOut) this.#parts.requestReport(queue.state.queueId)
    const awaited = isTimedOut ? undefined : lease
    if (awaited === undefined && !this.#hasReservation(queue)) return undefined
    const recall = this.#recalls.get(queue) ?? this.#wait(queue, awaited).finally(() => this.#recalls.delete(queue))
    this.#recalls.set(queue, recall)
    return recall
  }

  /** A node reports on its reservation without being asked. */
  #hasReservation(queue: LiveQueue): boolean {
    if (queue.state.reservedCount === 0) return false
    const nowMs = this.#parts.runtime.clock.monotonic()
    queue.reservedAtMs ??= nowMs
    return nowMs - queue.reservedAtMs < RECALL_MS
  }

  async #wait(queue: LiveQueue, lease: QueueAdvanceLease | undefined): Promise<void> {
    const { state, watch } = queue
    const { clock, timers } = this.#parts.runtime
    const untilMs = clock.monotonic() + RECALL_MS
    const hasLease = (): boolean => lease !== undefined && openAdvanceLease(state.progress) === lease && clock.monotonic() < untilMs
    if (lease !== undefined) this.#parts.requestReport(state.queueId)
    while ((hasLease() || this.#hasReservation(queue)) && !watch.isClosed) await sleep(POLL_MS, timers)
    if (lease !== undefined) this.#timedOut.add(lease)
    queue.recalledAtMs = clock.monotonic()
  }
}

/** Delays the requests that must know whether a job is running, until the partition leader has reported on its advance lease. */
import type { QueueAdvanceLease } from '../../../protocol/gen/tidemark/v1/queue_records.ts'
import { sleep } from '../../../protocol/retry.ts'
import type { Runtime } from '../../../runtime/runtime.ts'
import { ADVANCE_LEASE_MS } from '../leader/advance-delivery.ts'
import { openAdvanceLease } from '../state/advance-lease.ts'
import type { QueueId } from '../state/queue-state.ts'
import type { LiveQueue } from './live-queue.ts'

/** After this time, a leader that has not reported can no longer use its lease, and the job counts as waiting. */
const RECALL_MS = 10 * ADVANCE_LEASE_MS
const POLL_MS = 5

export interface RecallParts {
  readonly runtime: Pick<Runtime, 'clock' | 'timers'>
  /** Makes the partition leader report on the queue's advance lease. The request may be lost. */
  readonly requestReport: (queueId: QueueId) => void
}

export class AdvanceRecall {
  readonly #parts: RecallParts
  readonly #recalls = new Map<LiveQueue, Promise<void>>()
  readonly #timedOut = new WeakSet<QueueAdvanceLease>()

  constructor(parts: RecallParts) {
    this.#parts = parts
  }

  /** While this is true, the queue must not get another advance lease. */
  isRecalling(queue: LiveQueue): boolean {
    return this.#recalls.has(queue)
  }

  /** Calls `proceed` when the queue has no usable advance lease: synchronously, if it has none now. */
  after<Result>(queue: LiveQueue | undefined, proceed: () => Promise<Result>): Promise<Result> {
    return this.recall(queue)?.then(() => this.after(queue, proceed)) ?? proceed()
  }

  /** Resolves when the current advance lease has ended. Returns undefined if there is nothing to wait for. */
  recall(queue: LiveQueue | undefined): Promise<void> | undefined {
    const lease = openAdvanceLease(queue?.state.progress)
    if (queue === undefined || lease === undefined || queue.watch.isClosed) return undefined
    if (this.#timedOut.has(lease)) {
      this.#parts.requestReport(queue.state.queueId)
      return undefined
    }
    const recall = this.#recalls.get(queue) ?? this.#wait(queue, lease).finally(() => this.#recalls.delete(queue))
    this.#recalls.set(queue, recall)
    return recall
  }

  async #wait({ state, watch }: LiveQueue, lease: QueueAdvanceLease): Promise<void> {
    const { clock, timers } = this.#parts.runtime
    const untilMs = clock.monotonic() + RECALL_MS
    this.#parts.requestReport(state.queueId)
    while (openAdvanceLease(state.progress) === lease && !watch.isClosed && clock.monotonic() < untilMs) await sleep(POLL_MS, timers)
    this.#timedOut.add(lease)
  }
}

/**
 * Removes the records of aborted sends from their batches, unless they may have been written.
 *
 * An abort only determines the outcome. The batches are rebuilt before the sender's next drain, so that many aborts share that work. A batch
 * that is in flight at the abort is rebuilt if the leader refuses it.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { Accumulator } from './accumulator.ts'
import type { ProducerBatch } from './partition-queue.ts'
import type { AbortableSend } from './send-group.ts'

export class Withdrawals {
  readonly #accumulator: Accumulator
  readonly #requestDrain: () => void
  /** The batches of each aborted send that may still have records to remove. */
  readonly #aborted = new Set<ReadonlySet<ProducerBatch>>()
  #isDrainRequested = false

  constructor(accumulator: Accumulator, requestDrain: () => void) {
    this.#accumulator = accumulator
    this.#requestDrain = requestDrain
  }

  /** Creates the state of a send that has a signal. */
  track(): AbortableSend<ProducerBatch> {
    const batches = new Set<ProducerBatch>()
    return { batches, isAborted: false, hasDelayedRequest: false, withdraw: () => this.#withdraw(batches) }
  }

  /** Must be called before batches are sent. */
  apply(): void {
    if (this.#aborted.size === 0) return
    this.#isDrainRequested = false
    const accumulator = this.#accumulator
    for (const batches of this.#aborted) {
      for (const batch of [...batches]) {
        if (batch.isSettled || !this.#canRebuild(batch)) continue
        const queue = accumulator.queueAt(batch.topic, batch.partition)
        accumulator.fail(queue, queue.removeAborted(batch), new TidemarkError('CANCELLED'))
        if (queue.isIdle) accumulator.busy.delete(queue)
      }
      if (batches.values().every(({ isSettled, mayBeWritten }) => isSettled || mayBeWritten)) this.#aborted.delete(batches)
    }
  }

  #withdraw(batches: ReadonlySet<ProducerBatch>): boolean {
    this.#aborted.add(batches)
    if (!this.#isDrainRequested) this.#requestDrain()
    this.#isDrainRequested = true
    return batches.values().every((batch) => batch.isSettled || this.#canRebuild(batch))
  }

  /** Rebuilding renumbers the later batches too, so none of them may have reached the leader with its present sequence numbers. */
  #canRebuild(batch: ProducerBatch): boolean {
    if (batch.attemptCount === 0) return true
    const { inFlight, waiting } = this.#accumulator.queueAt(batch.topic, batch.partition)
    return (
      inFlight.every(({ order }) => order < batch.order) && waiting.every(({ order, mayBeWritten }) => order < batch.order || !mayBeWritten)
    )
  }
}

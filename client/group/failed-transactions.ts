/**
 * Warns when `tx.ack` moves a committed offset past the message of a failed transaction. The acknowledgement is not refused, because the
 * application may have handled that message in another way.
 */
import type { PartitionState } from './partition-state.ts'
import type { GroupWarnings } from './warnings.ts'

export class FailedTransactions {
  readonly #warnings: GroupWarnings
  /** The offset after each partition's first message whose transaction may have failed. */
  readonly #failedOffsets = new WeakMap<PartitionState, number>()

  constructor(warnings: GroupWarnings) {
    this.#warnings = warnings
  }

  /** Handles a transaction that failed before its acknowledgements were known. It may concern the current message of any partition. */
  onEarlyFailure(partitions: Iterable<PartitionState>): void {
    for (const assigned of partitions) {
      const { first, low } = assigned.watermark
      this.#mark(assigned, first?.state === 'inFlight' ? first.nextOffset : low)
    }
  }

  /** Call it before the committed offset is updated. `nextOffset` follows the first message that the transaction has acknowledged. */
  onEnd(assigned: PartitionState, nextOffset: number, isCommitted: boolean): void {
    if (isCommitted) {
      if (this.#failedOffset(assigned) < nextOffset) this.#warnings.skipped(assigned, settledOffset(assigned))
    } else if (assigned.committed > nextOffset) this.#warnings.skipped(assigned, nextOffset - 1)
    else this.#mark(assigned, nextOffset)
  }

  #mark(assigned: PartitionState, nextOffset: number): void {
    if (nextOffset > settledOffset(assigned)) this.#failedOffsets.set(assigned, Math.min(nextOffset, this.#failedOffset(assigned)))
  }

  /** Infinite if there is no failed message, or if it has been committed since. */
  #failedOffset(assigned: PartitionState): number {
    const offset = this.#failedOffsets.get(assigned) ?? -1
    return offset > settledOffset(assigned) ? offset : Number.POSITIVE_INFINITY
  }
}

function settledOffset({ committed, manualLimit }: PartitionState): number {
  return Math.max(committed, manualLimit)
}

/**
 * Refuses a `tx.ack` that would move a committed offset past the message of a failed transaction.
 *
 * A failed message is resolved when a transaction acknowledges it, or when the application skips it with a commit or a seek.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { untilAborted } from '../../protocol/retry.ts'
import type { PartitionState, Work } from './partition-state.ts'
import type { GroupWarnings } from './warnings.ts'

/** A loop that has ignored this many failures in one partition will never recover, so its consumer fails. */
const FAILED_MAX = 10_000

/** The messages and batches of one member that a transaction acknowledges. */
type Acknowledged = ReadonlySet<Work>

export class FailedTransactions {
  readonly #warnings: GroupWarnings
  readonly #fail: (error: TidemarkError) => void
  /** The failed messages of each partition. Each is resolved as soon as one of its listed messages is. */
  readonly #failed = new WeakMap<PartitionState, Map<Work, readonly Work[]>>()
  /** For each partition, resolves when all transactions that have started to commit have ended. */
  readonly #committing = new WeakMap<PartitionState, Promise<unknown>>()

  constructor(warnings: GroupWarnings, fail: (error: TidemarkError) => void) {
    this.#warnings = warnings
    this.#fail = fail
  }

  /**
   * Handles a transaction that failed before it started to commit, so that `acknowledged` may be incomplete. If it is empty, the messages
   * in flight count as failed. The last message of every other partition is suspected, until the application retries any of these messages.
   */
  onEarlyFailure(acknowledged: readonly Work[], partitions: Iterable<PartitionState>): void {
    const latest = [...partitions].flatMap(({ lastDelivered }) => lastDelivered ?? []).filter((work) => !isSettled(work))
    const failed = acknowledged.length > 0 ? acknowledged : latest.filter(({ state }) => state === 'inFlight')
    const suspects = [...failed.filter((work) => !isSettled(work)), ...latest]
    for (const work of latest) if (!this.#isFailed(work)) this.#mark(work, suspects)
    this.onFailure(failed)
  }

  onFailure(acknowledged: Iterable<Work>): void {
    for (const work of acknowledged) {
      // The application has acknowledged a later message before this transaction started to commit.
      if (work.assigned.committed > work.nextOffset) this.#warnings.skipped(work.assigned, work.nextOffset - 1)
      else if (!isSettled(work)) this.#mark(work, [work])
    }
  }

  /**
   * Waits for the earlier transactions of the same partitions, because they may still fail. Then rejects if this transaction would skip a
   * message. `ended` must resolve after this transaction's result has been recorded.
   */
  async admit(acknowledged: Acknowledged, ended: Promise<void>, signal: AbortSignal): Promise<void> {
    const byPartition = Map.groupBy(acknowledged, ({ assigned }) => assigned)
    const earlier = Promise.all(byPartition.keys().map(async (assigned) => this.#committing.get(assigned)))
    const all = earlier.then(() => ended)
    for (const assigned of byPartition.keys()) this.#committing.set(assigned, all)
    await untilAborted(earlier, signal)
    for (const [assigned, works] of byPartition) {
      const endOffset = works.reduce((max, { nextOffset }) => Math.max(max, nextOffset), 0)
      const failed = this.#failed.get(assigned)
      for (const [work, resolvers] of failed ?? []) {
        if (resolvers.some(isSettled)) failed?.delete(work)
        else if (work.nextOffset < endOffset && !resolvers.some((one) => acknowledged.has(one))) throw skipError(work)
      }
    }
  }

  #isFailed(work: Work): boolean {
    return this.#failed.get(work.assigned)?.get(work)?.some(isSettled) === false
  }

  #mark(work: Work, resolvers: readonly Work[]): void {
    const failed = this.#failed.getOrInsertComputed(work.assigned, () => new Map()).set(work, resolvers)
    if (failed.size <= FAILED_MAX) return
    for (const one of failed.keys()) if (!this.#isFailed(one)) failed.delete(one)
    const [first] = failed.keys()
    if (first !== undefined && failed.size > FAILED_MAX) this.#fail(skipError(first))
  }
}

function isSettled(work: Work): boolean {
  const { assigned, nextOffset } = work
  return nextOffset <= Math.max(assigned.committed, assigned.manualLimit) || assigned.hasSeekedSince(work)
}

function skipError({ assigned: { topic, partition }, nextOffset }: Work): TidemarkError {
  const problem = `tx.ack would skip ${topic}-${partition} at offset ${nextOffset - 1}, which is unacknowledged after a failed transaction`
  return new TidemarkError('USAGE', `${problem}; retry that message with tx.ack, or skip it with message.commit()`, { outcome: 'failed' })
}

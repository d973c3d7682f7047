/** Adds the messages that the application passes to `tx.ack` to a transaction, unless that would skip a failed message. */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { Commits } from './commits.ts'
import type { FailedTransactions } from './failed-transactions.ts'
import { OffsetEnlistment } from './offset-enlistment.ts'
import type { Work } from './partition-state.ts'

export class AckEnlistment extends OffsetEnlistment {
  readonly #failures: FailedTransactions
  readonly #acknowledged = new Set<Work>()
  readonly #ended = Promise.withResolvers<void>()

  constructor(group: string, commits: Commits, failures: FailedTransactions) {
    super(group, commits)
    this.#failures = failures
  }

  acknowledge(work: Work): void {
    this.#acknowledged.add(work)
    this.add(work.assigned, work.nextOffset, work.leaderEpoch)
  }

  admit(signal: AbortSignal): Promise<void> {
    return this.#failures.admit(this.#acknowledged, this.#ended.promise, signal)
  }

  override ended(error: TidemarkError | undefined): void {
    if (error !== undefined) this.#failures.onFailure(this.#acknowledged)
    super.ended(error)
    this.#ended.resolve()
  }
}

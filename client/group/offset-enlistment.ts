/** Adds the offsets of one group member to a transaction. */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { ParticipantSet } from '../../protocol/gen/tidemark/v1/transactions.ts'
import type { Enlistment, TransactionIdentity } from '../transactions/enlistment.ts'
import type { Commits, OffsetCommit, StagedOffset } from './commits.ts'
import type { PartitionState } from './partition-state.ts'

export class OffsetEnlistment implements Enlistment {
  readonly participant: ParticipantSet
  /** The coordinator's results for the latest attempt. */
  results: readonly StagedOffset[] = []
  readonly #commits: Commits
  readonly #requireStable: boolean
  readonly #offsets = new Map<PartitionState, OffsetCommit>()

  /** With `requireStable`, staging waits for other transactions with these partitions, so that the `results` include their outcome. */
  constructor(group: string, commits: Commits, requireStable = false) {
    this.participant = { group, topic: '', topicId: '', partitions: [], delayedBatches: [], runs: [] }
    this.#commits = commits
    this.#requireStable = requireStable
  }

  /** Adds an offset, unless the partition has a higher one. The partition is not released before the transaction ends. */
  add(assigned: PartitionState, offset: number, leaderEpoch: number, metadata = ''): void {
    const present = this.#offsets.get(assigned)
    if (present === undefined) assigned.onWorkStart()
    if (present === undefined || offset > present.offset) this.#offsets.set(assigned, { offset, leaderEpoch, metadata, mayGoBack: false })
  }

  async stage({ producerId, epoch }: TransactionIdentity, signal: AbortSignal): Promise<void> {
    this.results = await this.#commits.stage(this.#offsets, { producerId, epoch, requireStable: this.#requireStable }, signal)
    for (const { error } of this.results) if (error !== undefined) throw error
  }

  ended(error: TidemarkError | undefined): void {
    for (const [assigned, { offset }] of this.#offsets) {
      if (error === undefined) assigned.onTransactionCommit(offset)
      assigned.onWorkEnd()
    }
  }
}

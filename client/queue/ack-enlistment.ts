/** The acknowledgements that one worker adds to a transaction. */
import type { TidemarkError } from '../../protocol/errors.ts'
import { JobOutcome } from '../../protocol/gen/tidemark/v1/queues.ts'
import type { ParticipantSet } from '../../protocol/gen/tidemark/v1/transactions.ts'
import type { Enlistment, TransactionIdentity } from '../transactions/enlistment.ts'
import type { Lease } from './lease.ts'
import type { QueueName } from './types.ts'
import type { Worker } from './worker.ts'

export class AckEnlistment implements Enlistment {
  readonly leases = new Set<Lease>()
  readonly #worker: Worker
  readonly #queue: QueueName

  constructor(worker: Worker, queue: QueueName) {
    this.#worker = worker
    this.#queue = queue
  }

  get participant(): ParticipantSet {
    const { group, topic } = this.#queue
    return {
      group,
      topic,
      topicId: '',
      partitions: [...new Set(Array.from(this.leases, ({ partition }) => partition))],
      delayedBatches: [],
      runs: [],
    }
  }

  async admit(): Promise<void> {
    for (const { output } of this.leases) if (output !== undefined) await output.flush()
  }

  /** Rejects with `INVALID_RECORD_STATE` if one of the leases has ended. */
  async stage({ producerId, epoch }: TransactionIdentity, signal: AbortSignal): Promise<void> {
    const options = { transaction: { producerId, epoch }, signal }
    for (const lease of this.leases) lease.isInTransaction = true
    await Promise.all(Array.from(this.leases, (lease) => this.#worker.settle(lease, JobOutcome.DONE_IN_TRANSACTION, options)))
  }

  /** After a failure the worker keeps the leases, so the jobs can be settled again. */
  ended(error: TidemarkError | undefined): void {
    for (const lease of this.leases) {
      lease.isInTransaction = false
      if (error === undefined) this.#worker.committed(lease)
    }
  }
}

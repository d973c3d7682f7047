/** Receipts, which identify leases for clients without a session, and their acknowledgement in a transaction. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { TransactionStep } from '../../transactions/operations/atomic-write.ts'
import type { Settlement } from '../state/round.ts'
import { type JobsDeps, settleJobs, type Worker } from './jobs.ts'

/** How long a transaction waits for another one that has acknowledged the same job. That one may in turn be waiting for this one. */
const BLOCKED_WAIT_MS = 1000

/** Identifies one worker's lease on a job. */
export interface Receipt extends Worker {
  readonly partition: number
  readonly offset: number
  readonly attempt: number
}

/** Groups the receipts that can be settled in one request. */
export function byWorkerAndPartition(receipts: Iterable<Receipt>): Receipt[][] {
  return [...Map.groupBy(receipts, ({ topic, group, worker, partition }) => JSON.stringify([topic, group, worker, partition])).values()]
}

/** Selects the receipts of `settlements` from the receipts of one worker and partition. */
export function receiptsOf(receipts: readonly Receipt[], settlements: readonly Settlement[]): Receipt[] {
  return receipts.filter((one) => settlements.some(({ offset, attempt }) => offset === one.offset && attempt === one.attempt))
}

export function blockedJobsError(): TidemarkError {
  const message = 'the job is acknowledged in another transaction, which has not ended yet'
  return new TidemarkError('CONCURRENT_TRANSACTIONS', message, { outcome: 'failed', retryAfterMs: 50 })
}

/**
 * Returns the step of a transaction that acknowledges the jobs. If leases have ended, the step passes their receipts to `onLate` and fails
 * with `INVALID_RECORD_STATE`.
 */
export function acknowledgeStep(
  context: RequestContext,
  broker: JobsDeps,
  receipts: Iterable<Receipt>,
  onLate: (late: readonly Receipt[]) => void,
): TransactionStep {
  return (transaction) =>
    byWorkerAndPartition(receipts).map((batch) => {
      const [{ topic, group, worker, partition }] = batch as [Receipt]
      const outcome = { kind: 'done-in-transaction', transaction: transaction.producer } as const
      const settlements = batch.map(({ offset, attempt }): Settlement => ({ offset, attempt, outcome }))
      transaction.include({ kind: 'queue', group, topic, topicId: broker.view.image.topics.get(topic)?.topicId ?? '', partition })
      return broker.router.retry(context, BLOCKED_WAIT_MS, async () => {
        const { lost, blocked } = await settleJobs(context, broker, { topic, group, worker }, partition, settlements)
        if (lost.length > 0) {
          onLate(receiptsOf(batch, lost))
          throw new TidemarkError('INVALID_RECORD_STATE', 'the lease of a job has expired, or the job was already settled')
        }
        if (blocked.length > 0) throw blockedJobsError()
      })
    })
}

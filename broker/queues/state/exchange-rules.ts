/**
 * The rules that apply to the jobs of AMQP and STOMP clients, as opposed to the native workers of the same group. Pure.
 *
 * The reason of a retry selects a rule.
 */
import { isDeadLetterHolder, isExchangeWorker } from '../exchange-workers.ts'
import type { Draft } from './draft.ts'
import type { Job } from './queue-state.ts'
import { rankAtBack } from './sqs-rules.ts'

/** The reason of a retry that moves the job behind all records of its queue. */
export const REQUEUED_AT_BACK = 'the message was requeued at the back'

/** The coordinator renews this lease, so it ends only after a downgrade. */
const DEAD_LETTER_LEASE_MS = 86_400_000

/** Adjusts `retried`, the state of `job` after a retry. If the reason names a dead-letter holder, the lease passes to that holder. */
export function afterExchangeRetry(draft: Draft, job: Job, retried: Job, reason: string, nowMs: number): Job {
  if (!isExchangeWorker(job.worker)) return retried
  if (isDeadLetterHolder(reason)) return { ...job, worker: reason, leaseMs: DEAD_LETTER_LEASE_MS, timeMs: nowMs + DEAD_LETTER_LEASE_MS }
  return reason === REQUEUED_AT_BACK ? { ...retried, rank: rankAtBack(draft) } : retried
}

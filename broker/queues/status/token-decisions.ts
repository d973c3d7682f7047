/** Looks up and cancels the jobs whose ids have no offset, in the state of their queue. Pure. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { isTimedToken } from '../../../protocol/jobs/job-ids.ts'
import { Draft } from '../state/draft.ts'
import type { QueueRecord, QueueState } from '../state/queue-state.ts'
import type { CancelContext } from './job-status.ts'

/** A queue stores this many cancellations for each job that it may track, because they are small. */
const CANCELLATIONS_PER_JOB = 10

/** The next offset at which the job of a token may be. */
export function offsetOfToken({ options, results }: QueueState, token: string, rejected: readonly number[]): number | undefined {
  if (!isTimedToken(token)) return undefined
  const isOpen = (offset: number | undefined): boolean => offset !== undefined && !rejected.includes(offset)
  return [options.offsets.get(token), results.unarchivedOffsetOf(token)].find(isOpen) ?? results.archivedOffsetsOf(token).find(isOpen)
}

/** The offset of the first record that may still become a job. */
export function unreadOffset({ progress }: QueueState): number {
  return Math.min(progress?.nextOffset ?? 0, ...(progress?.backlogs.map(({ offset }) => offset) ?? []))
}

/** Stores the cancellation until the queue reaches the job's record. Changes nothing if the queue has reached it in the meantime. */
export function cancelToken(
  state: QueueState,
  token: string,
  rejected: readonly number[],
  { nowMs, unfinishedMax, logStartOffset }: Omit<CancelContext, 'keys'>,
): QueueRecord[] {
  const { cancelled } = state.options
  if (cancelled.has(token) || offsetOfToken(state, token, rejected) !== undefined) return []
  if (cancelled.size >= CANCELLATIONS_PER_JOB * unfinishedMax) {
    const message = `the queue has ${cancelled.size} cancelled jobs that are not due yet; raise queues.unfinished, or cancel the delayed records`
    throw new TidemarkError('LIMIT_EXCEEDED', message, { outcome: 'failed' })
  }
  const created = new Draft(state, { offset: logStartOffset, isProvisional: true }).records()
  return [...created, { kind: 'cancelled-token', ...state.queueId, token, value: { cancelledMs: nowMs } }]
}

/** Converts between the message and the type of a settlement, which is part of a worker's request and of a round. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { JobOutcome, type Settlement as SettlementMessage } from '../../../protocol/gen/tidemark/v1/queues.ts'
import type { Settlement, SettlementOutcome } from '../state/round.ts'

/** Decodes the outcome that a worker reports for a job, such as done, retry or reject. Throws `INVALID_REQUEST` for an unknown outcome. */
export function decodeSettlement(message: SettlementMessage): Settlement {
  return { offset: message.offset, attempt: message.attempt, outcome: decodeOutcome(message) }
}

function decodeOutcome({
  outcome,
  afterMs,
  reason,
  stack,
  start,
  recordGone,
  transaction,
  result: wrapped,
  progress,
  keyHash,
}: SettlementMessage): SettlementOutcome {
  const result = wrapped && (wrapped.value ?? null)
  if (result !== undefined && outcome !== JobOutcome.DONE && outcome !== JobOutcome.DONE_IN_TRANSACTION)
    throw new TidemarkError('INVALID_REQUEST', 'only the outcomes DONE and DONE_IN_TRANSACTION can have a result', { outcome: 'failed' })
  if (transaction !== undefined && outcome !== JobOutcome.DONE_IN_TRANSACTION)
    throw new TidemarkError('INVALID_REQUEST', 'only the outcome DONE_IN_TRANSACTION can have a transaction', { outcome: 'failed' })
  switch (outcome) {
    case JobOutcome.DONE:
      return recordGone ? { kind: 'gone' } : { kind: 'done', result }
    case JobOutcome.RETRY:
      return { kind: 'retry', delayMs: afterMs, reason, stack }
    case JobOutcome.REJECT:
      return { kind: 'reject', reason, stack }
    case JobOutcome.RETURN:
      return start ? { kind: 'return', isInterrupted: true } : { kind: 'return' }
    case JobOutcome.RATE_LIMITED:
      return { kind: 'return', pauseMs: afterMs }
    case JobOutcome.KEY_RATE_LIMITED:
      return { kind: 'return', keyPause: { durationMs: afterMs, key: keyHash } }
    case JobOutcome.EXTEND:
      return { kind: 'extend', leaseMs: afterMs, isStart: start, progress }
    case JobOutcome.PROGRESS:
      return { kind: 'progress', progress: progress ?? '' }
    case JobOutcome.DONE_IN_TRANSACTION:
      if (transaction !== undefined) return { kind: 'done-in-transaction', transaction, result }
      throw new TidemarkError('INVALID_REQUEST', 'the outcome DONE_IN_TRANSACTION needs a transaction', { outcome: 'failed' })
    default:
      throw new TidemarkError('INVALID_REQUEST', `the outcome of a job is ${String(outcome)}, expected 1 to 9`, { outcome: 'failed' })
  }
}

const OUTCOMES: Readonly<Record<SettlementOutcome['kind'], JobOutcome>> = {
  done: JobOutcome.DONE,
  'done-in-transaction': JobOutcome.DONE_IN_TRANSACTION,
  retry: JobOutcome.RETRY,
  reject: JobOutcome.REJECT,
  return: JobOutcome.RETURN,
  extend: JobOutcome.EXTEND,
  progress: JobOutcome.PROGRESS,
  gone: JobOutcome.DONE,
}

export function encodeSettlement({ offset, attempt, outcome }: Settlement): SettlementMessage {
  const keyPause = outcome.kind === 'return' ? outcome.keyPause : undefined
  const pauseMs = outcome.kind === 'return' ? (keyPause?.durationMs ?? outcome.pauseMs) : undefined
  return {
    offset,
    attempt,
    outcome:
      pauseMs === undefined ? OUTCOMES[outcome.kind] : keyPause === undefined ? JobOutcome.RATE_LIMITED : JobOutcome.KEY_RATE_LIMITED,
    keyHash: keyPause?.key,
    afterMs: outcome.kind === 'retry' ? outcome.delayMs : outcome.kind === 'extend' ? outcome.leaseMs : (pauseMs ?? 0),
    reason: 'reason' in outcome ? outcome.reason : '',
    stack: 'stack' in outcome ? outcome.stack : undefined,
    start: (outcome.kind === 'extend' && outcome.isStart === true) || (outcome.kind === 'return' && outcome.isInterrupted === true),
    recordGone: outcome.kind === 'gone',
    transaction: outcome.kind === 'done-in-transaction' ? outcome.transaction : undefined,
    result: 'result' in outcome && outcome.result !== undefined ? { value: outcome.result ?? undefined } : undefined,
    progress: 'progress' in outcome ? outcome.progress : undefined,
  }
}

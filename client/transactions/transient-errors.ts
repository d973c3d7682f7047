/** Decides whether the output of a failed transaction can be committed by sending it again. */
import type { ErrorCode, TidemarkError } from '../../protocol/errors.ts'
import { isFencing } from '../group/commits.ts'

/**
 * Errors that end one transaction but not the next, although the failed request must not be retried. They concern the transaction or its
 * producer, not its records. Fencing is among them, because the next transaction has a new epoch or another producer.
 */
const TRANSIENT_CODES: ReadonlySet<ErrorCode> = new Set([
  'TRANSACTION_ABORTED',
  'DELIVERY_TIMED_OUT',
  'PRODUCER_FENCED',
  'INVALID_PRODUCER_EPOCH',
  'INVALID_PRODUCER_ID_MAPPING',
])

/** Errors that one record of the output causes. */
export const RECORD_CODES: ReadonlySet<ErrorCode> = new Set([
  'RECORD_TOO_LARGE',
  'INVALID_RECORD',
  'INVALID_TIMESTAMP',
  'UNKNOWN_PARTITION',
])

/** Errors that all output for the same topic would get. */
export const TOPIC_CODES: ReadonlySet<ErrorCode> = new Set(['TOPIC_AUTHORIZATION_FAILED', 'UNKNOWN_TOPIC', 'INVALID_TOPIC_NAME'])

export function isTransientFailure(error: TidemarkError): boolean {
  return error.retriable || TRANSIENT_CODES.has(error.code)
}

/** Whether a group member that starts again from its committed offsets may succeed. Unlike a resend, that is safe after any outcome. */
export function isWorthRestart(error: TidemarkError): boolean {
  return isTransientFailure(error) || isFencing(error) || error.outcome === 'indeterminate'
}

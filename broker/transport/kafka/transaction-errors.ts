/**
 * The error codes of the transaction APIs. A transactional producer treats every code that it does not expect as fatal, so each API has to
 * report a temporary failure with one of the few codes that clients retry.
 */
import { ERRORS, type ErrorCode, TidemarkError } from '../../../protocol/errors.ts'
import type { KafkaCall } from './call.ts'
import { KAFKA_CODE, kafkaCodeOf } from './errors.ts'

const RETRIED_CODES: ReadonlySet<number> = new Set([
  ERRORS.COORDINATOR_LOAD_IN_PROGRESS.number,
  ERRORS.COORDINATOR_NOT_AVAILABLE.number,
  ERRORS.NOT_COORDINATOR.number,
  ERRORS.CONCURRENT_TRANSACTIONS.number,
])

/** Errors that are not retriable for the caller of an operation, but that a new request can overcome. */
const INTERRUPTIONS: ReadonlySet<ErrorCode> = new Set(['CANCELLED', 'CLOSED', 'CORRUPT_LOG'])

export function isTemporary({ code, retriable }: TidemarkError): boolean {
  return retriable || INTERRUPTIONS.has(code)
}

/** The code for an error of a coordinator. `fencedSince` is the API's first version with PRODUCER_FENCED. */
export function coordinatorCodeOf(error: TidemarkError, version: number, fencedSince: number): number {
  if (error.code === 'PRODUCER_FENCED' && version < fencedSince) return ERRORS.INVALID_PRODUCER_EPOCH.number
  const code = kafkaCodeOf(error, 'group')
  return isTemporary(error) && !RETRIED_CODES.has(code) ? KAFKA_CODE.coordinatorNotAvailable : code
}

/**
 * The code for a write that the transaction coordinator has refused to register. `abortableSince` is the API's first version with
 * TRANSACTION_ABORTABLE, after which the producer can abort and continue. `retryCode` replaces temporary errors, because the coordinator's
 * own codes would make the client look for the wrong node.
 */
export function registrationCodeOf(error: TidemarkError, version: number, abortableSince: number, retryCode: number): number {
  if (isTemporary(error)) return retryCode
  if (error.code === 'PRODUCER_FENCED') return ERRORS.INVALID_PRODUCER_EPOCH.number
  const isAbortable = error.code === 'INVALID_TXN_STATE' || error.code === 'LIMIT_EXCEEDED'
  return isAbortable && version >= abortableSince ? KAFKA_CODE.transactionAbortable : kafkaCodeOf(error)
}

/** Logs why a request has failed permanently, because the responses of the transaction APIs have no error message. Returns the error. */
export function logRefusal({ log, context }: KafkaCall, transactionalId: string, caught: unknown): TidemarkError {
  const error = TidemarkError.from(caught)
  if (isTemporary(error)) return error
  const { peer, clientId } = context
  const fields = { peer, clientId, transactionalId: transactionalId.slice(0, 300), code: error.code, reason: error.message }
  if (error.code === 'INTERNAL') log.error('kafka.transaction-refused', { ...fields, error })
  else log.info('kafka.transaction-refused', fields)
  return error
}

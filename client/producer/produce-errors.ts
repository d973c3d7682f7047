/** Classifies produce errors by what they imply about the batch. */
import type { ErrorCode } from '../../protocol/errors.ts'

/**
 * Errors that guarantee that the batch was not written. Any other error can occur after a write. For example, a leader that loses its
 * leadership or its topic fails pending requests with NOT_LEADER, LEADER_NOT_AVAILABLE or UNKNOWN_TOPIC_ID.
 */
export const NOTHING_WRITTEN: ReadonlySet<ErrorCode> = new Set([
  'BUSY',
  'BACKLOG_FULL',
  'NOT_ENOUGH_REPLICAS',
  'FENCED_LEADER_EPOCH',
  'UNKNOWN_LEADER_EPOCH',
  'OUT_OF_ORDER_SEQUENCE',
  'INVALID_PRODUCER_EPOCH',
  'CONCURRENT_TRANSACTIONS',
  'CORRUPT_BATCH',
  'UNKNOWN_TOPIC',
  'UNKNOWN_PARTITION',
  'RECORD_TOO_LARGE',
  'INVALID_TOPIC_NAME',
  'INVALID_ACKS',
  'INVALID_TIMESTAMP',
  'INVALID_REQUEST',
  'INVALID_RECORD',
  'UNSUPPORTED_COMPRESSION',
  'LIMIT_EXCEEDED',
  'UNSUPPORTED',
  'TOPIC_AUTHORIZATION_FAILED',
])

/** Errors for a batch that was appended and may still be committed. */
export const MAY_STILL_COMMIT: ReadonlySet<ErrorCode> = new Set(['REQUEST_TIMED_OUT', 'NOT_ENOUGH_REPLICAS_AFTER_APPEND'])

/**
 * Errors that mean that the leader's producer state differs from the producer's: the leader is missing acknowledged batches, or has
 * unacknowledged ones. The batch must fail, because silently resending it with a new producer id would hide data loss or create duplicates.
 */
export const LOST_TRACK: ReadonlySet<ErrorCode> = new Set(['OUT_OF_ORDER_SEQUENCE', 'INVALID_PRODUCER_EPOCH'])

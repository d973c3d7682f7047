/**
 * Transaction markers: control batches with one record, which commit or abort a producer's open transaction in a partition.
 *
 * ```
 * key   = int16 version (0), int16 type (0 abort, 1 commit)
 * value = int16 version (0), int32 transaction number
 * ```
 *
 * The format is Kafka's, except that the transaction number takes the place of the coordinator epoch. Clients do not read that field.
 */
import { BatchBuilder } from './batch-builder.ts'
import {
  AT,
  BATCH_HEADER_BYTES,
  CONTROL_BIT,
  isControl,
  readAttributes,
  readBatchSize,
  readProducerEpoch,
  readProducerId,
  TRANSACTIONAL_BIT,
  updateChecksum,
} from './batch-header.ts'
import { NO_SEQUENCE } from '../naming/ids.ts'

export interface StoredMarker {
  readonly producerId: number
  /** The lowest epoch that the producer may use after this marker. */
  readonly epoch: number
  /** The number of the transaction among those of its producer, or `NO_TRANSACTION_NUMBER`. */
  readonly number: number
  readonly committed: boolean
}

/** Marks the abort of a transaction that the coordinator has no record of. */
export const NO_TRANSACTION_NUMBER = -1

const NUMBER_MASK = 0x7fff_ffff

/** Transaction numbers wrap at 2^31. */
export function nextTransactionNumber(number: number): number {
  return (number + 1) & NUMBER_MASK
}

/** Whether `number` is after `other`. They must be less than 2^30 apart, which holds because idle producer state expires. */
export function isLaterTransaction(number: number, other: number): boolean {
  const distance = (number - other) & NUMBER_MASK
  return other === NO_TRANSACTION_NUMBER || (distance > 0 && distance <= NUMBER_MASK / 2)
}

const KEY_BYTES = 4
const VALUE_BYTES = 6

/** Every varint of the record takes one byte, so the fields have fixed positions. */
const TYPE_AT = BATCH_HEADER_BYTES + 7
const NUMBER_AT = BATCH_HEADER_BYTES + 12
const MARKER_BYTES = BATCH_HEADER_BYTES + 17

const COMMIT = 1

export function buildMarker({ producerId, epoch, number, committed }: StoredMarker, timestampMs: number): Buffer {
  const key = Buffer.alloc(KEY_BYTES)
  key.writeInt16BE(committed ? COMMIT : 0, 2)
  const value = Buffer.alloc(VALUE_BYTES)
  value.writeInt32BE(number, 2)
  const builder = new BatchBuilder()
  builder.append(key, value, timestampMs)
  // The tail cache retains the batch, so give it a buffer of its own size.
  const batch = Buffer.allocUnsafeSlow(MARKER_BYTES)
  builder.buildSync('none', { id: producerId, epoch, baseSequence: NO_SEQUENCE }).copy(batch)
  batch.writeInt16BE(TRANSACTIONAL_BIT | CONTROL_BIT, AT.attributes)
  updateChecksum(batch, 0)
  return batch
}

/** Decodes the batch at `at`. Returns undefined if it is not a transaction marker. */
export function readMarker(buffer: Buffer, at = 0): StoredMarker | undefined {
  if (!isControl(readAttributes(buffer, at)) || readBatchSize(buffer, at) !== MARKER_BYTES) return undefined
  return {
    producerId: readProducerId(buffer, at),
    epoch: readProducerEpoch(buffer, at),
    number: buffer.readInt32BE(at + NUMBER_AT),
    committed: buffer.readInt16BE(at + TYPE_AT) === COMMIT,
  }
}

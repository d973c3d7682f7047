/** Maps the source's producer ids to local ones, and replaces the id of a batch without reading its records. */
import { CODECS, compressionOfNumber, DECOMPRESSED_BYTES_MAX_DEFAULT } from '../../protocol/compression/compression.ts'
import { DEAD_HEADERS, redrivenFor } from '../../protocol/jobs/dead-letters.ts'
import {
  AT,
  BATCH_HEADER_BYTES,
  codecOf,
  hasNodeProducerId,
  isTransactionalBatch,
  MIRRORED_PRODUCER_ID_MIN,
  NODE_PRODUCER_ID_MIN,
  readAttributes,
  readRecordCount,
  writeInt64,
} from '../../protocol/records/batch-header.ts'
import { readPlainRecords } from '../../protocol/records/batch-reader.ts'
import { crc32c } from '../../protocol/records/crc32c.ts'

/** The distance between the ids that a producer can get. It is odd, so that they include every id of the range. */
const ID_STEP = 2 ** 40 + 1

/** The id that a producer of the source gets, unless an open transaction of another producer has it. */
export function localIdOf(sourceId: number): number {
  return MIRRORED_PRODUCER_ID_MIN + (sourceId % MIRRORED_PRODUCER_ID_MIN)
}

/**
 * The id under which a batch of the source is stored. Records that were redriven for one group keep the mark of a node, because the other
 * groups would process them without it. Dead letters lose it, so that a source cannot forge the letters of a local queue.
 */
export function storedIdOf(batch: Buffer, localId: number): number {
  return hasNodeProducerId(batch) && !isTransactionalBatch(batch) && isRedrivenForGroup(batch) ? NODE_PRODUCER_ID_MIN + localId : localId
}

function isRedrivenForGroup(batch: Buffer): boolean {
  try {
    const plain = codecOf(readAttributes(batch)) === 0 ? batch : decompressed(batch)
    if (plain?.includes(DEAD_HEADERS.group) !== true) return false
    const records = readPlainRecords(plain)
    const hasLetter = records.some(({ headers }) => headers.some(([name]) => name === DEAD_HEADERS.topic))
    return !hasLetter && records.some((record) => redrivenFor(record) !== undefined)
  } catch {
    // Like any other batch with undecodable records, it is copied as it is.
    return false
  }
}

/** A node compresses only a single record that would not fit otherwise. */
function decompressed(batch: Buffer): Buffer | undefined {
  if (readRecordCount(batch) !== 1) return undefined
  const codec = CODECS[compressionOfNumber(codecOf(readAttributes(batch)))]
  const records = codec.decompress(batch.subarray(BATCH_HEADER_BYTES), DECOMPRESSED_BYTES_MAX_DEFAULT)
  return Buffer.concat([batch.subarray(0, BATCH_HEADER_BYTES), records])
}

/** The id to try if `localId` is taken. */
export function nextLocalId(localId: number): number {
  return localIdOf(localId + ID_STEP)
}

/** Whether a producer of the source can have got the local id. */
export function mayHaveLocalId(sourceId: number, localId: number): boolean {
  return (localIdOf(localId - localIdOf(sourceId) + MIRRORED_PRODUCER_ID_MIN) - MIRRORED_PRODUCER_ID_MIN) % ID_STEP === 0
}

/** The generator of CRC-32C. In all polynomials here, the highest bit is the coefficient of x^0. */
const GENERATOR = 0x82f63b78
const X_TO_THE_8 = 0x00800000

/** A CRC is linear: the batch's checksum changes by the change of the field's checksum, times x^8 for each byte after the field. */
export function replaceProducerId(batch: Buffer, producerId: number): void {
  const before = crc32c(batch, AT.producerId, AT.producerEpoch)
  writeInt64(batch, producerId, AT.producerId)
  let change = before ^ crc32c(batch, AT.producerId, AT.producerEpoch)
  for (let bytes = batch.length - AT.producerEpoch, factor = X_TO_THE_8; bytes > 0; bytes >>>= 1, factor = multiply(factor, factor))
    if (bytes & 1) change = multiply(change, factor)
  batch.writeInt32BE(batch.readInt32BE(AT.crc) ^ change, AT.crc)
}

/** Multiplies two polynomials over GF(2), modulo the generator. */
function multiply(left: number, right: number): number {
  let product = 0
  for (let rest = left, term = right; rest !== 0; rest <<= 1, term = (term >>> 1) ^ (GENERATOR & -(term & 1)))
    product ^= term & (rest >> 31)
  return product
}

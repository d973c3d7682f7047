/** Valid and malformed record batches. */
import { BatchBuilder, type ProducerStamp } from '../../../../protocol/records/batch-builder.ts'
import { updateChecksum, writeInt64 } from '../../../../protocol/records/batch-header.ts'
import type { CompressionName } from '../../../../protocol/compression/compression.ts'

/**
 * The timestamp of the test records. It is far enough in the past that clock differences do not matter, and recent enough that retention
 * does not apply.
 */
export const TIME_MS = Date.now() - 60_000

const AT = { length: 8, magic: 16, crc: 17, attributes: 21, lastOffsetDelta: 23, baseTimestamp: 27, maxTimestamp: 35 } as const
const AT_PRODUCER = { id: 43, epoch: 51, sequence: 53 } as const
const AT_COUNT = 57

export function batchOf(
  values: readonly string[] = ['a', 'b'],
  { codec = 'none', producer, key = 'k', timeMs = TIME_MS }: BatchOptions = {},
): Buffer {
  const builder = new BatchBuilder()
  for (const [at, value] of values.entries()) builder.append(key === null ? null : Buffer.from(key), Buffer.from(value), timeMs + at)
  return Buffer.from(builder.buildSync(codec, producer))
}

interface BatchOptions {
  readonly codec?: CompressionName
  readonly producer?: ProducerStamp
  readonly key?: string | null
  readonly timeMs?: number
}

/** Modifies a batch and recomputes its checksum. */
export function changed(change: (batch: Buffer) => void, batch = batchOf()): Buffer {
  change(batch)
  updateChecksum(batch, 0)
  return batch
}

function attributes(bits: number): Buffer {
  return changed((batch) => batch.writeInt16BE(bits, AT.attributes))
}

/** Batches that are invalid, or that only some clients send. */
export function oddBatches(): readonly (readonly [what: string, batch: Buffer])[] {
  const spoilt = batchOf()
  spoilt[spoilt.length - 1] = 0x7f
  const older = batchOf()
  older[AT.magic] = 1
  return [
    ['a wrong checksum', spoilt],
    ['record format 1', older],
    ['two batches', Buffer.concat([batchOf(), batchOf()])],
    ['half a batch', batchOf().subarray(0, 70)],
    ['half a header', batchOf().subarray(0, 30)],
    ['no record', changed((batch) => batch.writeInt32BE(0, AT_COUNT))],
    ['fewer records than there are', changed((batch) => batch.writeInt32BE(1, AT_COUNT))],
    ['more records than there are', changed((batch) => batch.writeInt32BE(3, AT_COUNT))],
    ['one record fewer in both counts', changed((batch) => (batch.writeInt32BE(1, AT_COUNT), batch.writeInt32BE(0, AT.lastOffsetDelta)))],
    ['a negative number of records', changed((batch) => batch.writeInt32BE(-1, AT_COUNT))],
    ['a last offset that is too far', changed((batch) => batch.writeInt32BE(5, AT.lastOffsetDelta))],
    ['a transaction without an id', attributes(0x10)],
    ['a control batch', attributes(0x20)],
    ['an unknown codec', attributes(5)],
    ['timestamps of -1', changed((batch) => (writeInt64(batch, -1, AT.baseTimestamp), writeInt64(batch, -1, AT.maxTimestamp)))],
    ['no timestamp', noTimestamp()],
    ['a latest timestamp of -1', changed((batch) => writeInt64(batch, -1, AT.maxTimestamp))],
    ['a latest timestamp before that of a record', changed((batch) => writeInt64(batch, TIME_MS, AT.maxTimestamp))],
    ['a latest timestamp after all records', changed((batch) => writeInt64(batch, TIME_MS + 50, AT.maxTimestamp))],
    ['timestamps two hours ahead', batchOf(['a'], { timeMs: TIME_MS + 7_200_000 })],
    ['timestamps of 1970', batchOf(['a'], { timeMs: 0 })],
    [
      'a producer without a sequence',
      changed((batch) => (writeInt64(batch, 9_000_000, AT_PRODUCER.id), batch.writeInt16BE(0, AT_PRODUCER.epoch))),
    ],
    ['a sequence without a producer', changed((batch) => batch.writeInt32BE(3, AT_PRODUCER.sequence))],
  ]
}

/** Batches that Kafka accepts and tidemark rejects, or the reverse. */
export function disputedBatches(): readonly (readonly [what: string, batch: Buffer])[] {
  return [
    ['a byte too many', Buffer.concat([batchOf(), Buffer.alloc(1)])],
    ['a first offset of its own', changed((batch) => writeInt64(batch, 7, 0))],
    ['append time', attributes(0x08)],
    ['unknown attributes', attributes(0x80)],
    ['a codec that does not fit the records', attributes(1)],
    ['a negative producer', changed((batch) => writeInt64(batch, -5, AT_PRODUCER.id))],
  ]
}

/** Builds a batch with the timestamp -1, which some clients use for records without a timestamp. */
function noTimestamp(): Buffer {
  return changed(
    (batch) => writeInt64(batch, -1, AT.baseTimestamp),
    changed((batch) => writeInt64(batch, -1, AT.maxTimestamp), batchOf(['a'])),
  )
}

/** Timestamps that Kafka accepts, but that are not in the range of a `Date`. */
import { crc32 } from 'node:zlib'
import { expect, it } from 'vitest'
import { readSourceBatches } from '../../../broker/mirrors/batches.ts'
import { COMPRESSIONS, type CompressionName, codecNumber, compress } from '../../../protocol/compression/compression.ts'
import {
  AT,
  BATCH_HEADER_BYTES,
  DELETE_HORIZON_BIT,
  readMaxTimestamp,
  stampAppendTime,
  updateChecksum,
  writeBatchHeader,
} from '../../../protocol/records/batch-header.ts'
import { readRecords } from '../../../protocol/records/batch-reader.ts'
import { readDeleteHorizon } from '../../../protocol/records/batch-rewrite.ts'
import { message } from './legacy-message.ts'

const NOW = 1_800_000_000_000
const [MILLIS, NANOS, LARGEST] = [BigInt(NOW), BigInt(NOW) * 1_000_000n, 2n ** 63n - 1n]

function varint(value: bigint): number[] {
  const bytes: number[] = []
  let rest = BigInt.asUintN(64, (value << 1n) ^ (value >> 63n))
  for (; rest > 0x7fn; rest >>= 7n) bytes.push(Number(rest & 0x7fn) | 0x80)
  return [...bytes, Number(rest)]
}

/** The value of each record is its index. */
async function batchOf(timestamps: bigint[], codec: CompressionName = 'none', horizon?: bigint): Promise<Buffer> {
  const base = horizon ?? (timestamps[0] as bigint)
  const records = timestamps.flatMap((timestamp, at) => {
    const fields = [0, ...varint(BigInt.asIntN(64, timestamp - base)), 2 * at, 1, 2, at, 0]
    return [2 * fields.length, ...fields]
  })
  const batch = Buffer.concat([Buffer.alloc(BATCH_HEADER_BYTES), await compress(codec, Buffer.from(records))])
  const fields = { recordCount: timestamps.length, baseTimestamp: 0, maxTimestamp: 0, producerId: -1, producerEpoch: -1, baseSequence: -1 }
  writeBatchHeader(batch, 0, batch.length, { codec: codecNumber(codec), ...fields })
  if (horizon !== undefined) batch.writeInt16BE(codecNumber(codec) | DELETE_HORIZON_BIT, AT.attributes)
  batch.writeBigInt64BE(base, AT.baseTimestamp)
  batch.writeBigInt64BE(
    timestamps.reduce((max, one) => (one > max ? one : max)),
    AT.maxTimestamp,
  )
  updateChecksum(batch, 0)
  return batch
}

async function expectImported(stored: Buffer, timestamps: number[]): Promise<Buffer> {
  const [batch] = readSourceBatches(stored) as [Buffer]
  const records = (await readRecords(batch)).map(({ offset, value, timestampMs }) => [offset, value?.[0], timestampMs])
  expect(records).toEqual(timestamps.map((timestampMs, at) => [at, at, timestampMs]))
  expect(readMaxTimestamp(batch)).toBe(Math.max(...timestamps))
  expect(readSourceBatches(Buffer.from(batch))).toEqual([batch])
  return batch
}

it.each(COMPRESSIONS)('removes them, and keeps the other timestamps of a batch with compression %s', async (codec) => {
  await expectImported(await batchOf([MILLIS, NANOS, MILLIS + 1n], codec), [NOW, -1, NOW + 1])
  await expectImported(await batchOf([NANOS, MILLIS, LARGEST], codec), [-1, NOW, -1])
  await expectImported(await batchOf([-NANOS], codec), [-1])
})

it('keeps a delete horizon unless it is out of range itself', async () => {
  expect(readDeleteHorizon(await expectImported(await batchOf([NANOS, MILLIS], 'none', MILLIS + 5n), [-1, NOW]))).toBe(NOW + 5)
  expect(readDeleteHorizon(await expectImported(await batchOf([MILLIS], 'none', -LARGEST), [NOW]))).toBeUndefined()
})

it('finds one that the header of a batch with log append time does not show', async () => {
  const [odd, usual] = [await batchOf([MILLIS, NANOS], 'gzip'), await batchOf([MILLIS, MILLIS], 'gzip')]
  for (const batch of [odd, usual]) stampAppendTime(batch, 0, NOW + 7)
  await expectImported(odd, [NOW + 7, NOW + 7])
  expect(readSourceBatches(Buffer.from(usual))).toEqual([usual])
})

it('removes one from a message in format 1', async () => {
  const stored = message(1, 0, Buffer.of(0))
  stored.writeBigInt64BE(NANOS, 18)
  stored.writeUInt32BE(crc32(stored.subarray(16)), 12)
  await expectImported(stored, [-1])
})

it('does not give a corrupt batch a new checksum', async () => {
  const stored = await batchOf([NANOS])
  expect(() => readSourceBatches(stored.fill(9, stored.length - 2, stored.length - 1))).toThrow(
    expect.objectContaining({ code: 'CORRUPT_BATCH' }),
  )
})

/** A log accepts only batches that every reader can decode, with timestamps in the topic's range. */
import { describe, expect, it } from 'vitest'
import { TURN_BYTES_MAX } from '../../log/append-decompressor.ts'
import { BatchBuilder } from '../../protocol/records/batch-builder.ts'
import { AT, BATCH_HEADER_BYTES, isChecksumValid, updateChecksum, writeInt64 } from '../../protocol/records/batch-header.ts'
import type { CompressionName } from '../../protocol/compression/compression.ts'
import type { TopicConfig } from '../../protocol/settings/topic-config.ts'
import { keyedBatch } from './compaction-support.ts'
import { batchOf, configOf, contentOf, createWorld, NOW, openDir, openOrders } from './support.ts'

const MIB = 1024 * 1024

async function openLog(changes: Partial<TopicConfig> = {}) {
  const log = await openOrders(await openDir(createWorld()), configOf(changes))
  return { log, append: (batch: Buffer) => log.append(Buffer.from(batch), { leaderEpoch: 0 }) }
}

function changed(batch: Buffer, change: (batch: Buffer) => unknown): Buffer {
  change(batch)
  batch.writeInt32BE(batch.length - 12, AT.batchLength)
  updateChecksum(batch, 0)
  return batch
}

const refusal = (code: string, message: RegExp = /./) =>
  expect.objectContaining({ code, outcome: 'failed', message: expect.stringMatching(message) })

describe.each<CompressionName>(['gzip', 'snappy', 'lz4', 'zstd'])('a %s batch', (compression) => {
  it('is accepted up to max.decompressed.message.bytes and refused one byte beyond', async () => {
    const records = [['k', 'x'.repeat(50_000)]] as const
    const maxDecompressedBytes = (await keyedBatch(records)).length - BATCH_HEADER_BYTES
    const { log, append } = await openLog({ maxDecompressedBytes })
    const batch = await keyedBatch(records, { compression })
    expect(append(batch)).toMatchObject({ baseOffset: 0 })
    log.configure(configOf({ maxDecompressedBytes: maxDecompressedBytes - 1 }))
    expect(() => append(batch)).toThrow(
      refusal('RECORD_TOO_LARGE', /decompresses to more than \d+ bytes.*max\.decompressed\.message\.bytes/),
    )
    await log.flush()
    expect(await contentOf(log)).toHaveLength(1)
  })

  it('with a valid checksum is refused if its stream is cut off or its record count is wrong', async () => {
    const { log, append } = await openLog()
    const build = (): Promise<Buffer> => keyedBatch([['k', 'abc'.repeat(100)]], { compression })
    const cutOff = changed((await build()).subarray(0, -9), () => {})
    const miscounted = changed(await build(), (batch) => [batch.writeInt32BE(2, AT.recordCount), batch.writeInt32BE(1, AT.lastOffsetDelta)])
    expect(() => append(cutOff)).toThrow(expect.objectContaining({ code: 'CORRUPT_BATCH' }))
    expect(() => append(miscounted)).toThrow(expect.objectContaining({ code: 'CORRUPT_BATCH' }))
    expect(log.logEndOffset).toBe(0)
  })

  it('without a max timestamp gets one, and is found by time', async () => {
    const { log, append } = await openLog()
    for (let n = 0; n < 5; n++) {
      const batch = await keyedBatch([['k', 'v']], { compression, timestampMs: NOW + n })
      append(changed(batch, () => writeInt64(batch, -1, AT.maxTimestamp)))
    }
    await log.flush()
    expect(await log.offsetForTimestamp(NOW + 3, 5)).toEqual({ offset: 3, timestampMs: NOW + 3 })
    expect(isChecksumValid((await log.read(0, 1, 5))[0] as Buffer)).toBe(true)
  })

  it('is refused if any record is older than message.timestamp.before.max.ms', async () => {
    const { append } = await openLog({ timestampBeforeMaxMs: 1000 })
    const batchWith = async (timestampMs: number): Promise<Buffer> => {
      const builder = new BatchBuilder()
      for (const time of [NOW, timestampMs, NOW]) builder.append(null, Buffer.from('v'), time)
      return builder.buildSync(compression)
    }
    const [oldest, tooOld] = [await batchWith(NOW - 1000), await batchWith(NOW - 1001)]
    expect(append(oldest)).toMatchObject({ baseOffset: 0 })
    expect(() => append(tooOld)).toThrow(refusal('INVALID_TIMESTAMP', /message\.timestamp\.before\.max\.ms/))
  })
})

it('by default a batch may decompress to what every reader accepts, 64 MiB', async () => {
  const { append } = await openLog()
  const batch = await keyedBatch([['k', ' '.repeat(64 * MIB)]], { compression: 'zstd' })
  expect(() => append(batch)).toThrow(refusal('RECORD_TOO_LARGE', /more than 67108864 bytes/))
})

it('a record may have 100,000 headers and no more', async () => {
  const { log, append } = await openLog()
  const batchWith = (length: number): Buffer => {
    const builder = new BatchBuilder()
    builder.append(
      null,
      null,
      NOW,
      Array.from({ length }, () => ['', null] as const),
    )
    return builder.buildSync()
  }
  expect(() => append(batchWith(100_001))).toThrow(refusal('INVALID_RECORD', /100001 headers, at most 100000/))
  append(batchWith(100_000))
  await log.flush()
  expect(await contentOf(log)).toHaveLength(1)
})

it('a record without a timestamp is never too old', async () => {
  const { append } = await openLog({ timestampBeforeMaxMs: 0 })
  const batch = changed(batchOf(['v']), (bytes) => [AT.baseTimestamp, AT.maxTimestamp].map((at) => writeInt64(bytes, -1, at)))
  expect(append(batch)).toMatchObject({ baseOffset: 0 })
})

it('decompression in one turn of the event loop is bounded, and the next turn continues', async () => {
  const { append } = await openLog()
  const batch = await keyedBatch([['k', 'x'.repeat(32 * MIB)]], { compression: 'zstd' })
  for (let bytes = 0; bytes < TURN_BYTES_MAX; bytes += 32 * MIB) append(batch)
  expect(() => append(batch)).toThrow(refusal('BUSY'))
  expect(append(batchOf(['uncompressed']))).toMatchObject({ baseOffset: 4 })
  await new Promise(setImmediate)
  expect(append(batch)).toMatchObject({ baseOffset: 5 })
})

/** Decoding selected records of a batch, in one piece and incrementally. */
import { randomBytes } from 'node:crypto'
import lz4 from 'lz4js'
import snappy from 'snappyjs'
import { describe, expect, it } from 'vitest'
import { BatchBuilder, type HeaderEntry } from '../../protocol/records/batch-builder.ts'
import { BATCH_HEADER_BYTES, readRecordCount } from '../../protocol/records/batch-header.ts'
import { readRecords, type RecordView } from '../../protocol/records/batch-reader.ts'
import { withRecords } from '../../protocol/records/batch-rewrite.ts'
import { CODECS, COMPRESSIONS, type CompressionName } from '../../protocol/compression/compression.ts'
import { memoryOf, RecordScanner, scanBatch, type ScannerOptions } from '../../protocol/records/record-scanner.ts'

const MIB = 1024 * 1024
const CHUNKED: ScannerOptions = { wholeBytesMax: 1 }

function builderOf(values: readonly (Buffer | null)[], headers: readonly HeaderEntry[] = []): BatchBuilder {
  const builder = new BatchBuilder()
  for (const [at, value] of values.entries()) builder.append(Buffer.from(`k${at}`), value, 1000 + at, at % 2 === 1 ? headers : [])
  return builder
}

/** Builds a batch with records of mixed sizes: smaller than a decompression chunk, straddling two chunks, and spanning several. */
function mixed(): BatchBuilder {
  const sizes = [0, 1, 700_000, 3, ...Array.from({ length: 300 }, (_, at) => at * 13), 270_000, 0]
  return builderOf([null, ...sizes.map((size) => Buffer.alloc(size, randomBytes(50)))], [['h', Buffer.from('v')]])
}

async function scanAll(batch: Buffer, options: ScannerOptions, wants: (offset: number) => boolean = () => true): Promise<RecordView[]> {
  const records: RecordView[] = []
  await scanBatch(batch, { select: (offset) => (wants(offset) ? 'take' : 'skip'), accept: (record) => records.push(record) }, options)
  return records
}

function comparable(records: readonly RecordView[]): unknown[] {
  return records.map(({ key, value, headers, ...rest }) => ({ ...rest, key: String(key), value: value?.toString('hex'), headers }))
}

/** Returns a copy of the batch `like`, with its compressed records replaced by `packed`. */
function withPayload(like: Buffer, packed: Uint8Array): Buffer {
  return withRecords(like, {
    records: Buffer.from(packed),
    recordCount: readRecordCount(like),
    maxTimestamp: 0,
    deleteHorizonMs: undefined,
  })
}

/** Returns scanner options that split the decompressed data into chunks of `size` bytes, and count the bytes in `seen`. */
function rechunked(size: number, seen = { bytes: 0 }): ScannerOptions {
  return {
    ...CHUNKED,
    async *throttle(chunks) {
      for await (const chunk of chunks) {
        seen.bytes += chunk.length
        for (let at = 0; at < chunk.length; at += size) yield chunk.subarray(at, at + size)
      }
    },
  }
}

describe.each(COMPRESSIONS)('%s', (compression) => {
  it('decodes the same records as readRecords, whole and in chunks', async () => {
    const batch = mixed().buildSync(compression)
    const expected = await readRecords(batch)
    for (const options of [{}, { ...CHUNKED, copies: true }])
      expect(comparable(await scanAll(batch, options))).toEqual(comparable(expected))
    const isWanted = (offset: number): boolean => offset % 7 === 4
    expect(comparable(await scanAll(batch, CHUNKED, isWanted))).toEqual(comparable(expected.filter(({ offset }) => isWanted(offset))))
  })

  it('copies a small record out of its buffer', async () => {
    const [record] = await scanAll(mixed().buildSync(compression), { copies: true }, (offset) => offset === 4)
    expect(record?.value?.buffer.byteLength).toBeLessThanOrEqual(Buffer.allocUnsafe(1).buffer.byteLength)
  })
})

describe.each(COMPRESSIONS.filter((name) => name !== 'none'))('%s in chunks', (compression: CompressionName) => {
  it('decompresses only as far as it reads', async () => {
    const batch = builderOf(Array(40).fill(Buffer.alloc(100_000, 'x'))).buildSync(compression)
    const seen = { bytes: 0 }
    expect(await scanBatch(batch, { select: (offset) => (offset === 0 ? 'take' : 'stop') }, rechunked(MIB, seen))).toBe(false)
    expect(seen.bytes).toBeLessThan(MIB)
  })

  it('reports missing bytes, surplus bytes and a broken stream as corrupt', async () => {
    const builder = builderOf([Buffer.alloc(400_000), Buffer.alloc(400_000)])
    const [plain, batch] = [builder.buildSync().subarray(BATCH_HEADER_BYTES), builderOf([null, Buffer.alloc(999)]).buildSync(compression)]
    const { compress } = CODECS[compression]
    const payloads = [compress(plain.subarray(0, -5)), compress(Buffer.concat([plain, Buffer.alloc(1)])), Buffer.from('not compressed')]
    for (const payload of payloads)
      for (const isTaken of [true, false])
        await expect(scanAll(withPayload(batch, payload), CHUNKED, () => isTaken)).rejects.toMatchObject({ code: 'CORRUPT_BATCH' })
  })
})

it('decodes records wherever the chunks end', async () => {
  const values = Array.from({ length: 40 }, (_, size) => Buffer.alloc(size * 5, 'v'))
  const batch = builderOf(values, [['name', null]]).buildSync('gzip')
  const expected = comparable(await readRecords(batch))
  for (const size of [1, 2, 7, 25, 26, 100]) expect(comparable(await scanAll(batch, rechunked(size)))).toEqual(expected)
})

it('reads lz4 frames with linked blocks, and bare snappy blocks', async () => {
  const values = Array(9).fill(Buffer.alloc(MIB, randomBytes(1000)))
  const plain = builderOf(values).buildSync().subarray(BATCH_HEADER_BYTES)
  for (const [compression, packed] of [['lz4', lz4.compress(plain)] as const, ['snappy', snappy.compress(plain)] as const]) {
    const batch = withPayload(builderOf(Array(9).fill(Buffer.alloc(999))).buildSync(compression), packed)
    expect((await scanAll(batch, CHUNKED)).map(({ value }) => value?.equals(values[0]))).toEqual(Array(9).fill(true))
  }
})

it('continues with the record that was not admitted, and counts its headers', async () => {
  const scanner = new RecordScanner(builderOf([null, null, null], Array(100).fill(['h', null])).buildSync('zstd'), CHUNKED)
  const records: RecordView[] = []
  const scan = (maxBytes: number): Promise<boolean> =>
    scanner.scan({ select: () => 'take', admit: (bytes) => bytes <= maxBytes, accept: (record) => records.push(record) })
  expect([await scan(10_000), records.length]).toEqual([false, 1])
  expect([await scan(100_000), records.map(({ offset }) => offset)]).toEqual([true, [0, 1, 2]])
  expect(memoryOf(records[1] as RecordView)).toBeGreaterThan(10_000)
})

it('reads a batch of more than 64 MiB, and names a record that is too large to decode', async () => {
  const batch = builderOf([Buffer.from('a'), Buffer.alloc(66 * MIB), Buffer.from('c')]).buildSync('zstd')
  expect((await scanAll(batch, {}, (offset) => offset !== 1)).map(({ value }) => String(value))).toEqual(['a', 'c'])
  const error = { code: 'LIMIT_EXCEEDED', message: expect.stringMatching(/record at offset 1 has \d+ bytes.*read from offset 2/) }
  await expect(scanAll(batch, {})).rejects.toMatchObject(error)
})

it('refuses to decode a record with too many headers', async () => {
  const batch = builderOf([null, null], Array(140_000).fill(['', null])).buildSync('zstd')
  await expect(scanAll(batch, {})).rejects.toThrow(/record at offset 1 has 140000 headers/)
})

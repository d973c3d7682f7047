import { fc } from '../support/properties.ts'
import { describe, expect, it } from 'vitest'
import { BatchBuilder, type HeaderEntry } from '../../protocol/records/batch-builder.ts'
import { isChecksumValid, isControl, patchBatch, readBatchHeader, validateProducedBatch } from '../../protocol/records/batch-header.ts'
import { readRecords, splitBatches } from '../../protocol/records/batch-reader.ts'
import { crc32c } from '../../protocol/records/crc32c.ts'
import { TidemarkError } from '../../protocol/errors.ts'

const T = 1_700_000_000_000

/** Field positions, derived from the format independently of the product's code. */
const AT = {
  batchLength: 8,
  crc: 17,
  attributes: 21,
  lastOffsetDelta: 23,
  baseTimestamp: 27,
  maxTimestamp: 35,
  producerId: 43,
  recordCount: 57,
}
const HEADER_BYTES = 61

function codeOf(work: () => unknown): string {
  try {
    work()
    return 'none'
  } catch (error) {
    return TidemarkError.is(error) ? error.code : `no error of ours: ${String(error)}`
  }
}

function renewChecksum(batch: Buffer): Buffer {
  batch.writeUInt32BE(crc32c(batch, AT.attributes), AT.crc)
  return batch
}

/** A batch of the given hex-encoded records, with a matching header. */
function batchOf(
  recordsHex: string,
  fields: { count?: number; baseTimestamp?: number; maxTimestamp?: number; attributes?: number } = {},
): Buffer {
  const records = Buffer.from(recordsHex.replaceAll(' ', ''), 'hex')
  const { count = 1, baseTimestamp = 1000, maxTimestamp = 1000, attributes = 0 } = fields
  const batch = Buffer.alloc(HEADER_BYTES + records.length)
  batch.writeInt32BE(batch.length - 12, AT.batchLength)
  batch[16] = 2
  batch.writeInt16BE(attributes, AT.attributes)
  batch.writeInt32BE(count - 1, AT.lastOffsetDelta)
  batch.writeBigInt64BE(BigInt(baseTimestamp), AT.baseTimestamp)
  batch.writeBigInt64BE(BigInt(maxTimestamp), AT.maxTimestamp)
  batch.fill(0xff, AT.producerId, AT.recordCount)
  batch.writeInt32BE(count, AT.recordCount)
  records.copy(batch, HEADER_BYTES)
  return renewChecksum(batch)
}

/**
 * A valid record with the key "k", the value "v" and no headers, in hex. Its fields are length, attributes, timestamp delta, offset delta,
 * key, value and header count.
 */
const SOUND = '10 00 00 00 02 6b 02 76 00'

describe('the bytes of a batch', () => {
  it('match the format, with null fields, headers, decreasing timestamps and a producer', () => {
    const builder = new BatchBuilder()
    builder.append(Buffer.from('k1'), null, T, [
      ['h', Buffer.from('x')],
      ['n', null],
    ])
    builder.append(null, Buffer.from('v'), T - 100)
    const header =
      '0000000000000000' + '0000004a' + 'ffffffff' + '02' + '8b80d77f' + '0000' + '00000001' + '0000018bcfe56800' + '0000018bcfe56800'
    const producer = '0000000000000102' + '0003' + '00000005' + '00000002'
    const first = '1e' + '00' + '00' + '00' + '046b31' + '01' + '04' + '0268' + '0278' + '026e' + '01'
    const second = '10' + '00' + 'c701' + '02' + '01' + '0276' + '00'
    expect(builder.buildSync('none', { id: 258, epoch: 3, baseSequence: 5 }).toString('hex')).toBe(header + producer + first + second)
  })

  it('do not exceed the size that the builder reported', async () => {
    const field = fc.option(
      fc.uint8Array({ maxLength: 300 }).map((bytes) => Buffer.from(bytes)),
      { nil: null },
    )
    const headers = fc.array(fc.tuple(fc.string({ unit: 'binary', maxLength: 20 }), field), { maxLength: 4 })
    await fc.assert(
      fc.property(field, field, headers, fc.nat(2 ** 50), (key, value, entries, timestampMs) => {
        const builder = new BatchBuilder()
        builder.append(null, null, T)
        const boundBytes = builder.sizeBytes + BatchBuilder.sizeBoundBytes(key, value, entries as readonly HeaderEntry[])
        builder.append(key, value, timestampMs, entries as readonly HeaderEntry[])
        expect(builder.sizeBytes).toBeLessThanOrEqual(boundBytes)
        expect(builder.buildSync()).toHaveLength(builder.sizeBytes)
      }),
    )
  })
})

describe('a builder', () => {
  it.each([Number.NaN, Number.POSITIVE_INFINITY, -1, 1.5, 2 ** 53])('rejects %d as a timestamp, and stays usable', (timestampMs) => {
    const builder = new BatchBuilder()
    expect(codeOf(() => builder.append(null, null, timestampMs))).toBe('INVALID_TIMESTAMP')
    builder.append(null, null, 5)
    expect(readBatchHeader(builder.buildSync())).toMatchObject({ recordCount: 1, maxTimestamp: 5 })
  })

  it('preserves timestamps across the whole date range', async () => {
    const builder = new BatchBuilder()
    for (const timestampMs of [8.64e15, 0]) builder.append(null, null, timestampMs)
    const batch = builder.buildSync()
    validateProducedBatch(batch)
    expect((await readRecords(batch)).map(({ timestampMs }) => timestampMs)).toEqual([8.64e15, 0])
  })

  it('does not build an empty batch', () => {
    expect(codeOf(() => new BatchBuilder().buildSync())).toBe('INTERNAL')
  })
})

describe('a produced batch is refused', () => {
  it.each([
    ['with a header that has no name', '14 00 00 00 02 6b 02 76 02 01 01', 'CORRUPT_BATCH'],
    ['with more headers than bytes', '10 00 00 00 02 6b 02 76 7e', 'CORRUPT_BATCH'],
    ['with fewer than no headers', '10 00 00 00 02 6b 02 76 01', 'CORRUPT_BATCH'],
    ['with a length below null', '10 00 00 00 03 6b 02 76 00', 'CORRUPT_BATCH'],
    ['with a record beyond the range of dates', '1e 00 feffffffffffdf1e 00 02 6b 02 76 00', 'INVALID_TIMESTAMP'],
    ['with a record that has another place', '10 00 00 02 02 6b 02 76 00', 'CORRUPT_BATCH'],
    ['with a record shorter than its fields', '0e 00 00 00 02 6b 02 76 00', 'CORRUPT_BATCH'],
    ['with a record of no bytes', '00 00 00 00 02 6b 02 76 00', 'CORRUPT_BATCH'],
    ['with bytes behind the last record', `${SOUND} 00`, 'CORRUPT_BATCH'],
    ['with records cut off', SOUND.slice(0, -3), 'CORRUPT_BATCH'],
  ])('%s', (_what, recordsHex, code) => {
    expect(codeOf(() => validateProducedBatch(batchOf(SOUND)))).toBe('none')
    expect(codeOf(() => validateProducedBatch(batchOf(recordsHex)))).toBe(code)
  })

  it.each([
    ['that is shorter than a header', (batch: Buffer) => batch.subarray(0, 60), 'CORRUPT_BATCH'],
    ['with another one behind it', (batch: Buffer) => Buffer.concat([batch, batch]), 'CORRUPT_BATCH'],
    ['that is cut off', (batch: Buffer) => batch.subarray(0, -1), 'CORRUPT_BATCH'],
    ['whose last byte changed', (batch: Buffer) => (batch.writeUInt8(1, batch.length - 1), batch), 'CORRUPT_BATCH'],
    ['without records', () => batchOf('', { count: 0 }), 'INVALID_RECORD'],
    ['of a negative number of records', () => batchOf(SOUND, { count: -5 }), 'INVALID_RECORD'],
    ['of more records than it has room for', () => batchOf(SOUND, { count: 1_000_000 }), 'CORRUPT_BATCH'],
    [
      'of other records than offsets',
      (batch: Buffer) => (batch.writeInt32BE(1, AT.lastOffsetDelta), renewChecksum(batch)),
      'CORRUPT_BATCH',
    ],
    ['from before the range of dates', () => batchOf(SOUND, { baseTimestamp: -8.64e15 - 1 }), 'INVALID_TIMESTAMP'],
    ['with a timestamp beyond 2^53', () => batchOf(SOUND, { maxTimestamp: 2 ** 53 }), 'INVALID_TIMESTAMP'],
    [
      'with a producer but no sequence',
      (batch: Buffer) => (batch.writeBigInt64BE(7n, AT.producerId), renewChecksum(batch)),
      'CORRUPT_BATCH',
    ],
    ['with a producer below none', (batch: Buffer) => (batch.writeBigInt64BE(-2n, AT.producerId), renewChecksum(batch)), 'CORRUPT_BATCH'],
  ])('%s', (_what, spoil, code) => {
    expect(codeOf(() => validateProducedBatch(spoil(batchOf(SOUND))))).toBe(code)
  })

  it('not for a max timestamp that is too low, which is corrected', () => {
    const batch = batchOf('10 00 02 00 02 6b 02 76 00')
    const claimed = readBatchHeader(batch).maxTimestamp
    validateProducedBatch(batch)
    expect(readBatchHeader(batch).maxTimestamp).toBe(claimed + 1)
    expect(isChecksumValid(batch)).toBe(true)
  })

  it.each([
    ['all', SOUND, { baseTimestamp: -1, maxTimestamp: -1 }, -1],
    ['the first', '12 00 d20f 00 02 6b 02 76 00', { baseTimestamp: -1, maxTimestamp: -1 }, 1000],
    ['one behind the first', '12 00 d10f 00 02 6b 02 76 00', { maxTimestamp: -1 }, -1],
  ])('not for records without a timestamp, as Kafka clients send them: %s', (_what, recordsHex, times, maxTimestamp) => {
    const batch = batchOf(recordsHex, times)
    expect(codeOf(() => validateProducedBatch(batch))).toBe('none')
    expect(readBatchHeader(batch)).toMatchObject({ maxTimestamp })
    expect(isChecksumValid(batch)).toBe(true)
  })

  it.each([
    ['transactional, without a producer id', 0x10],
    ['a control batch', 0x20],
    ['cleaned', 0x40],
  ])('that claims to be %s: those are not accepted from producers', (_what, bit) => {
    const batch = batchOf(SOUND)
    batch.writeInt16BE(batch.readInt16BE(AT.attributes) | bit, AT.attributes)
    renewChecksum(batch)
    expect(() => validateProducedBatch(batch)).toThrow(expect.objectContaining({ code: 'INVALID_RECORD' }))
  })

  it('without a key, where the topic needs one', () => {
    const keyless = '0e 00 00 00 01 02 76 00'
    expect(codeOf(() => validateProducedBatch(batchOf(keyless)))).toBe('none')
    expect(codeOf(() => validateProducedBatch(batchOf(keyless), { needsKeys: true }))).toBe('INVALID_RECORD')
    expect(codeOf(() => validateProducedBatch(batchOf(SOUND), { needsKeys: true }))).toBe('none')
  })

  it('or is readable, for arbitrary bytes', async () => {
    const builder = new BatchBuilder()
    for (let n = 0; n < 4; n++) builder.append(Buffer.from(`k${n}`), Buffer.alloc(9, n), T + n, [['h', Buffer.from('x')]])
    const sound = builder.buildSync()
    const place = fc.integer({ min: AT.attributes, max: sound.length - 1 })
    await fc.assert(
      fc.property(fc.array(fc.tuple(place, fc.nat(255)), { minLength: 1, maxLength: 3 }), async (changes) => {
        const batch = Buffer.from(sound)
        for (const [position, byte] of changes) batch[position] = byte
        renewChecksum(batch)
        const code = codeOf(() => validateProducedBatch(batch))
        expect(code).toMatch(/^(none|CORRUPT_BATCH|INVALID_RECORD|INVALID_TIMESTAMP|UNSUPPORTED_COMPRESSION)$/)
        const { attributes } = readBatchHeader(sound)
        // Skip the read if the attributes changed: the batch may now be marked as compressed, and only its checksum was verified.
        if (code === 'none' && batch.readInt16BE(AT.attributes) === attributes) expect(await readRecords(batch)).toHaveLength(4)
      }),
      { numRuns: 3000 },
    )
  })
})

describe('a reader', () => {
  it('rejects offsets that repeat, decrease or exceed the last offset', async () => {
    const second = (offsetDelta: string): string => `${SOUND} 10 00 00 ${offsetDelta} 02 6b 02 76 00`
    const offsetsOf = async (hex: string): Promise<number[]> => (await readRecords(batchOf(hex, { count: 2 }))).map(({ offset }) => offset)
    expect(await offsetsOf(second('02'))).toEqual([0, 1])
    for (const delta of ['00', '01', '04']) await expect(offsetsOf(second(delta))).rejects.toMatchObject({ code: 'CORRUPT_BATCH' })
  })

  it('accepts batches that compaction left sparse or empty', async () => {
    const batch = batchOf('10 00 00 06 02 6b 02 76 00', { count: 1 })
    batch.writeInt32BE(9, AT.lastOffsetDelta)
    patchBatch(renewChecksum(batch), 0, 100, 0)
    expect((await readRecords(batch)).map(({ offset }) => offset)).toEqual([103])
    const empty = batchOf('', { count: 0 })
    empty.writeInt32BE(9, AT.lastOffsetDelta)
    expect(await readRecords(renewChecksum(empty))).toEqual([])
  })

  it('skips control batches', async () => {
    const batch = batchOf(SOUND, { attributes: 0x20 })
    expect(isControl(readBatchHeader(batch).attributes)).toBe(true)
    expect(await readRecords(batch)).toEqual([])
  })

  it('returns slices of the batch', async () => {
    const batch = batchOf(SOUND)
    const [record] = await readRecords(batch)
    expect(record?.value?.buffer).toBe(batch.buffer)
    expect(record?.value?.byteOffset).toBe(batch.byteOffset + batch.length - 2)
  })

  it('verifies the checksum unless that is disabled', async () => {
    const batch = batchOf(SOUND)
    batch[batch.length - 2] = 0x77
    await expect(readRecords(batch)).rejects.toMatchObject({ code: 'CORRUPT_BATCH', message: expect.stringContaining('checksum') })
    expect((await readRecords(batch, { checkCrc: false }))[0]?.value?.toString()).toBe('w')
  })

  it('allocates nothing for an impossible record count', async () => {
    for (const count of [2 ** 31 - 1, -1]) {
      const claim = expect.stringContaining(`claims ${count} records`)
      await expect(readRecords(batchOf(SOUND, { count }))).rejects.toMatchObject({ code: 'CORRUPT_BATCH', message: claim })
    }
  })

  it('refuses garbage of any length as batches', async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 150 }), (bytes) => {
        expect(['none', 'CORRUPT_BATCH']).toContain(codeOf(() => splitBatches(Buffer.from(bytes))))
      }),
    )
  })

  it('refuses offsets beyond 2^53', () => {
    const batch = batchOf(SOUND)
    batch.writeBigInt64BE(2n ** 53n, 0)
    expect(codeOf(() => readBatchHeader(batch))).toBe('CORRUPT_BATCH')
  })
})

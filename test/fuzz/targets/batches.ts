/** Fuzz targets for record batches, as they are produced, consumed and rewritten by compaction. */
import * as fc from 'fast-check'
import { abortedForKafka, withoutAborted } from '../../../log/transactions/committed-reads.ts'
import { BatchBuilder } from '../../../protocol/records/batch-builder.ts'
import {
  BATCH_HEADER_BYTES,
  BATCH_LENGTH_OVERHEAD_BYTES,
  codecOf,
  isChecksumValid,
  readAttributes,
  readProducerId,
  readRecordCount,
  updateChecksum,
  validateProducedBatch,
} from '../../../protocol/records/batch-header.ts'
import { readRecords, splitBatches } from '../../../protocol/records/batch-reader.ts'
import { withoutRecords, withRecords } from '../../../protocol/records/batch-rewrite.ts'
import { CODECS, COMPRESSIONS } from '../../../protocol/compression/compression.ts'
import { readMarker } from '../../../protocol/records/control-batch.ts'
import { RecordCursor } from '../../../protocol/records/record-cursor.ts'
import { readVarint, varintSize, writeVarint } from '../../../protocol/records/varint.ts'
import { markerOf } from '../../log/transaction-support.ts'
import { must, type Target } from '../target.ts'

/** Decompression limit for these targets. */
const PLAIN_BYTES_MAX = 64 * 1024

const bytes = fc.option(fc.uint8Array({ maxLength: 40 }).map((array) => Buffer.from(array)))

const batches: fc.Arbitrary<Buffer> = fc
  .record({
    records: fc.array(
      fc.record({
        key: bytes,
        value: bytes,
        timestampMs: fc.integer({ min: 1_700_000_000_000, max: 1_700_000_100_000 }),
        headers: fc.array(fc.tuple(fc.string({ maxLength: 8 }), bytes), { maxLength: 3 }),
      }),
      { minLength: 1, maxLength: 12 },
    ),
    compression: fc.constantFrom(...COMPRESSIONS),
    producer: fc.option(fc.record({ id: fc.nat(), epoch: fc.nat(100), baseSequence: fc.nat(), isTransactional: fc.boolean() }), {
      nil: undefined,
    }),
  })
  .map(({ records, compression, producer }) => {
    const builder = new BatchBuilder()
    for (const { key, value, timestampMs, headers } of records) builder.append(key, value, timestampMs, headers)
    return Buffer.from(builder.buildSync(compression, producer))
  })

export async function seeds(seed: number): Promise<Buffer[]> {
  return fc.sample(batches, { seed, numRuns: 200, noGlobalPlugins: true })
}

/** Repairs the length, magic byte and checksum of a batch. */
function repairBatch(input: Buffer): Buffer {
  if (input.length < BATCH_HEADER_BYTES) return input
  const batch = Buffer.from(input)
  batch.writeInt32BE(batch.length - BATCH_LENGTH_OVERHEAD_BYTES, 8)
  batch[16] = 2
  updateChecksum(batch, 0)
  return batch
}

const READ = { maxDecompressedBytes: PLAIN_BYTES_MAX }

export const batchTargets: readonly Target[] = [
  {
    name: 'batch-read',
    what: 'batches as a consumer reads them (splitBatches, readRecords)',
    seeds,
    repair: repairBatch,
    outputBytesMax: PLAIN_BYTES_MAX,
    async run(input) {
      for (const batch of splitBatches(input)) {
        const records = await readRecords(batch, READ)
        must(records.length === 0 || records.length === readRecordCount(batch), 'as many records as the header says')
      }
    },
  },
  {
    name: 'batch-produce',
    what: 'a produced batch (validateProducedBatch); an accepted uncompressed batch is readable',
    seeds,
    repair: repairBatch,
    run(input) {
      validateProducedBatch(input, { needsKeys: input.length % 2 === 0 })
      if (codecOf(readAttributes(input)) !== 0) return undefined
      return readRecords(input, READ).then((records) => must(records.length === readRecordCount(input), 'what a node takes can be read'))
    },
  },
  {
    name: 'batch-rewrite',
    what: 'batches as compaction iterates and rewrites them (RecordCursor, withRecords)',
    seeds: async (seed) => (await seeds(seed)).filter((batch) => codecOf(readAttributes(batch)) === 0),
    repair: repairBatch,
    run(input) {
      const [batch] = splitBatches(input)
      if (batch === undefined || codecOf(readAttributes(batch)) !== 0) return
      const cursor = new RecordCursor(batch, batch)
      const kept: Buffer[] = []
      let walked = 0
      while (cursor.next()) if (walked++ % 2 === 0) kept.push(batch.subarray(cursor.start, cursor.end))
      const remainder = { records: Buffer.concat(kept), recordCount: kept.length, maxTimestamp: 1, deleteHorizonMs: undefined }
      const rewritten = kept.length === 0 ? withoutRecords(batch) : withRecords(batch, remainder)
      must(isChecksumValid(rewritten), 'a rewritten batch has the right checksum')
    },
  },
  {
    name: 'batch-transactions',
    what: 'markers and transactional batches as read-committed reads filter them (readMarker, withoutAborted, abortedForKafka)',
    seeds: async (seed) => [
      ...(await seeds(seed)).slice(0, 10),
      ...[0, 1, 2 ** 40].flatMap((id) => [markerOf(id, true), markerOf(id, false)]),
    ],
    repair: repairBatch,
    weight: 0.3,
    run(input) {
      const stored = splitBatches(input)
      const aborted = stored.slice(0, 1).map((batch) => ({ producerId: readProducerId(batch), firstOffset: 0, markerOffset: 100 }))
      must(abortedForKafka({ batches: stored, aborted }).length <= stored.length, 'at most one aborted transaction per batch is listed')
      const visible = withoutAborted({ batches: stored, aborted }).flatMap(splitBatches)
      must(visible.length === stored.length, 'every batch keeps its header')
      for (const [at, batch] of visible.entries()) {
        must(isChecksumValid(batch) === isChecksumValid(stored[at] as Buffer), 'a wrong checksum is not repaired')
        must(readMarker(batch) === undefined || !isChecksumValid(batch), 'no intact marker is passed on')
      }
    },
  },
  {
    name: 'varint',
    what: 'variable-length integers, with a round trip',
    seeds: () => [0, 1, -1, 63, 64, 2 ** 31 - 1, -(2 ** 31), Number.MAX_SAFE_INTEGER, -Number.MAX_SAFE_INTEGER].map(varintOf),
    weight: 0.5,
    run(input) {
      const value = readVarint({ buffer: input, position: 0, end: input.length })
      must(Number.isSafeInteger(value), 'a whole number below 2^53')
      const again = varintOf(value)
      must(readVarint({ buffer: again, position: 0, end: again.length }) === value, 'the same number')
    },
  },
]

function varintOf(value: number): Buffer {
  const out = Buffer.alloc(varintSize(value))
  writeVarint(out, value, 0)
  return out
}

/** One target per codec, for decompression and the round trip. */
export const compressionTargets: readonly Target[] = COMPRESSIONS.filter((name) => name !== 'none').map((name): Target => {
  const codec = CODECS[name]
  return {
    name: `compression-${name}`,
    what: `${name} frames; the output respects the limit and survives a round trip`,
    outputBytesMax: PLAIN_BYTES_MAX,
    weight: 0.5,
    async seeds(seed) {
      const plain = (await fc.sample(fc.uint8Array({ maxLength: 300 }), { seed, numRuns: 40, noGlobalPlugins: true })).map((array) =>
        Buffer.from(array),
      )
      const runs = [Buffer.alloc(5000, 'a'), Buffer.alloc(70_000), Buffer.from('abcabcabcabc'.repeat(50))]
      return [...plain, ...runs].map((one) => Buffer.from(codec.compress(one)))
    },
    run(input) {
      const plain = codec.decompress(input, PLAIN_BYTES_MAX)
      must(plain.length <= PLAIN_BYTES_MAX, `at most ${PLAIN_BYTES_MAX} bytes, these are ${plain.length}`)
      if (plain.length <= 1024) must(codec.decompress(codec.compress(plain), plain.length + 1).equals(plain), 'the same bytes come back')
    },
  }
})

/** The irregular batches and responses that only Apache Kafka, or a faulty source, sends. */
import { gzipSync } from 'node:zlib'
import { expect, it } from 'vitest'
import { readSourceBatches } from '../../../broker/mirrors/batches.ts'
import { type DialSource, SourceConnection } from '../../../broker/transport/kafka/source/connection.ts'
import { compress } from '../../../protocol/compression/compression.ts'
import { BATCH_HEADER_BYTES, isTransactionalBatch } from '../../../protocol/records/batch-header.ts'
import { readRecords } from '../../../protocol/records/batch-reader.ts'
import { withRecords } from '../../../protocol/records/batch-rewrite.ts'
import { buildMarker, readMarker } from '../../../protocol/records/control-batch.ts'
import { nodeTimers } from '../../../runtime/node.ts'
import { message } from './legacy-message.ts'

const marker = () => buildMarker({ producerId: 7, epoch: 1, number: 3, committed: true }, 5000)

it('converts message formats 0 and 1 at their offsets, and ignores a partial message at the end', async () => {
  const lz4 = await compress('lz4', Buffer.concat([message(0, 6, 'b'), message(0, 9, 'c')]))
  lz4.writeUInt8(lz4.readUInt8(14) ^ 1, 14)
  const gzip = gzipSync(Buffer.concat([message(1, 1, 'd'), message(1, 3, 'e')]))
  const parts = [message(0, 5, 'a'), message(0, 9, lz4, 3), message(1, 20, gzip, 1), message(1, 30, gzip, 9), marker().subarray(0, 70)]
  const records = await Promise.all(readSourceBatches(Buffer.concat(parts)).map((batch) => readRecords(batch)))
  expect(records.flat().map(({ offset, value, timestampMs }) => `${offset} ${String(value)} ${timestampMs}`)).toEqual([
    '5 a -1',
    '6 b -1',
    '9 c -1',
    '18 d 1001',
    '20 e 1003',
    '28 d 1030',
    '30 e 1030',
  ])
})

it("recognizes a marker that Kafka's compaction has given a delete horizon or emptied", () => {
  const records = Buffer.concat([Buffer.from([34, 0, 0xcf, 0x0f]), marker().subarray(BATCH_HEADER_BYTES + 3)])
  const fields = { records, recordCount: 1, maxTimestamp: 5000, deleteHorizonMs: 6000 }
  expect(readSourceBatches(withRecords(marker(), fields)).map((batch) => readMarker(batch))).toMatchObject([
    { producerId: 7, committed: true },
  ])
  expect(
    readSourceBatches(withRecords(marker(), { ...fields, records: Buffer.alloc(0), recordCount: 0 })).map(isTransactionalBatch),
  ).toEqual([false])
})

it('refuses a batch or message with any changed byte after the leader epoch', () => {
  for (const valid of [marker(), message(1, 0, 'a')])
    for (let at = 16; at < valid.length; at++)
      expect(() => readSourceBatches(Buffer.from(valid).fill(valid.readUInt8(at) ^ 2, at, at + 1))).toThrow(
        expect.objectContaining({ code: 'CORRUPT_BATCH' }),
      )
})

it.each(['7fffffff', 'ffffffff', '0000000400000009', '0000000a0000000100007fffffff'])(
  'closes the connection after the response %s',
  async (hex) => {
    let isDestroyed = false
    const dial: DialSource = (_, { received }) => ({ write: () => received(Buffer.from(hex, 'hex')), destroy: () => (isDestroyed = true) })
    await expect(new SourceConnection({ host: 'source', port: 1 }, dial, nodeTimers, () => {}).negotiate()).rejects.toThrow('malformed')
    expect(isDestroyed).toBe(true)
  },
)

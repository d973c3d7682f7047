/** Fetches of records from disk. Their buffers are freed as soon as the response has been sent. */
import { expect, it } from 'vitest'
import { NO_ID } from '../../../broker/transport/kafka/schema.ts'
import { FETCH, PRODUCE } from '../../../broker/transport/kafka/schemas/data.ts'
import { BatchBuilder } from '../../../protocol/records/batch-builder.ts'
import { isChecksumValid, readLastOffset } from '../../../protocol/records/batch-header.ts'
import { readRecords, splitBatches } from '../../../protocol/records/batch-reader.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { startTidemark } from '../../../testing/index.ts'

const BATCHES = 40
const READERS = 4

it('concurrent Kafka clients fetch cached and uncached records intact', async () => {
  await using node = await startTidemark({ config: { limits: { tailCacheBytes: 200_000 } } })
  const tm = await node.connect()
  await tm.admin.createTopic('t', { partitions: 1 })
  using writer = await RawClient.connect(node.port)
  const valueOf = (offset: number): string => `${offset} `.repeat(4000)
  for (let offset = 0; offset < BATCHES; offset++) {
    const batch = new BatchBuilder()
    batch.append(null, Buffer.from(valueOf(offset)), 1_700_000_000_000)
    const records = [Buffer.from(batch.buildSync())]
    const { responses } = await writer.ask(PRODUCE, 11, {
      acks: -1,
      timeoutMs: 60_000,
      topicData: [{ name: 't', partitionData: [{ index: 0, records }] }],
    })
    expect(responses[0]?.partitionResponses[0]).toMatchObject({ errorCode: 0, baseOffset: offset })
  }
  const readAll = async (partitionMaxBytes: number): Promise<void> => {
    using client = await RawClient.connect(node.port)
    for (let offset = 0; offset < BATCHES;) {
      const { responses } = await client.ask(FETCH, 12, {
        ...{ maxWaitMs: 1000, minBytes: 1, maxBytes: 1e6, isolationLevel: 0, sessionId: 0, rackId: '', forgottenTopicsData: [] },
        topics: [{ topic: 't', topicId: NO_ID, partitions: [{ partition: 0, fetchOffset: offset, partitionMaxBytes }] }],
      })
      for (const batch of splitBatches(responses[0]?.partitions[0]?.records ?? Buffer.alloc(0))) {
        expect([readLastOffset(batch), isChecksumValid(batch)]).toEqual([offset, true])
        expect((await readRecords(batch)).map(({ value }) => value?.toString())).toEqual([valueOf(offset)])
        offset++
      }
    }
  }
  await Promise.all(Array.from({ length: READERS }, (_, reader) => readAll(1 + reader * 60_000)))
})

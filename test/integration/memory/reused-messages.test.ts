/** A node reuses the memory of produce requests, but not while a log, a follower or a consumer still needs it. */
import { once } from 'node:events'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { FETCH, PRODUCE } from '../../../broker/transport/kafka/schemas/data.ts'
import { BatchBuilder } from '../../../protocol/records/batch-builder.ts'
import { isChecksumValid } from '../../../protocol/records/batch-header.ts'
import { splitBatches } from '../../../protocol/records/batch-reader.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { OPEN_NODE, TOPOLOGIES } from '../topologies.ts'

const MIB = 1024 * 1024

/** Returns a function that counts the messages that have returned to the pool. */
function countReturns(): () => number {
  const spy = vi.spyOn(ArrayBuffer.prototype, 'transfer')
  onTestFinished(() => spy.mockRestore())
  return () => spy.mock.calls.filter(([bytes]) => bytes === undefined).length
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  it('reuses messages on every replica while a consumer reads them intact', async () => {
    const cluster = await deploy({ limits: { tailCacheBytes: MIB } })
    await cluster.createTopic('t', { partitions: 1 })
    const returnCount = countReturns()
    await using producer = cluster.tm.producer()
    const valueOf = (at: number): Buffer => Buffer.alloc(200_000, `${at},`)
    await producer.send('t', { value: valueOf(0) })
    let count = 0
    for await (const { value } of cluster.tm.consumer('t', { start: 'earliest' })) {
      expect(value?.equals(valueOf(count))).toBe(true)
      if (++count === 40) break
      await producer.send('t', { value: valueOf(count) })
    }
    expect(returnCount()).toBeGreaterThan(isSecured ? 50 : 25)
  })
})

it('keeps the batches of a response that a Kafka consumer has not read yet', async () => {
  const cluster = await OPEN_NODE.deploy({ limits: { tailCacheBytes: 16 * MIB, fetchBytesMax: 16 * MIB } })
  await cluster.createTopic('t', { partitions: 1 })
  using producer = await RawClient.connect(cluster.entry.port)
  using consumer = await RawClient.connect(cluster.entry.port)
  const produce = async (count: number): Promise<void> => {
    for (let at = 0; at < count; at++) {
      const builder = new BatchBuilder()
      builder.append(null, Buffer.alloc(500_000, crypto.randomUUID()), Date.now())
      const topicData = [{ name: 't', partitionData: [{ index: 0, records: [builder.buildSync('none')] }] }]
      await producer.ask(PRODUCE, 8, { transactionalId: null, acks: -1, timeoutMs: 0, topicData })
    }
  }
  await produce(24)
  // The response is larger than the socket buffers, so its write is pending while the cache evicts its batches.
  const fetched = consumer.ask(FETCH, 4, {
    ...{ maxWaitMs: 0, minBytes: 1, maxBytes: 16 * MIB, isolationLevel: 0, rackId: '', sessionId: 0, sessionEpoch: -1 },
    topics: [{ topic: 't', topicId: '', partitions: [{ partition: 0, fetchOffset: 0, partitionMaxBytes: 16 * MIB }] }],
    forgottenTopicsData: [],
  })
  await once(consumer.socket, 'data')
  consumer.socket.pause()
  const returnCount = countReturns()
  await produce(48)
  expect(returnCount()).toBeGreaterThan(0)
  consumer.socket.resume()
  const records = (await fetched).responses[0]?.partitions[0]?.records as Buffer
  const offsets = splitBatches(records).map((batch) => (isChecksumValid(batch) ? Number(batch.readBigInt64BE()) : 'corrupt'))
  expect(offsets).toEqual(Array.from({ length: 24 }, (_, at) => at))
})

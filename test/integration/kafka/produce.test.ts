/** Batches that only Kafka's clients send: pipelined first batches, unusual timestamps, and batches that decompress beyond the limit. */
import { beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { INIT_PRODUCER_ID, PRODUCE } from '../../../broker/transport/kafka/schemas/data.ts'
import { BatchBuilder, type ProducerStamp } from '../../../protocol/records/batch-builder.ts'
import { AT, updateChecksum } from '../../../protocol/records/batch-header.ts'
import type { CompressionName } from '../../../protocol/compression/compression.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { kafkaClient } from '../auth/raw-clients.ts'
import { valuesIn } from '../cluster-support.ts'
import { post } from '../http/http-support.ts'
import { ALLOW_RECEIVERS, Receiver, subscribe } from '../webhooks/push-support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'

const CODE = { none: 0, timedOut: 7, tooLarge: 10, invalidTimestamp: 32, outOfOrder: 45 }
const UNLIMITED_FUTURE = { 'message.timestamp.after.max.ms': 'unlimited' }

interface BatchOptions {
  readonly producer?: ProducerStamp
  readonly timestamp?: number | bigint
  readonly compression?: CompressionName
}

async function batchOf(value: string, { producer, timestamp = Date.now(), compression }: BatchOptions = {}): Promise<Buffer> {
  const builder = new BatchBuilder()
  builder.append(null, Buffer.from(value), 0)
  const batch = Buffer.from(builder.buildSync(compression, producer))
  for (const at of [AT.baseTimestamp, AT.maxTimestamp]) batch.writeBigInt64BE(BigInt(timestamp), at)
  updateChecksum(batch, 0)
  return batch
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  beforeAll(async () => {
    cluster = await deploy({ shared: true, failover: true, settings: { ...ALLOW_RECEIVERS, retentionCheckMs: 50 } })
    return () => cluster.close()
  })

  /** Creates a topic with one partition, and connects a Kafka producer to its leader. */
  async function producerFor(topic: string, configs: Record<string, string> = {}) {
    await cluster.createTopic(topic, { partitions: 1, configs })
    await cluster.untilInSync()
    const leader = await cluster.leaderOf(topic)
    const client = cluster.user === undefined ? await RawClient.connect(leader.port) : await kafkaClient(leader, cluster.user)
    onTestFinished(() => client[Symbol.dispose]())
    const { producerId } = await client.ask(INIT_PRODUCER_ID, 4, { transactionalId: null, transactionTimeoutMs: 0 })
    const send = async (value: string, options: BatchOptions = {}) => {
      const partitionData = [{ index: 0, records: [await batchOf(value, options)] }]
      const { responses } = await client.ask(PRODUCE, 11, { acks: -1, timeoutMs: 60_000, topicData: [{ name: topic, partitionData }] })
      return responses[0]?.partitionResponses[0]
    }
    const sendNumbered = async (baseSequence: number, value = String(baseSequence)) =>
      (await send(value, { producer: { id: producerId, epoch: 0, baseSequence } }))?.errorCode
    return { send, sendNumbered }
  }

  it('a partition that never had a record accepts only sequence 0', async () => {
    const { sendNumbered } = await producerFor('empty')
    expect([await sendNumbered(1), await sendNumbered(0), await sendNumbered(1)]).toEqual([CODE.outOfOrder, CODE.none, CODE.none])
    expect(await valuesIn(cluster.tm, 'empty')).toEqual(['0', '1'])
  })

  it('a refused first batch is not overtaken in a partition that has records', async () => {
    const { send, sendNumbered } = await producerFor('used', { 'max.message.bytes': '1024' })
    await send('-1')
    expect([await sendNumbered(0, 'x'.repeat(2000)), await sendNumbered(1)]).toEqual([CODE.tooLarge, CODE.timedOut])
    expect([await sendNumbered(0), await sendNumbered(1)]).toEqual([CODE.none, CODE.none])
    expect(await valuesIn(cluster.tm, 'used')).toEqual(['-1', '0', '1'])
  })

  it('a producer continues its sequence in a topic that was deleted and created again', async () => {
    await cluster.createTopic('recreated')
    await cluster.admin.admin.deleteTopic('recreated')
    const { sendNumbered } = await producerFor('recreated')
    expect(await sendNumbered(42)).toBe(CODE.none)
  })

  it("a batch that decompresses beyond the topic's limit is refused, and the next one is readable", async () => {
    const { send } = await producerFor('packed', { 'max.decompressed.message.bytes': '100000' })
    expect(await send(' '.repeat(100_000), { compression: 'zstd' })).toMatchObject({
      errorCode: CODE.tooLarge,
      errorMessage: expect.stringContaining('decompresses to more than 100000 bytes'),
    })
    expect(await send('1', { compression: 'lz4' })).toMatchObject({ errorCode: CODE.none })
    expect(await valuesIn(cluster.tm, 'packed')).toEqual(['1'])
  })

  it('timestamps in seconds or microseconds and before 1970 are stored unchanged, and every reader can read them', async () => {
    const timestamps = [-86_400_000, -1, 0, 1_750_000_000, 1_750_000_000_000_000, 8.64e15]
    const { send } = await producerFor('times', UNLIMITED_FUTURE)
    for (const timestamp of timestamps) expect(await send('v', { timestamp })).toMatchObject({ errorCode: CODE.none })
    const consumed = await Array.fromAsync(cluster.tm.consumer('times', { start: 'earliest', end: 'now' }))
    expect(consumed.map(({ timestamp }) => timestamp)).toEqual(timestamps)
    const page = (await (await cluster.fetch('/topics/times/records')).json()) as { records: { timestamp: number }[] }
    expect(page.records.map(({ timestamp }) => timestamp)).toEqual(timestamps)
    const queue = { topic: 'times', group: 'g' }
    await cluster.tm.admin.queues.reset(queue, 'earliest')
    expect(await cluster.tm.admin.queues.describe(queue)).toMatchObject([{ ready: timestamps.length, error: undefined }])
    const stop = new AbortController()
    const worked: number[] = []
    await cluster.tm.queue('times', { group: 'g' }).work(
      ({ timestamp }) => {
        if (worked.push(timestamp) === timestamps.length) stop.abort()
      },
      { signal: stop.signal },
    )
    expect(worked.sort((a, b) => a - b)).toEqual(timestamps)
  })

  it('the earliest and the latest timestamp pass through lag, queue stats, HTTP jobs, dead letters and webhooks', async () => {
    const timestamps = [-8.64e15, 8.64e15]
    const { send } = await producerFor('extremes', UNLIMITED_FUTURE)
    for (const timestamp of timestamps) expect(await send('v', { timestamp, compression: 'gzip' })).toMatchObject({ errorCode: CODE.none })
    const { groups, queues } = cluster.tm.admin
    await groups.resetOffsets('lagging', 'earliest', { topics: [{ topic: 'extremes' }] })
    const isAgeSince1970 = expect.closeTo(Date.now(), -6)
    expect(await groups.describe('lagging')).toMatchObject({ partitions: [{ lagMs: isAgeSince1970 }] })
    const queue = { topic: 'extremes', group: 'http' }
    await queues.reset(queue, 'earliest')
    expect(await queues.describe(queue)).toMatchObject([{ oldestMs: isAgeSince1970 }])
    const { body } = await post(cluster, '/queues/extremes/receive', { group: 'http', max: 2, wait: '10s' })
    const { jobs } = body as { jobs: { receipt: string; timestamp: number }[] }
    expect(jobs.map(({ timestamp }) => timestamp)).toEqual([-8.64e15, 8.64e15])
    await post(cluster, '/queues/extremes/reject', { receipts: jobs.map(({ receipt }) => receipt) })
    await expect.poll(() => valuesIn(cluster.tm, 'extremes.http.dead').catch(() => [])).toEqual(['v', 'v'])
    const receiver = await Receiver.start()
    await subscribe({ cluster, topic: 'extremes', name: 'hook' }, receiver.url, {}, { fromStart: true })
    await receiver.count(2)
    expect(new Set(receiver.received.map(({ headers }) => Number(headers['tidemark-timestamp'])))).toEqual(new Set(timestamps))
  })

  it('a timestamp in nanoseconds is refused with its value, because readers cannot represent it', async () => {
    const { send } = await producerFor('nanoseconds', UNLIMITED_FUTURE)
    expect(await send('v', { timestamp: 1_750_000_000_000_000_001n })).toMatchObject({
      errorCode: CODE.invalidTimestamp,
      errorMessage: expect.stringContaining('1750000000000000001'),
    })
  })

  it('the library and HTTP still refuse a timestamp in seconds', async () => {
    await cluster.createTopic('seconds')
    const refusal = { code: 'INVALID_TIMESTAMP', message: expect.stringContaining('is in seconds') }
    await expect(cluster.tm.producer().send('seconds', { value: 'v', timestamp: 1_750_000_000 })).rejects.toMatchObject(refusal)
    const body = JSON.stringify({ value: 'v', timestamp: 1_750_000_000 })
    const response = await cluster.fetch('/topics/seconds/records', {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body,
    })
    expect(await response.json()).toMatchObject(refusal)
  })

  it('retention counts the age of an old timestamp from the append, also after a failover or restart', async () => {
    const { send } = await producerFor('history', { 'retention.ms': '1h' })
    expect(await send('0', { timestamp: 1_750_000_000, compression: 'gzip' })).toMatchObject({ errorCode: CODE.none })
    if (isSecured) await (await cluster.leaderOf('history')).stop()
    else await cluster.restart()
    // The topic `witness` has a retention of 1 ms. Once it is empty, retention has run on the leaders.
    await cluster.admin.admin.createTopic('witness', { partitions: 2, replicas: 1, configs: { 'retention.ms': '1' } })
    for (const partition of [0, 1]) await cluster.tm.producer().send('witness', { partition, value: 'v' })
    await expect.poll(() => valuesIn(cluster.tm, 'witness')).toEqual([])
    expect(await valuesIn(cluster.tm, 'history')).toEqual(['0'])
  })
})

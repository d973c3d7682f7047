/** Unmodified Kafka clients against real nodes. kafkajs uses old API versions, and @platformatic/kafka uses the newer flexible versions. */
import { Consumer, Producer, stringSerializers } from '@platformatic/kafka'
import kafkajs from 'kafkajs'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { Shards } from '../../../broker/coordinator/shards.ts'
import { KAFKA_CODE } from '../../../broker/transport/kafka/errors.ts'
import { FETCH } from '../../../broker/transport/kafka/schemas/data.ts'
import { JOIN_GROUP } from '../../../broker/transport/kafka/schemas/groups.ts'
import { METADATA } from '../../../broker/transport/kafka/schemas/metadata.ts'
import type { Tidemark } from '../../../client/index.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { startTidemark } from '../../../testing/index.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { client, clusterOf, startAll, type TestNode } from '../cluster-support.ts'

const { CompressionTypes, Kafka, logLevel, Partitioners } = kafkajs

function kafkajsOf(...brokers: string[]) {
  return new Kafka({ brokers, logLevel: logLevel.NOTHING, retry: { retries: 20 } })
}

function platformaticOf(...bootstrapBrokers: string[]) {
  return { clientId: 'test', bootstrapBrokers, serializers: stringSerializers, retries: 50, retryDelay: 200 }
}

async function valuesOf(tm: Tidemark, topic: string): Promise<string[]> {
  const read = await Array.fromAsync(tm.consumer(topic, { start: 'earliest', end: 'now' }))
  return read.map(({ key, value, headers }) => [key, value, ...headers.values()].map(String).join(' '))
}

describe('kafkajs', () => {
  it.each([
    ['plain', {}],
    ['idempotent', { idempotent: true }],
  ])('produces records that a tidemark client reads (%s), and lists log start and end offsets', async (_, options) => {
    await using node = await startTidemark()
    const tm = await node.connect()
    await tm.admin.createTopic('t', { partitions: 1 })
    const kafka = kafkajsOf(node.address)
    const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner, ...options })
    await producer.connect()
    await producer.send({ topic: 't', messages: [{ key: 'a', value: '1', headers: { h: 'x' } }] })
    await producer.send({
      topic: 't',
      compression: CompressionTypes.GZIP,
      messages: [
        { key: 'b', value: '2' },
        { key: 'c', value: null },
      ],
    })
    // For this batch, whose last record has an older timestamp, kafkajs sets a max timestamp that is too early.
    await producer.send({
      topic: 't',
      messages: [
        { key: 'd', value: '3' },
        { key: 'e', value: '4', timestamp: '1' },
      ],
    })
    await producer.disconnect()
    expect(await valuesOf(tm, 't')).toEqual(['a 1 x', 'b 2', 'c null', 'd 3', 'e 4'])
    const admin = kafka.admin()
    await admin.connect()
    expect(await admin.fetchTopicOffsets('t')).toEqual([{ partition: 0, offset: '5', high: '5', low: '0' }])
    expect(await admin.fetchTopicOffsetsByTimestamp('t', 1)).toEqual([{ partition: 0, offset: '0' }])
    expect(await admin.listTopics()).toEqual(['t'])
    await admin.disconnect()
  })

  it('creates topics by producing to them if automatic creation is enabled', async () => {
    await using node = await startTidemark({ config: { autoCreateTopics: true } })
    const producer = kafkajsOf(node.address).producer({ createPartitioner: Partitioners.DefaultPartitioner })
    await producer.connect()
    await producer.send({ topic: 'new', messages: [{ key: 'a', value: '1' }] })
    await producer.disconnect()
    const tm = await node.connect()
    expect(await valuesOf(tm, 'new')).toEqual(['a 1'])
    expect((await tm.admin.describeTopic('new')).partitioner).toBe('murmur2')
  })
})

describe('@platformatic/kafka', () => {
  it.each(['none', 'gzip', 'snappy', 'lz4', 'zstd'] as const)('writes and reads batches compressed with %s', async (compression) => {
    await using node = await startTidemark()
    const tm = await node.connect()
    await tm.admin.createTopic('t', { partitions: 1 })
    const value = 'the same words again and again '.repeat(50)
    const producer = new Producer({ ...platformaticOf(node.address), compression, idempotent: true, acks: -1 })
    await producer.send({ messages: ['a', 'b'].map((key) => ({ topic: 't', key, value })) })
    await producer.close()
    expect(await valuesOf(tm, 't')).toEqual([`a ${value}`, `b ${value}`])
    const consumer = new Consumer({ ...platformaticOf(node.address), groupId: 'none' })
    expect(await consumer.listOffsets({ topics: ['t'] })).toEqual(new Map([['t', [2n]]]))
    const { topics } = await consumer.metadata({ topics: ['t'] })
    const partitions = [{ partition: 0, currentLeaderEpoch: 0, fetchOffset: 1n, lastFetchedEpoch: -1, partitionMaxBytes: 1e6 }]
    const fetched = await consumer.fetch({ node: 1, topics: [{ topicId: topics.get('t')?.id as string, partitions }] })
    const [batch] = fetched.responses[0]?.partitions[0]?.records ?? []
    expect(batch?.records.map(({ value: read }) => String(read))).toEqual([value, value])
    await consumer.close(true)
  })
})

it('JoinGroup waits for a coordinator that is loading, because kafkajs reports that error as a crash', async () => {
  const [node] = (await clusterOf(1)) as [TestNode]
  await startAll([node])
  const loading = new TidemarkError('COORDINATOR_LOAD_IN_PROGRESS', 'loading', { retryAfterMs: 1 })
  const shardOf = vi.spyOn(Shards.prototype, 'shardOf').mockRejectedValueOnce(loading)
  onTestFinished(() => shardOf.mockRestore())
  using raw = await RawClient.connect(node.port)
  const request = { groupId: 'g', sessionTimeoutMs: 10_000, memberId: '', protocolType: 'consumer' }
  const { errorCode } = await raw.ask(JOIN_GROUP, 4, { ...request, protocols: [{ name: 'range', metadata: Buffer.alloc(0) }] })
  expect([errorCode, shardOf.mock.calls.length]).toEqual([KAFKA_CODE.memberIdRequired, 2])
})

describe('a leader that stops', () => {
  it('causes no loss, reordering or duplicates for idempotent Kafka producers', async () => {
    const nodes = await clusterOf(3)
    await startAll(nodes)
    const addresses = nodes.map(({ address }) => address)
    const tm = await client(...nodes)
    for (const topic of ['kafkajs', 'platformatic']) await tm.admin.createTopic(topic, { partitions: 1, replicas: 3 })
    const old = kafkajsOf(...addresses).producer({ createPartitioner: Partitioners.DefaultPartitioner, idempotent: true })
    await old.connect()
    const young = new Producer({ ...platformaticOf(...addresses), idempotent: true, acks: -1 })
    const senders = {
      kafkajs: (value: string) => old.send({ topic: 'kafkajs', messages: [{ key: 'k', value }] }),
      platformatic: (value: string) => young.send({ messages: [{ topic: 'platformatic', key: 'k', value }] }),
    }
    const numbers = Array.from({ length: 100 }, (_, n) => `${n}`)
    await Promise.all(
      Object.entries(senders).map(async ([topic, send]) => {
        for (const n of numbers) {
          if (topic === 'kafkajs' && n === '50') {
            const leader = (await tm.admin.describeTopic(topic)).partitions[0]?.leader
            void nodes.find(({ nodeId }) => nodeId === leader)?.stop()
          }
          await send(n)
        }
      }),
    )
    await old.disconnect()
    await young.close()
    for (const topic of Object.keys(senders)) expect(await valuesOf(tm, topic)).toEqual(numbers.map((n) => `k ${n}`))
  })

  it('causes NOT_LEADER_OR_FOLLOWER in a fetch while there is no leader, because LEADER_NOT_AVAILABLE is fatal in Java', async () => {
    const nodes = await clusterOf(3)
    await startAll(nodes)
    const tm = await client(...nodes)
    await tm.admin.createTopic('t', { partitions: 1, replicas: 1 })
    const leader = (await tm.admin.describeTopic('t')).partitions[0]?.leader
    await nodes.find(({ nodeId }) => nodeId === leader)?.stop()
    using raw = await RawClient.connect((nodes.find(({ nodeId }) => nodeId !== leader) as TestNode).port)
    const leaderId = async () => (await raw.ask(METADATA, 9, { topics: [{ name: 't', topicId: '' }] })).topics[0]?.partitions[0]?.leaderId
    await expect.poll(leaderId).toBe(-1)
    const topics = [{ topic: 't', topicId: '', partitions: [{ partition: 0, fetchOffset: 0, partitionMaxBytes: 1024 }] }]
    const { responses } = await raw.ask(FETCH, 12, {
      maxWaitMs: 0,
      minBytes: 0,
      maxBytes: 1024,
      isolationLevel: 0,
      sessionId: 0,
      rackId: '',
      forgottenTopicsData: [],
      topics,
    })
    expect(responses[0]?.partitions[0]?.errorCode).toBe(6)
  })
})

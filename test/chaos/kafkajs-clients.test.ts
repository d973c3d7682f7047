import { createRequire } from 'node:module'
import kafkajs from 'kafkajs'
import { expect, it, onTestFinished, vi } from 'vitest'
import { client, clusterOf, numbers, startAll, valuesIn } from '../integration/cluster-support.ts'
import { KAFKAJS, REACH } from './kafkajs-clients.ts'

const require = createRequire(import.meta.url)
type Call = (this: unknown, request: object) => Promise<unknown>
type Member = { generationId: number; joinAndSync(): Promise<void> }
const broker: Record<'metadata' | 'fetch' | 'joinGroup' | 'heartbeat', Call> = require('kafkajs/src/broker/index.js').prototype

it('keeps kafkajs from skipping a send after its seed connection has closed during a metadata request', async () => {
  const nodes = await clusterOf(3)
  await startAll(nodes)
  const tm = await client(...nodes)
  await tm.admin.createTopic('t', { partitions: 3 })
  const refresh = vi.spyOn(require('kafkajs/src/cluster/brokerPool.js').prototype, 'refreshMetadata')
  const kafka = new kafkajs.Kafka({ ...REACH, brokers: nodes.map(({ address }) => address), logLevel: kafkajs.logLevel.NOTHING })
  const producer = kafka.producer({ createPartitioner: kafkajs.Partitioners.DefaultPartitioner })
  await producer.connect()
  await producer.send({ topic: 't', messages: [{ value: 'first' }] })

  // A concurrent send calls `removeBroker` when its connection closes.
  const pool = refresh.mock.contexts[0]
  const { metadata } = broker
  vi.spyOn(broker, 'metadata').mockImplementationOnce(function (this: unknown, topics) {
    pool.removeBroker(pool.seedBroker.connectionPool)
    return metadata.call(this, topics)
  })
  await pool.refreshMetadata(['t'])

  for (const value of numbers(3)) await producer.send({ topic: 't', messages: [{ value, partition: Number(value) }] })
  await producer.disconnect()
  expect((await valuesIn(tm, 't')).sort()).toEqual([...numbers(3), 'first'])
})

/** Starts three nodes and a kafkajs consumer that commits nothing. */
async function consuming() {
  const nodes = await clusterOf(3)
  await startAll(nodes)
  const tm = await client(...nodes)
  await tm.admin.createTopic('t', { partitions: 1 })
  const kafka = new kafkajs.Kafka({ ...REACH, brokers: nodes.map(({ address }) => address), logLevel: kafkajs.logLevel.NOTHING })
  const consumer = kafka.consumer({
    groupId: 'g',
    heartbeatInterval: 100,
    rebalanceTimeout: 3000,
    maxWaitTimeInMs: 100,
    metadataMaxAge: 200,
  })
  const received: string[] = []
  const members = new Set<string>()
  consumer.on('consumer.group_join', ({ payload }) => void members.add(payload.memberId))
  onTestFinished(() => void vi.restoreAllMocks())
  await consumer.subscribe({ topic: 't', fromBeginning: true })
  await consumer.run({ autoCommit: false, eachMessage: async ({ message }) => void received.push(String(message.value)) })
  return { tm, consumer, received, members }
}

it('keeps kafkajs from repeating a batch that the former leader returns late', async () => {
  const { tm, consumer, received } = await consuming()
  const late = Promise.withResolvers<void>()
  let isHolding = false
  const { fetch } = broker
  vi.spyOn(broker, 'fetch').mockImplementation(async function (this: unknown, request) {
    const response = (await fetch.call(this, request)) as { responses: [{ partitions: [{ messages: unknown[] }] }] }
    if (isHolding || response.responses[0].partitions[0].messages.length === 0) return response
    isHolding = true
    return late.promise.then(() => response)
  })
  const producer = tm.producer()
  await producer.send('t', { value: 'first' })
  await expect.poll(() => isHolding).toBe(true)

  const leader = (await tm.admin.describeTopic('t')).partitions[0]!.leader!
  await tm.admin.cluster.reassign('t', 0, [...[1, 2, 3].filter((nodeId) => nodeId !== leader), leader])
  await tm.admin.cluster.electLeaders([{ topic: 't' }])
  await expect.poll(() => received).toEqual(['first'])
  late.resolve()
  await producer.send('t', { value: 'second' })
  await expect.poll(() => received).toContain('second')
  await consumer.disconnect()
  expect(received).toEqual(['first', 'second'])
})

it('makes kafkajs rejoin its group although its first attempt has failed', async () => {
  const { consumer, members } = await consuming()
  const { heartbeat } = broker
  vi.spyOn(broker, 'joinGroup').mockRejectedValueOnce(new kafkajs.KafkaJSConnectionError('Connection timeout'))
  vi.spyOn(broker, 'heartbeat').mockImplementationOnce(function (this: unknown, request) {
    return heartbeat.call(this, { ...request, memberId: 'expired' })
  })
  await expect.poll(() => members.size).toBe(2)
  await consumer.disconnect()
})

it('records each commit with the generation in which kafkajs sends it', async () => {
  const nodes = await clusterOf(3)
  await startAll(nodes)
  const tm = await client(...nodes)
  await tm.admin.createTopic('t', { partitions: 1 })
  await tm.producer().send('t', { value: 'first' })
  onTestFinished(() => void vi.restoreAllMocks())
  const group: Record<'commitOffsets', Call> = require('kafkajs/src/consumer/consumerGroup.js').prototype
  const { commitOffsets } = group
  const sent: number[] = []
  vi.spyOn(group, 'commitOffsets').mockImplementation(async function (this: Member, offsets) {
    if (sent.push(this.generationId) > 1) return commitOffsets.call(this, offsets)
    await this.joinAndSync()
    throw new kafkajs.KafkaJSConnectionError('Connection timeout')
  })

  const entries: { op: string; type?: string; epoch?: number }[] = []
  const stopping = new AbortController()
  const running = KAFKAJS.join({
    settings: { addresses: nodes.map(({ address }) => address), name: 'member', topic: 't', group: 'g' },
    history: { write: (entry: (typeof entries)[number]) => entries.push(entry) },
    nextId: () => entries.length,
    stop: stopping.signal,
  } as never)
  await expect.poll(() => entries.some(({ type }) => type === 'ok')).toBe(true)
  stopping.abort()
  await running
  expect(new Set(sent).size).toBe(2)
  expect(entries.filter(({ type }) => type === 'invoke').map(({ epoch }) => epoch)).toEqual(sent)
})

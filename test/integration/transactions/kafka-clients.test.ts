/** Transactions of unmodified Kafka clients: kafkajs with the oldest request versions, and @platformatic/kafka with the flexible ones. */
import { Consumer, Producer, stringDeserializers, stringSerializers } from '@platformatic/kafka'
import kafkajs from 'kafkajs'
import { beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { numbers, send } from '../cluster-support.ts'
import { authority } from '../tls-support.ts'
import { type Deployment, SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { allowTransactions, CODE, RawProducer } from './kafka-support.ts'
import { committedValues } from './support.ts'

const { Kafka, logLevel, Partitioners } = kafkajs

const SETTINGS = { transactions: { timeoutMaxMs: 900_000, statePartitions: 1 } }

function kafkajsOf({ nodes, user }: Deployment): kafkajs.Kafka {
  return new Kafka({
    brokers: nodes.map(({ address }) => address),
    logLevel: logLevel.NOTHING,
    retry: { retries: 10, initialRetryTime: 20, maxRetryTime: 500 },
    ...(user && { ssl: { ca: [authority.cert] }, sasl: { mechanism: 'plain', username: 'token', password: user.token } }),
  })
}

async function kafkajsProducer(cluster: Deployment, transactionalId: string): Promise<kafkajs.Producer> {
  const options = { transactionalId, maxInFlightRequests: 1, createPartitioner: Partitioners.DefaultPartitioner }
  const producer = kafkajsOf(cluster).producer({ ...options, retry: { retries: 10 } })
  onTestFinished(() => producer.disconnect())
  await producer.connect()
  return producer
}

function platformaticOptions({ nodes, user }: Deployment) {
  return {
    clientId: 'test',
    bootstrapBrokers: nodes.map(({ address }) => address),
    retries: 20,
    retryDelay: 50,
    ...(user && { tls: { ca: authority.cert }, sasl: { mechanism: 'PLAIN' as const, username: 'token', password: user.token } }),
  }
}

function platformaticProducer(cluster: Deployment, transactionalId: string): Producer<string, string, string, string> {
  // Without these two, the client presents itself as producer 0, which every broker fences unless the transactional id is new.
  const identity = { producerId: -1n, producerEpoch: -1 }
  const producer = new Producer({
    ...platformaticOptions(cluster),
    ...identity,
    timeout: 60_000,
    serializers: stringSerializers,
    idempotent: true,
    transactionalId,
  })
  onTestFinished(() => producer.close(true))
  return producer
}

/** The offset that the group has committed for partition 0. */
async function offsetOf(cluster: Deployment, group: string, topic: string): Promise<number> {
  return (await new RawProducer(cluster, '').fetchOffset(group, topic)).committedOffset
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  let cluster: Deployment
  beforeAll(async () => {
    cluster = await deploy({ shared: true, settings: SETTINGS })
    await allowTransactions(cluster)
    for (const topic of ['input', 'kafkajs', 'platformatic']) await cluster.createTopic(topic, { partitions: 1 })
    await send(cluster.tm, 'input', 0, 3)
    await cluster.untilInSync()
    return () => cluster.close()
  })

  it('kafkajs consumes, transforms and produces, aborts, is fenced, and reads only committed records', async () => {
    const zombie = await (await kafkajsProducer(cluster, 'kafkajs')).transaction()
    await zombie.send({ topic: 'kafkajs', messages: [{ value: 'fenced' }] })
    const producer = await kafkajsProducer(cluster, 'kafkajs')
    const consumer = kafkajsOf(cluster).consumer({ groupId: 'kafkajs', maxWaitTimeInMs: 50 })
    onTestFinished(() => consumer.disconnect())
    const read: string[] = []
    await consumer.subscribe({ topics: ['input', 'kafkajs'], fromBeginning: true })
    await consumer.run({
      autoCommit: false,
      eachMessage: async ({ topic, partition, message: { offset, value } }) => {
        if (topic === 'kafkajs') return void read.push(String(value))
        for (const outcome of ['abort', 'commit'] as const) {
          const transaction = await producer.transaction()
          await transaction.send({ topic: 'kafkajs', messages: [{ value: `${outcome} ${String(value)}` }] })
          const partitions = [{ partition, offset: String(Number(offset) + (outcome === 'commit' ? 1 : 100)) }]
          await transaction.sendOffsets({ consumerGroupId: 'kafkajs', topics: [{ topic, partitions }] })
          await transaction[outcome]()
        }
      },
    })
    await expect.poll(() => read).toEqual(['commit 0', 'commit 1', 'commit 2'])
    await expect.poll(() => offsetOf(cluster, 'kafkajs', 'input')).toBe(3)
    await expect(zombie.commit()).rejects.toMatchObject({ type: 'INVALID_PRODUCER_EPOCH' })
  })

  it('@platformatic/kafka consumes, transforms and produces, aborts, is fenced, and reads only committed records', async () => {
    const zombie = await platformaticProducer(cluster, 'platformatic').beginTransaction()
    await zombie.send({ messages: [{ topic: 'platformatic', value: 'fenced' }] })
    const producer = platformaticProducer(cluster, 'platformatic')
    const consumer = new Consumer({ ...platformaticOptions(cluster), groupId: 'platformatic', deserializers: stringDeserializers })
    onTestFinished(() => consumer.close(true))
    const read: string[] = []
    const topics = ['input', 'platformatic']
    for await (const message of await consumer.consume({ topics, mode: 'earliest', autocommit: false, maxWaitTime: 50 })) {
      if (message.topic === 'platformatic') {
        if (read.push(message.value) === 3) break
        continue
      }
      for (const outcome of ['abort', 'commit'] as const) {
        const transaction = await producer.beginTransaction()
        await transaction.send({ messages: [{ topic: 'platformatic', value: `${outcome} ${message.value}` }] })
        await transaction.addConsumer(consumer)
        await transaction.addOffset(message)
        await transaction[outcome]()
      }
    }
    expect(read).toEqual(['commit 0', 'commit 1', 'commit 2'])
    await expect.poll(() => offsetOf(cluster, 'platformatic', 'input')).toBe(3)
    await expect(zombie.commit()).rejects.toMatchObject({ errors: [{ apiId: 'PRODUCER_FENCED' }] })
  })
})

it('transactions stay atomic and open ones survive when the coordinator and a leader fail over', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ failover: true, settings: SETTINGS })
  await allowTransactions(cluster)
  for (const topic of ['raw', 'kafkajs', 'platformatic']) await cluster.admin.admin.createTopic(topic, { partitions: 3, replicas: 3 })
  const open = await Promise.all([false, true].map((isV2) => RawProducer.start(cluster, `raw-${isV2}`, { isV2 })))
  for (const producer of open) {
    for (const partition of [0, 1]) await producer.write('raw', 'before', partition)
    await producer.stage(producer.id, 'raw', 7)
  }
  const coordinator = await (open[0] as RawProducer).coordinator()
  let stopped: Promise<void> | undefined
  const recordsOf = (topic: string, n: number) => [0, 1, 2].map((partition) => ({ topic, partition, value: String(n) }))
  // Like a restarted application, each attempt fences the previous one and resumes from the committed state.
  const runKafkajs = async (): Promise<void> => {
    const producer = await kafkajsProducer(cluster, 'kafkajs')
    await (await producer.transaction()).abort()
    for (let n = Math.max(0, await offsetOf(cluster, 'kafkajs', 'raw')); n < 10; n++) {
      const transaction = await producer.transaction()
      for (const record of recordsOf('kafkajs', n)) await transaction.send({ topic: 'kafkajs', messages: [record] })
      if (n === 3) stopped ??= coordinator.stop()
      const topics = [{ topic: 'raw', partitions: [{ partition: 0, offset: String(n + 1) }] }]
      await transaction.sendOffsets({ consumerGroupId: 'kafkajs', topics })
      await transaction.commit()
    }
  }
  const committed: string[] = []
  let attemptCount = 0
  const runPlatformatic = async (): Promise<void> => {
    const producer = platformaticProducer(cluster, 'platformatic')
    for (let left = 3; left > 0; left -= coordinator.running === undefined ? 1 : 0) {
      const [n, transaction] = [attemptCount++, await producer.beginTransaction()]
      await transaction.send({ messages: recordsOf('platformatic', n) })
      await transaction.commit()
      committed.push(String(n))
    }
  }
  await Promise.all([runKafkajs, runPlatformatic].map((run) => vi.waitFor(run, { interval: 100, timeout: 55_000 })))
  await stopped
  for (const producer of open) {
    await producer.write('raw', 'after', 2)
    expect(await producer.end('commit')).toBe(CODE.none)
    await expect.poll(() => offsetOf(cluster, producer.id, 'raw')).toBe(7)
  }
  const countsIn = async (topic: string): Promise<Record<string, number>> =>
    Object.fromEntries([...Map.groupBy(await committedValues(cluster.tm, topic), String)].map(([value, { length }]) => [value, length]))
  const threeOfEach = (values: readonly string[]) => Object.fromEntries(values.map((value) => [value, 3]))
  await expect.poll(() => countsIn('raw')).toEqual({ before: 4, after: 2 })
  await expect.poll(() => countsIn('kafkajs')).toEqual(threeOfEach(numbers(10)))
  await expect.poll(() => countsIn('platformatic')).toMatchObject(threeOfEach(committed))
  expect(new Set(Object.values(await countsIn('platformatic')))).toEqual(new Set([3]))
})

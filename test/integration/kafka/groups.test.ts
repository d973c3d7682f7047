/** Consumer groups of unmodified Kafka clients against real nodes. */
import { Consumer, stringDeserializers } from '@platformatic/kafka'
import kafkajs from 'kafkajs'
import { describe, expect, it } from 'vitest'
import { defaultNodeConfig } from '../../../broker/config/config.ts'
import type { Tidemark } from '../../../client/index.ts'
import { startTidemark } from '../../../testing/index.ts'
import { freePort } from '../../support/node-process.ts'
import { client, clusterOf, startAll } from '../cluster-support.ts'

const { Kafka, logLevel } = kafkajs

const GROUPS = { groups: { joinDelayMs: 0, offsetsPartitions: 2, sessionTimeoutMinMs: 100 } }
const QUICK = { sessionTimeout: 1500, heartbeatInterval: 100, rebalanceTimeout: 3000 }

/** A kafkajs consumer that records the values it reads. */
class KafkajsMember implements AsyncDisposable {
  readonly seen: string[] = []
  readonly partitions = new Set<number>()
  readonly #consumer: kafkajs.Consumer

  constructor(brokers: readonly string[], groupId: string, more: Partial<kafkajs.ConsumerConfig> = {}) {
    const kafka = new Kafka({
      brokers: [...brokers],
      clientId: 'kafkajs-test',
      logLevel: logLevel.NOTHING,
      retry: { retries: 20, maxRetryTime: 300 },
    })
    this.#consumer = kafka.consumer({ groupId, maxWaitTimeInMs: 100, ...QUICK, ...more })
    this.#consumer.on('consumer.group_join', ({ payload }) => {
      this.partitions.clear()
      for (const partition of payload.memberAssignment['t'] ?? []) this.partitions.add(partition)
    })
  }

  async start(): Promise<this> {
    await this.#consumer.connect()
    await this.#consumer.subscribe({ topic: 't', fromBeginning: true })
    await this.#consumer.run({
      eachMessage: async ({ message }) => {
        this.seen.push(String(message.value))
      },
    })
    return this
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#consumer.disconnect()
  }
}

async function write(tm: Tidemark, ...values: string[]): Promise<void> {
  const producer = tm.producer()
  await Promise.all(values.map((value, partition) => producer.send('t', { value, partition: partition % 2 })))
}

describe('kafkajs', () => {
  it('divides the partitions of a topic among members, and resumes from their committed offsets', async () => {
    await using node = await startTidemark({ port: await freePort(), config: GROUPS })
    const tm = await node.connect()
    await tm.admin.createTopic('t', { partitions: 2 })
    await write(tm, 'a', 'b')
    {
      await using one = await new KafkajsMember([node.address], 'g').start()
      await expect.poll(() => one.seen.toSorted()).toEqual(['a', 'b'])
      await using two = await new KafkajsMember([node.address], 'g').start()
      await expect.poll(() => [one.partitions.size, two.partitions.size]).toEqual([1, 1])
      await write(tm, 'c', 'd')
      await expect.poll(() => [...one.seen, ...two.seen].toSorted()).toEqual(['a', 'b', 'c', 'd'])
      const { members, state, assignor } = await tm.admin.groups.describe('g')
      expect({ state, assignor }).toEqual({ state: 'stable', assignor: 'RoundRobinAssigner' })
      expect(members.map(({ clientId, assigned }) => [clientId, assigned.length])).toEqual([
        ['kafkajs-test', 1],
        ['kafkajs-test', 1],
      ])
    }
    await write(tm, 'e', 'f')
    await node.restart()
    await using later = await new KafkajsMember([node.address], 'g').start()
    await expect.poll(() => later.seen.toSorted()).toEqual(['e', 'f'])
  })
})

describe('@platformatic/kafka', () => {
  it('consumes as a group member, and resumes from the committed offsets', async () => {
    await using node = await startTidemark({ config: GROUPS })
    const tm = await node.connect()
    await tm.admin.createTopic('t', { partitions: 2 })
    const read = async (count: number): Promise<string[]> => {
      const consumer = new Consumer({
        clientId: 'test',
        groupId: 'g',
        bootstrapBrokers: [node.address],
        deserializers: stringDeserializers,
        sessionTimeout: 1500,
        heartbeatInterval: 100,
      })
      const stream = await consumer.consume({
        topics: ['t'],
        mode: 'committed',
        fallbackMode: 'earliest',
        autocommit: false,
        maxWaitTime: 100,
      })
      const seen: string[] = []
      for await (const message of stream) {
        seen.push(message.value)
        await message.commit()
        if (seen.length === count) break
      }
      await consumer.close(true)
      return seen.toSorted()
    }
    await write(tm, 'a', 'b')
    expect(await read(2)).toEqual(['a', 'b'])
    await write(tm, 'c', 'd')
    expect(await read(2)).toEqual(['c', 'd'])
  })
})

describe('a coordinator that stops', () => {
  it('causes no loss of records or offsets for Kafka consumers', async () => {
    const nodes = await clusterOf(3, { groups: { ...defaultNodeConfig().groups, ...GROUPS.groups } })
    await startAll(nodes)
    const tm = await client(...nodes)
    await tm.admin.createTopic('t', { partitions: 2, replicas: 3 })
    const addresses = nodes.map(({ address }) => address)
    await write(tm, 'a', 'b')
    await using one = await new KafkajsMember(addresses, 'g').start()
    await using two = await new KafkajsMember(addresses, 'g').start()
    await expect.poll(() => [...one.seen, ...two.seen].toSorted()).toEqual(['a', 'b'])
    await expect.poll(async () => (await tm.admin.groups.offsets('g')).map(({ offset }) => offset)).toEqual([1n, 1n])
    const { coordinatorId } = await tm.admin.groups.describe('g')
    await nodes.find(({ nodeId }) => nodeId === coordinatorId)?.stop()
    await write(tm, 'c', 'd')
    // A record that is consumed during the failover may be delivered again if its commit fails. Committed records must not be.
    await expect.poll(() => new Set([...one.seen, ...two.seen])).toEqual(new Set(['a', 'b', 'c', 'd']))
    expect([...one.seen, ...two.seen].filter((value) => value < 'c').toSorted()).toEqual(['a', 'b'])
  })
})

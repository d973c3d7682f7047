/** Sources with unresponsive brokers, with the repartition topics of Kafka Streams, and with topics or groups that need a warning. */
import { describe, expect, it, onTestFinished } from 'vitest'
import type { DialSource } from '../../../broker/transport/kafka/source/connection.ts'
import { tcpDial } from '../../../broker/transport/kafka/source/dial.ts'
import { kafkaSource } from '../../../broker/transport/kafka/source/kafka-source.ts'
import { nodeRuntime } from '../../../runtime/node.ts'
import { contentOf, produce } from '../archive/archive-support.ts'
import { OPEN_NODE, shareCluster, TOPOLOGIES } from '../topologies.ts'
import { RawProducer } from '../transactions/kafka-support.ts'
import { blockedBy, commitAt, mirrorPair } from './support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const [from, to] = [shareCluster(OPEN_NODE.deploy), shareCluster(deploy)]

  it.each([
    ['marker', [], 2],
    ['all', ['purged'], 3],
    ['part', ['purged', 'kept'], 3],
  ])('continues after Kafka Streams has purged a repartition topic: %s', async (prefix, values, startOffset) => {
    const pair = await mirrorPair(from(), to(), `${prefix}-repartition`, { 'retention.ms': 'unlimited' })
    const { name, source, mirrors, create, write, untilCopied, untilPartition } = pair
    const producer = await RawProducer.start(source, name)
    await producer.write(name, 'open')
    await create()
    await untilPartition({ endOffset: 1n })
    await mirrors.pause(name)
    await producer.end('commit')
    await expect.poll(() => contentOf(source.tm, name)).toHaveLength(1)
    for (const value of values) await write(value)
    await source.tm.admin.deleteRecords(name, 0, startOffset)
    await mirrors.resume(name)
    await untilPartition({ endOffset: BigInt(2 + values.length), lag: 0 })
    await write('new')
    await untilCopied()
    expect(await mirrors.promote(name, { force: true })).toMatchObject([{ abortedTransactions: [] }])
  })

  it('blocks a topic that has the name of a repartition topic, but limited retention', async () => {
    const { name, source, mirrors, create, write, untilCopied, untilPartition } = await mirrorPair(from(), to(), 'other-repartition')
    await write('copied')
    await create()
    await untilCopied()
    await mirrors.pause(name)
    await write('deleted', 'kept')
    await source.tm.admin.deleteRecords(name, 0, 2)
    await mirrors.resume(name)
    await untilPartition(blockedBy('deleted offsets 1 to 1'))
  })

  it('warns in a dry run about existing groups, omitted topics and the topics of queues', async () => {
    const { name, source, target, create } = await mirrorPair(from(), to(), 'jobs')
    for (const topic of ['__jobs', 'jobs.workers.dead', 'jobs.workers.results']) await source.createTopic(topic, { partitions: 1 })
    await target.createTopic('local', { partitions: 1 })
    await commitAt(source, 'billing', name, 0)
    await commitAt(target, 'billing', 'local', 0)
    const expected = ['group billing already exists', '__jobs is not copied', 'jobs.workers.dead', 'jobs.workers.results']
    await expect
      .poll(async () => (await create({ topics: '.*jobs.*', dryRun: true })).warnings)
      .toEqual(expect.arrayContaining(expected.map((text) => expect.stringContaining(text))))
  })
})

describe('the client of the source', () => {
  const from = shareCluster(OPEN_NODE.deploy)

  /** Every host leads to the source's node, except `silent`, which never responds. */
  function open(...hosts: string[]) {
    const brokers = hosts.map((host) => `${host}:9092`)
    const source = { brokers, tls: false, ca: '', cert: '', key: '', serverName: '', mechanism: '', user: '', password: '' }
    const events: string[] = []
    const dial: DialSource = ({ host }, handlers) => {
      events.push(host)
      if (host === 'silent') return { write: () => {}, destroy: () => events.push('closed') }
      return tcpDial(source)({ host: '127.0.0.1', port: Number(from().entry.address.split(':')[1]) }, handlers)
    }
    const client = kafkaSource({ runtime: nodeRuntime(), source, clusterId: undefined }, dial)
    onTestFinished(() => client.close())
    return { client, events }
  }

  it('tries the next address before a silent one times out', async () => {
    const { client, events } = open('silent', 'second')
    await client.describe()
    expect(events.slice(0, 2)).toEqual(['silent', 'second'])
  })

  it('pauses after a small response only if the fetch has many partitions', async () => {
    await from().createTopic('wide', { partitions: 20 })
    await produce(from().tm, 'wide', [{ value: 'a', partition: 0 }])
    const { client } = open('first')
    const { topics, brokers } = await client.describe()
    const broker = await client.broker(brokers[0] as number)
    const all = topics.get('wide')?.partitions.map((one) => ({ ...one, offset: 0 })) ?? []
    const limits = { maxBytes: 1_000_000, maxWaitMs: 0 }
    expect((await broker.fetch(all, limits)).throttleMs).toBeGreaterThan(0)
    expect((await broker.fetch(all.slice(0, 1), limits)).throttleMs).toBe(0)
  })

  it('does not read the metadata from one broker forever', async () => {
    const { client, events } = open('first', 'second')
    for (let count = 0; count < 40; count++) await client.describe()
    expect(events).toContain('second')
  })
})

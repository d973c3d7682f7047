/** The health warning for a compacted topic whose writers use different partitioners. */
import { CompressionTypes, type ICustomPartitioner } from 'kafkajs'
import { describe, expect, it } from 'vitest'
import { topic } from '../../../client/index.ts'
import { murmur2, partitionForKey } from '../../../protocol/records/partitioner.ts'
import { Deployment, TOPOLOGIES } from '../topologies.ts'
import { compactedTopic, contentsOf, kafkaProducer, produce } from './table-support.ts'

const KEYS = Array.from({ length: 200 }, (_, n) => `u${n}`)
const VALUES = Object.fromEntries(KEYS.map((key) => [key, 'valid']))
const UPDATES = KEYS.map((key) => ({ key, value: 'valid' }))
const TOMBSTONES = KEYS.map((key) => ({ key, value: null }))
const MURMUR3 = { partitioner: 'murmur3' }

/** Places each key consistently, but not as either of tidemark's partitioners does. */
const CUSTOM: ICustomPartitioner =
  () =>
  ({ message, partitionMetadata }) =>
    murmur2(Buffer.from(`custom ${String(message.key)}`)) % partitionMetadata.length

/** The messages of all running nodes. */
async function warningsOf(cluster: Deployment, user = cluster.user): Promise<string[]> {
  const running = cluster.nodes.filter((node) => node.running !== undefined)
  const responses = await Promise.all(running.map((node) => fetch(cluster.url('/healthz', node), { headers: { ...user?.headers } })))
  const bodies = (await Promise.all(responses.map((one) => one.json()))) as { warnings?: { code: string; message: string }[] }[]
  return bodies.flatMap(({ warnings = [] }) => warnings.filter(({ code }) => code === 'PARTITIONER_MISMATCH').map(({ message }) => message))
}

async function mixedTopics(cluster: Deployment): Promise<string[]> {
  return [...new Set((await warningsOf(cluster)).map((message) => /compacted topic (\S+)/.exec(message)?.[1] ?? message))].sort()
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  it('warns about Kafka tombstones in a murmur3 topic, also after a restart, until the data has moved to a murmur2 topic', async () => {
    const cluster = await deploy()
    const Old = await compactedTopic(cluster, 'sessions', 6, MURMUR3)
    await produce(cluster.tm, Old, { ...VALUES, kept: 'valid' })
    await (await kafkaProducer(cluster)).send({ topic: 'sessions', messages: TOMBSTONES, compression: CompressionTypes.GZIP })
    await expect
      .poll(() => warningsOf(cluster))
      .toContainEqual(expect.stringMatching(/sessions .*partitioner=murmur3.*partitioner=murmur2/))
    if (isSecured)
      expect(await warningsOf(cluster, await cluster.createUser('other', [{ operation: 'describe', cluster: true }]))).toEqual([])
    await cluster.restart()
    await expect.poll(() => mixedTopics(cluster)).toEqual(['sessions'])

    const New = await compactedTopic(cluster, 'sessions-2', 6)
    const old = contentsOf(await cluster.tm.table(Old))
    expect(Object.keys(old).length).toBeGreaterThan(100)
    await produce(cluster.tm, New, old)
    await (await kafkaProducer(cluster)).send({ topic: 'sessions-2', messages: TOMBSTONES })
    await cluster.admin.admin.deleteTopic(Old)
    expect(contentsOf(await cluster.tm.table(New))).toEqual({ kept: 'valid' })
    await expect.poll(() => warningsOf(cluster)).toEqual([])
  })
})

it('warns about a single key that a Kafka client deletes in another partition', async () => {
  const cluster = await Deployment.open()
  const Flags = await compactedTopic(cluster, 'flags', 2, MURMUR3)
  const isMoved = (key: Buffer): boolean => partitionForKey('murmur3', key, 2) > partitionForKey('murmur2', key, 2)
  const key = KEYS.find((one) => isMoved(Buffer.from(one))) as string
  await produce(cluster.tm, Flags, { [key]: 'on' })
  await (await kafkaProducer(cluster)).send({ topic: 'flags', messages: [{ key, value: null }] })
  await expect.poll(() => mixedTopics(cluster)).toEqual(['flags'])
})

it('warns about two Kafka partitioners, but not about consistent placement, growth or other kinds of topic', async () => {
  const cluster = await Deployment.open()
  const { tm } = cluster
  const [java, custom] = [await kafkaProducer(cluster), await kafkaProducer(cluster, { createPartitioner: CUSTOM })]

  await compactedTopic(cluster, 'kafka-only', 6)
  await java.send({ topic: 'kafka-only', messages: UPDATES })
  await compactedTopic(cluster, 'changelog', 6)
  await custom.send({ topic: 'changelog', messages: UPDATES })
  const explicit = UPDATES.map((record, n) => ({ ...record, partition: n % 6 }))
  await tm.producer().send(await compactedTopic(cluster, 'explicit', 6), explicit)
  await cluster.createTopic('not-compacted', { partitions: 6 })
  await produce(tm, topic('not-compacted', { key: 'string', value: 'string' }), VALUES)
  await java.send({ topic: 'not-compacted', messages: UPDATES })

  const Grown = await compactedTopic(cluster, 'grown', 3)
  await produce(tm, Grown, VALUES)
  await tm.admin.growTopic(Grown, 7, { force: true })
  const stale = UPDATES.map((record) => ({ ...record, partition: partitionForKey('murmur2', Buffer.from(record.key), 3) }))
  await java.send({ topic: 'grown', messages: stale })
  const table = await tm.table(Grown)
  await Promise.all(KEYS.map((key) => table.set(key, 'new').then(() => table.delete(key))))

  const Mixed = await compactedTopic(cluster, 'two-clients', 6)
  for (const producer of [java, custom]) await producer.send({ topic: 'two-clients', messages: UPDATES })
  await expect.poll(() => mixedTopics(cluster)).toEqual(['two-clients'])
  expect(await warningsOf(cluster)).toEqual([expect.stringContaining('partitioner=murmur2_random')])
  await cluster.restart()
  await expect.poll(() => mixedTopics(cluster)).toEqual(['two-clients'])

  const repairing = await tm.table(Mixed)
  await Promise.all(KEYS.map((key) => repairing.delete(key)))
  expect([(await tm.table(Mixed)).size, await mixedTopics(cluster)]).toEqual([0, ['two-clients']])
})

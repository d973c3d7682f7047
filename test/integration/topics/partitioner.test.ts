/** New topics use murmur2. A topic of version 0.4.0 stores no partitioner, and keeps murmur3 whatever happens to it. */
import { describe, expect, it, vi } from 'vitest'
import { ALTER_CONFIGS } from '../../../broker/transport/kafka/schemas/admin.ts'
import type { Tidemark } from '../../../client/index.ts'
import { Controller } from '../../../controller/controller.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { Bucket, contentOf } from '../archive/archive-support.ts'
import { sourceOf } from '../mirrors/support.ts'
import { kafkaProducer } from '../tables/table-support.ts'
import { Deployment, TOPOLOGIES } from '../topologies.ts'

const RECORDS = Array.from({ length: 8 }, (_, n) => ({ key: `customer-${n}`, value: 'x' }))
const MURMUR3_PLACES = '14130124'
const KAFKA_TOPIC = 2

/** The partitions that the library chooses for `RECORDS`. */
async function placesIn(tm: Tidemark, name: string): Promise<string> {
  await using producer = tm.producer()
  return (await producer.send(name, RECORDS)).map(({ partition }) => partition).join('')
}

/** Creates the topic `old` without settings, which only a restore can still do. */
async function createOldTopic({ tm, isSecured }: Deployment): Promise<void> {
  const { createTopics } = Controller.prototype
  using _spy = vi.spyOn(Controller.prototype, 'createTopics').mockImplementation(async function (this: Controller, request, signal) {
    if (request.topics[0]?.name !== 'old') return createTopics.call(this, request, signal)
    const topic = { name: 'old', topicId: 'A'.repeat(21).concat('Q'), replicas: isSecured ? 2 : 1 }
    const partitions = Array.from({ length: 6 }, () => ({ leaderEpoch: 0, archive: undefined }))
    await this.restoreMetadata({ topics: [{ ...topic, configs: {}, partitions }], records: [], nextProducerId: 0 })
    return { topics: [{ ...topic, partitions: 6, error: undefined }] }
  })
  await tm.admin.createTopic('old')
  expect((await tm.admin.describeTopic('old')).configs).toEqual({})
  expect(await placesIn(tm, 'old')).toBe(MURMUR3_PLACES)
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  it('a new topic agrees with Kafka producers, and an old one keeps murmur3 through defaults, pruning, restores and restarts', async () => {
    const cluster = await deploy(new Bucket().options({ everyMs: 3_600_000 }))
    const { admin } = cluster.tm
    await createOldTopic(cluster)
    await admin.createTopic('new', { partitions: 6 })
    await (await kafkaProducer(cluster)).send({ topic: 'new', messages: RECORDS })
    const kafkaPlaces = new Map((await contentOf(cluster.tm, 'new')).map(({ key, partition }) => [key, partition]))
    const murmur2Places = RECORDS.map(({ key }) => kafkaPlaces.get(key)).join('')
    expect(await placesIn(cluster.tm, 'new')).toBe(murmur2Places)
    expect(await admin.describeClusterConfigs()).toContainEqual(expect.objectContaining({ key: 'partitioner', value: 'murmur2' }))

    for (const [name, other] of Object.entries({ old: 'murmur2', new: 'murmur3' })) {
      await admin.alterClusterConfigs({ set: { partitioner: other } })
      await admin.apply({ topics: { [name]: { configs: { partitioner: null } } } }, { prune: true })
      await admin.apply({ topics: [name] }, { prune: true })
      await admin.deleteTopic(name)
      await admin.archive.restoreTopic(name)
      await expect(admin.archive.restoreTopic(name, { as: 'other', config: { partitioner: other } })).rejects.toThrow('cannot change')
      await admin.alterClusterConfigs({ reset: ['partitioner'] })
      await admin.archive.restoreTopic(name, { as: `${name}-copy` })
    }

    await cluster.restart()
    const tm = await cluster.connect()
    const places = await Promise.all(['old', 'old-copy', 'new', 'new-copy'].map((name) => placesIn(tm, name)))
    expect(places).toEqual([MURMUR3_PLACES, MURMUR3_PLACES, murmur2Places, murmur2Places])
  })
})

it("an old topic keeps murmur3 through Kafka's AlterConfigs, in a mirror and in an export", async () => {
  const [source, target] = [await Deployment.open(), await Deployment.open()]
  await createOldTopic(source)
  await source.createTopic('new')
  const kafka = await RawClient.connect(source.entry.running?.port ?? 0)
  const resources = ['old', 'new'].map((resourceName) => ({ resourceType: KAFKA_TOPIC, resourceName, configs: [] }))
  expect((await kafka.ask(ALTER_CONFIGS, 2, { resources, validateOnly: false })).responses).toMatchObject([
    { errorCode: 0 },
    { errorCode: 0 },
  ])
  kafka.socket.destroy()
  const topics = { old: { partitioner: 'murmur3' }, new: { partitioner: 'murmur2' } }
  expect((await source.tm.admin.export()).configuration).toMatchObject({ topics })

  const { admin } = target.tm
  await admin.mirrors.create('copy', { from: sourceOf(source), topics: 'old|new' })
  await expect.poll(() => contentOf(target.tm, 'old')).toHaveLength(RECORDS.length)
  await admin.mirrors.promote('copy')
  expect(await placesIn(target.tm, 'old')).toBe(MURMUR3_PLACES)
  expect(await admin.describeTopic('new')).toMatchObject(topics.new)
})

/** Kafka admin APIs on a real node, tested with unmodified kafkajs, and with raw requests where error codes and defaults matter. */
import kafkajs, { type Admin } from 'kafkajs'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { Draft, Message } from '../../../broker/transport/kafka/schema.ts'
import {
  ALTER_CONFIGS,
  ALTER_PARTITION_REASSIGNMENTS,
  CREATE_PARTITIONS,
  CREATE_TOPICS,
  DELETE_RECORDS,
  DELETE_TOPICS,
  DESCRIBE_CONFIGS,
  DESCRIBE_LOG_DIRS,
  ELECT_LEADERS,
  INCREMENTAL_ALTER_CONFIGS,
  LIST_PARTITION_REASSIGNMENTS,
} from '../../../broker/transport/kafka/schemas/admin.ts'
import { DESCRIBE_CLUSTER, METADATA } from '../../../broker/transport/kafka/schemas/metadata.ts'
import type { Tidemark } from '../../../client/index.ts'
import { startTidemark, type TestTidemark } from '../../../testing/index.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'

const { ConfigResourceTypes, Kafka, logLevel } = kafkajs

const TOPIC = 2
const NODE = 4
const NO_ID = 'A'.repeat(22)

let node: TestTidemark
let tm: Tidemark
let client: RawClient
let names = 0

/** Returns a unique topic name, because all tests share the node. */
const newName = (): string => `t${names++}`

beforeAll(async () => {
  node = await startTidemark()
  tm = await node.connect()
  client = await RawClient.connect(node.port)
})

afterAll(async () => {
  client.socket.destroy()
  await node.close()
})

type TopicSpec = Partial<Draft<typeof CREATE_TOPICS.request>['topics'][number]>

async function create(topic: TopicSpec, validateOnly = false): Promise<Message<typeof CREATE_TOPICS.response>['topics'][number]> {
  const wanted = { name: 'x', numPartitions: -1, replicationFactor: -1, assignments: [], configs: [], ...topic }
  const { topics } = await client.ask(CREATE_TOPICS, 7, { topics: [wanted], timeoutMs: 1000, validateOnly })
  return topics[0] as Message<typeof CREATE_TOPICS.response>['topics'][number]
}

async function created(configs: Readonly<Record<string, string>> = {}): Promise<string> {
  const name = newName()
  const { errorMessage } = await create({ name, configs: Object.entries(configs).map(([key, value]) => ({ name: key, value })) })
  expect(errorMessage).toBeNull()
  return name
}

type Described = Message<typeof DESCRIBE_CONFIGS.response>['results'][number]

async function configsOf(resourceName: string, more: { type?: number; keys?: string[] | null; isFull?: boolean } = {}): Promise<Described> {
  const { type = TOPIC, keys = null, isFull = false } = more
  const resources = [{ resourceType: type, resourceName, configurationKeys: keys }]
  const request = { resources, includeSynonyms: isFull, includeDocumentation: isFull }
  return (await client.ask(DESCRIBE_CONFIGS, 4, request)).results[0] as Described
}

/** Returns the topic-level overrides, which tools identify by their config source. */
async function ownConfigs(name: string): Promise<Readonly<Record<string, string | null>>> {
  const { configs } = await configsOf(name)
  return Object.fromEntries(configs.filter(({ configSource }) => configSource === 1).map((one) => [one.name, one.value]))
}

type Change = Draft<typeof INCREMENTAL_ALTER_CONFIGS.request>['resources'][number]['configs'][number]

async function change(resourceName: string, changes: readonly Change[], more: { validateOnly?: boolean; type?: number } = {}) {
  const { validateOnly = false, type = TOPIC } = more
  const resources = [{ resourceType: type, resourceName, configs: changes }]
  const { responses } = await client.ask(INCREMENTAL_ALTER_CONFIGS, 1, { resources, validateOnly })
  return responses[0]
}

describe('kafkajs', () => {
  let admin: Admin

  beforeAll(async () => {
    admin = new Kafka({ brokers: [node.address], logLevel: logLevel.NOTHING }).admin()
    await admin.connect()
  })

  afterAll(() => admin.disconnect())

  it('creates, grows, configures and deletes topics', async () => {
    const topic = newName()
    const configEntries = [{ name: 'retention.ms', value: '604800000' }]
    expect(await admin.createTopics({ topics: [{ topic, numPartitions: 2, configEntries }] })).toBe(true)
    expect(await admin.createTopics({ topics: [{ topic }] })).toBe(false)
    expect((await tm.admin.describeTopic(topic)).configs).toEqual({ partitioner: 'murmur2', 'retention.ms': '7d' })
    await admin.createPartitions({ topicPartitions: [{ topic, count: 3 }] })
    expect((await admin.fetchTopicMetadata({ topics: [topic] })).topics[0]?.partitions).toHaveLength(3)
    const resource = { type: ConfigResourceTypes.TOPIC, name: topic }
    await admin.alterConfigs({ validateOnly: false, resources: [{ ...resource, configEntries: [{ name: 'segment.ms', value: '60000' }] }] })
    expect(await ownConfigs(topic)).toEqual({ 'segment.ms': '60000' })
    const { resources } = await admin.describeConfigs({
      includeSynonyms: true,
      resources: [{ ...resource, configNames: ['cleanup.policy'] }],
    })
    expect(resources[0]?.configEntries).toMatchObject([{ configName: 'cleanup.policy', configValue: 'delete', isDefault: true }])
    await admin.deleteTopics({ topics: [topic] })
    expect(await admin.listTopics()).not.toContain(topic)
  })

  it('deletes records, and describes the cluster', async () => {
    const topic = await created()
    for (const value of ['a', 'b', 'c']) await tm.producer().send(topic, { value })
    // This call makes kafkajs load the partition leader.
    await admin.fetchTopicOffsets(topic)
    await admin.deleteTopicRecords({ topic, partitions: [{ partition: 0, offset: '2' }] })
    expect(await admin.fetchTopicOffsets(topic)).toEqual([{ partition: 0, offset: '3', high: '3', low: '2' }])
    expect(await admin.describeCluster()).toMatchObject({ brokers: [{ nodeId: 1, port: node.port }], controller: 1 })
    expect(await admin.listPartitionReassignments({})).toEqual({ topics: [] })
  })
})

describe('CreateTopics', () => {
  it('returns the effective settings of the topic', async () => {
    const name = newName()
    const configs = [{ name: 'cleanup.policy', value: 'compact' }]
    const answer = await create({ name, configs })
    expect(answer).toMatchObject({ name, errorCode: 0, errorMessage: null, numPartitions: 1, replicationFactor: 1 })
    expect(answer.configs?.find((one) => one.name === 'cleanup.policy')).toMatchObject({ value: 'compact', configSource: 1 })
    expect(answer.configs?.find((one) => one.name === 'retention.ms')).toMatchObject({ value: '604800000', configSource: 5 })
  })

  it('changes nothing with validateOnly', async () => {
    const name = newName()
    expect(await create({ name }, true)).toMatchObject({ errorCode: 0, numPartitions: 1, topicId: NO_ID })
    expect(await create({ name })).toMatchObject({ errorCode: 0 })
    expect(await create({ name }, true)).toMatchObject({ errorCode: 36 })
  })

  it.each<[string, TopicSpec, number]>([
    ['a bad name', { name: 'a b' }, 17],
    ['no partitions', { numPartitions: 0 }, 37],
    ['no replicas', { replicationFactor: 0 }, 38],
    ['more replicas than nodes', { replicationFactor: 2 }, 38],
    ['an unknown setting', { configs: [{ name: 'colour', value: 'blue' }] }, 40],
    ['a setting without a value', { configs: [{ name: 'retention.ms', value: null }] }, 40],
    ['an unknown codec', { configs: [{ name: 'compression.type', value: 'brotli' }] }, 40],
    ['a replica on an unknown node', { assignments: [{ partitionIndex: 0, brokerIds: [7] }] }, 39],
    ['a gap between partitions', { assignments: [{ partitionIndex: 1, brokerIds: [1] }] }, 39],
    ['both a partition count and explicit assignments', { numPartitions: 1, assignments: [{ partitionIndex: 0, brokerIds: [1] }] }, 42],
  ])('refuses %s', async (_, topic, errorCode) => {
    expect(await create({ name: newName(), ...topic })).toMatchObject({ errorCode, errorMessage: expect.any(String) })
  })

  it('honours explicit replica assignments, also for added partitions', async () => {
    const name = newName()
    const place = { brokerIds: [1] }
    const assignments = [0, 1].map((partitionIndex) => ({ partitionIndex, ...place }))
    expect(await create({ name, assignments })).toMatchObject({ errorCode: 0, numPartitions: 2, replicationFactor: 1 })
    const grow = async (count: number, places: (typeof place)[] | null): Promise<number | undefined> => {
      const topics = [{ name, count, assignments: places }]
      return (await client.ask(CREATE_PARTITIONS, 3, { topics, timeoutMs: 1000, validateOnly: false })).results[0]?.errorCode
    }
    expect(await grow(3, [place])).toBe(0)
    expect(await grow(5, [place])).toBe(39)
    expect(await grow(3, null)).toBe(37)
    expect((await tm.admin.describeTopic(name)).partitions).toHaveLength(3)
  })
})

describe('DeleteTopics', () => {
  const remove = async (topics: readonly { name: string | null; topicId: string }[]) =>
    (await client.ask(DELETE_TOPICS, 6, { topics, timeoutMs: 1000 })).responses

  it('deletes by name and by id', async () => {
    const names = [await created(), await created()]
    const { topics } = await client.ask(METADATA, 12, { topics: names.map((name) => ({ name, topicId: NO_ID })) })
    const [first, second] = topics.map(({ topicId }) => topicId) as [string, string]
    const asked = [
      { name: names[0] as string, topicId: NO_ID },
      { name: null, topicId: second },
      { name: 'missing', topicId: NO_ID },
      { name: null, topicId: 'b'.repeat(21).concat('A') },
      { name: null, topicId: NO_ID },
      { name: names[0] as string, topicId: second },
    ]
    expect(await remove(asked)).toMatchObject([
      { name: names[0], topicId: first, errorCode: 0 },
      { name: names[1], topicId: second, errorCode: 0 },
      { name: 'missing', errorCode: 3 },
      { name: null, errorCode: 100 },
      { name: null, errorCode: 42 },
      { name: names[0], errorCode: 42 },
    ])
    expect((await client.ask(DELETE_TOPICS, 5, { topicNames: [names[0] as string], timeoutMs: 1000 })).responses[0]?.errorCode).toBe(3)
  })
})

describe('settings', () => {
  it('are described completely', async () => {
    const name = await created({ 'retention.ms': '-1', 'flush.ms': '1000', 'max.compaction.lag.ms': '9223372036854775807' })
    const { configs, errorCode } = await configsOf(name, { isFull: true })
    expect(errorCode).toBe(0)
    const byName = Object.fromEntries(configs.map((one) => [one.name, one]))
    expect(byName['retention.ms']).toMatchObject({ value: '-1', configSource: 1, readOnly: false, isSensitive: false, configType: 5 })
    expect(byName['retention.ms']?.synonyms).toEqual([
      { name: 'retention.ms', value: '-1', source: 1 },
      { name: 'log.retention.ms', value: '604800000', source: 5 },
    ])
    expect(byName['retention.ms']?.documentation).toMatch(/^Records older/)
    expect(byName['flush.ms']).toMatchObject({ value: '1000', configSource: 1 })
    expect(byName['partitioner']).toMatchObject({ value: 'murmur2', configSource: 5, readOnly: true })
    expect(byName['message.timestamp.type']).toMatchObject({ value: 'CreateTime', configType: 2 })
    expect(byName['max.compaction.lag.ms']).toMatchObject({ value: '9223372036854775807' })
    expect((await tm.admin.describeTopic(name)).configs).toMatchObject({
      'retention.ms': 'unlimited',
      'max.compaction.lag.ms': 'unlimited',
    })
    expect((await configsOf(name, { keys: ['segment.bytes'] })).configs).toMatchObject([{ value: String(256 * 1024 ** 2), synonyms: [] }])
  })

  it('of nodes have the names that tools look for', async () => {
    const { configs } = await configsOf('1', { type: NODE })
    const values = Object.fromEntries(configs.map(({ name, value }) => [name, value]))
    expect(values).toMatchObject({ 'num.partitions': '1', 'default.replication.factor': '1', 'auto.create.topics.enable': 'false' })
    expect(values).toMatchObject({ 'log.retention.ms': '604800000', 'log.cleanup.policy': 'delete', 'message.max.bytes': '1048576' })
    const readOnly = configs.filter((config) => config.readOnly).map(({ name }) => name)
    expect(readOnly).toEqual(['auto.create.topics.enable', 'broker.id', 'broker.rack', 'log.dirs', 'node.id'])
    expect(await configsOf('', { type: NODE })).toMatchObject({ errorCode: 0, configs: [] })
  })

  it.each<[string, string, number, number]>([
    ['a topic that is missing', 'missing', TOPIC, 3],
    ['an invalid topic name', 'a b', TOPIC, 17],
    ['an unknown node', '7', NODE, 42],
    ['a resource type without settings', 'x', 8, 42],
  ])('cannot be described for %s', async (_, name, type, errorCode) => {
    expect(await configsOf(name, { type })).toMatchObject({ errorCode, resourceType: type, resourceName: name, configs: [] })
  })

  it('are altered incrementally, including single values of a list', async () => {
    const name = await created({ 'retention.ms': '1000' })
    const append = { name: 'cleanup.policy', configOperation: 2, value: 'compact' }
    expect(await change(name, [append, { name: 'retention.ms', configOperation: 1, value: null }])).toMatchObject({ errorCode: 0 })
    expect(await ownConfigs(name)).toEqual({ 'cleanup.policy': 'delete,compact' })
    expect(await change(name, [{ ...append, configOperation: 3, value: 'delete' }])).toMatchObject({ errorCode: 0 })
    expect(await change(name, [{ name: 'segment.ms', configOperation: 0, value: '1d' }], { validateOnly: true })).toMatchObject({
      errorCode: 0,
    })
    expect(await ownConfigs(name)).toEqual({ 'cleanup.policy': 'compact' })
  })

  it.each<[string, Change[], number]>([
    ['an unknown setting', [{ name: 'colour', configOperation: 0, value: 'blue' }], 40],
    ['a value that Kafka rejects', [{ name: 'unclean.leader.election.enable', configOperation: 0, value: 'yes' }], 40],
    ['another partitioner', [{ name: 'partitioner', configOperation: 0, value: 'murmur3' }], 40],
    ['an append to a single-valued setting', [{ name: 'retention.ms', configOperation: 2, value: '5' }], 40],
    ['no value', [{ name: 'retention.ms', configOperation: 0, value: null }], 42],
    ['an unknown operation', [{ name: 'retention.ms', configOperation: 9, value: '5' }], 42],
    ['one setting twice', [1, 0].map((configOperation) => ({ name: 'retention.ms', configOperation, value: '5' })), 42],
  ])('are not changed for %s', async (_, changes, errorCode) => {
    const name = await created({ 'segment.ms': '60000' })
    const sound = { name: 'index.interval.bytes', configOperation: 0, value: '8192' }
    expect(await change(name, [sound, ...changes])).toMatchObject({ errorCode, errorMessage: expect.any(String) })
    expect(await ownConfigs(name)).toEqual({ 'segment.ms': '60000' })
  })

  it('of nodes include throttle rates, which tools remove whether or not they were set', async () => {
    const rate = { name: 'leader.replication.throttled.rate', value: '5' }
    expect(await change('1', [{ ...rate, configOperation: 1 }], { type: NODE })).toMatchObject({ errorCode: 0 })
    expect(await change('1', [{ ...rate, configOperation: 0 }], { type: NODE })).toMatchObject({ errorCode: 0 })
    expect((await configsOf('1', { type: NODE, keys: [rate.name] })).configs).toMatchObject([{ ...rate, configSource: 2 }])
    expect(await change('1', [{ ...rate, configOperation: 1 }], { type: NODE })).toMatchObject({ errorCode: 0 })
    expect((await configsOf('1', { type: NODE, keys: [rate.name] })).configs).toEqual([])
  })

  it('are replaced as a whole by AlterConfigs, which accepts the output of DescribeConfigs', async () => {
    const name = await created({ 'segment.ms': '60000', 'flush.ms': '1000' })
    const { configs } = await configsOf(name)
    const replace = async (wanted: readonly { name: string; value: string | null }[]) =>
      (
        await client.ask(ALTER_CONFIGS, 2, {
          resources: [{ resourceType: TOPIC, resourceName: name, configs: wanted }],
          validateOnly: false,
        })
      ).responses[0]
    expect(await replace(configs.map(({ name: key, value }) => ({ name: key, value })))).toMatchObject({ errorCode: 0, errorMessage: null })
    expect(await replace([{ name: 'retention.ms', value: '1000' }])).toMatchObject({ errorCode: 0 })
    expect(await ownConfigs(name)).toEqual({ 'retention.ms': '1000' })
    expect((await tm.admin.describeTopic(name)).partitioner).toBe('murmur2')
  })

  it.each([
    ['missing', 3],
    ['a b', 17],
    ['', 42],
  ])('cannot be replaced for a topic named %j', async (resourceName, errorCode) => {
    const resources = [{ resourceType: TOPIC, resourceName, configs: [] }]
    expect((await client.ask(ALTER_CONFIGS, 2, { resources, validateOnly: false })).responses).toMatchObject([{ errorCode }])
  })
})

describe('records and replicas', () => {
  it('DeleteRecords deletes up to the high watermark', async () => {
    const name = await created()
    for (const value of ['a', 'b', 'c']) await tm.producer().send(name, { value })
    const before = async (offset: number, partitionIndex = 0) => {
      const topics = [{ name, partitions: [{ partitionIndex, offset }] }]
      return (await client.ask(DELETE_RECORDS, 2, { topics, timeoutMs: 1000 })).topics[0]?.partitions[0]
    }
    expect(await before(2)).toEqual({ partitionIndex: 0, lowWatermark: 2, errorCode: 0 })
    expect(await before(9)).toEqual({ partitionIndex: 0, lowWatermark: -1, errorCode: 1 })
    expect(await before(-2)).toMatchObject({ errorCode: 1 })
    expect(await before(-1)).toMatchObject({ lowWatermark: 3 })
    expect(await before(0, 7)).toMatchObject({ errorCode: 3 })
  })

  it('DescribeLogDirs reports log sizes', async () => {
    const name = await created()
    await tm.producer().send(name, { value: 'a' })
    const ask = async (topics: Draft<typeof DESCRIBE_LOG_DIRS.request>['topics']) =>
      (await client.ask(DESCRIBE_LOG_DIRS, 4, { topics })).results[0]
    const [log] = (await ask([{ topic: name, partitions: [0, 5] }]))?.topics ?? []
    expect(log).toMatchObject({ name, partitions: [{ partitionIndex: 0, offsetLag: 0, isFutureKey: false }] })
    expect(log?.partitions[0]?.partitionSize).toBeGreaterThan(60)
    expect((await ask(null))?.topics.map((topic) => topic.name)).toContain(name)
    for (const none of [[], [{ topic: 'missing', partitions: [0] }]]) expect(await ask(none)).toMatchObject({ errorCode: 0, topics: [] })
    expect((await ask([]))?.usableBytes).toBeGreaterThan(0)
    expect((await ask([]))?.totalBytes).toBeGreaterThan(0)
  })

  it('ElectLeaders reports partitions that need no election', async () => {
    const topic = await created()
    const elect = (topicPartitions: Draft<typeof ELECT_LEADERS.request>['topicPartitions'], electionType = 0) =>
      client.ask(ELECT_LEADERS, 2, { electionType, topicPartitions, timeoutMs: 1000 })
    expect(await elect([{ topic, partitions: [0, 9] }])).toMatchObject({
      errorCode: 0,
      replicaElectionResults: [
        {
          topic,
          partitionResult: [
            { partitionId: 0, errorCode: 84 },
            { partitionId: 9, errorCode: 3 },
          ],
        },
      ],
    })
    expect(await elect(null)).toMatchObject({ errorCode: 0, replicaElectionResults: [] })
    expect(await elect(null, 5)).toMatchObject({ errorCode: 42 })
  })

  it('reassignments can be started, cancelled and listed', async () => {
    const name = await created()
    const move = async (replicas: readonly number[] | null) => {
      const topics = [{ name, partitions: [{ partitionIndex: 0, replicas }] }]
      return (await client.ask(ALTER_PARTITION_REASSIGNMENTS, 0, { timeoutMs: 1000, topics })).responses[0]?.partitions[0]?.errorCode
    }
    expect([await move([1]), await move(null), await move([]), await move([7])]).toEqual([0, 85, 39, 39])
    expect(await client.ask(LIST_PARTITION_REASSIGNMENTS, 0, { timeoutMs: 1000, topics: null })).toMatchObject({ errorCode: 0, topics: [] })
  })

  it('DescribeCluster lists brokers and rejects other endpoint types', async () => {
    const ask = (endpointType: number) => client.ask(DESCRIBE_CLUSTER, 1, { endpointType, includeClusterAuthorizedOperations: true })
    expect(await ask(1)).toMatchObject({ errorCode: 0, controllerId: 1, brokers: [{ brokerId: 1, port: node.port, rack: null }] })
    expect((await ask(1)).clusterAuthorizedOperations).toBeGreaterThan(0)
    expect([(await ask(2)).errorCode, (await ask(9)).errorCode]).toEqual([114, 115])
  })
})

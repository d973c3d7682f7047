/** Comparison scenarios for the admin APIs: topics, configs, reassignments and log directories. */
import { type Draft, type Message, NO_ID } from '../../../../broker/transport/kafka/schema.ts'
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
} from '../../../../broker/transport/kafka/schemas/admin.ts'
import { PRODUCE } from '../../../../broker/transport/kafka/schemas/data.ts'
import { batchOf } from './batches.ts'
import { type Side, versionsOf } from './side.ts'

const TIMEOUT = { timeoutMs: 10_000 } as const
const ANY_ID = 'abcdefghijklmnopqrstuw'

type Wanted = Draft<typeof CREATE_TOPICS.request>['topics'][number]

export async function creating(side: Side): Promise<void> {
  for (const version of versionsOf(CREATE_TOPICS)) {
    const ask = (what: string, topic: Partial<Wanted>, validateOnly = false) => {
      const name = `created-${version}-${what.replaceAll(/[^a-z0-9]/g, '.')}`
      const topics = [{ name, numPartitions: 1, replicationFactor: 1, assignments: [], configs: [], ...topic }]
      return side.ask(CREATE_TOPICS, version, what, { topics, validateOnly, ...TIMEOUT })
    }
    const config = (name: string, value: string | null) => ({ configs: [{ name, value }] })
    const placed = (...brokers: readonly (readonly number[])[]) => ({
      numPartitions: -1,
      replicationFactor: -1,
      assignments: brokers.map((brokerIds, partitionIndex) => ({ partitionIndex, brokerIds })),
    })
    const name = `same-${version}`
    await ask('only checked', { name }, true)
    await ask('a topic', { name })
    await ask('a topic that is', { name })
    await ask('a topic that is, only checked', { name }, true)
    await ask('defaults', { numPartitions: -1, replicationFactor: -1 })
    for (const numPartitions of [0, -2]) await ask(`${numPartitions} partitions`, { numPartitions })
    for (const replicationFactor of [0, -2, 3]) await ask(`${replicationFactor} replicas`, { replicationFactor })
    for (const bad of ['', '.', '..', 'a/b', 'a b', 'x'.repeat(249), 'x'.repeat(250)])
      await ask(`the name ${bad.slice(0, 3)} of ${bad.length}`, { name: bad }, true)
    await ask('a name that is the same but for a dot', { name: `a.b_c.${version}` })
    await ask('the same with an underscore', { name: `a.b.c.${version}` })
    await ask('places', placed([1], [1]))
    await ask('places beside a number', { ...placed([1]), numPartitions: 1 })
    await ask('an unknown node', placed([9]))
    await ask('a node twice', placed([1, 1]))
    await ask('no node', placed([]))
    await ask('places from 1 on', { ...placed(), assignments: [{ partitionIndex: 1, brokerIds: [1] }] })
    await ask('settings', {
      configs: [
        { name: 'retention.ms', value: '5000' },
        { name: 'cleanup.policy', value: 'compact,delete' },
      ],
    })
    await ask('an unknown setting', config('odd', '1'))
    await ask('null for a setting', config('retention.ms', null))
    await ask('a setting with a bad value', config('retention.ms', 'x'))
    await ask('a setting twice', {
      configs: [
        { name: 'retention.ms', value: '5000' },
        { name: 'retention.ms', value: '6000' },
      ],
    })
    await side.ask(CREATE_TOPICS, version, 'no topic', { topics: [], validateOnly: false, ...TIMEOUT })
    const twice = { name: `twice-${version}`, numPartitions: 1, replicationFactor: 1, assignments: [], configs: [] }
    await side.ask(CREATE_TOPICS, version, 'a topic twice', { topics: [twice, twice], validateOnly: false, ...TIMEOUT })
  }
}

export async function deleting(side: Side): Promise<void> {
  for (const version of versionsOf(DELETE_TOPICS)) {
    type Named = readonly [name: string | null, id?: string | undefined]
    const ask = (what: string, ...named: readonly Named[]) => {
      const topics = named.map(([name, topicId = NO_ID]) => ({ name, topicId }))
      return side.ask(DELETE_TOPICS, version, what, { topics, topicNames: named.map(([name]) => name ?? ''), ...TIMEOUT })
    }
    await side.createTopic(`deleted-${version}`)
    await ask('a topic and an unknown one', [`deleted-${version}`], ['unknown'])
    await ask('bad names', [''], ['a/b'])
    await ask('no topic')
    await side.createTopic(`deleted-twice-${version}`)
    await ask('a topic twice', [`deleted-twice-${version}`], [`deleted-twice-${version}`])
    if (version < 6) continue
    await side.createTopic('deleted-by-id')
    await ask('a topic by its id', [null, side.topicIds.get('deleted-by-id')])
    await ask('an unknown id', [null, ANY_ID])
    await ask('neither name nor id', [null])
    await ask('a name and an id', ['known', ANY_ID])
  }
  for (const version of versionsOf(DELETE_RECORDS)) {
    const topic = `shortened-${version}`
    await side.createTopic(topic)
    const topicData = [{ name: topic, partitionData: [{ index: 0, records: [batchOf(['a', 'b', 'c'])] }] }]
    await side.ask(PRODUCE, 9, `for DeleteRecords`, { acks: -1, topicData, ...TIMEOUT })
    const ask = (what: string, offset: number, partitionIndex = 0, name = topic) =>
      side.ask(DELETE_RECORDS, version, what, { topics: [{ name, partitions: [{ partitionIndex, offset }] }], ...TIMEOUT })
    for (const offset of [0, 1, 0, 9, -2, -1]) await ask(`offset ${offset}`, offset)
    await ask('an unknown topic', 0, 0, 'unknown')
    await ask('an unknown partition', 0, 9)
    await side.ask(DELETE_RECORDS, version, 'no topic', { topics: [], ...TIMEOUT })
  }
}

const TOPIC = 2
const NODE = 4

export async function describingConfigs(side: Side): Promise<void> {
  await side.createTopic('set', 1, { 'retention.ms': '5000', 'message.timestamp.type': 'LogAppendTime' })
  for (const version of versionsOf(DESCRIBE_CONFIGS)) {
    const ask = (what: string, resourceType: number, resourceName: string, configurationKeys: readonly string[] | null = null) =>
      side.ask(DESCRIBE_CONFIGS, version, what, {
        resources: [{ resourceType, resourceName, configurationKeys }],
        includeSynonyms: configurationKeys !== null,
        includeDocumentation: false,
      })
    await ask('a topic', TOPIC, 'set')
    await ask('one setting and its synonyms', TOPIC, 'set', ['retention.ms'])
    await ask('one default and its synonyms', TOPIC, 'set', ['segment.bytes'])
    await ask('no setting', TOPIC, 'set', [])
    await ask('an unknown setting', TOPIC, 'set', ['odd'])
    await ask('an unknown topic', TOPIC, 'unknown')
    await ask('bad names', TOPIC, 'a/b')
    await ask('a topic without a name', TOPIC, '')
    await ask('a few settings of a node', NODE, '1', ['auto.create.topics.enable', 'num.partitions', 'node.id', 'log.retention.ms'])
    await ask('an unknown node', NODE, '9')
    await ask('a node that is no number', NODE, 'x')
    await ask('all nodes', NODE, '')
    for (const kind of [0, 3, 99]) await ask(`a resource of kind ${kind}`, kind, 'set')
    const twice = { resourceType: TOPIC, resourceName: 'set', configurationKeys: ['retention.ms'] }
    await side.ask(DESCRIBE_CONFIGS, version, 'a topic twice', { resources: [twice, twice] })
    await side.ask(DESCRIBE_CONFIGS, version, 'nothing', { resources: [] })
  }
}

export async function alteringConfigs(side: Side): Promise<void> {
  type Value = readonly [name: string, value: string | null]
  for (const version of versionsOf(ALTER_CONFIGS)) {
    const topic = `altered-${version}`
    await side.createTopic(topic, 1, { 'segment.ms': '7000' })
    const ask = (what: string, values: readonly Value[], { resourceType = TOPIC, resourceName = topic, validateOnly = false } = {}) => {
      const configs = values.map(([name, value]) => ({ name, value }))
      return side.ask(ALTER_CONFIGS, version, what, { resources: [{ resourceType, resourceName, configs }], validateOnly })
    }
    await ask('one setting, only checked', [['retention.ms', '5000']], { validateOnly: true })
    await ask('one setting', [['retention.ms', '5000']])
    await own(side, topic, `what AlterConfigs has set`)
    await ask('an unknown setting', [['odd', '1']])
    await ask('null for a setting', [['retention.ms', null]])
    await ask('a bad value', [['retention.ms', 'x']])
    await ask('a setting twice', [
      ['retention.ms', '5000'],
      ['retention.ms', '6000'],
    ])
    await ask('no setting', [])
    await own(side, topic, `what AlterConfigs has reset`)
    await ask('an unknown topic', [], { resourceName: 'unknown' })
    await ask('a bad name', [], { resourceName: 'a/b' })
    await ask('a topic without a name', [], { resourceName: '' })
    await ask('an unknown node', [], { resourceType: NODE, resourceName: '9' })
    await ask('an unknown kind', [], { resourceType: 99 })
    // A duplicate topic is not tested, because Kafka sends no response to it.
  }
}

const [SET, DELETE, APPEND, SUBTRACT] = [0, 1, 2, 3] as const

export async function changingConfigs(side: Side): Promise<void> {
  type Change = readonly [name: string, configOperation: number, value: string | null]
  for (const version of versionsOf(INCREMENTAL_ALTER_CONFIGS)) {
    const topic = `changed-${version}`
    await side.createTopic(topic, 1, { 'segment.ms': '7000' })
    const ask = (what: string, changes: readonly Change[], { resourceType = TOPIC, resourceName = topic, validateOnly = false } = {}) => {
      const configs = changes.map(([name, configOperation, value]) => ({ name, configOperation, value }))
      return side.ask(INCREMENTAL_ALTER_CONFIGS, version, what, { resources: [{ resourceType, resourceName, configs }], validateOnly })
    }
    await ask('set, only checked', [['retention.ms', SET, '5000']], { validateOnly: true })
    await ask('set', [['retention.ms', SET, '5000']])
    await ask('append', [['cleanup.policy', APPEND, 'compact']])
    await ask('append what is there', [['cleanup.policy', APPEND, 'compact']])
    await own(side, topic, `what IncrementalAlterConfigs has appended`)
    await ask('subtract', [['cleanup.policy', SUBTRACT, 'delete']])
    await ask('subtract what is not there', [['cleanup.policy', SUBTRACT, 'delete']])
    await ask('subtract the last', [['cleanup.policy', SUBTRACT, 'compact']])
    await ask('append to what is no list', [['retention.ms', APPEND, '5000']])
    await ask('delete', [['segment.ms', DELETE, null]])
    await ask('delete what is not set', [['flush.ms', DELETE, null]])
    await ask('delete what is not known', [['odd', DELETE, null]])
    await own(side, topic, `what IncrementalAlterConfigs has left`)
    await ask('set to null', [['retention.ms', SET, null]])
    await ask('a bad value', [['retention.ms', SET, 'x']])
    await ask('an unknown setting', [['odd', SET, '1']])
    await ask('an unknown operation', [['retention.ms', 9, '1']])
    await ask('a setting twice', [
      ['retention.ms', SET, '5000'],
      ['retention.ms', DELETE, null],
    ])
    await ask('no change', [])
    await ask('an unknown topic', [['retention.ms', SET, '5000']], { resourceName: 'unknown' })
    await ask('a node', [['log.retention.ms', SET, '5000']], { resourceType: NODE, resourceName: '1' })
    await ask('an unknown kind', [['retention.ms', SET, '5000']], { resourceType: 99 })
  }
}

/** Sends a DescribeConfigs request for the topic settings that the scenarios modify. */
async function own(side: Side, resourceName: string, what: string): Promise<void> {
  const names = ['retention.ms', 'segment.ms', 'cleanup.policy', 'flush.ms']
  await side.ask(DESCRIBE_CONFIGS, 4, what, { resources: [{ resourceType: TOPIC, resourceName, configurationKeys: names }] })
}

export async function growing(side: Side): Promise<void> {
  for (const version of versionsOf(CREATE_PARTITIONS)) {
    const topic = `grown-${version}`
    await side.createTopic(topic, 2)
    type Assignments = Draft<typeof CREATE_PARTITIONS.request>['topics'][number]['assignments']
    const ask = (what: string, count: number, assignments: Assignments = null, { name = topic, validateOnly = false } = {}) =>
      side.ask(CREATE_PARTITIONS, version, what, { topics: [{ name, count, assignments }], validateOnly, ...TIMEOUT })
    for (const count of [1, 2, 0, -1]) await ask(`${count} partitions instead of 2`, count)
    await ask('more, only checked', 3, null, { validateOnly: true })
    await ask('more', 3)
    await ask('a place', 4, [{ brokerIds: [1] }])
    await ask('too few places', 6, [{ brokerIds: [1] }])
    await ask('too many places', 5, [{ brokerIds: [1] }, { brokerIds: [1] }])
    await ask('no places', 5, [])
    await ask('an unknown node', 5, [{ brokerIds: [9] }])
    await ask('too many replicas', 5, [{ brokerIds: [1, 2] }])
    await ask('an unknown topic', 5, null, { name: 'unknown' })
    await ask('a bad name', 5, null, { name: 'a/b' })
    await side.ask(CREATE_PARTITIONS, version, 'no topic', { topics: [], validateOnly: false, ...TIMEOUT })
    const twice = { name: topic, count: 9, assignments: null }
    await side.ask(CREATE_PARTITIONS, version, 'a topic twice', { topics: [twice, twice], validateOnly: false, ...TIMEOUT })
  }
}

export async function moving(side: Side): Promise<void> {
  await side.createTopic('moved', 2)
  const parts = (topic: string, ...partitions: readonly number[]) => [{ topic, partitions }]
  for (const version of versionsOf(ELECT_LEADERS)) {
    type Elected = Message<typeof ELECT_LEADERS.request>['topicPartitions']
    const ask = (what: string, topicPartitions: Elected, electionType = 0) =>
      side.ask(ELECT_LEADERS, version, what, { topicPartitions, electionType, ...TIMEOUT })
    await ask('not needed', parts('moved', 0, 1))
    await ask('unclean and not needed', parts('moved', 0), 1)
    await ask('an unknown kind', parts('moved', 0), 9)
    await ask('an unknown topic', parts('unknown', 0))
    await ask('an unknown partition', parts('moved', 9))
    await ask('no topic', [])
    await ask('no partition', parts('moved'))
    await ask('all', null)
  }
  const move = (what: string, name: string, partitionIndex: number, replicas: readonly number[] | null) =>
    side.ask(ALTER_PARTITION_REASSIGNMENTS, 0, what, { topics: [{ name, partitions: [{ partitionIndex, replicas }] }], ...TIMEOUT })
  await move('where it is', 'moved', 0, [1])
  await move('nothing to give up', 'moved', 0, null)
  await move('no replica', 'moved', 0, [])
  await move('an unknown node', 'moved', 0, [9])
  await move('a node twice', 'moved', 0, [1, 1])
  await move('a negative node', 'moved', 0, [-1])
  await move('an unknown topic', 'unknown', 0, [1])
  await move('an unknown partition', 'moved', 9, [1])
  await side.ask(ALTER_PARTITION_REASSIGNMENTS, 0, 'no topic', { topics: [], ...TIMEOUT })
  const list = (what: string, topics: Draft<typeof LIST_PARTITION_REASSIGNMENTS.request>['topics']) =>
    side.ask(LIST_PARTITION_REASSIGNMENTS, 0, what, { topics: topics ?? null, ...TIMEOUT })
  await list('all', null)
  await list('no topic', [])
  await list('a topic', [{ name: 'moved', partitionIndexes: [0, 9] }])
  await list('an unknown topic', [{ name: 'unknown', partitionIndexes: [0] }])
}

export async function logDirs(side: Side): Promise<void> {
  await side.createTopic('lying', 2)
  for (const version of versionsOf(DESCRIBE_LOG_DIRS)) {
    const ask = (what: string, topic: string, ...partitions: readonly number[]) =>
      side.ask(DESCRIBE_LOG_DIRS, version, what, { topics: [{ topic, partitions }] })
    await ask('a partition', 'lying', 1)
    await ask('an unknown partition', 'lying', 9)
    await ask('an unknown topic', 'unknown', 0)
    await ask('no partition', 'lying')
    await side.ask(DESCRIBE_LOG_DIRS, version, 'no topic', { topics: [] })
    await side.ask(DESCRIBE_LOG_DIRS, version, 'all', { topics: null })
  }
}

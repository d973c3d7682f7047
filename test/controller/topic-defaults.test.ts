/** Cluster-wide topic defaults, the implicit `min.insync.replicas`, and the per-node settings. */
import { describe, expect, it } from 'vitest'
import { alterTopology } from '../../controller/metadata/alter-topology.ts'
import { applyBatch } from '../../controller/metadata/apply.ts'
import { alterConfigs } from '../../controller/metadata/configs.ts'
import { versionWithLevel } from '../../controller/metadata/feature-levels.ts'
import type { MetadataImage, TopicMetadata } from '../../controller/metadata/image.ts'
import { anyTopic } from '../../controller/metadata/lookup.ts'
import { replicationThrottleOf } from '../../controller/metadata/node-configs.ts'
import { fenceNodes } from '../../controller/metadata/node-states.ts'
import { imageFromSnapshot, imageToSnapshot } from '../../controller/metadata/snapshot.ts'
import { createTopics } from '../../controller/metadata/topics.ts'
import type { AlterConfig, CreateTopic } from '../../controller/requests/requests.ts'
import { MetadataSnapshot } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { StoredQueue } from '../../protocol/gen/tidemark/v1/topology.ts'
import { AUDIT_TOPIC, CONSUMER_OFFSETS_TOPIC } from '../../protocol/naming/internal-topics.ts'
import { applyRecords, clusterOf, commit, createContext, enter } from './fixtures.ts'

type Texts = Record<string, string>

const MIN_ISR = 'min.insync.replicas'
const RATE = 'leader.replication.throttled.rate'
const context = createContext()

const UPGRADED = [1, 2, 3].reduce((image, nodeId) => enter(image, nodeId, { version: versionWithLevel('0.1.0') }), clusterOf(0))

function create(image: MetadataImage, ...topics: (Partial<CreateTopic> & { name: string })[]): MetadataImage {
  const request = { topics: topics.map((topic) => ({ configs: {}, ...topic })), validateOnly: false }
  return commit(image, createTopics(image, request, context))
}

const ofCluster = (set: Texts, reset: string[] = [], name = ''): AlterConfig => ({ resource: { scope: 'cluster', name }, set, reset })
const ofOrders = (set: Texts, reset: string[] = []): AlterConfig => ({ resource: { scope: 'topic', name: 'orders' }, set, reset })

function alter(image: MetadataImage, ...resources: AlterConfig[]): MetadataImage {
  const decision = alterConfigs(image, { resources, validateOnly: false })
  expect(decision.response.resources.flatMap(({ error }) => error ?? [])).toEqual([])
  return commit(image, decision)
}

function refusal(image: MetadataImage, resource: AlterConfig, asOfVersion = 0): string {
  const { records, response } = alterConfigs(image, { resources: [resource], validateOnly: false, asOfVersion })
  expect(records).toEqual([])
  return `${response.resources[0]?.error?.code}: ${response.resources[0]?.error?.message}`
}

const orders = (image: MetadataImage): TopicMetadata => anyTopic(image, 'orders')
const IMAGE = create(UPGRADED, { name: 'orders', replicas: 3 })

describe('a cluster-wide default', () => {
  it('applies to existing and new topics that do not override it, until it is reset', () => {
    const before = create(IMAGE, { name: 'own', configs: { 'retention.ms': '1h' } })
    const image = create(alter(before, ofCluster({ 'retention.ms': '1d' })), { name: 'new' })
    const retentions = (of: MetadataImage): number[] =>
      ['orders', 'own', 'new'].map((name) => anyTopic(of, name).config.retentionMs / 3_600_000)
    expect(retentions(image)).toEqual([24, 1, 24])
    expect(retentions(alter(image, ofCluster({}, ['retention.ms'])))).toEqual([168, 1, 168])
  })

  it('does not compact a marked topic, which is an SQS queue', () => {
    const before = create(IMAGE, { name: 'queue', configs: { 'sqs.queue': 'standard', 'retention.hold.unfinished': 'true' } })
    const image = alter(before, ofCluster({ 'cleanup.policy': 'compact' }))
    expect(['orders', 'queue'].map((name) => anyTopic(image, name).config.cleanupPolicy)).toEqual(['compact', 'delete'])
  })

  it('does not apply to internal topics, and to dead-letter topics only where it makes them safer', () => {
    const names = [CONSUMER_OFFSETS_TOPIC, AUDIT_TOPIC, 'orders.billing.dead']
    const before = create(IMAGE, ...names.map((name) => ({ name, replicas: 3 })))
    const configs = (image: MetadataImage): unknown[] => names.map((name) => anyTopic(image, name).config)
    const risky = {
      'cleanup.policy': 'compact',
      'retention.ms': '1m',
      'retention.bytes': '1',
      'delete.retention.ms': '0',
      durability: 'none',
    }
    expect(configs(alter(before, ofCluster(risky)))).toEqual(configs(before))
    const safer = alter(before, ofCluster({ 'retention.ms': '-1', [MIN_ISR]: '3' }))
    expect(configs(safer).slice(0, 2)).toEqual(configs(before).slice(0, 2))
    expect(configs(safer)[2]).toMatchObject({ retentionMs: Number.POSITIVE_INFINITY, minInsyncReplicas: 3 })
  })

  it('gives only new topics their partitioner, partition count and replication factor', () => {
    const defaults = ofCluster({ partitioner: 'murmur3', 'num.partitions': '4', 'default.replication.factor': '2' })
    const image = alter(create(alter(IMAGE, defaults), { name: 'new' }, { name: AUDIT_TOPIC }), ofCluster({}, ['partitioner']))
    const shapes = ['orders', 'new', AUDIT_TOPIC].map((name) => {
      const { config, partitions } = anyTopic(image, name)
      return [config.partitioner, partitions.length, partitions[0]?.replicas.length]
    })
    expect(shapes).toEqual([
      ['murmur2', 1, 3],
      ['murmur3', 4, 2],
      ['murmur3', 1, 1],
    ])
    expect(orders(alter(IMAGE, defaults)).config.partitioner).toBe('murmur2')
  })

  it('changes eligible leaders exactly as a topic-level min.insync.replicas does', () => {
    const strict = alter(IMAGE, ofCluster({ [MIN_ISR]: '3' }))
    const degraded = commit(strict, { records: fenceNodes(strict, [3]) })
    expect(orders(degraded).partitions[0]?.elr).toEqual([3])
    const byDefault = orders(alter(degraded, ofCluster({ [MIN_ISR]: '2' }))).partitions
    expect(byDefault).toEqual(orders(alter(degraded, ofOrders({ [MIN_ISR]: '2' }))).partitions)
    expect(byDefault[0]).toMatchObject({ elr: [], partitionEpoch: (orders(degraded).partitions[0]?.partitionEpoch ?? 0) + 1 })
    expect(orders(alter(degraded, ofCluster({ [MIN_ISR]: '1' }), ofOrders({ [MIN_ISR]: '2' }))).partitions).toEqual(byDefault)
  })

  it('survives a snapshot, and is not overwritten by a delayed request', () => {
    const changed = alter(IMAGE, ofCluster({ 'retention.ms': '-1' }), ofCluster({ [RATE]: '5' }, [], '2'), ofOrders({ 'segment.ms': '1' }))
    const image = imageFromSnapshot(MetadataSnapshot.decode(MetadataSnapshot.encode(imageToSnapshot(changed)).finish()))
    expect([image.clusterConfigs, image.nodeConfigs, orders(image)]).toEqual([changed.clusterConfigs, changed.nodeConfigs, orders(changed)])
    expect(refusal(image, ofCluster({ 'retention.ms': '1m' }), IMAGE.version)).toMatch(/^INVALID_UPDATE_VERSION/)
  })

  it.each([
    [ofCluster({ 'log.retention.hours': '1' }), /^INVALID_CONFIG.*use log.retention.ms, and convert the value to milliseconds/],
    [ofCluster({ 'log.retention.m': '1' }), /^INVALID_CONFIG.*did you mean log.retention.ms/],
    [ofCluster({ 'auto.create.topics.enable': 'true' }), /^INVALID_CONFIG.*set auto_create_topics/],
    [ofCluster({ 'ssl.key.password': 'x' }), /^INVALID_CONFIG.*cannot be changed at run time/],
    [ofCluster({ 'retention.ms': '-2' }), /^INVALID_CONFIG.*0ms or more/],
    [ofCluster({ [RATE]: '0' }), /^INVALID_CONFIG.*1B or more/],
    [ofCluster({ 'retention.ms': '-1' }, [], '1'), /^INVALID_CONFIG.*for node 1 alone/],
    [ofCluster({ 'cleanup.policy': 'compact' }, [], '1'), /^INVALID_CONFIG.*for node 1 alone/],
    [ofCluster({ [RATE]: '5' }, [], '9'), /^UNKNOWN_NODE/],
    [ofCluster({ [RATE]: '5' }, [], 'one'), /^INVALID_REQUEST.*not a node id/],
    [ofOrders({ 'leader.replication.throttled.replicas': '0:1,'.repeat(9000) }), /^INVALID_CONFIG.*at most 32767/],
  ])('invalid change %# is refused', (resource, message) => {
    expect(refusal(IMAGE, resource)).toMatch(message)
  })
})

describe('the implicit min.insync.replicas', () => {
  it('is a default that returns after a reset, and that a cluster-wide default replaces', () => {
    expect(orders(IMAGE)).toMatchObject({ config: { minInsyncReplicas: 2 } })
    expect(orders(IMAGE).configs).toEqual({ partitioner: 'murmur2' })
    const reset = alter(alter(IMAGE, ofOrders({ [MIN_ISR]: '1' })), ofOrders({}, [MIN_ISR]))
    expect(orders(reset).config.minInsyncReplicas).toBe(2)
    expect(orders(alter(reset, ofCluster({ [MIN_ISR]: '1' }))).config.minInsyncReplicas).toBe(1)
  })

  // Earlier versions stored `min.insync.replicas` as an explicit topic setting. Their snapshots also convert an implicit value to an
  // explicit one.
  const stored = applyRecords(IMAGE, {
    record: { $case: 'topicConfig', value: { topicId: orders(IMAGE).topicId, key: MIN_ISR, value: '2' } },
  }).image

  it('of an earlier version is lowered neither by a reset nor by a default', () => {
    expect(orders(alter(stored, ofOrders({}, [MIN_ISR])))).toMatchObject({ hasImplicitMinIsr: true, config: { minInsyncReplicas: 2 } })
    expect(orders(alter(stored, ofCluster({ [MIN_ISR]: '1' }))).config.minInsyncReplicas).toBe(2)
  })

  it.each([
    ['implicit', IMAGE, stored, 1],
    ['explicit', stored, IMAGE, 2],
  ])('is the same on all nodes once a default is set, if only the controller has it as %s', (_, controller, other, expected) => {
    const { records } = alterConfigs(controller, { resources: [ofCluster({ [MIN_ISR]: '1' })], validateOnly: false })
    expect(orders(applyBatch(other, other.version, { records: [...records] }).image).config.minInsyncReplicas).toBe(expected)
  })
})

describe('settings of a node', () => {
  it('override the cluster-wide throttle', () => {
    const image = alter(IMAGE, ofCluster({ [RATE]: '1MiB' }), ofCluster({ [RATE]: '5' }, [], '2'))
    expect([1, 2].map((nodeId) => replicationThrottleOf(image, nodeId))).toEqual([
      { leaderBytesPerSecond: 1024 ** 2, followerBytesPerSecond: Number.POSITIVE_INFINITY },
      { leaderBytesPerSecond: 5, followerBytesPerSecond: Number.POSITIVE_INFINITY },
    ])
  })

  it('are stored without effect where ignoring them is safe', () => {
    const set = { 'num.io.threads': '16', 'cleanup.policy': 'delete,compact' }
    const image = alter(IMAGE, ofCluster(set, [], '1'))
    expect(image.nodeConfigs.get(1)).toEqual(set)
    expect(orders(image).config).toEqual(orders(IMAGE).config)
  })
})

describe('the topic of an AMQP queue', () => {
  const HOLD = 'retention.hold.unfinished'
  const UNHELD = create(UPGRADED, { name: 'orders', partitions: 1 })
  const HELD = alter(UNHELD, ofCluster({ [HOLD]: 'true' }))

  function declare(image: MetadataImage, resource = 'orders') {
    const value = { ...StoredQueue.decode(Buffer.alloc(0)), resource, id: anyTopic(image, resource).topicId }
    return alterTopology(image, { changes: [{ record: { entry: { $case: 'queue', value }, removed: false }, ifUnused: false }] })
  }

  it('cannot inherit a default that removes messages', () => {
    const image = commit(HELD, declare(HELD))
    const overridden = alter(image, ofOrders({ [HOLD]: 'true', 'cleanup.policy': 'delete' }))
    for (const change of [ofCluster({ 'cleanup.policy': 'compact' }), ofCluster({ [HOLD]: 'false' }), ofCluster({}, [HOLD])]) {
      expect(refusal(image, change)).toContain('INVALID_CONFIG: topic orders stores an AMQP queue')
      alter(overridden, change)
    }
  })

  it('cannot lose its own value and the default in one request', () => {
    const image = alter(commit(HELD, declare(HELD)), ofOrders({ [HOLD]: 'true' }))
    const changes = [ofOrders({}, [HOLD]), ofCluster({}, [HOLD])]
    for (const resources of [changes, changes.toReversed()]) {
      const { response } = alterConfigs(image, { resources, validateOnly: false })
      expect(response.resources.map(({ error }) => error?.code)).toEqual([undefined, 'INVALID_CONFIG'])
    }
  })

  it('cannot rely on a default that its name excludes', () => {
    const name = 'orders.billing.dead'
    const image = create(HELD, { name, partitions: 1, configs: { [HOLD]: 'true' } })
    const reset: AlterConfig = { resource: { scope: 'topic', name }, set: {}, reset: [HOLD] }
    expect(refusal(commit(image, declare(image, name)), reset)).toContain('stores an AMQP queue')
  })

  it('is checked again when the declaration reaches the controller', () => {
    for (const decision of [declare(UNHELD), declare(create(HELD, { name: 'wide', partitions: 2 }), 'wide')])
      expect(decision.response.results).toMatchObject([{ refusal: 'PRECONDITION_FAILED' }])
  })
})

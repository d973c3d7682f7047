/** Kafka's topic settings and the cluster-wide defaults, through the library and Kafka's protocol. */
import kafkajs, { type Admin, type ConfigEntries } from 'kafkajs'
import { beforeAll, describe, expect, it } from 'vitest'
import { AUDIT_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { LONG_MAX } from '../../../protocol/settings/java-values.ts'
import { valuesIn } from '../../faults/support.ts'
import { authority } from '../tls-support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'

const { ConfigResourceTypes, Kafka, logLevel } = kafkajs
const { TOPIC, BROKER } = ConfigResourceTypes

const SOURCE = { topic: 1, cluster: 3, default: 5 }

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  let kafka: Admin

  beforeAll(async () => {
    cluster = await deploy({ shared: true, failover: true, settings: { retentionCheckMs: 100, compactionCheckMs: 100, audit: 'on' } })
    const { user, entry } = cluster
    const security = user && { ssl: { ca: authority.cert }, sasl: { mechanism: 'plain', username: 'token', password: user.token } as const }
    kafka = new Kafka({ brokers: [entry.address], logLevel: logLevel.NOTHING, ...security }).admin()
    await kafka.connect()
    return async () => {
      await kafka.disconnect()
      await cluster.close()
    }
  })

  async function described(type: typeof TOPIC | typeof BROKER, name: string, key: string): Promise<ConfigEntries | undefined> {
    await cluster.untilInSync()
    const { resources } = await kafka.describeConfigs({ resources: [{ type, name, configNames: [key] }], includeSynonyms: true })
    return resources[0]?.configEntries[0]
  }

  const earliest = async (topic: string): Promise<bigint | undefined> => (await cluster.tm.admin.offsets(topic))[0]?.earliest

  it('AlterConfigs does not lower the implicit min.insync.replicas', async () => {
    await cluster.createTopic('implicit')
    await kafka.alterConfigs({
      validateOnly: false,
      resources: [{ type: TOPIC, name: 'implicit', configEntries: [{ name: 'retention.ms', value: '86400000' }] }],
    })
    expect(await described(TOPIC, 'implicit', 'min.insync.replicas')).toMatchObject({
      configValue: isSecured ? '2' : '1',
      configSource: SOURCE.default,
    })
  })

  it('a topic with extreme settings accepts writes, compacts and expires', async () => {
    const { tm } = cluster
    const common = {
      'min.insync.replicas': '5',
      'segment.ms': '1',
      'segment.bytes': '14',
      'index.interval.bytes': '0',
      'file.delete.delay.ms': LONG_MAX,
    }
    const compaction = { 'cleanup.policy': 'compact', 'max.compaction.lag.ms': '1', 'delete.retention.ms': LONG_MAX }
    await cluster.createTopic('compacted', { configs: { ...common, ...compaction } })
    await cluster.createTopic('expiring', { configs: { ...common, 'retention.ms': '0', 'retention.bytes': '0' } })
    await cluster.createTopic('kept', { configs: { ...common, 'retention.ms': '0', 'cleanup.policy': '' } })
    const records = [
      { key: 'a', value: 'old' },
      { key: 'b', value: 'deleted' },
      { key: 'a', value: 'new' },
      { key: 'b', value: null },
    ]
    for (const topic of ['kept', 'compacted', 'expiring']) await tm.producer().send(topic, records)
    await expect.poll(() => earliest('expiring')).toBe(4n)
    await expect.poll(() => valuesIn(tm, 'compacted')).toEqual(['new', 'null'])
    expect(await valuesIn(tm, 'kept')).toHaveLength(4)
    expect(await tm.producer().send('expiring', { value: 'next' })).toMatchObject({ offset: 4n })
  })

  it('a default is described with its source and synonyms, under both names', async () => {
    const { admin } = cluster.tm
    await cluster.createTopic('inherits')
    await cluster.createTopic('overrides', { configs: { 'segment.ms': '1h' } })
    await admin.alterClusterConfigs({ set: { 'log.roll.ms': '1d' } })
    const inherited = [
      { configName: 'log.roll.ms', configValue: '86400000', configSource: SOURCE.cluster },
      { configName: 'log.roll.ms', configValue: '604800000', configSource: SOURCE.default },
    ]
    const asDefault = { configValue: '86400000', configSource: SOURCE.cluster, configSynonyms: inherited }
    expect(await described(TOPIC, 'inherits', 'segment.ms')).toMatchObject(asDefault)
    expect(await described(BROKER, String(cluster.entry.nodeId), 'log.roll.ms')).toMatchObject(asDefault)
    expect((await described(TOPIC, 'overrides', 'segment.ms'))?.configSynonyms).toEqual([
      { configName: 'segment.ms', configValue: '3600000', configSource: SOURCE.topic },
      ...inherited,
    ])
    const entry = { key: 'segment.ms', value: '1d', defaultValue: '7d', source: 'cluster' }
    expect(await admin.describeClusterConfigs()).toContainEqual(expect.objectContaining(entry))
    const overridden = { ...entry, value: '1h', defaultValue: '1d', source: 'topic' }
    expect(await admin.describeConfigs('overrides')).toContainEqual(expect.objectContaining(overridden))
  })

  it.runIf(isSecured)('a default needs permissions on the cluster, and its change is audited', async () => {
    const { token } = await cluster.createUser('topics-only', [{ operation: 'all', topic: '*' }])
    const { admin } = await cluster.connect({ auth: { token } })
    const denied = { code: 'CLUSTER_AUTHORIZATION_FAILED' }
    await expect(admin.alterClusterConfigs({ set: { 'retention.ms': '0' } })).rejects.toMatchObject(denied)
    await expect(admin.describeClusterConfigs()).rejects.toMatchObject(denied)
    await cluster.tm.admin.alterClusterConfigs({ set: { 'num.partitions': '1' } })
    await expect
      .poll(async () => (await valuesIn(cluster.admin, AUDIT_TOPIC)).map((value) => JSON.parse(String(value))))
      .toContainEqual(
        expect.objectContaining({ principal: 'User:app', action: 'alter-configs', type: 'cluster', details: 'num.partitions=1' }),
      )
  })

  it('a default retention deletes from existing topics, but spares overriding and dead-letter topics', async () => {
    const { tm } = cluster
    await cluster.createTopic('own', { retention: '1d' })
    for (const topic of ['orders.billing.dead', 'orders']) await cluster.createTopic(topic)
    for (const topic of ['own', 'orders.billing.dead', 'orders']) await tm.producer().send(topic, { value: 'x' })
    await tm.admin.alterClusterConfigs({ set: { 'retention.ms': '0' } })
    await expect.poll(() => earliest('orders')).toBe(1n)
    expect(await Promise.all(['own', 'orders.billing.dead'].map(earliest))).toEqual([0n, 0n])
    await tm.admin.alterClusterConfigs({ reset: ['log.retention.ms'] })
  })

  it.runIf(isSecured)('a default min.insync.replicas holds after a failover', async () => {
    const { admin } = cluster.tm
    await cluster.createTopic('strict')
    await admin.alterClusterConfigs({ set: { 'min.insync.replicas': '3' } })
    const leader = await cluster.leaderOf('strict')
    await leader.stop()
    await expect.poll(async () => (await admin.describeTopic('strict')).partitions[0]?.isr).toHaveLength(2)
    const sent = cluster.tm.producer({ deliveryTimeout: '1s' }).send('strict', { value: 'refused' })
    await expect(sent).rejects.toThrow('2 in-sync replicas and needs 3')
    await admin.alterClusterConfigs({ reset: ['min.insync.replicas'] })
    expect(await cluster.tm.producer().send('strict', { value: 'accepted' })).toMatchObject({ offset: 0n })
  })
})

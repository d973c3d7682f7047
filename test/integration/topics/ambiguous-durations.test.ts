/** The duration unit `M`: refused in a new setting, while a stored one causes a warning and deletes nothing. */
import kafkajs from 'kafkajs'
import { beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import type { Broker } from '../../../broker/broker.ts'
import type { HealthReason } from '../../../broker/telemetry/warnings.ts'
import type { Configuration } from '../../../client/index.ts'
import type { ConfigResource } from '../../../controller/requests/requests.ts'
import { Bucket, produce } from '../archive/archive-support.ts'
import { problemsOf } from '../declarative/support.ts'
import { authority } from '../tls-support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'

const { ConfigResourceTypes, Kafka, logLevel } = kafkajs
const ALTERNATIVES = /retention.ms is "6M", which is ambiguous: write 6m for minutes or 180d for months/
const SIX = { 'retention.ms': '6M' }

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  let broker: Broker
  beforeAll(async () => {
    const options = new Bucket().options({}, { shared: true })
    const start = { ...options.start, testClock: { offsetMs: 0, attach: (started: Broker) => void (broker = started) } }
    cluster = await deploy({ ...options, start })
    return () => cluster.close()
  })

  /** Stores settings as an earlier version did, without the check of the node that receives the request. */
  async function store(scope: ConfigResource['scope'], name: string, set: Record<string, string>): Promise<void> {
    const request = { resources: [{ resource: { scope, name }, set, reset: [] }], validateOnly: false }
    expect((await broker.controller.send('alterConfigs', request)).resources[0]?.error).toBeUndefined()
    await cluster.untilInSync()
  }

  async function warnings(headers: Record<string, string> = {}): Promise<string> {
    await cluster.untilInSync()
    const health = (await (await cluster.fetch('/healthz', { headers })).json()) as { warnings: HealthReason[] }
    return health.warnings.flatMap(({ code, message }) => (code === 'AMBIGUOUS_DURATION' ? [message] : [])).join('\n')
  }

  async function kafkaAdmin(): Promise<kafkajs.Admin> {
    const { user, entry } = cluster
    const security = user && { ssl: { ca: authority.cert }, sasl: { mechanism: 'plain', username: 'token', password: user.token } as const }
    const kafka = new Kafka({ brokers: [entry.address], logLevel: logLevel.NOTHING, ...security }).admin()
    await kafka.connect()
    onTestFinished(() => kafka.disconnect())
    return kafka
  }

  it('refuses a new value through the library, a configuration, HTTP and Kafka', async () => {
    const { admin } = cluster.tm
    await cluster.createTopic('new')
    await expect(admin.createTopic('other', { retention: '6M' })).rejects.toThrow(ALTERNATIVES)
    await expect(admin.alterConfigs('new', { set: SIX })).rejects.toThrow(ALTERNATIVES)
    await expect(admin.alterClusterConfigs({ set: { 'log.retention.ms': '6M' } })).rejects.toThrow(ALTERNATIVES)
    await expect(admin.archive.restoreTopic('new', { as: 'other', config: SIX })).rejects.toThrow(ALTERNATIVES)
    await expect(cluster.tm.producer().send('new', { value: 'v', delay: '6M' })).rejects.toThrow('ambiguous')
    const problems = await problemsOf(admin.diff({ topics: { new: { retention: '6M' }, other: SIX } }))
    expect(problems).toEqual([expect.stringMatching(/^topics.new.retention: .*ambiguous/), expect.stringMatching(ALTERNATIVES)])
    const resources = [{ resource: { scope: 'CONFIG_SCOPE_GROUP', name: 'new' }, set: { 'share.record.lock.duration.ms': '6M' } }]
    const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify({ resources }) }
    expect(await (await cluster.fetch('/tidemark.v1.Cluster/AlterConfigs', request)).text()).toContain('ambiguous')
    const kafka = await kafkaAdmin()
    const configEntries = [{ name: 'retention.ms', value: '6M' }]
    const alteration = kafka.alterConfigs({
      validateOnly: false,
      resources: [{ type: ConfigResourceTypes.TOPIC, name: 'new', configEntries }],
    })
    await expect(alteration).rejects.toMatchObject({ type: 'INVALID_CONFIG' })
    await expect(kafka.createTopics({ topics: [{ topic: 'other', configEntries }] })).rejects.toMatchObject({
      errors: [{ type: 'INVALID_CONFIG' }],
    })
    expect((await admin.describeTopic('new')).configs).not.toHaveProperty(['retention.ms'])
  })

  it('refuses a retention below a second without a unit', async () => {
    const { admin } = cluster.tm
    for (const retention of [0, 30, '30', { age: 30 }])
      await expect(admin.createTopic('short', { retention })).rejects.toThrow('has no unit')
    await expect(admin.mirrors.update('mirror', { retention: 30 })).rejects.toThrow('has no unit')
    await admin.createTopic('short', { retention: '30ms' })
  })

  it('a stored value blocks no other change, is exported as unlimited, and warns until it is replaced', async () => {
    const { admin } = cluster.tm
    await cluster.createTopic('old')
    await store('topic', 'old', SIX)
    await store('group', 'old', { 'share.record.lock.duration.ms': '6M' })
    await store('cluster', '', { 'segment.ms': '6M' })
    expect(await warnings()).toMatch(/defaults: segment.ms.*as minutes\ntopic old: retention.ms.*180d.*deletes nothing.*\ngroup old: share/)
    await admin.alterConfigs('old', { set: { ...SIX, 'segment.bytes': '1MiB' } })
    await admin.alterClusterConfigs({ set: { 'segment.bytes': '1MiB' } })
    await admin.groups.pause('old')
    await expect(admin.createTopic('old', { retention: '6M' })).rejects.toMatchObject({ code: 'TOPIC_ALREADY_EXISTS' })
    const plan = await admin.diff({ topics: { old: { retention: '6M', partitions: 2 } } })
    expect(plan).toMatchObject({ changes: { length: 1 }, warnings: [{ message: expect.stringMatching(ALTERNATIVES) }] })
    const { topics } = (await admin.export()).configuration
    expect(topics?.['old']).toMatchObject({ 'retention.ms': 'unlimited' })
    expect((await admin.diff({ topics: { ...topics, copy: topics?.['old'] } } as Configuration)).changes).toMatchObject([{ name: 'copy' }])
    if (isSecured) {
      const { headers } = await cluster.createUser('viewer', [{ operation: 'describe', cluster: true }])
      expect(await warnings(headers)).toBe('')
    }
    await admin.alterConfigs('old', { set: { 'retention.ms': '6m' } })
    expect(await warnings()).not.toContain('topic old')
  })

  it('Kafka clients read a stored value as unlimited', async () => {
    await cluster.createTopic('described')
    await store('topic', 'described', SIX)
    const resources = [{ type: ConfigResourceTypes.TOPIC, name: 'described', configNames: ['retention.ms'] }]
    const described = await (await kafkaAdmin()).describeConfigs({ resources, includeSynonyms: false })
    expect(described.resources[0]?.configEntries).toMatchObject([{ configValue: '-1' }])
  })

  it('a topic with a stored value is restored, and gets its dead-letter topic', async () => {
    const { tm } = cluster
    const long = { 'retention.ms': '20000M' }
    await cluster.createTopic('archived')
    await store('topic', 'archived', long)
    await produce(tm, 'archived', ['job'])
    await tm.admin.archive.createPoint()
    await tm.admin.archive.restoreTopic('archived', { as: 'restored' })
    expect(await warnings()).toContain('topic restored: retention.ms is "20000M"')
    for await (const job of tm.queue('archived', { group: 'g' }).receive()) {
      await job.reject('invalid')
      break
    }
    await expect.poll(async () => (await tm.admin.describeTopic('archived.g.dead')).configs).toMatchObject({ 'retention.ms': 'unlimited' })
  })
})

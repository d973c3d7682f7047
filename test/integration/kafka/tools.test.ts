/** The requests of `kafka-metadata-quorum.sh`, `kafka-features.sh`, `kafka-share-groups.sh` and `kafka-reassign-partitions.sh --throttle`. */
import { once } from 'node:events'
import tls from 'node:tls'
import { afterEach, beforeAll, describe, expect, it } from 'vitest'
import { ALTER_PARTITION_REASSIGNMENTS, INCREMENTAL_ALTER_CONFIGS } from '../../../broker/transport/kafka/schemas/admin.ts'
import { DELETE_GROUPS } from '../../../broker/transport/kafka/schemas/groups.ts'
import { API_VERSIONS, DESCRIBE_QUORUM, FIND_COORDINATOR } from '../../../broker/transport/kafka/schemas/metadata.ts'
import {
  ALTER_SHARE_GROUP_OFFSETS,
  DELETE_SHARE_GROUP_OFFSETS,
  SHARE_GROUP_HEARTBEAT,
} from '../../../broker/transport/kafka/schemas/share.ts'
import { FEATURE_LEVEL } from '../../../controller/metadata/feature-levels.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { sayAll } from '../auth/kafka-support.ts'
import type { TestNode } from '../cluster-support.ts'
import { authority } from '../tls-support.ts'
import { type Deployment, TOPOLOGIES } from '../topologies.ts'

const CODE = { outOfRange: 1, unknownTopic: 3, notCoordinator: 16, topicRefused: 29, invalidRequest: 42, notEmpty: 68, notFound: 69 }
const RETRIED = [14, 15]

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  let cluster: Deployment
  const clients: RawClient[] = []
  beforeAll(async () => {
    cluster = await deploy({ shared: true })
    for (const topic of ['jobs', 'mails']) {
      await cluster.createTopic(topic, { partitions: 2 })
      const records = [0, 0, 0, 1, 1].map((partition) => ({ partition, value: 'job' }))
      await cluster.tm.producer().send(topic, records)
    }
    return () => cluster.close()
  }, 60_000)
  afterEach(() => {
    for (const client of clients.splice(0)) client.socket.destroy()
  })

  async function kafkaClient({ port }: TestNode = cluster.entry, user = cluster.user): Promise<RawClient> {
    const socket = user && tls.connect({ host: '127.0.0.1', port, ca: authority.cert })
    if (socket !== undefined) await once(socket, 'secureConnect')
    const client = socket === undefined ? await RawClient.connect(port) : new RawClient(socket)
    clients.push(client)
    if (user !== undefined) await sayAll(client, 'OAUTHBEARER', `n,,\x01auth=Bearer ${user.token}\x01\x01`)
    return client
  }

  function post(path: string, body: object): Promise<Response> {
    return cluster.fetch(path, { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(body) })
  }

  /** Sends the requests about one group to its coordinator, as an admin client does. */
  async function adminOf(groupId: string, user = cluster.user) {
    const entry = await kafkaClient()
    const find = async () => (await entry.ask(FIND_COORDINATOR, 4, { key: '', keyType: 0, coordinatorKeys: [groupId] })).coordinators[0]
    await expect.poll(find).toMatchObject({ errorCode: 0 })
    const nodeId = (await find())?.nodeId
    const client = await kafkaClient(
      cluster.nodes.find((node) => node.nodeId === nodeId),
      user,
    )
    const admin = {
      client,
      async reset(topicName: string, offsets: Readonly<Record<number, number>>): Promise<number | number[]> {
        const partitions = Object.entries(offsets).map(([index, startOffset]) => ({ partitionIndex: Number(index), startOffset }))
        const { errorCode, responses } = await client.ask(ALTER_SHARE_GROUP_OFFSETS, 0, { groupId, topics: [{ topicName, partitions }] })
        if (RETRIED.includes(errorCode)) return admin.reset(topicName, offsets)
        return errorCode || responses.flatMap((topic) => topic.partitions.map((partition) => partition.errorCode))
      },
      async deleteOffsets(...names: string[]): Promise<number | number[]> {
        const { errorCode, responses } = await client.ask(DELETE_SHARE_GROUP_OFFSETS, 0, {
          groupId,
          topics: names.map((topicName) => ({ topicName })),
        })
        return errorCode || responses.map((topic) => topic.errorCode)
      },
      delete: async () => (await client.ask(DELETE_GROUPS, 2, { groupsNames: [groupId] })).results[0]?.errorCode,
      async startOffsets(): Promise<string[]> {
        const response = await post('/tidemark.v1.Queues/DescribeQueues', { group: groupId })
        const { queues = [] } = (await response.json()) as { queues?: { topic: string; partition?: number; startOffset?: string }[] }
        return queues.map(({ topic, partition = 0, startOffset = 0 }) => `${topic}-${partition}@${startOffset}`)
      },
    }
    return admin
  }

  it("DescribeQuorum returns the active controller's view through every node", async () => {
    const { leaderId, term } = await cluster.admin.admin.cluster.describeQuorum()
    const topics = [{ topicName: '__cluster_metadata', partitions: [{ partitionIndex: 0 }, { partitionIndex: 1 }] }]
    for (const node of cluster.nodes) {
      const response = await (await kafkaClient(node)).ask(DESCRIBE_QUORUM, 2, { topics })
      const [quorum, unknown] = response.topics[0]?.partitions ?? []
      expect([quorum, unknown]).toMatchObject([
        { errorCode: 0, leaderId, leaderEpoch: term, observers: [] },
        { errorCode: CODE.unknownTopic },
      ])
      expect(new Set(response.nodes.map(({ listeners }) => listeners[0]?.port))).toEqual(new Set(cluster.nodes.map(({ port }) => port)))
      expect(quorum?.currentVoters).toHaveLength(cluster.nodes.length)
      for (const { logEndOffset, lastFetchTimestamp, lastCaughtUpTimestamp } of quorum?.currentVoters ?? []) {
        expect(Math.min(logEndOffset, lastCaughtUpTimestamp)).toBeGreaterThan(0)
        expect(lastFetchTimestamp).toBeGreaterThanOrEqual(lastCaughtUpTimestamp)
        expect(lastFetchTimestamp).toBeLessThanOrEqual(Date.now())
      }
    }
  })

  it('ApiVersions reports the group protocols, the feature level and the transaction protocol', async () => {
    const versions = await (await kafkaClient()).ask(API_VERSIONS, 4, { clientSoftwareName: 'test', clientSoftwareVersion: '1' })
    expect(versions.supportedFeatures).toEqual([
      { name: 'group.version', minVersion: 1, maxVersion: 1 },
      { name: 'share.version', minVersion: 1, maxVersion: 1 },
      { name: 'tidemark.version', minVersion: 8, maxVersion: FEATURE_LEVEL },
      { name: 'transaction.version', minVersion: 2, maxVersion: 2 },
    ])
    expect(versions.finalizedFeatures.map(({ name }) => name)).toEqual(versions.supportedFeatures.map(({ name }) => name))
    expect(versions.finalizedFeaturesEpoch).toBeGreaterThan(0)
  })

  it('resets each partition of a share group, deletes its offsets by topic, and deletes the group', async () => {
    const admin = await adminOf('workers')
    expect(await admin.reset('jobs', { 0: 2, 1: 1 })).toEqual([0, 0])
    expect(await admin.reset('jobs', { 0: 3, 1: 3, 7: 0 })).toEqual([0, CODE.outOfRange, CODE.unknownTopic])
    expect(await admin.reset('missing', { 0: 0 })).toEqual([CODE.unknownTopic])
    expect(await admin.reset('mails', { 0: 1, 1: 2 })).toEqual([0, 0])
    expect(await admin.startOffsets()).toEqual(['jobs-0@3', 'jobs-1@1', 'mails-0@1', 'mails-1@2'])
    expect(await admin.deleteOffsets('mails', 'missing')).toEqual([0, CODE.unknownTopic])
    expect(await admin.deleteOffsets('mails')).toEqual([CODE.unknownTopic])
    expect(await admin.startOffsets()).toEqual(['jobs-0@3', 'jobs-1@1'])
    await admin.reset('mails', { 0: 0 })
    expect([await admin.delete(), await admin.startOffsets()]).toEqual([0, []])
    expect([await admin.delete(), await admin.deleteOffsets('jobs')]).toEqual([CODE.notFound, CODE.notFound])
  })

  it('changes nothing of a share group that has a member', async () => {
    const admin = await adminOf('busy')
    await admin.reset('jobs', { 0: 1, 1: 1 })
    const member = { groupId: 'busy', memberId: 'm', subscribedTopicNames: ['jobs'] }
    await admin.client.ask(SHARE_GROUP_HEARTBEAT, 1, { ...member, memberEpoch: 0 })
    expect([await admin.reset('jobs', { 0: 0 }), await admin.deleteOffsets('jobs'), await admin.delete()]).toEqual(
      Array(3).fill(CODE.notEmpty),
    )
    expect(await admin.startOffsets()).toEqual(['jobs-0@1', 'jobs-1@1'])
    await admin.client.ask(SHARE_GROUP_HEARTBEAT, 1, { ...member, memberEpoch: -1 })
    expect(await admin.delete()).toBe(0)
  })

  it('deletes no queue of a share group while another of its queues has a job in progress', async () => {
    const admin = await adminOf('leased')
    for (const topic of ['jobs', 'mails']) await admin.reset(topic, { 0: 0, 1: 0 })
    const received = await post('/queues/mails/receive', { group: 'leased' })
    expect(await received.text()).toContain('receipt')
    expect(await admin.delete()).toBe(CODE.notEmpty)
    expect(await admin.startOffsets()).toHaveLength(4)
  })

  it('refuses DeleteGroups for a name that both a consumer group and a share group have', async () => {
    const admin = await adminOf('both')
    await admin.reset('jobs', { 0: 1, 1: 1 })
    const { groups } = cluster.tm.admin
    await groups.resetOffsets('both', 'latest', { topics: [{ topic: 'jobs' }] })
    expect(await admin.delete()).toBe(CODE.invalidRequest)
    expect([await admin.startOffsets(), await groups.offsets('both')]).toMatchObject([{ length: 2 }, { length: 2 }])
    expect([await admin.deleteOffsets('jobs'), await admin.delete(), await admin.delete()]).toEqual([[0], 0, CODE.notFound])
  })

  it.runIf(isSecured)("requires Kafka's permissions for a share group, and its coordinator", async () => {
    const reader = await cluster.createUser('reader', [
      { operation: 'read', group: 'guarded' },
      { operation: 'read', topic: 'jobs' },
    ])
    const deleter = await cluster.createUser('deleter', [{ operation: 'delete', group: 'guarded' }])
    const [asReader, asDeleter] = [await adminOf('guarded', reader), await adminOf('guarded', deleter)]
    expect([await asReader.reset('jobs', { 0: 1, 1: 1 }), await asReader.reset('mails', { 0: 1 })]).toEqual([[0, 0], [CODE.topicRefused]])
    expect([await asReader.deleteOffsets('jobs'), await asReader.delete(), await asDeleter.reset('jobs', { 0: 0 })]).toEqual([30, 30, 30])
    const { results } = await (await kafkaClient()).ask(DELETE_GROUPS, 2, { groupsNames: ['guarded'] })
    expect(results).toMatchObject([{ errorCode: CODE.notCoordinator }])
    expect([await asDeleter.deleteOffsets('jobs'), await asDeleter.delete()]).toEqual([[CODE.topicRefused], 0])
  })

  it.runIf(isSecured)(
    "throttles a reassignment with Kafka's settings, and reports the throttle in the reassignment list and the metrics",
    async () => {
      const [rate, batchCount, batchBytes] = [100_000, 20, 10_000]
      const { admin } = cluster.tm
      await cluster.createTopic('moved', { partitions: 1, replicas: 1 })
      const producer = cluster.tm.producer({ compression: 'none' })
      for (let sent = 0; sent < batchCount; sent++) await producer.send('moved', { value: Buffer.alloc(batchBytes) })
      const source = await cluster.leaderOf('moved')
      const target = cluster.nodes.find((node) => node !== source && node !== cluster.entry) as TestNode
      const client = await kafkaClient()
      const configure = async (resourceType: number, resourceName: string, name: string, value: string): Promise<void> => {
        const resources = [{ resourceType, resourceName, configs: [{ name, configOperation: 0, value }] }]
        expect(await client.ask(INCREMENTAL_ALTER_CONFIGS, 1, { resources, validateOnly: false })).toMatchObject({
          responses: [{ errorCode: 0 }],
        })
      }
      await configure(2, 'moved', 'leader.replication.throttled.replicas', `0:${source.nodeId}`)
      await configure(4, String(source.nodeId), 'leader.replication.throttled.rate', '1')
      const topics = [{ name: 'moved', partitions: [{ partitionIndex: 0, replicas: [target.nodeId] }] }]
      await client.ask(ALTER_PARTITION_REASSIGNMENTS, 0, { topics, timeoutMs: 30_000 })
      expect(await admin.cluster.reassignments()).toMatchObject([{ topic: 'moved', throttleBytesPerSecond: 1 }])
      const metrics = async (): Promise<string> =>
        (await fetch(cluster.url('/metrics', source), { headers: { ...cluster.user?.headers } })).text()
      await expect.poll(metrics).toContain('tidemark_replication_throttle_bytes_per_second{direction="leader"} 1\n')

      const startMs = performance.now()
      await configure(4, String(source.nodeId), 'leader.replication.throttled.rate', String(rate))
      await expect.poll(() => admin.cluster.reassignments()).toEqual([])
      // Subtract 600 ms, because the throttle allows up to 0.6 s worth of bytes to be sent at the end without a wait.
      expect(performance.now() - startMs).toBeGreaterThan((1000 * (batchCount - 2) * batchBytes) / rate - 600)
      const sentBytes = Number(/throttled_bytes_total\{direction="leader"\} (\d+)/.exec(await metrics())?.[1])
      expect(sentBytes).toBeGreaterThan(batchBytes)
    },
  )
})

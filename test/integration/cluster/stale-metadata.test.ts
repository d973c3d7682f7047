/** Groups and offset lookups on a node that is behind on metadata, in a cluster of three secured nodes. */
import { once } from 'node:events'
import tls from 'node:tls'
import { beforeAll, describe, expect, it, vi } from 'vitest'
import { defaultNodeConfig } from '../../../broker/config/config.ts'
import { MetadataCatchUp } from '../../../broker/membership/metadata-catch-up.ts'
import { MetadataLease } from '../../../broker/membership/metadata-lease.ts'
import { NO_ID } from '../../../broker/transport/kafka/schema.ts'
import { DELETE_RECORDS } from '../../../broker/transport/kafka/schemas/admin.ts'
import { LIST_OFFSETS, OFFSET_FOR_LEADER_EPOCH } from '../../../broker/transport/kafka/schemas/data.ts'
import { OFFSET_COMMIT, OFFSET_DELETE, OFFSET_FETCH } from '../../../broker/transport/kafka/schemas/groups.ts'
import { METADATA } from '../../../broker/transport/kafka/schemas/metadata.ts'
import { FetchOffsetsRequest, GroupsService } from '../../../protocol/gen/tidemark/v1/groups.ts'
import { CONSUMER_OFFSETS_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { fromPartial } from '../../support/partial-messages.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { sayAll } from '../auth/kafka-support.ts'
import type { TestNode } from '../cluster-support.ts'
import { callGrpc, targetOf } from '../grpc-support.ts'
import { lagMetadata, type MetadataLag } from '../metadata-lag.ts'
import { post } from '../schedules/schedule-support.ts'
import { authority } from '../tls-support.ts'
import { type Deployment, SECURED_CLUSTER } from '../topologies.ts'

const GROUP = 'billing'

let cluster: Deployment
let controller: TestNode
/** The node that coordinates all groups. The tests make its metadata lag. */
let coordinator: TestNode
let kafka: RawClient

beforeAll(async () => {
  const groups = { ...defaultNodeConfig().groups, offsetsPartitions: 1 }
  // The session timeout is long, so that the coordinator's metadata lease does not expire while its metadata lags.
  cluster = await SECURED_CLUSTER.deploy({ shared: true, failover: true, settings: { groups, sessionTimeoutMs: 60_000 } })
  const { admin } = cluster.admin
  await admin.createTopic('known')
  await post(cluster, cluster.entry, 'Groups/FindCoordinators', { groups: [GROUP] })
  const { controllerId } = await admin.describeCluster()
  controller = cluster.nodes.find(({ nodeId }) => nodeId === controllerId) as TestNode
  const others = cluster.nodes.filter((node) => node !== controller)
  coordinator = others[0] as TestNode
  await admin.cluster.reassign(
    CONSUMER_OFFSETS_TOPIC,
    0,
    [...others, controller].map(({ nodeId }) => nodeId),
  )
  kafka = await kafkaClient(cluster.user?.token)
  const takeOver = async (): Promise<void> => {
    await admin.cluster.electLeaders([{ topic: CONSUMER_OFFSETS_TOPIC }])
    expect(await commit('known', 0)).toBe(0)
  }
  await vi.waitFor(takeOver, { timeout: 50_000 })
  return () => {
    kafka.socket.destroy()
    return cluster.close()
  }
})

async function kafkaClient(token: string | undefined): Promise<RawClient> {
  const socket = tls.connect({ host: '127.0.0.1', port: coordinator.port, ca: authority.cert })
  await once(socket, 'secureConnect')
  const client = new RawClient(socket)
  expect(await sayAll(client, 'PLAIN', `\0token\0${token}`)).toMatchObject({ errorCode: 0 })
  return client
}

async function commit(name: string, partitionIndex: number): Promise<number | undefined> {
  const topics = [{ name, partitions: [{ partitionIndex, committedOffset: 7, committedMetadata: '' }] }]
  const response = await kafka.ask(OFFSET_COMMIT, 9, { groupId: GROUP, generationIdOrMemberEpoch: -1, memberId: '', topics })
  return response.topics[0]?.partitions[0]?.errorCode
}

async function fetchOffset(name: string, client = kafka): Promise<unknown> {
  const { groups } = await client.ask(OFFSET_FETCH, 9, { groups: [{ groupId: GROUP, topics: [{ name, partitionIndexes: [0] }] }] })
  return groups[0]?.topics[0]?.partitions[0] ?? groups[0]
}

/** Gives topic `name` two partitions, by creating or growing it, while the coordinator lags. */
async function changeUnseen(change: 'created' | 'grown', name: string): Promise<MetadataLag> {
  if (change === 'grown') await cluster.createTopic(name, { partitions: 1 })
  await cluster.untilInSync()
  const lag = lagMetadata(coordinator)
  const call = change === 'grown' ? 'Cluster/GrowTopics' : 'Cluster/CreateTopics'
  await post(cluster, controller, call, { topics: [{ name, partitions: 2 }] })
  return lag
}

it('a coordinator keeps serving after a heartbeat has announced metadata that it has not applied', async () => {
  using _lag = await changeUnseen('created', 'unrelated')
  const { body } = await post(cluster, controller, 'Cluster/DescribeCluster', {})
  const version = Number((body as { metadataVersion: string }).metadataVersion)
  using heartbeats = vi.spyOn(MetadataLease.prototype, 'onHeartbeat')
  const notified = (): Set<unknown> =>
    new Set(heartbeats.mock.contexts.filter((_, call) => (heartbeats.mock.calls[call]?.[1].metadataVersion ?? 0) >= version))
  await expect.poll(() => notified().size).toBe(3)
  expect(await commit('known', 0)).toBe(0)
  expect(await fetchOffset('known')).toMatchObject({ errorCode: 0, committedOffset: 7 })
})

describe.each(['created', 'grown'] as const)('a topic that was just %s', (change) => {
  it('accepts a commit', async () => {
    using lag = await changeUnseen(change, `commit-${change}`)
    lag.endOnCatchUp()
    expect(await commit(`commit-${change}`, 1)).toBe(0)
  })

  it('has no committed offset, and no error', async () => {
    const topic = `fetch-${change}`
    using lag = await changeUnseen(change, topic)
    lag.endOnCatchUp()
    const request = fromPartial(FetchOffsetsRequest, { group: GROUP, partitions: [{ topic, partition: 1 }] })
    const { partitions } = await callGrpc(targetOf(cluster, coordinator), GroupsService.fetchOffsets, request)
    expect(partitions.map(({ error }) => error)).toEqual([undefined])
  })

  it.each([
    ['group', 'Groups/ResetOffsets', (topic: string) => ({ topics: [{ topic }], position: 'OFFSET_POSITION_EARLIEST' })],
    ['queue', 'Queues/ResetQueue', (topic: string) => ({ topic, earliest: true })],
  ])('is covered completely by the reset of a %s', async (kind, call, requestFor) => {
    const topic = `reset-${kind}-${change}`
    using lag = await changeUnseen(change, topic)
    lag.endOnCatchUp()
    const { body } = await post(cluster, coordinator, call, { group: GROUP, dryRun: true, ...requestFor(topic) })
    expect(body).toMatchObject({ partitions: [{}, { partition: 1 }] })
    expect(JSON.stringify(body)).not.toMatch(/UNKNOWN_/)
  })
})

/** Functions that each send one Kafka request about the log of a partition, and resolve with the partition's error code. */
const LOG_REQUESTS: Readonly<Record<string, (topic: string, partition: number) => Promise<number | undefined>>> = {
  async ListOffsets(name, partitionIndex) {
    const asked = [{ name, partitions: [{ partitionIndex, timestamp: -2 }] }]
    const { topics } = await kafka.ask(LIST_OFFSETS, 7, { replicaId: -1, isolationLevel: 0, timeoutMs: 30_000, topics: asked })
    return topics[0]?.partitions[0]?.errorCode
  },
  async OffsetForLeaderEpoch(topic, partition) {
    const { topics } = await kafka.ask(OFFSET_FOR_LEADER_EPOCH, 4, { topics: [{ topic, partitions: [{ partition, leaderEpoch: 0 }] }] })
    return topics[0]?.partitions[0]?.errorCode
  },
  async DeleteRecords(name, partitionIndex) {
    const request = { topics: [{ name, partitions: [{ partitionIndex, offset: 0 }] }], timeoutMs: 10_000 }
    return (await kafka.ask(DELETE_RECORDS, 2, request)).topics[0]?.partitions[0]?.errorCode
  },
}

it.each(Object.entries(LOG_REQUESTS))('%s reports a partition as unknown only if it does not exist', async (api, request) => {
  using lag = await changeUnseen('grown', api)
  lag.endOnCatchUp()
  // Depending on where the partition was placed: success, LEADER_NOT_AVAILABLE, NOT_LEADER_OR_FOLLOWER or OFFSET_NOT_AVAILABLE.
  expect(await request(api, 1)).toBeOneOf([0, 5, 6, 78])
  expect(await request(api, 2)).toBe(3)
})

it('deleting offsets does not report a new topic as unknown', async () => {
  using lag = await changeUnseen('created', 'delete')
  lag.endOnCatchUp()
  const topics = [{ name: 'delete', partitions: [{ partitionIndex: 1 }] }]
  const response = await kafka.ask(OFFSET_DELETE, 0, { groupId: GROUP, topics })
  expect(response).toMatchObject({ errorCode: 0, topics: [{ partitions: [{ errorCode: 0 }] }] })
})

it('a node that cannot catch up returns a retriable error, and only for topics missing from its metadata', async () => {
  using _lag = await changeUnseen('created', 'out-of-reach')
  expect(await commit('out-of-reach', 1)).toBe(15)
  expect(await LOG_REQUESTS.ListOffsets?.('out-of-reach', 1)).toBe(6)
  expect(await commit('known', 0)).toBe(0)
})

it('a topic that does not exist is still reported as unknown', async () => {
  await cluster.untilInSync()
  expect([await commit('absent', 0), await commit('known', 1)]).toEqual([3, 3])
  expect(await fetchOffset('absent')).toMatchObject({ errorCode: 0, committedOffset: -1 })
})

it('OffsetFetch denies a hidden topic in the same way whether or not it exists, even with stale metadata', async () => {
  const client = await kafkaClient((await cluster.createUser('outsider', [{ operation: 'describe', group: GROUP }])).token)
  using _lag = await changeUnseen('created', 'hidden')
  for (const topic of ['known', 'hidden', 'absent'])
    expect(await fetchOffset(topic, client)).toMatchObject({ errorCode: 29, committedOffset: -1 })
  client.socket.destroy()
})

/** Calls that name one topic, and their requests. */
const TOPIC_CALLS: Readonly<Record<string, (topic: string) => object>> = {
  'Cluster/DescribeTopics': (topic) => ({ topics: [topic] }),
  'Cluster/DescribeConfigs': (topic) => ({ resources: [{ scope: 'CONFIG_SCOPE_TOPIC', name: topic }] }),
  'Queues/DescribeQueues': (topic) => ({ topic }),
  'Queues/PurgeQueues': (topic) => ({ group: 'workers', topic }),
  'Queues/FindJobs': (topic) => ({ group: 'workers', topic }),
  'Jobs/ReserveJobIds': (topic) => ({ group: 'workers', topic }),
  'Jobs/PrepareJobs': (topic) => ({ group: 'workers', topic }),
  'Jobs/DescribeJobs': (topic) => ({ group: 'workers', topic, offsets: [0] }),
  'Jobs/CancelJob': (topic) => ({ group: 'workers', topic, offset: 0 }),
  'Jobs/RetryJob': (topic) => ({ group: 'workers', topic, offset: 0 }),
}

async function answerTo(call: string, topic: string): Promise<string> {
  return JSON.stringify((await post(cluster, coordinator, call, TOPIC_CALLS[call]?.(topic) ?? {})).body)
}

it.each(Object.keys(TOPIC_CALLS))('%s reports a topic as unknown if the controller confirms that', async (call) => {
  await cluster.untilInSync()
  expect(await answerTo(call, 'absent')).toContain('UNKNOWN_TOPIC')
})

it('RetryJob finds a topic that was just created', async () => {
  using lag = await changeUnseen('created', 'retried')
  lag.endOnCatchUp()
  expect(await answerTo('Jobs/RetryJob', 'retried')).not.toContain('UNKNOWN_TOPIC')
})

it.each([
  ['/transactions', (topic: string) => ({ records: [{ topic, value: 1 }] })],
  ['/topics/TOPIC/records', () => ({ records: [{ value: 1 }] })],
])('POST %s waits for a new topic although the first catch-up fails', async (path, bodyFor) => {
  const topic = `written${path.length}`
  using lag = await changeUnseen('created', topic)
  lag.endOnCatchUp()
  using _failure = vi.spyOn(MetadataCatchUp.prototype, 'lookForTopics').mockResolvedValueOnce(false)
  const response = await fetch(cluster.url(path.replace('TOPIC', topic), coordinator), {
    method: 'POST',
    headers: { ...cluster.user?.headers, 'content-type': 'application/json' },
    body: JSON.stringify(bodyFor(topic)),
  })
  expect(response.status).toBe(200)
})

// These tests come last, because the node stays behind for long enough to be demoted.
describe('a node that stays behind the creation of a topic', () => {
  let stranger: string | undefined
  beforeAll(async () => {
    stranger = (await cluster.createUser('stranger', [])).token
    const lag = await changeUnseen('created', 'unseen')
    return () => lag[Symbol.dispose]()
  })

  // RetryJob retries by itself for as long as a failover can take.
  it.concurrent.each(Object.keys(TOPIC_CALLS).filter((call) => call !== 'Jobs/RetryJob'))(
    'answers %s with a retriable error',
    async (call) => {
      expect(await answerTo(call, 'unseen')).toContain('UNAVAILABLE: this node cannot confirm with the controller')
    },
  )

  it('describes the topics that it knows', async () => {
    const { body } = await post(cluster, coordinator, 'Cluster/DescribeTopics', { topics: ['known'] })
    expect(body).toMatchObject({ topics: [{ name: 'known', partitions: expect.arrayContaining([expect.anything()]) }] })
  })

  it('denies a hidden topic in the same way whether or not it exists', async () => {
    const response = await fetch(cluster.url('/tidemark.v1.Cluster/DescribeTopics', coordinator), {
      method: 'POST',
      headers: { authorization: `Bearer ${stranger}`, 'content-type': 'application/json' },
      body: JSON.stringify({ topics: ['known', 'unseen', 'absent'] }),
    })
    const denied = { error: { code: 'TOPIC_AUTHORIZATION_FAILED' } }
    expect(await response.json()).toMatchObject({ topics: [denied, denied, denied] })
  })

  it('gives Kafka clients the known topics beside an error that they retry', async () => {
    const topics = ['known', 'unseen'].map((name) => ({ name, topicId: NO_ID }))
    const response = await kafka.ask(METADATA, 9, { topics, allowAutoTopicCreation: false })
    expect(response.topics.map(({ errorCode }) => errorCode)).toEqual([0, 3])
  })
})

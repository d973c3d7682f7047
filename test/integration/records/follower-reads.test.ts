/** Reading from the nearest replica on three secured nodes. The entry node is the follower in the consumers' rack. */
import { once } from 'node:events'
import { type AddressInfo, createServer } from 'node:net'
import kafkajs from 'kafkajs'
import { beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest'
import { type Draft, NO_ID } from '../../../broker/transport/kafka/schema.ts'
import { FETCH } from '../../../broker/transport/kafka/schemas/data.ts'
import { API_VERSIONS } from '../../../broker/transport/kafka/schemas/metadata.ts'
import { ClusterClient } from '../../../client/cluster-client.ts'
import { ERRORS } from '../../../protocol/errors.ts'
import type { RawClient } from '../../support/raw-kafka-client.ts'
import { NEVER_MS } from '../../support/timeouts.ts'
import { kafkaClient } from '../auth/raw-clients.ts'
import { numbers, send, valuesIn } from '../cluster-support.ts'
import { authority } from '../tls-support.ts'
import { type Deployment, eventually, OPEN_NODE, SECURED_CLUSTER, type User } from '../topologies.ts'

const rack = 'rack-1'
let cluster: Deployment

async function metric(name: string): Promise<number> {
  return Number(new RegExp(`^tidemark_${name} (\\S+)$`, 'm').exec(await (await cluster.fetch('/metrics')).text())?.[1])
}

const followerBytes = (): Promise<number> => metric('fetch_follower_bytes_total')

async function kafkaFetch(
  client: RawClient,
  topic: string,
  fetchOffset: number,
  more: Partial<Draft<typeof FETCH.request>> = {},
  version = 12,
) {
  const { responses, ...response } = await client.ask(FETCH, version, {
    ...{ maxWaitMs: 0, minBytes: 1, maxBytes: 1e6, isolationLevel: 1, rackId: rack, sessionId: 0, sessionEpoch: -1 },
    topics: [{ topic, topicId: NO_ID, partitions: [{ partition: 0, fetchOffset, partitionMaxBytes: 1e6 }] }],
    forgottenTopicsData: [],
    ...more,
  })
  const result = responses[0]?.partitions[0]
  return { ...response, ...result, hasRecords: (result?.records?.length ?? 0) > 0 }
}

/** Creates a topic with three records, and returns a Kafka connection to the follower once that serves them. */
async function prepare(topic: string, configs: Record<string, string> = {}): Promise<RawClient> {
  await cluster.createTopic(topic, { partitions: 1, replicas: 3, configs })
  await send(cluster.tm, topic, 0, 3)
  const follower = await kafkaClient(cluster.entry, cluster.user as User)
  await eventually(async () => expect(await kafkaFetch(follower, topic, 0)).toMatchObject({ hasRecords: true }))
  return follower
}

it('ignores the rack of a client on a node without one, and rejects a rack that is not a string', async () => {
  const node = await OPEN_NODE.deploy()
  await node.createTopic('t')
  await send(node.tm, 't', 0, 3)
  expect(await valuesIn(await node.connect({ rack }), 't')).toEqual(numbers(3))
  await expect(node.connect({ rack: 1 as never })).rejects.toMatchObject({ code: 'USAGE' })
})

describe('three secured nodes in three racks', () => {
  beforeAll(async () => {
    cluster = await SECURED_CLUSTER.deploy({ shared: true, failover: true, racks: true })
    return () => cluster.close()
  })

  it('redirects a Kafka consumer, serves it when it returns, and later redirects its idle session', async () => {
    await prepare('redirect')
    const leader = await kafkaClient(await cluster.leaderOf('redirect'), cluster.user as User)
    const served = { preferredReadReplica: -1, hasRecords: true }
    const redirected = { preferredReadReplica: 1, hasRecords: false, highWatermark: 3 }
    expect(await kafkaFetch(leader, 'redirect', 0, { rackId: 'elsewhere' })).toMatchObject(served)
    expect(await kafkaFetch(leader, 'redirect', 0, { maxWaitMs: NEVER_MS })).toMatchObject(redirected)
    const { sessionId, ...result } = await kafkaFetch(leader, 'redirect', 0, { sessionEpoch: 0 })
    expect(result).toMatchObject(served)
    expect(await kafkaFetch(leader, 'redirect', 3, { sessionId, sessionEpoch: 1, maxWaitMs: NEVER_MS })).toMatchObject(redirected)
  })

  it('leaves offsets outside the log, and consumers from other racks, to the leader', async () => {
    const follower = await prepare('range')
    await cluster.tm.admin.deleteRecords('range', 0, 2)
    const refused = { errorCode: ERRORS.NOT_LEADER.number, highWatermark: -1 }
    for (const offset of [0, 4]) expect(await kafkaFetch(follower, 'range', offset)).toMatchObject(refused)
    for (const rackId of ['', 'rack-2']) expect(await kafkaFetch(follower, 'range', 2, { rackId })).toMatchObject(refused)
    const { nodeId } = await cluster.leaderOf('range')
    expect(await kafkaFetch(follower, 'range', 2, {}, 11)).toMatchObject({ ...refused, preferredReadReplica: -1 })
    await follower.ask(API_VERSIONS, 3, { clientSoftwareName: 'librdkafka', clientSoftwareVersion: '1.9.2' })
    expect(await kafkaFetch(follower, 'range', 2, {}, 11)).toMatchObject({ hasRecords: true })
    expect(await kafkaFetch(follower, 'range', 0, {}, 11)).toMatchObject({ errorCode: 0, preferredReadReplica: nodeId, highWatermark: -1 })
  })

  it("gives concurrent consumers with end: 'now' every acknowledged record", async () => {
    await prepare('now')
    const [tm, before] = [await cluster.connect({ rack }), await followerBytes()]
    await send(tm, 'now', 3, 50)
    for (const values of await Promise.all(numbers(20).map(() => valuesIn(tm, 'now')))) expect(values).toEqual(numbers(50))
    expect(await followerBytes()).toBeGreaterThan(before)
  })

  it('serves a consumer from the leader if its connection to the follower hangs', async () => {
    await prepare('hang')
    const silent = createServer((socket) => socket.on('error', () => {}).resume()).listen(0, '127.0.0.1')
    onTestFinished(() => void silent.close())
    await once(silent, 'listening')
    using addressOf = vi.spyOn(ClusterClient.prototype, 'addressOf').mockReturnValue(`127.0.0.1:${(silent.address() as AddressInfo).port}`)
    expect(await valuesIn(await cluster.connect({ rack }), 'hang')).toEqual(numbers(3))
    expect(addressOf).toHaveBeenCalledWith(1)
  })

  it('hides open and aborted transactions', async () => {
    const follower = await prepare('tx')
    const aborted = cluster.admin.transaction(
      async (tx) => {
        await tx.send('tx', { value: 'aborted' })
        await eventually(async () =>
          expect(await kafkaFetch(follower, 'tx', 3)).toMatchObject({ highWatermark: 4, lastStableOffset: 3, hasRecords: false }),
        )
        throw new Error('rolled back')
      },
      { bufferBytes: 1 },
    )
    await expect(aborted).rejects.toThrow('rolled back')
    await send(cluster.tm, 'tx', 3, 4)
    await eventually(async () =>
      expect(await kafkaFetch(follower, 'tx', 3)).toMatchObject({ lastStableOffset: 6, abortedTransactions: [{ firstOffset: 3 }] }),
    )
    const before = await followerBytes()
    expect(await valuesIn(await cluster.connect({ rack }), 'tx')).toEqual(numbers(4))
    expect(await followerBytes()).toBeGreaterThan(before)
  })

  it('lets a table read its own writes', async () => {
    await prepare('table', { 'cleanup.policy': 'compact' })
    const before = await followerBytes()
    const table = await (await cluster.connect({ rack })).table('table')
    expect(table.size).toBe(3)
    await table.delete('k0')
    expect(table.size).toBe(2)
    expect(await followerBytes()).toBeGreaterThan(before)
  })

  it('ends a long poll when its permission is revoked', async () => {
    await prepare('acl')
    const grant = { operation: 'read', topic: 'acl' } as const
    const follower = await kafkaClient(cluster.entry, await cluster.createUser('revoked', [grant]))
    await expect.poll(() => metric('fetch_parked')).toBe(0)
    const parked = kafkaFetch(follower, 'acl', 3, { maxWaitMs: NEVER_MS })
    await expect.poll(() => metric('fetch_parked')).toBe(1)
    await cluster.admin.admin.rules.remove([{ ...grant, user: 'revoked' }])
    expect(await parked).toMatchObject({ errorCode: ERRORS.TOPIC_AUTHORIZATION_FAILED.number })
  })

  it('enforces quotas', async () => {
    await prepare('quota')
    await cluster.tm.producer().send('quota', { value: Buffer.from(crypto.getRandomValues(new Uint8Array(60_000))) })
    await cluster.admin.admin.quotas.set({ user: 'limited' }, { consume: 1024 })
    const follower = await kafkaClient(cluster.entry, await cluster.createUser('limited', [{ operation: 'read', topic: 'quota' }]))
    expect((await kafkaFetch(follower, 'quota', 3)).throttleTimeMs).toBeGreaterThan(0)
  })

  it('keeps kafkajs reading when the follower in its rack is missing from its cached metadata', async () => {
    await prepare('kafkajs')
    const leader = await cluster.leaderOf('kafkajs')
    await cluster.entry.stop()
    await expect.poll(async () => (await cluster.admin.admin.describeCluster()).nodes[0]).toMatchObject({ nodeId: 1, alive: false })
    await cluster.untilInSync()
    const kafka = new kafkajs.Kafka({
      brokers: [leader.address],
      ssl: { ca: [authority.cert] },
      sasl: { mechanism: 'plain', username: 'token', password: (cluster.user as User).token },
      logLevel: kafkajs.logLevel.NOTHING,
    })
    const consumer = kafka.consumer({ groupId: 'kafkajs', rackId: rack, maxWaitTimeInMs: 100 })
    onTestFinished(() => consumer.disconnect())
    const values: string[] = []
    await consumer.subscribe({ topic: 'kafkajs', fromBeginning: true })
    await consumer.run({ autoCommit: false, eachMessage: async ({ message }) => void values.push(String(message.value)) })
    await expect.poll(() => values).toEqual(numbers(3))
    await cluster.start(cluster.entry)
    const other = await kafkaClient(leader, cluster.user as User)
    await eventually(async () => expect(await kafkaFetch(other, 'kafkajs', 0)).toMatchObject({ preferredReadReplica: 1 }))
    await send(cluster.tm, 'kafkajs', 3, 6)
    await expect.poll(() => values).toEqual(numbers(6))
  })

  it('keeps a group member reading across a failover', async () => {
    await prepare('failover')
    const tm = await cluster.connect({ rack })
    const values: string[] = []
    for await (const { value } of tm.consumer('failover', { group: 'g', start: 'earliest' })) {
      if (values.push(String(value)) === 6) break
      if (values.length !== 3) continue
      await (await cluster.leaderOf('failover')).stop()
      await send(tm, 'failover', 3, 6)
    }
    expect(values).toEqual(numbers(6))
  })
})

it('serves intact records from a follower whose tail cache keeps evicting and freeing its fetch responses', async () => {
  cluster = await SECURED_CLUSTER.deploy({ failover: true, racks: true, limits: { tailCacheBytes: 300_000 } })
  await prepare('evicted')
  const large = numbers(20).map((number) => number.padEnd(100_000, 'x'))
  const producer = cluster.tm.producer()
  for (const value of large) await producer.send('evicted', { value })
  const tm = await cluster.connect({ rack })
  await eventually(async () => {
    const before = await followerBytes()
    expect(new Set(await valuesIn(tm, 'evicted'))).toEqual(new Set([...numbers(3), ...large]))
    expect(await followerBytes()).toBeGreaterThan(before + 1_000_000)
  })
})

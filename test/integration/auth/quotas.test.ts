/** Quotas on real nodes: which clients are throttled, and what their responses contain. */
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { FETCH, PRODUCE } from '../../../broker/transport/kafka/schemas/data.ts'
import { API_VERSIONS } from '../../../broker/transport/kafka/schemas/metadata.ts'
import { ALTER_CLIENT_QUOTAS, DESCRIBE_CLIENT_QUOTAS } from '../../../broker/transport/kafka/schemas/quotas.ts'
import type { Tidemark } from '../../../client/index.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { startTidemark, type TestTidemark } from '../../../testing/index.ts'
import { batchOf, codeOf } from '../../client/support.ts'
import { metricOf } from '../../faults/support.ts'
import { client as clientOf, clusterOf, startAll } from '../cluster-support.ts'

const VERSIONS = { clientSoftwareName: 'raw', clientSoftwareVersion: '1' }

let node: TestTidemark
let tm: Tidemark
let names = 0

beforeAll(async () => {
  node = await startTidemark()
  tm = await node.connect()
})

afterAll(() => node.close())

async function createTopic(of: Tidemark = tm): Promise<string> {
  const name = `t${names++}`
  await of.admin.createTopic(name, { partitions: 1 })
  return name
}

const waits = (): Promise<number> => metricOf(node.address, 'tidemark_quota_waits_total')

describe('a library client', () => {
  it('that exceeds its produce quota is throttled, without loss or duplicates', async () => {
    const name = await createTopic()
    await tm.admin.quotas.set({ clientId: 'eager' }, { produce: 100_000 })
    const before = await waits()
    const producer = (await node.connect({ clientId: 'eager' })).producer({ linger: 0 })
    const value = 'x'.repeat(110_000)
    for (let n = 0; n < 12; n++) await producer.send(name, { value: `${n} ${value}` })
    expect(await waits()).toBeGreaterThan(before)
    const read = await Array.fromAsync(tm.consumer(name, { start: 'earliest', end: 'now' }))
    expect(read.map((message) => Number.parseInt(String(message.value), 10))).toEqual(Array.from({ length: 12 }, (_, n) => n))
  })

  it('that exceeds its consume quota receives the remaining records later, without an error', async () => {
    const name = await createTopic()
    const value = 'x'.repeat(110_000)
    for (let n = 0; n < 12; n++) await tm.producer().send(name, { value })
    await tm.admin.quotas.set({ clientId: 'curious' }, { consume: 100_000 })
    const before = await waits()
    const reader = await node.connect({ clientId: 'curious' })
    const read = await Array.fromAsync(reader.consumer(name, { start: 'earliest', end: 'now', prefetchBytes: '200KB' }))
    expect(read).toHaveLength(12)
    expect(await waits()).toBeGreaterThan(before)
  })

  it('can produce again after its quota is deleted', async () => {
    const name = await createTopic()
    await tm.admin.quotas.set({ clientId: 'freed' }, { produce: 1 })
    const producer = (await node.connect({ clientId: 'freed' })).producer()
    await producer.send(name, { value: 'x'.repeat(1000) })
    const before = await waits()
    const held = producer.send(name, { value: 'later' })
    await expect.poll(waits).toBeGreaterThan(before)
    await tm.admin.quotas.delete({ clientId: 'freed' })
    // The first producer was throttled for minutes, but a new producer is not throttled.
    await (await node.connect({ clientId: 'freed' })).producer().send(name, { value: 'now' })
    held.catch(() => {})
  })
})

describe('a Kafka client', () => {
  async function produce(client: RawClient, name: string, bytes: number) {
    const records = [await batchOf(['x'.repeat(bytes)])]
    const topicData = [{ name, partitionData: [{ index: 0, records }] }]
    return client.ask(PRODUCE, 11, { acks: -1, timeoutMs: 10_000, topicData })
  }

  it('receives a throttle time, and its connection is muted meanwhile, while others are served', async () => {
    const name = await createTopic()
    using admin = await RawClient.connect(node.port)
    const entity = [{ entityType: 'client-id', entityName: 'raw' }]
    const ops = [{ key: 'producer_byte_rate', value: 10, remove: false }]
    await admin.ask(ALTER_CLIENT_QUOTAS, 1, { entries: [{ entity, ops }], validateOnly: false })
    using client = await RawClient.connect(node.port)
    const { throttleTimeMs, responses } = await produce(client, name, 2000)
    expect(responses[0]?.partitionResponses[0]?.errorCode).toBe(0)
    expect(throttleTimeMs).toBeGreaterThan(100_000)
    const muted = client.ask(API_VERSIONS, 3, VERSIONS).then(() => 'the muted one')
    const other = admin.ask(API_VERSIONS, 3, VERSIONS).then(() => 'the other')
    expect(await Promise.race([muted.catch(() => 'cut off'), other])).toBe('the other')
    const remove = [{ key: 'producer_byte_rate', value: 0, remove: true }]
    await admin.ask(ALTER_CLIENT_QUOTAS, 1, { entries: [{ entity, ops: remove }], validateOnly: false })
  })

  it('that exceeds its consume quota receives its records and a throttle time, and the next fetch is empty', async () => {
    const name = await createTopic()
    await tm.producer().send(name, { value: 'x'.repeat(5000) })
    await tm.admin.quotas.set({ clientId: 'raw' }, { consume: 10 })
    const topics = [{ topic: name, partitions: [{ partition: 0, fetchOffset: 0, partitionMaxBytes: 1_000_000 }] }]
    const request = { maxWaitMs: 100, minBytes: 1, maxBytes: 1_000_000, isolationLevel: 0, sessionId: 0, topics, forgottenTopicsData: [] }
    const fetched = async () => {
      using client = await RawClient.connect(node.port)
      const { throttleTimeMs, responses } = await client.ask(FETCH, 11, request as never)
      return { isHeldBack: throttleTimeMs > 0, bytes: responses[0]?.partitions[0]?.records?.length ?? 0 }
    }
    expect(await fetched()).toEqual({ isHeldBack: true, bytes: expect.toSatisfy((bytes: number) => bytes > 5000) })
    expect(await fetched()).toEqual({ isHeldBack: true, bytes: 0 })
    await tm.admin.quotas.delete({ clientId: 'raw' })
  })

  it('describes and alters quotas with Kafka semantics, including defaults, filters and errors', async () => {
    using client = await RawClient.connect(node.port)
    const alter = async (entity: object[], ops: object[], validateOnly = false) => {
      const { entries } = await client.ask(ALTER_CLIENT_QUOTAS, 0, { entries: [{ entity, ops }], validateOnly } as never)
      return entries[0]
    }
    const user = { entityType: 'user', entityName: 'ann' }
    const each = { entityType: 'client-id', entityName: null }
    const set = (value: number, key = 'consumer_byte_rate') => ({ key, value, remove: false })
    expect(await alter([user, each], [set(1024), set(5, 'producer_byte_rate')])).toMatchObject({ errorCode: 0, entity: [user, each] })
    expect(await alter([user], [set(7)])).toMatchObject({ errorCode: 0 })
    expect(await alter([user], [set(8)], true)).toMatchObject({ errorCode: 0 })
    expect(await alter([user], [set(8, 'request_percentage')])).toMatchObject({
      errorCode: 42,
      errorMessage: expect.stringMatching(/unknown quota key "request/),
    })
    expect(await alter([user], [set(0.5)])).toMatchObject({
      errorCode: 42,
      errorMessage: expect.stringContaining('must be a positive integer'),
    })
    expect(await alter([{ entityType: 'ip', entityName: '::1' }], [set(8)])).toMatchObject({ errorCode: 42 })
    const found = async (components: object[], strict: boolean) => {
      const { entries } = await client.ask(DESCRIBE_CLIENT_QUOTAS, 1, { components, strict } as never)
      return entries?.map(({ entity, values }) => [entity.map(({ entityName }) => entityName), values.map(({ value }) => value)])
    }
    const ofAnn = { entityType: 'user', matchType: 0, match: 'ann' }
    expect(await found([ofAnn], false)).toEqual([
      [['ann'], [7]],
      [
        ['ann', null],
        [1024, 5],
      ],
    ])
    expect(await found([ofAnn], true)).toEqual([[['ann'], [7]]])
    expect(await found([ofAnn, { entityType: 'client-id', matchType: 1, match: null }], true)).toHaveLength(1)
    expect(await found([{ entityType: 'ip', matchType: 2, match: null }], false)).toEqual([])
    await alter([user, each], [{ ...set(0), remove: true }])
    expect(await found([ofAnn], false)).toContainEqual([['ann', null], [5]])
  })
})

it('an invalid quota is rejected', async () => {
  expect(await codeOf(tm.admin.quotas.set({}, { produce: 1 }))).toBe('INVALID_REQUEST')
  expect(await codeOf(tm.admin.quotas.set({ user: 'a\nb' }, { produce: 1 }))).toBe('INVALID_REQUEST')
  expect(await codeOf(tm.admin.quotas.set({ user: 'ann' }, { produce: 0 }))).toBe('INVALID_REQUEST')
})

it('quotas do not throttle replication: writes commit on three replicas while clients are limited to reading one byte per second', async () => {
  const cluster = await clusterOf(3)
  await startAll(cluster)
  const writer = await clientOf(...cluster)
  await writer.admin.quotas.set({ user: '' }, { consume: 1 })
  await writer.admin.quotas.set({ clientId: '' }, { consume: 1 })
  await writer.admin.createTopic('copied', { partitions: 1, replicas: 3, configs: { 'min.insync.replicas': '3' } })
  for (let n = 0; n < 10; n++) await writer.producer().send('copied', { value: 'x'.repeat(50_000) })
  const [topic] = (await writer.admin.listTopics()).filter(({ name }) => name === 'copied')
  expect(topic?.partitions[0]?.isr).toHaveLength(3)
})

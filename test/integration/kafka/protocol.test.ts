/** The Kafka protocol, tested with raw requests on a real node. */
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { APIS } from '../../../broker/transport/kafka/apis.ts'
import { type Draft, type Message, NO_ID } from '../../../broker/transport/kafka/schema.ts'
import { FETCH, INIT_PRODUCER_ID, LIST_OFFSETS, OFFSET_FOR_LEADER_EPOCH, PRODUCE } from '../../../broker/transport/kafka/schemas/data.ts'
import { API_VERSIONS, FIND_COORDINATOR, METADATA } from '../../../broker/transport/kafka/schemas/metadata.ts'
import type { Tidemark } from '../../../client/index.ts'
import { BatchBuilder } from '../../../protocol/records/batch-builder.ts'
import { splitBatches } from '../../../protocol/records/batch-reader.ts'
import { startTidemark, type TestTidemark } from '../../../testing/index.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { NEVER_MS } from '../../support/timeouts.ts'

const TIME_MS = 1_700_000_000_000

let node: TestTidemark
let tm: Tidemark
let client: RawClient

beforeEach(async () => {
  node = await startTidemark({ config: { limits: { produceInflightBytesMax: 64 * 1024, fetchBytesMax: 64 * 1024 } } })
  tm = await node.connect()
  await tm.admin.createTopic('t', { partitions: 1 })
  client = await RawClient.connect(node.port)
})

afterEach(async () => {
  client.socket.destroy()
  await node.close()
})

function batchOf(...values: string[]): Buffer {
  const builder = new BatchBuilder()
  for (const [at, value] of values.entries()) builder.append(Buffer.from('k'), Buffer.from(value), TIME_MS + at)
  return Buffer.from(builder.buildSync())
}

type Produced = Message<typeof PRODUCE.response>['responses'][number]['partitionResponses'][number]

async function produce(batch: Buffer, more: Partial<Draft<typeof PRODUCE.request>> & { readonly topic?: string } = {}): Promise<Produced> {
  const { topic = 't', ...fields } = more
  const topicData = [{ name: topic, partitionData: [{ index: 0, records: [batch] }] }]
  const { responses } = await client.ask(PRODUCE, 11, { acks: -1, timeoutMs: 10_000, topicData, ...fields })
  return responses[0]?.partitionResponses[0] as Produced
}

type Fetched = Message<typeof FETCH.response>['responses'][number]['partitions'][number]
type FetchPartition = Partial<Draft<typeof FETCH.request>['topics'][number]['partitions'][number]>

function fetchOf(partition: FetchPartition, more: Partial<Draft<typeof FETCH.request>> = {}): Draft<typeof FETCH.request> {
  const partitions = [{ partition: 0, fetchOffset: 0, partitionMaxBytes: 1e6, ...partition }]
  const topics = [{ topic: 't', topicId: NO_ID, partitions }]
  return { maxWaitMs: 0, minBytes: 1, maxBytes: 1e6, isolationLevel: 1, sessionId: 0, rackId: '', forgottenTopicsData: [], topics, ...more }
}

async function fetched(partition: FetchPartition, more: Partial<Draft<typeof FETCH.request>> = {}): Promise<Fetched> {
  const { responses } = await client.ask(FETCH, 12, fetchOf(partition, more))
  return responses[0]?.partitions[0] as Fetched
}

const SERVED = APIS.flatMap(({ name, schema, versions: [first, last] }) =>
  Array.from({ length: last - first + 1 }, (_, at) => ({ name, schema, version: first + at })),
)

describe('ApiVersions', () => {
  it('lists the supported APIs, and responds even to an unsupported request version', async () => {
    const { apiKeys, errorCode } = await client.ask(API_VERSIONS, 4, { clientSoftwareName: 'test', clientSoftwareVersion: '1' })
    expect(errorCode).toBe(0)
    expect(apiKeys.map(({ apiKey, maxVersion }) => [apiKey, maxVersion])).toEqual(
      APIS.map(({ schema, versions }) => [schema.key, versions[1]]),
    )
    const refused = await client.ask(API_VERSIONS, 99, { clientSoftwareName: 'test', clientSoftwareVersion: '1' }, 0)
    expect(refused).toMatchObject({ errorCode: 35, apiKeys: [{ apiKey: 18, minVersion: 0, maxVersion: 4 }] })
    const nameless = { clientSoftwareName: 'a b', clientSoftwareVersion: '1' }
    expect(await client.ask(API_VERSIONS, 4, nameless)).toMatchObject({ errorCode: 42, apiKeys: [] })
  })

  it.each(SERVED)('responds to every version that it lists: $name $version', async ({ schema, version }) => {
    const nothing = { clientSoftwareName: '', clientSoftwareVersion: '', acks: 1, timeoutMs: 1, topicData: [], topics: [] }
    const fetching = { maxWaitMs: 0, minBytes: 0, maxBytes: 1, isolationLevel: 0, sessionId: 0, forgottenTopicsData: [], rackId: '' }
    const others = { replicaId: -1, key: 'g', keyType: 0, coordinatorKeys: [], transactionTimeoutMs: 0 }
    const member = {
      groupId: 'g',
      memberId: 'm',
      generationId: 1,
      generationIdOrMemberEpoch: 1,
      sessionTimeoutMs: 10_000,
      protocolType: 'consumer',
    }
    const groups = { ...member, protocols: [], assignments: [], members: [], groups: [], groupsNames: [] }
    const message = { ...nothing, ...fetching, ...others, ...groups, includeClusterAuthorizedOperations: false }
    expect(await client.ask(schema, version, message as never)).toBeTypeOf('object')
  })
})

describe('Produce', () => {
  it('returns the base offset, and the same offset for a duplicate batch', async () => {
    const { producerId, producerEpoch } = await client.ask(INIT_PRODUCER_ID, 4, { transactionTimeoutMs: 0 })
    const builder = new BatchBuilder()
    builder.append(Buffer.from('k'), Buffer.from('v'), TIME_MS)
    const batch = Buffer.from(builder.buildSync('none', { id: producerId, epoch: producerEpoch, baseSequence: 0 }))
    await produce(batchOf('before'))
    expect(await produce(batch)).toMatchObject({ errorCode: 0, baseOffset: 1, logStartOffset: 0, logAppendTimeMs: -1 })
    expect(await produce(batch)).toMatchObject({ errorCode: 0, baseOffset: 1 })
  })

  it('sends no response with acks=0, and closes the connection if such a request fails', async () => {
    const unanswered = [produce(batchOf('a'), { acks: 0 })]
    expect(await produce(batchOf('b'))).toMatchObject({ baseOffset: 1 })
    expect(client.answered).toEqual([2])
    unanswered.push(produce(batchOf('a'), { acks: 0, topic: 'missing' }))
    await client.closed
    expect((await Promise.allSettled(unanswered)).map(({ status }) => status)).toEqual(['rejected', 'rejected'])
  })

  it.each([
    ['a topic that does not exist', { topic: 'missing' }, 3],
    ['an internal topic', { topic: '__consumer_offsets' }, 17],
    ['an invalid acks value', { acks: 2 }, 21],
  ])('refuses %s', async (_, more, errorCode) => {
    expect(await produce(batchOf('a'), more)).toMatchObject({ errorCode, baseOffset: -1 })
  })

  // Clients retry code 2 (CORRUPT_MESSAGE) but not code 87 (INVALID_RECORD).
  it.each<[string, (batch: Buffer) => Buffer, number]>([
    ['was corrupted in transit', (batch) => (batch.writeUInt8(0x7f, batch.length - 1), batch), 2],
    ['is followed by a second batch', (batch) => Buffer.concat([batch, batch]), 87],
    ['is truncated', (batch) => batch.subarray(0, -1), 87],
    ['is empty', () => Buffer.alloc(0), 87],
    ['has another format', (batch) => (batch.writeUInt8(1, 16), batch), 87],
  ])('refuses a batch that %s', async (_, spoil, errorCode) => {
    expect(await produce(spoil(batchOf('a')))).toMatchObject({ errorCode, baseOffset: -1 })
  })

  it('waits for the disk even with a timeout of 0', async () => {
    expect(await produce(batchOf('a'), { timeoutMs: 0 })).toMatchObject({ errorCode: 0, baseOffset: 0 })
  })

  it('refuses zstd from clients that are too old to read it', async () => {
    const builder = new BatchBuilder()
    builder.append(Buffer.from('k'), Buffer.from('v'), TIME_MS)
    const topicData = [{ name: 't', partitionData: [{ index: 0, records: [Buffer.from(builder.buildSync('zstd'))] }] }]
    const codes = [6, 7].map(async (version) => {
      const { responses } = await client.ask(PRODUCE, version, { acks: -1, timeoutMs: 10_000, topicData })
      return responses[0]?.partitionResponses[0]?.errorCode
    })
    expect(await Promise.all(codes)).toEqual([76, 0])
  })

  it.each(['none', 'zstd'] as const)('names the records that a compacted topic refuses in a batch (%s)', async (compression) => {
    await tm.admin.createTopic('latest', { partitions: 1, configs: { 'cleanup.policy': 'compact' } })
    const builder = new BatchBuilder()
    for (const key of ['a', null, 'b', null]) builder.append(key === null ? null : Buffer.from(key), Buffer.from('v'), TIME_MS)
    const { errorCode, recordErrors } = await produce(Buffer.from(builder.buildSync(compression)), { topic: 'latest' })
    expect(errorCode).toBe(87)
    expect(recordErrors.map(({ batchIndex }) => batchIndex)).toEqual([1, 3])
  })

  it('applies backpressure, and rejects nothing, when a producer exceeds the in-flight limit', async () => {
    const value = 'x'.repeat(20_000)
    const answers = await Promise.all(Array.from({ length: 50 }, () => produce(batchOf(value))))
    expect(answers.map(({ errorCode, baseOffset }) => [errorCode, baseOffset])).toEqual(answers.map((_, at) => [0, at]))
  })
})

describe('Fetch', () => {
  it('returns the whole stored batch that contains the offset', async () => {
    await produce(batchOf('a', 'b', 'c'))
    await produce(batchOf('d'))
    const answer = await fetched({ fetchOffset: 1 })
    expect(answer).toMatchObject({ errorCode: 0, highWatermark: 4, lastStableOffset: 4, logStartOffset: 0, abortedTransactions: [] })
    expect(splitBatches(answer.records)).toHaveLength(2)
    expect(splitBatches((await fetched({ partitionMaxBytes: 1 })).records)).toHaveLength(1)
  })

  it('returns no records at the log end, and does not wait if maxWaitMs or minBytes is 0', async () => {
    expect(await fetched({})).toMatchObject({ errorCode: 0, records: Buffer.alloc(0) })
    expect(await fetched({}, { maxWaitMs: NEVER_MS, minBytes: 0, isolationLevel: 0 })).toMatchObject({ abortedTransactions: null })
  })

  it('waits for records, and returns early when another request arrives', async () => {
    const waiting = fetched({}, { maxWaitMs: NEVER_MS })
    await tm.producer().send('t', { value: 'late' })
    expect((await waiting).highWatermark).toBe(1)
    const parked = fetched({ fetchOffset: 1 }, { maxWaitMs: NEVER_MS })
    const metadata = client.ask(METADATA, 12, { topics: [] })
    expect(await parked).toMatchObject({ errorCode: 0, highWatermark: 1 })
    expect((await metadata).brokers).toHaveLength(1)
  })

  it('releases its memory when the response is sent, even if another request was pipelined with it', async () => {
    await produce(batchOf('x'.repeat(40_000)))
    for (let n = 0; n < 5; n++) {
      client.socket.cork()
      const answers = [fetched({}), client.ask(METADATA, 12, { topics: [] })]
      client.socket.uncork()
      expect(await Promise.all(answers)).toMatchObject([{ highWatermark: 1 }, { controllerId: 1 }])
    }
  })

  it.each<[string, FetchPartition, object, number]>([
    ['an offset beyond the end', { fetchOffset: 9 }, {}, 1],
    ['a partition that does not exist', { partition: 7 }, {}, 3],
    ['a future leader epoch', { currentLeaderEpoch: 9 }, {}, 75],
  ])('refuses %s', async (_, partition, more, errorCode) => {
    expect(await fetched(partition, more)).toMatchObject({ errorCode, records: Buffer.alloc(0) })
  })

  it('identifies topics by id in newer versions', async () => {
    await produce(batchOf('a'))
    const { topics } = await client.ask(METADATA, 12, { topics: [{ topicId: NO_ID, name: 't' }] })
    const fetchById = async (topicId: string): Promise<Fetched | undefined> => {
      const message = fetchOf({})
      const { responses } = await client.ask(FETCH, 17, { ...message, topics: message.topics.map((topic) => ({ ...topic, topicId })) })
      return responses[0]?.partitions[0]
    }
    expect(await fetchById(topics[0]?.topicId as string)).toMatchObject({ errorCode: 0, highWatermark: 1 })
    expect(await fetchById('b'.repeat(21).concat('A'))).toMatchObject({ errorCode: 100 })
  })

  it("reports where the log diverges from the consumer's last fetched epoch", async () => {
    await produce(batchOf('a'))
    expect(await fetched({ fetchOffset: 1, lastFetchedEpoch: 3 })).toMatchObject({
      errorCode: 0,
      divergingEpoch: { epoch: 0, endOffset: 1 },
      highWatermark: 1,
      logStartOffset: 0,
      records: Buffer.alloc(0),
    })
  })
})

describe('lookups', () => {
  it('of offsets are exact to the record', async () => {
    await produce(batchOf('a', 'b', 'c'))
    const lookup = async (timestamp: number): Promise<readonly number[]> => {
      const topics = [{ name: 't', partitions: [{ partitionIndex: 0, timestamp }] }]
      const answer = await client.ask(LIST_OFFSETS, 10, { replicaId: -1, isolationLevel: 1, timeoutMs: 1000, topics })
      const [found] = answer.topics[0]?.partitions ?? []
      expect(found?.leaderEpoch).toBe(found?.offset === -1 ? -1 : 0)
      return [found?.errorCode ?? -9, found?.offset ?? -9, found?.timestamp ?? -9]
    }
    expect(await lookup(-1)).toEqual([0, 3, -1])
    expect(await lookup(-2)).toEqual([0, 0, -1])
    expect(await lookup(-3)).toEqual([0, 2, TIME_MS + 2])
    expect(await lookup(-5)).toEqual([0, -1, -1])
    expect(await lookup(TIME_MS + 1)).toEqual([0, 1, TIME_MS + 1])
    expect(await lookup(TIME_MS + 9)).toEqual([0, -1, -1])
    expect(await lookup(-6)).toEqual([35, -1, -1])
  })

  it('of the end offset of a leader epoch return it from the log', async () => {
    await produce(batchOf('a'))
    const partitions = [0, 5].map((leaderEpoch) => ({ partition: 0, leaderEpoch }))
    const { topics } = await client.ask(OFFSET_FOR_LEADER_EPOCH, 4, { topics: [{ topic: 't', partitions }] })
    expect(topics[0]?.partitions.map(({ leaderEpoch, endOffset }) => [leaderEpoch, endOffset])).toEqual([
      [0, 1],
      [-1, -1],
    ])
  })

  it('of a group coordinator return its node, and unknown key types are rejected', async () => {
    const ask = (keyType: number) => client.ask(FIND_COORDINATOR, 5, { keyType, coordinatorKeys: ['g'] })
    expect((await ask(0)).coordinators).toMatchObject([{ key: 'g', errorCode: 0, nodeId: 1, port: node.port }])
    expect((await ask(2)).coordinators).toMatchObject([{ errorCode: 42, errorMessage: expect.stringContaining('key type') }])
    for (const more of [{ transactionalId: '' }, { producerId: 5 }])
      expect(await client.ask(INIT_PRODUCER_ID, 4, { transactionTimeoutMs: 0, ...more })).toMatchObject({ errorCode: 42 })
  })

  it('of topic metadata return a result for each topic, including unknown and invalid ones', async () => {
    const names = ['t', 'missing', 'not a name'].map((name) => ({ topicId: NO_ID, name }))
    const { topics, controllerId } = await client.ask(METADATA, 12, { topics: names })
    expect(controllerId).toBe(1)
    expect(topics.map(({ name, errorCode }) => [name, errorCode])).toEqual([
      ['t', 0],
      ['missing', 3],
      ['not a name', 17],
    ])
    expect(topics[0]?.partitions).toMatchObject([{ leaderId: 1, leaderEpoch: 0, replicaNodes: [1], isrNodes: [1], offlineReplicas: [] }])
  })
})

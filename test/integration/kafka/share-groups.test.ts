/** Share groups on a real node: Kafka consumers that process records as jobs, alone or alongside tidemark workers. */
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest'
import type { Draft, Message } from '../../../broker/transport/kafka/schema.ts'
import { DESCRIBE_CONFIGS, INCREMENTAL_ALTER_CONFIGS } from '../../../broker/transport/kafka/schemas/admin.ts'
import { PRODUCE } from '../../../broker/transport/kafka/schemas/data.ts'
import { LIST_GROUPS } from '../../../broker/transport/kafka/schemas/groups.ts'
import {
  DESCRIBE_SHARE_GROUP_OFFSETS,
  SHARE_ACKNOWLEDGE,
  SHARE_FETCH,
  SHARE_GROUP_DESCRIBE,
  SHARE_GROUP_HEARTBEAT,
} from '../../../broker/transport/kafka/schemas/share.ts'
import type { Tidemark } from '../../../client/index.ts'
import { BatchBuilder } from '../../../protocol/records/batch-builder.ts'
import { readRecords, splitBatches } from '../../../protocol/records/batch-reader.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { startTidemark, type TestTidemark } from '../../../testing/index.ts'
import { NEVER_MS } from '../../support/timeouts.ts'

let node: TestTidemark
let tm: Tidemark
const clients: RawClient[] = []

beforeAll(async () => {
  node = await startTidemark({ config: { groups: { offsetsPartitions: 1, heartbeatIntervalMs: 100 }, limits: { groupMembersMax: 3 } } })
  tm = await node.connect()
}, 60_000)
afterEach(() => {
  for (const client of clients.splice(0)) client.socket.destroy()
})
afterAll(() => node.close())

const ACCEPT = 1
const RELEASE = 2
const REJECT = 3
const RENEW = 4

type Acknowledged = readonly [first: number, last: number, ...types: number[]]

/** The fetch and acknowledge side of a share group member. Increments the share session epoch automatically. */
class Member {
  readonly client: RawClient
  readonly #who: { readonly groupId: string; readonly memberId: string }
  readonly #topicId: string
  #epoch = 0

  private constructor(client: RawClient, groupId: string, memberId: string, topicId: string) {
    this.client = client
    this.#who = { groupId, memberId }
    this.#topicId = topicId
  }

  static async of(group: string, memberId: string, topic: string): Promise<Member> {
    const client = await RawClient.connect(node.port)
    clients.push(client)
    return new Member(client, group, memberId, (await tm.admin.describeTopic(topic)).topicId)
  }

  /** The partition that the member fetches from. */
  partition = 0

  async fetch(more: Partial<Draft<typeof SHARE_FETCH.request>> = {}, ...acknowledged: Acknowledged[]) {
    const isNew = this.#epoch === 0
    const answer = await this.client.ask(SHARE_FETCH, 2, {
      ...this.#who,
      shareSessionEpoch: this.#epoch++,
      maxWaitMs: 0,
      minBytes: 1,
      maxBytes: 1e6,
      maxRecords: 100,
      batchSize: 100,
      shareAcquireMode: 1,
      topics: isNew || acknowledged.length > 0 ? this.#topics(acknowledged) : [],
      forgottenTopicsData: [],
      ...more,
    })
    return { ...answer, ...(await this.#taken(answer)) }
  }

  /** Returns the error code of the request or, if that is 0, of the partition. */
  async acknowledge(...acknowledged: Acknowledged[]): Promise<number> {
    const request = { ...this.#who, shareSessionEpoch: this.#epoch++, topics: this.#topics(acknowledged) }
    const answer = await this.client.ask(SHARE_ACKNOWLEDGE, 2, request)
    return answer.errorCode || (answer.responses[0]?.partitions[0]?.errorCode ?? 0)
  }

  close(): Promise<Message<typeof SHARE_ACKNOWLEDGE.response>> {
    return this.client.ask(SHARE_ACKNOWLEDGE, 1, { ...this.#who, shareSessionEpoch: -1, topics: [] })
  }

  #topics(acknowledged: readonly Acknowledged[]) {
    const acknowledgementBatches = acknowledged.map(([firstOffset, lastOffset, ...acknowledgeTypes]) => ({
      firstOffset,
      lastOffset,
      acknowledgeTypes,
    }))
    return [{ topicId: this.#topicId, partitions: [{ partitionIndex: this.partition, acknowledgementBatches }] }]
  }

  /** Returns the acquired ranges as `first-last×deliveries`, and the values of their records. */
  async #taken({ responses }: Message<typeof SHARE_FETCH.response>): Promise<{ ranges: string[]; values: string[] }> {
    const [partition] = responses.flatMap(({ partitions }) => partitions)
    const acquired = partition?.acquiredRecords ?? []
    const batches = await Promise.all(splitBatches(partition?.records ?? Buffer.alloc(0)).map((batch) => readRecords(batch)))
    const isOwn = (offset: number): boolean => acquired.some(({ firstOffset, lastOffset }) => offset >= firstOffset && offset <= lastOffset)
    return {
      ranges: acquired.map(({ firstOffset, lastOffset, deliveryCount }) => `${firstOffset}-${lastOffset}×${deliveryCount}`),
      values: batches.flat().flatMap(({ offset, value }) => (isOwn(offset) ? [String(value)] : [])),
    }
  }
}

/** Creates a topic with `count` records, and a group of the same name that starts at the earliest offset. */
async function filled(topic: string, count: number, settings: Readonly<Record<string, string>> = {}): Promise<void> {
  await tm.admin.createTopic(topic, { partitions: 1 })
  await tm.producer().send(
    topic,
    Array.from({ length: count }, (_, n) => ({ value: `${n}` })),
  )
  await configure(topic, { 'share.auto.offset.reset': 'earliest', ...settings })
}

async function configure(group: string, settings: Readonly<Record<string, string>>): Promise<void> {
  const configs = Object.entries(settings).map(([name, value]) => ({ name, configOperation: 0, value }))
  const resource = { resourceType: 32, resourceName: group, configs }
  using client = await RawClient.connect(node.port)
  const { responses } = await client.ask(INCREMENTAL_ALTER_CONFIGS, 1, { resources: [resource], validateOnly: false })
  expect(responses).toMatchObject([{ errorCode: 0 }])
}

describe('a member of a share group', () => {
  it("acquires only the records that match its queue's filter", async () => {
    await filled('filtered', 12)
    await tm.admin.queues.setFilter({ topic: 'filtered', group: 'filtered' }, 'value=1*')
    const member = await Member.of('filtered', 'm', 'filtered')
    expect(await member.fetch({ maxWaitMs: 30_000 })).toMatchObject({ ranges: ['1-1×1', '10-11×1'], values: ['1', '10', '11'] })
  })

  it.each(['none', 'gzip'] as const)(
    'acquires no duplicate, overdue or malformed job from a batch with compression %s',
    async (compression) => {
      const name = `options-${compression}`
      await filled(name, 1)
      const options = [
        ['dedupe', 'x'],
        ['dedupe', 'x'],
        ['expires', '1000000000000'],
        ['after', 'nothing'],
        ['dedupe', 'y'],
      ]
      await tm.producer({ compression }).send(
        name,
        options.map(([option, text = ''], at) => ({ value: `${at + 1}`, headers: { [`tidemark-job-${option}`]: text } })),
      )
      const member = await Member.of(name, 'm', name)
      expect(await member.fetch({ maxWaitMs: 30_000 })).toMatchObject({ values: ['0', '1', '5'] })
    },
  )

  it('that starts at the latest offset gets every record of a partition that is added later', async () => {
    await tm.admin.createTopic('grown', { partitions: 1 })
    await tm.producer().send('grown', { value: 'old' })
    const [first, later] = await Promise.all([Member.of('grown', 'first', 'grown'), Member.of('grown', 'later', 'grown')])
    expect(await first.fetch()).toMatchObject({ errorCode: 0, values: [] })
    await tm.admin.growTopic('grown', 2)
    await tm.producer().send('grown', { value: 'new', partition: 1 })
    later.partition = 1
    expect(await later.fetch({ maxWaitMs: 30_000 })).toMatchObject({ values: ['new'] })
  })

  it('receives whole batches with its acquired ranges, and shares a batch with other members', async () => {
    await filled('shared', 10)
    const [one, other] = await Promise.all([Member.of('shared', 'one', 'shared'), Member.of('shared', 'other', 'shared')])
    const first = await one.fetch({ maxRecords: 4 })
    expect(first).toMatchObject({ errorCode: 0, acquisitionLockTimeoutMs: 30_000, ranges: ['0-3×1'], values: ['0', '1', '2', '3'] })
    expect(await other.fetch()).toMatchObject({ ranges: ['4-9×1'], values: ['4', '5', '6', '7', '8', '9'] })
    expect(await one.fetch()).toMatchObject({ responses: [] })
  })

  it('acquires the rest of a batch too, unless its acquire mode enforces the record limit', async () => {
    await filled('rest', 0)
    const member = await Member.of('rest', 'm', 'rest')
    const batch = new BatchBuilder()
    for (const value of ['a', 'b', 'c']) batch.append(null, Buffer.from(value), Date.now(), [])
    const partitionData = [{ index: 0, records: [batch.buildSync()] }]
    await member.client.ask(PRODUCE, 9, { acks: -1, timeoutMs: 10_000, topicData: [{ name: 'rest', partitionData }] })
    expect(await member.fetch({ maxRecords: 1 })).toMatchObject({ values: ['a'] })
    const other = await Member.of('rest-too', 'm', 'rest')
    await configure('rest-too', { 'share.auto.offset.reset': 'earliest' })
    expect(await other.fetch({ maxRecords: 1, shareAcquireMode: 0 })).toMatchObject({ values: ['a', 'b', 'c'] })
  })

  it('accepts, releases and rejects records, once per delivery', async () => {
    await filled('settled', 5, { 'share.delivery.count.limit': '2' })
    // The first dead letter would create this topic, but possibly after the test starts to read it.
    await tm.admin.createTopic('settled.settled.dead')
    const member = await Member.of('settled', 'm', 'settled')
    expect(await member.fetch()).toMatchObject({ ranges: ['0-4×1'] })
    expect(await member.fetch({}, [0, 1, ACCEPT], [2, 4, RELEASE, REJECT, RELEASE])).toMatchObject({ ranges: ['2-2×2', '4-4×2'] })
    expect(await member.acknowledge([0, 0, ACCEPT])).toBe(121)
    expect(await member.acknowledge([2, 2, RELEASE], [4, 4, ACCEPT])).toBe(0)
    const dead: string[] = []
    for await (const { value } of tm.consumer('settled.settled.dead', { start: 'earliest' })) {
      dead.push(String(value))
      if (dead.length === 2) break
    }
    expect(dead.toSorted()).toEqual(['2', '3'])
    expect(await member.fetch()).toMatchObject({ ranges: [] })
  })

  it("renews a record lock for the group's current lock duration", async () => {
    await filled('renewed', 2, { 'share.record.lock.duration.ms': '3600000' })
    const [member, other] = await Promise.all([Member.of('renewed', 'm', 'renewed'), Member.of('renewed', 'other', 'renewed')])
    expect(await member.fetch()).toMatchObject({ ranges: ['0-1×1'], acquisitionLockTimeoutMs: 3_600_000 })
    await configure('renewed', { 'share.record.lock.duration.ms': '1000' })
    expect(await member.acknowledge([1, 1, RENEW])).toBe(0)
    expect(await other.fetch({ maxWaitMs: NEVER_MS })).toMatchObject({ ranges: ['1-1×2'] })
    expect(await member.acknowledge([0, 0, ACCEPT])).toBe(0)
  })

  it('releases its unacknowledged records when it closes its session, without counting the delivery', async () => {
    await filled('left', 3)
    const [member, other] = await Promise.all([Member.of('left', 'm', 'left'), Member.of('left', 'other', 'left')])
    await member.fetch({ maxRecords: 2 })
    expect(await member.acknowledge([0, 0, ACCEPT])).toBe(0)
    expect(await member.close()).toMatchObject({ errorCode: 0 })
    expect(await other.fetch()).toMatchObject({ ranges: ['1-2×1'] })
    expect(await member.acknowledge([1, 1, ACCEPT])).toBe(122)
  })

  it('is throttled by its consume quota', async () => {
    await filled('limited', 0)
    await tm.producer().send('limited', { value: 'x'.repeat(10_000) })
    const member = await Member.of('limited', 'm', 'limited')
    await tm.admin.quotas.set({ clientId: 'raw' }, { consume: 100 })
    try {
      const answer = await member.fetch()
      expect(answer.ranges).toEqual(['0-0×1'])
      expect(answer.throttleTimeMs).toBeGreaterThan(0)
    } finally {
      await tm.admin.quotas.delete({ clientId: 'raw' })
    }
  })

  it('waits for records, and gets an early response when another request is pipelined behind the fetch', async () => {
    await filled('awaited', 0, { 'share.record.lock.duration.ms': String(NEVER_MS) })
    const member = await Member.of('awaited', 'm', 'awaited')
    const waiting = member.fetch({ maxWaitMs: NEVER_MS })
    await tm.producer().send('awaited', { value: 'late' })
    expect(await waiting).toMatchObject({ values: ['late'] })
    const parked = member.fetch({ maxWaitMs: NEVER_MS })
    expect(await member.acknowledge([0, 0, ACCEPT])).toBe(0)
    expect(await parked).toMatchObject({ errorCode: 0, ranges: [] })
  })

  it('gets errors for an unknown session, a wrong session epoch, invalid acknowledgements and an unknown topic', async () => {
    await filled('odd', 1)
    const member = await Member.of('odd', 'm', 'odd')
    expect(await member.fetch({ shareSessionEpoch: 7 })).toMatchObject({ errorCode: 122 })
    expect(await member.fetch({ shareSessionEpoch: 0, topics: [] })).toMatchObject({ errorCode: 0 })
    expect(await member.fetch({ shareSessionEpoch: 7 })).toMatchObject({ errorCode: 123 })
    const other = await Member.of('odd', 'other', 'odd')
    await other.fetch()
    expect(await other.acknowledge([1, 0, ACCEPT])).toBe(42)
    expect(await other.acknowledge([0, 3, ACCEPT, ACCEPT])).toBe(42)
    expect(await other.acknowledge([0, 0, 9])).toBe(42)
    expect(await other.acknowledge([0, 1e9, ACCEPT])).toBe(42)
    const unknown = [{ topicId: 'A'.repeat(21) + 'Q', partitions: [{ partitionIndex: 0, acknowledgementBatches: [] }] }]
    expect(await other.fetch({ topics: unknown })).toMatchObject({ responses: [{ partitions: [{ errorCode: 100 }] }] })
  })

  it('shares jobs with tidemark workers, and each job is processed once', async () => {
    await filled('mixed', 200)
    const member = await Member.of('mixed', 'm', 'mixed')
    const done: string[] = []
    const stop = new AbortController()
    const first = await member.fetch({ maxRecords: 50 })
    const work = tm.queue('mixed', { group: 'mixed' }).work(
      ({ value }) => {
        done.push(String(value))
        if (done.length === 150) stop.abort()
      },
      { signal: stop.signal, concurrency: 10 },
    )
    expect(await member.acknowledge([0, 49, ACCEPT])).toBe(0)
    await work
    expect(first.values).toHaveLength(50)
    expect([...first.values, ...done].map(Number).toSorted((a, b) => a - b)).toEqual(Array.from({ length: 200 }, (_, n) => n))
    expect((await member.fetch()).ranges).toEqual([])
  })

  it('waits while its group is paused, and can acknowledge the records it has acquired', async () => {
    await filled('paused', 1)
    const member = await Member.of('paused', 'a', 'paused')
    expect(await member.fetch()).toMatchObject({ values: ['0'] })
    await configure('paused', { paused: 'true' })
    await tm.producer().send('paused', { value: 'next' })
    expect(await member.fetch({ maxWaitMs: 1 }, [0, 0, ACCEPT])).toMatchObject({ values: [] })
    const waiting = member.fetch({ maxWaitMs: NEVER_MS })
    await configure('paused', { paused: 'false' })
    expect(await waiting).toMatchObject({ ranges: ['1-1×1'], values: ['next'] })
  })
})

describe('a share group', () => {
  type Beat = Partial<Draft<typeof SHARE_GROUP_HEARTBEAT.request>>

  async function beat(client: RawClient, more: Beat) {
    const answer = await client.ask(SHARE_GROUP_HEARTBEAT, 1, { groupId: 'divided', memberId: 'a', memberEpoch: 0, ...more })
    const assignment = answer.assignment as typeof answer.assignment | null
    return { ...answer, partitions: assignment?.topicPartitions.flatMap(({ partitions }) => partitions) }
  }

  it('divides the partitions among its members, some of which share one, and can be listed and described', async () => {
    await tm.admin.createTopic('divided', { partitions: 2 })
    const client = await RawClient.connect(node.port)
    clients.push(client)
    const joins = { subscribedTopicNames: ['divided'] }
    const alone = await beat(client, joins)
    expect(alone).toMatchObject({ errorCode: 0, memberEpoch: 1, heartbeatIntervalMs: 100, partitions: [0, 1] })
    expect((await beat(client, { memberEpoch: 1 })).partitions).toBeUndefined()
    const others = [await beat(client, { ...joins, memberId: 'b' }), await beat(client, { ...joins, memberId: 'c' })]
    const now = await beat(client, { memberEpoch: 1 })
    expect(new Set([now, ...others].flatMap(({ partitions = [] }) => partitions))).toEqual(new Set([0, 1]))
    expect([now, ...others].map(({ partitions }) => partitions?.length)).toEqual([1, 1, 1])
    expect(await beat(client, { ...joins, memberId: 'd' })).toMatchObject({ errorCode: 81 })
    expect(await beat(client, { memberId: 'd', memberEpoch: 3 })).toMatchObject({ errorCode: 25 })
    expect(await beat(client, { memberEpoch: 99 })).toMatchObject({ errorCode: 110 })

    const described = await client.ask(SHARE_GROUP_DESCRIBE, 1, { groupIds: ['divided', 'none'], includeAuthorizedOperations: false })
    expect(described.groups).toMatchObject([
      { errorCode: 0, groupState: 'Stable', members: [{ memberId: 'a', subscribedTopicNames: ['divided'] }, {}, {}] },
      { errorCode: 69 },
    ])
    const { groups } = await client.ask(LIST_GROUPS, 5, { typesFilter: ['share'] })
    expect(groups).toContainEqual({ groupId: 'divided', protocolType: 'share', groupState: 'Stable', groupType: 'share' })
    for (const memberId of ['a', 'b', 'c']) expect(await beat(client, { memberId, memberEpoch: -1 })).toMatchObject({ errorCode: 0 })
    expect(await beat(client, { memberEpoch: 1 })).toMatchObject({ errorCode: 25 })
  })

  it('reports its settings, start offsets and lag', async () => {
    await filled('placed', 5)
    const member = await Member.of('placed', 'm', 'placed')
    await member.fetch()
    await member.acknowledge([0, 2, ACCEPT])
    const topics = [{ topicName: 'placed', partitions: [0, 1] }]
    const offsets = await member.client.ask(DESCRIBE_SHARE_GROUP_OFFSETS, 1, { groups: [{ groupId: 'placed', topics }] })
    expect(offsets.groups).toMatchObject([{ errorCode: 0, topics: [{ partitions: [{ startOffset: 3, lag: 2 }, { startOffset: -1 }] }] }])
    const resources = [{ resourceType: 32, resourceName: 'placed', configurationKeys: ['share.auto.offset.reset'] }]
    expect((await member.client.ask(DESCRIBE_CONFIGS, 4, { resources })).results).toMatchObject([
      { errorCode: 0, configs: [{ name: 'share.auto.offset.reset', value: 'earliest', configSource: 8 }] },
    ])
  })
})

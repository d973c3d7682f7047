/** Comparison scenarios for produce, fetch, and offset and epoch lookups. */
import type { Draft, Message } from '../../../../broker/transport/kafka/schema.ts'
import { DELETE_RECORDS } from '../../../../broker/transport/kafka/schemas/admin.ts'
import { FETCH, INIT_PRODUCER_ID, LIST_OFFSETS, OFFSET_FOR_LEADER_EPOCH, PRODUCE } from '../../../../broker/transport/kafka/schemas/data.ts'
import { requestFrame } from '../../../support/raw-kafka-client.ts'
import { batchOf, disputedBatches, oddBatches, TIME_MS } from './batches.ts'
import { type Side, until, versionsOf } from './side.ts'

type Produce = Draft<typeof PRODUCE.request>

const CODECS = ['gzip', 'snappy', 'lz4', 'zstd'] as const
const WAIT_MS = 10_000
const ANY_ID = 'abcdefghijklmnopqrstuw'

function produceOf(name: string, batch: Buffer | null, more: Partial<Produce> = {}, index = 0): Produce {
  const topicData = [{ name, partitionData: [{ index, records: batch && [batch] }] }]
  return { acks: -1, timeoutMs: WAIT_MS, topicData, ...more }
}

export async function produce(side: Side): Promise<void> {
  for (const version of versionsOf(PRODUCE)) {
    const topic = `produce-${version}`
    await side.createTopic(topic, 2)
    await side.createTopic(`small-${version}`, 1, { 'max.message.bytes': '2000' })
    await side.createTopic(`compacted-${version}`, 1, { 'cleanup.policy': 'compact' })
    await side.createTopic(`stamped-${version}`, 1, { 'message.timestamp.type': 'LogAppendTime' })
    const ask = (what: string, message: Produce) => side.ask(PRODUCE, version, what, message)
    const part = (index: number, batch: Buffer | null = batchOf()) => ({ index, records: batch && [batch] })
    const topics = (...topicData: Produce['topicData']) => produceOf('', null, { topicData })
    for (const acks of [-1, 1, 2, -2]) await ask(`acks ${acks}`, produceOf(topic, batchOf(), { acks }))
    for (const codec of CODECS) await ask(codec, produceOf(topic, batchOf(['a', 'b'], { codec })))
    for (const timeoutMs of [0, -1]) await ask(`a timeout of ${timeoutMs}`, produceOf(topic, batchOf(), { timeoutMs }))
    await ask('an unknown topic', produceOf('unknown', batchOf()))
    await ask('an unknown partition', produceOf(topic, batchOf(), {}, 9))
    await ask('a negative partition', produceOf(topic, batchOf(), {}, -1))
    await ask('a topic without a name', produceOf('', batchOf()))
    await ask('a bad name', produceOf('a/b', batchOf()))
    await ask('a topic of the server itself', produceOf('__consumer_offsets', batchOf()))
    // Null records are not tested, because Kafka sends no response to them.
    await ask('empty records', produceOf(topic, Buffer.alloc(0)))
    await ask('no topic', topics())
    await ask('a topic without partitions', topics({ name: topic, partitionData: [] }))
    await ask('one good partition and one unknown', topics({ name: topic, partitionData: [part(0), part(7)] }))
    await ask('a partition twice', topics({ name: topic, partitionData: [part(0), part(0)] }))
    await ask('a topic twice', topics({ name: topic, partitionData: [part(0)] }, { name: topic, partitionData: [part(1)] }))
    await ask('a batch that is too large', produceOf(`small-${version}`, batchOf(['x'.repeat(3000)])))
    await ask('a record without a key for a compacted topic', produceOf(`compacted-${version}`, batchOf(['a'], { key: null })))
    await ask('a topic with append time', produceOf(`stamped-${version}`, batchOf()))
    for (const [what, batch] of oddBatches()) await ask(what, produceOf(topic, batch))
    await ask('a transactional id with a plain batch', produceOf(topic, batchOf(), { transactionalId: 'x' }))
    await side.ask(FETCH, 12, `what Produce has written`, fetchOf(side, topic))
    // Offsets diverge from here on, because only one of the servers accepts each of these batches.
    for (const [what, batch] of disputedBatches()) await ask(what, produceOf(topic, batch))
    for (const [what, name] of [
      ['acks 0', topic],
      ['acks 0 and an unknown topic', 'unknown'],
    ] as const)
      await side.tell(PRODUCE, version, what, requestFrame(PRODUCE, version, 7, produceOf(name, batchOf(), { acks: 0 })))
  }
}

/** Allocates a producer id. Retries, because Kafka cannot allocate producer ids immediately after start-up. */
async function newProducer(side: Side): Promise<number> {
  const client = await side.connection()
  let id = -1
  await until('there are producer ids', async () => {
    id = (await client.ask(INIT_PRODUCER_ID, 4, { transactionTimeoutMs: 0 })).producerId
    return id >= 0
  })
  return id
}

/** Creates a topic and a producer id, and returns a function that sends a batch with a given sequence number. */
async function sequences(side: Side, topic: string) {
  await side.createTopic(topic, 1)
  const id = await newProducer(side)
  const send = (what: string, baseSequence: number, values: readonly string[] = ['a'], epoch = 0, producer = id) =>
    side.ask(PRODUCE, 11, what, produceOf(topic, batchOf(values, { producer: { id: producer, epoch, baseSequence } })))
  return { id, send }
}

/** Produces and fetches after a restart, which increases the leader epoch. */
export async function restarting(side: Side): Promise<void> {
  const { send } = await sequences(side, 'restarted')
  for (const sequence of [0, 1, 2]) await send(`sequence ${sequence} before a restart`, sequence)
  await side.restart()
  await side.untilLed('restarted', 1)
  await send('the last batch again, after a restart', 2)
  await send('a gap after a restart', 7)
  await send('the next after a restart', 3)
  for (const currentLeaderEpoch of [0, 9])
    await side.ask(FETCH, 12, `leader epoch ${currentLeaderEpoch} after a restart`, fetchOf(side, 'restarted', { currentLeaderEpoch }))
  for (const lastFetchedEpoch of [0, 9])
    await side.ask(
      FETCH,
      12,
      `${lastFetchedEpoch} as the epoch read last`,
      fetchOf(side, 'restarted', { fetchOffset: 4, lastFetchedEpoch }),
    )
  for (const leaderEpoch of [0, 9]) {
    const topics = [{ topic: 'restarted', partitions: [{ partition: 0, leaderEpoch }] }]
    await side.ask(OFFSET_FOR_LEADER_EPOCH, 4, `the end of epoch ${leaderEpoch} after a restart`, { topics })
  }
}

export async function idempotence(side: Side): Promise<void> {
  const { id, send } = await sequences(side, 'sequences')
  await send('the first batch', 0, ['a', 'b'])
  await send('the first batch again', 0, ['a', 'b'])
  await send('the first sequence with fewer records', 0)
  await send('a gap', 5)
  await send('the next', 2)
  for (let sequence = 3; sequence < 9; sequence++) await send(`sequence ${sequence}`, sequence)
  await send('one of the last five again', 4)
  await send('one before the last five again', 2)
  await send('a new epoch in the middle', 3, ['a'], 1)
  await send('a new epoch', 0, ['a'], 1)
  await send('the old epoch', 9)
  await send('an unknown producer in the middle', 10, ['a'], 0, id + 1_000_000)
  await send('the largest sequence', 2_147_483_647, ['a', 'b'], 0, id + 2_000_000)
  await send('the sequence behind it', 1, ['a'], 0, id + 2_000_000)
}

export async function producerIds(side: Side): Promise<void> {
  await newProducer(side)
  for (const version of versionsOf(INIT_PRODUCER_ID)) {
    const ask = (what: string, message: Draft<typeof INIT_PRODUCER_ID.request>) => side.ask(INIT_PRODUCER_ID, version, what, message)
    await ask('no transaction', { transactionTimeoutMs: 0 })
    await ask('no transaction and a negative timeout', { transactionTimeoutMs: -1 })
    await ask('an empty transactional id', { transactionalId: '', transactionTimeoutMs: 1000 })
    await ask('an id and an epoch of before', { transactionTimeoutMs: 0, producerId: 1, producerEpoch: 0 })
    await ask('an id without an epoch', { transactionTimeoutMs: 0, producerId: 1, producerEpoch: -1 })
    await ask('an epoch without an id', { transactionTimeoutMs: 0, producerId: -1, producerEpoch: 3 })
  }
}

type Fetch = Draft<typeof FETCH.request>
type FetchPart = Partial<Fetch['topics'][number]['partitions'][number]>

function fetchOf(side: Side, topic: string, part: FetchPart = {}, more: Partial<Fetch> = {}): Fetch {
  const partitions = [{ partition: 0, fetchOffset: 0, partitionMaxBytes: 1e6, ...part }]
  const topics = [{ topic, topicId: side.topicIds.get(topic) ?? ANY_ID, partitions }]
  return { maxWaitMs: 0, minBytes: 1, maxBytes: 1e6, isolationLevel: 0, sessionId: 0, rackId: '', forgottenTopicsData: [], topics, ...more }
}

/** Writes three batches of two records, and deletes the first batch. */
async function threeBatches(side: Side, topic: string): Promise<void> {
  await side.createTopic(topic, 2)
  for (const at of [0, 1, 2])
    await side.ask(PRODUCE, 9, `batch ${at} for ${topic}`, produceOf(topic, batchOf(['a', 'b'], { timeMs: TIME_MS + 10 * at })))
  const partitions = [{ partitionIndex: 0, offset: 2 }]
  await side.ask(DELETE_RECORDS, 2, `the start of ${topic}`, { topics: [{ name: topic, partitions }], timeoutMs: WAIT_MS })
}

export async function fetch(side: Side): Promise<void> {
  await threeBatches(side, 'read')
  for (const version of versionsOf(FETCH)) {
    const ask = (what: string, part: FetchPart = {}, more: Partial<Fetch> = {}, topic = 'read') =>
      side.ask(FETCH, version, what, fetchOf(side, topic, { fetchOffset: 2, ...part }, more))
    for (const fetchOffset of [0, 2, 3, 6, 7, -1, -2, Number.MAX_SAFE_INTEGER]) await ask(`offset ${fetchOffset}`, { fetchOffset })
    for (const partitionMaxBytes of [0, 1, -1]) await ask(`${partitionMaxBytes} bytes of a partition`, { partitionMaxBytes })
    for (const maxBytes of [0, 1, -1]) await ask(`${maxBytes} bytes at most`, {}, { maxBytes })
    for (const minBytes of [0, -1, 1e6]) await ask(`${minBytes} bytes at least`, {}, { minBytes, maxWaitMs: 1 })
    for (const isolationLevel of [1, 2, -1]) await ask(`isolation ${isolationLevel}`, {}, { isolationLevel })
    for (const currentLeaderEpoch of [0, 5, -2]) await ask(`leader epoch ${currentLeaderEpoch}`, { currentLeaderEpoch })
    for (const lastFetchedEpoch of [0, 5]) await ask(`${lastFetchedEpoch} as the epoch read last`, { lastFetchedEpoch })
    await ask('an unknown topic', {}, {}, 'unknown')
    await ask('a topic without a name', {}, {}, '')
    await ask('an unknown partition', { partition: 9 })
    await ask('a negative partition', { partition: -1 })
    await ask('an unknown partition, and time to wait', { partition: 9 }, { maxWaitMs: 1000 })
    await ask('no topic', {}, { topics: [] })
    await ask('a topic without partitions', {}, { topics: [{ topic: 'read', topicId: side.topicIds.get('read') ?? '', partitions: [] }] })
    const [whole] = fetchOf(side, 'read', { fetchOffset: 2 }).topics
    if (whole === undefined) return
    await ask('a partition twice', {}, { topics: [{ ...whole, partitions: [...whole.partitions, ...whole.partitions] }] })
    await ask('a topic twice', {}, { topics: [whole, whole] })
    for (const [sessionId, sessionEpoch] of [
      [0, -1],
      [0, 3],
      [77, 1],
      [77, -1],
      [77, 0],
    ] as const)
      await ask(`session ${sessionId}, epoch ${sessionEpoch}`, {}, { sessionId, sessionEpoch })
    await ask('a new session', {}, { sessionEpoch: 0 })
    await ask('a topic to forget', {}, { forgottenTopicsData: [{ topic: 'read', topicId: whole.topicId, partitions: [0] }] })
  }
}

export async function listOffsets(side: Side): Promise<void> {
  await threeBatches(side, 'times')
  type Part = Partial<Draft<typeof LIST_OFFSETS.request>['topics'][number]['partitions'][number]>
  for (const version of versionsOf(LIST_OFFSETS)) {
    const ask = (what: string, part: Part, more: Partial<Draft<typeof LIST_OFFSETS.request>> = {}, name = 'times') => {
      const topics = [{ name, partitions: [{ partitionIndex: 0, timestamp: -1, ...part }] }]
      return side.ask(LIST_OFFSETS, version, what, { replicaId: -1, isolationLevel: 0, timeoutMs: WAIT_MS, topics, ...more })
    }
    for (const timestamp of [-1, -2, -3, -4, -5, -6, -7, 0, Number.MAX_SAFE_INTEGER]) await ask(`timestamp ${timestamp}`, { timestamp })
    for (const later of [-1, 9, 10, 11, 12, 21, 22]) await ask(`${later} ms behind the first record`, { timestamp: TIME_MS + later })
    for (const timestamp of [-1, -2, -3, 0]) await ask(`timestamp ${timestamp} of nothing`, { timestamp, partitionIndex: 1 })
    for (const isolationLevel of [1, 5]) await ask(`isolation ${isolationLevel}`, {}, { isolationLevel })
    for (const currentLeaderEpoch of [0, 5]) await ask(`leader epoch ${currentLeaderEpoch}`, { currentLeaderEpoch })
    await ask('an unknown topic', {}, {}, 'unknown')
    await ask('an unknown partition', { partitionIndex: 9 })
    await ask('no topic', {}, { topics: [] })
    const twice = [
      { partitionIndex: 0, timestamp: -1 },
      { partitionIndex: 0, timestamp: -2 },
    ]
    await ask('a partition twice', {}, { topics: [{ name: 'times', partitions: twice }] })
  }
}

export async function epochs(side: Side): Promise<void> {
  await threeBatches(side, 'ends')
  type Part = Partial<Message<typeof OFFSET_FOR_LEADER_EPOCH.request>['topics'][number]['partitions'][number]>
  for (const version of versionsOf(OFFSET_FOR_LEADER_EPOCH)) {
    const ask = (what: string, part: Part, topic = 'ends') => {
      const topics = [{ topic, partitions: [{ partition: 0, leaderEpoch: 0, ...part }] }]
      return side.ask(OFFSET_FOR_LEADER_EPOCH, version, what, { replicaId: -1, topics })
    }
    for (const leaderEpoch of [0, 1, -1, -2]) await ask(`epoch ${leaderEpoch}`, { leaderEpoch })
    for (const currentLeaderEpoch of [0, 5]) await ask(`leader epoch ${currentLeaderEpoch}`, { currentLeaderEpoch })
    await ask('an unknown topic', {}, 'unknown')
    await ask('an unknown partition', { partition: 9 })
    await side.ask(OFFSET_FOR_LEADER_EPOCH, version, 'no topic', { topics: [] })
  }
}

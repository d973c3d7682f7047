/**
 * A program as somebody wrote it against version 1 of the library: every function, every option, every field of an answer. It is never changed: when it no longer
 * type-checks or runs, the library has broken its promise.
 */
import assert from 'node:assert/strict'
import {
  type Admin,
  type AssignedPartition,
  bytesCodec,
  type Codec,
  type CommitStyle,
  type CompressionName,
  connect,
  type ConnectOptions,
  type Consumer,
  type ConsumerOptions,
  type CreateTopicOptions,
  type Delivery,
  type Duration,
  type EndPosition,
  type ErrorCode,
  ERRORS,
  type GroupConsumer,
  type GroupConsumerOptions,
  type GroupHandler,
  type GroupMessage,
  type GroupState,
  type Handler,
  type HeaderValue,
  json,
  type Message,
  type OffsetStore,
  type OutgoingRecord,
  type Outcome,
  type Producer,
  type ProducerOptions,
  type Receipt,
  type ResetTarget,
  type RunOptions,
  type Size,
  type StandardSchema,
  type StartPosition,
  stringCodec,
  Tidemark,
  TidemarkError,
  topic,
  type TopicRef,
  VERSION,
} from '../../../client/index.ts'

interface Order {
  readonly total: number
}

const orderSchema: StandardSchema<Order> = {
  '~standard': {
    version: 1,
    vendor: 'by hand',
    validate: (value) =>
      typeof value === 'object' && value !== null && 'total' in value && typeof value.total === 'number'
        ? { value: value as Order }
        : { issues: [{ message: 'total is missing', path: ['total'] }] },
  },
}
const upperCase: Codec<string> = { encode: (text) => Buffer.from(text.toUpperCase()), decode: (bytes) => bytes.toString() }
const Orders: TopicRef<string, Order> = topic('orders', { key: 'string', value: json(orderSchema) })
const Notes = topic<string, string>('notes', { key: upperCase, value: stringCodec })
const Raw = topic('raw', { key: 'bytes', value: bytesCodec })

/** Runs against one fresh node. Rejects where something is not as it was. */
export async function program(address: string): Promise<void> {
  const host: ConnectOptions = { clientId: 'program', requestTimeout: '20s', connectTimeout: 10_000, signal: new AbortController().signal }
  const tm = await connect([`tidemark://${address}`], host)
  assert.ok(tm instanceof Tidemark)
  assert.match(VERSION, /^\d+\.\d+\.\d+/)
  await topics(tm.admin)
  await producing(tm)
  await reading(tm)
  await inGroups(tm)
  await administration(tm.admin)
  await failures(tm)
  await tm.close()
  await using again = await connect(address)
  await again.admin.deleteTopic(Notes)
  assert.ok(!(await again.admin.listTopics()).some(({ name }) => name === 'notes'))
}

async function topics(admin: Admin): Promise<void> {
  const options: CreateTopicOptions = {
    partitions: 3,
    replicas: 1,
    durability: 'fsync',
    partitioner: 'murmur2',
    retention: { age: '30d', bytes: '1GiB' },
    configs: { 'segment.bytes': '1MiB' },
    signal: new AbortController().signal,
  }
  assert.deepEqual(
    await admin.createTopic(Orders, { ...options, validateOnly: true }).then(({ partitions, replicas }) => [partitions, replicas]),
    [3, 1],
  )
  const { topicId } = await admin.createTopic(Orders, options)
  await admin.createTopic(Notes, { partitions: 2, retention: '7d' })
  await admin.createTopic('raw')
  const described = await admin.describeTopic('orders')
  assert.equal(described.topicId, topicId)
  assert.deepEqual(
    [described.name, described.internal, described.partitioner, described.replicas, described.maxMessageBytes],
    ['orders', false, 'murmur2', 1, 1_048_576],
  )
  assert.deepEqual(described.partitions[0], {
    partition: 0,
    leader: 1,
    leaderEpoch: described.partitions[0]?.leaderEpoch,
    replicas: [1],
    isr: [1],
  })
  assert.equal(described.configs['retention.ms'], '30d')
  await admin.growTopic('raw', 2, { validateOnly: true })
  await admin.growTopic('raw', 2)
  await admin.alterConfigs('raw', { set: { 'max.message.bytes': '2MiB' }, reset: ['retention.ms'] }, { validateOnly: false })
  const entry = (await admin.describeConfigs('raw')).find(({ key }) => key === 'max.message.bytes')
  assert.deepEqual([entry?.value, entry?.defaultValue, entry?.source, entry?.type], ['2MiB', '1MiB', 'topic', 'size'])
  assert.ok(Array.isArray(await admin.describeNodeConfigs()))
}

async function producing(tm: Tidemark): Promise<void> {
  const shared: Producer = tm.producer()
  const receipt: Receipt = await shared.send(Orders, {
    key: 'a',
    value: { total: 1 },
    timestamp: Date.now(),
    headers: { trace: 'x', none: null, raw: Buffer.from([1]) },
  })
  assert.deepEqual([receipt.topic, receipt.offset], ['orders', 0n])
  const many: OutgoingRecord<string, Order>[] = Array.from({ length: 20 }, (_, at) => ({ key: `k${at}`, value: { total: at } }))
  const receipts: Receipt[] = await shared.send(Orders, many, { signal: new AbortController().signal })
  assert.equal(receipts.length, 20)
  const lost: string[] = []
  const linger: Duration = '5ms'
  const batchBytes: Size = '64KiB'
  for (const compression of ['none', 'gzip', 'snappy', 'lz4', 'zstd'] satisfies CompressionName[]) {
    const options: ProducerOptions = {
      acks: 'all',
      idempotent: true,
      linger,
      batchBytes,
      bufferBytes: '1MiB',
      maxBlock: '10s',
      compression,
      maxInFlight: 4,
      deliveryTimeout: '30s',
      requestTimeout: '10s',
      onFailure: (error, { topic: name, partition, recordCount }) => lost.push(`${error.code} ${name} ${partition} ${recordCount}`),
    }
    await using producer = tm.producer(options)
    await producer.ready({ topic: Notes })
    if (!producer.enqueue(Notes, { key: compression, value: 'one' })) await producer.ready()
    assert.equal(producer.bufferedBytes > 0, true)
    producer.enqueue('notes', { partition: 1, value: 'to a partition' })
    await producer.flush()
    assert.equal(producer.bufferedBytes, 0)
  }
  assert.deepEqual(lost, [])
  const quick = tm.producer({ acks: 'none', idempotent: false })
  assert.equal((await quick.send('raw', { value: 'text is taken as UTF-8' })).offset, -1n)
  await tm.producer({ acks: 'leader', idempotent: false }).send(Raw, { key: Buffer.from('k'), value: null })
}

async function reading(tm: Tidemark): Promise<void> {
  const end: EndPosition = 'now'
  const options: ConsumerOptions = {
    start: 'earliest',
    end,
    partitions: [0, 1, 2],
    prefetchBytes: '4MiB',
    fetchBytes: '1MiB',
    maxWait: '5s',
    minBytes: 1,
    onOutOfRange: 'earliest',
    checkCrc: true,
    stallTimeout: '1m',
    signal: new AbortController().signal,
  }
  const totals: number[] = []
  const consumer: Consumer<string, Order> = tm.consumer(Orders, options)
  for await (const message of consumer) {
    const { key, value, headers, offset, timestamp, partition, raw, rawKey }: Message<string, Order> = message
    if (offset === 0n && value?.total === 1 && key === 'a') {
      const trace: Buffer | null | undefined = headers.get('trace')
      assert.deepEqual([String(trace), headers.get('none'), [...(headers.get('raw') ?? [])]], ['x', null, [1]])
      assert.deepEqual([String(rawKey), String(raw), typeof timestamp, typeof partition], ['a', '{"total":1}', 'number', 'number'])
    }
    totals.push(value?.total ?? -1)
  }
  assert.equal(totals.length, 21)
  const starts: StartPosition[] = ['latest', { at: new Date(0) }, { at: 0 }, { last: 2 }, { offset: () => 1n }]
  for (const start of starts)
    for await (const { messages, highWatermark } of tm.consumer([Orders], { start, end }).batches())
      assert.ok(messages.length <= highWatermark)
  const handler: Handler<string, Order> = (_, { signal }) => assert.equal(signal.aborted, false)
  await tm.consumer(Orders, { start: 'earliest', end: { offset: () => 1n } }).run(handler, { signal: new AbortController().signal })
  let streamed = 0
  for await (const _ of tm.consumer('notes', { start: 'earliest', end }).readable()) streamed++
  assert.equal(streamed, 10)
  await using seeking = tm.consumer('notes', { start: 'earliest', partitions: [1], stallTimeout: false })
  const iterator = seeking[Symbol.asyncIterator]()
  await iterator.next()
  seeking.pause([{ topic: 'notes', partition: 1 }])
  seeking.resume()
  await seeking.seek({ topic: 'notes', partition: 1, offset: 0n })
  assert.equal((await iterator.next()).value?.offset, 0n)
  assert.deepEqual(await seeking.positions(), [{ topic: 'notes', partition: 1, offset: 1n }])
  const [behind] = await seeking.lag()
  assert.equal(behind?.lag, (behind?.highWatermark ?? 0n) - (behind?.position ?? 0n))
  await seeking.close()
}

async function inGroups(tm: Tidemark): Promise<void> {
  const commit: CommitStyle = { interval: '100ms' }
  const delivery: Delivery = 'at-least-once'
  const options: GroupConsumerOptions = {
    group: 'billing',
    start: 'earliest',
    instanceId: 'billing-1',
    assignor: 'uniform',
    commit,
    delivery: 'at-least-once',
    sessionTimeout: '10s',
    rebalanceTimeout: '1m',
    closeTimeout: '5s',
    maxWait: '1s',
  }
  assert.equal(delivery, options.delivery)
  const member: GroupConsumer<string, Order> = tm.consumer(Orders, options)
  assert.equal(member.group, 'billing')
  const events: string[] = []
  const stop = member.on('assigned', ({ partitions }) => void events.push(`assigned ${partitions.length}`))
  member.on('revoked', async ({ partitions }) => void events.push(`revoked ${partitions.length}`))
  for (const name of ['lost', 'idle', 'waiting', 'stalled'] as const) member.on(name, () => void events.push(name))
  const stopping = new AbortController()
  const run: RunOptions = { concurrency: 8, ordering: 'key', signal: stopping.signal }
  let handled = 0
  const handler: GroupHandler<string, Order> = async (message: GroupMessage<string, Order>, { signal }) => {
    assert.ok(message.epoch > 0 && !signal.aborted)
    if (++handled === 21) stopping.abort()
  }
  await member.run(handler, run)
  await member.ended
  stop()
  assert.equal(handled, 21)
  assert.equal(events[0], 'assigned 3')
  await byHand(tm)
  await withStore(tm)
}

async function byHand(tm: Tidemark): Promise<void> {
  const member = tm.consumer(/^ord.*/, { group: 'by-hand', start: { last: 1 }, commit: 'manual', assignor: 'range' })
  for await (const message of member) {
    await message.commit({ metadata: 'seen' })
    const { topic: name, partition, offset } = message
    await member.commit([{ topic: name, partition, offset: offset + 1n, metadata: 'by hand' }])
    member.seek({ topic: name, partition, offset })
    member.pause()
    member.resume([{ topic: name, partition }])
    assert.ok(member.positions().length > 0 && member.memberId !== '')
    const [behind] = await member.lag()
    assert.equal(typeof behind?.lagMs, 'number')
    break
  }
  await member.close()
  const batches = tm.consumer(Orders, { group: 'batches', start: 'earliest', delivery: 'at-most-once' })
  for await (const { messages, epoch, commit } of batches.batches()) {
    assert.ok(messages.length > 0 && epoch > 0 && typeof commit === 'function')
    break
  }
  await batches.close()
}

async function withStore(tm: Tidemark): Promise<void> {
  const loaded: AssignedPartition[] = []
  const offsets: OffsetStore = {
    load(partition) {
      loaded.push(partition)
      return partition.partition === 0 ? 1n : undefined
    },
  }
  await using member = tm.consumer('orders', { group: 'stored', start: 'latest', delivery: 'effectively-once', offsets })
  const assigned = new Promise<void>((resolve) => void member.on('assigned', () => resolve()))
  const reading = member.run(() => {})
  await assigned
  await member.close()
  await reading
  assert.deepEqual(loaded.map(({ topic: name, partition }) => `${name}-${partition}`).sort(), ['orders-0', 'orders-1', 'orders-2'])
}

async function administration(admin: Admin): Promise<void> {
  const { clusterId, controllerId, nodes } = await admin.describeCluster({ timeoutMs: 5000 })
  assert.deepEqual([typeof clusterId, controllerId, nodes[0]?.nodeId, nodes[0]?.alive, nodes[0]?.roles.length], ['string', 1, 1, true, 2])
  const [offsets] = await admin.offsets('orders', { partitions: [0] })
  assert.ok(
    offsets !== undefined &&
      offsets.earliest === 0n &&
      offsets.highWatermark <= offsets.logEnd &&
      offsets.sizeBytes > 0 &&
      offsets.segmentCount > 0,
  )
  assert.deepEqual((await admin.knownOffsets('orders', { timeoutMs: 5000 })).failed, [])
  assert.deepEqual(await admin.offsetsForTimestamp('orders', new Date(0), { partitions: [0] }), [{ partition: 0, offset: 0n }])
  assert.equal(await admin.deleteRecords('orders', 0, 1n), 1n)
  assert.equal(await admin.deleteRecords('orders', 0, 'all'), offsets?.highWatermark)
  await groups(admin)
  const quorum = await admin.cluster.describeQuorum()
  assert.deepEqual([quorum.leaderId, quorum.members[0]?.voter], [1, true])
  assert.deepEqual(await admin.cluster.reassignments(), [])
  assert.ok(
    (await admin.cluster.electLeaders([{ topic: 'orders', partitions: [0] }], { unclean: false })).every(
      ({ topic: name }) => name === 'orders',
    ),
  )
  await admin.cluster.reassign('orders', 0, [1])
  await admin.cluster.undrainNode(1)
  await assert.rejects(admin.cluster.drainNode(1), TidemarkError)
  await assert.rejects(admin.cluster.removeNode(1), TidemarkError)
  await assert.rejects(admin.cluster.removeController(1), TidemarkError)
}

async function groups(admin: Admin): Promise<void> {
  const state: GroupState = 'stable'
  const billing = (await admin.groups.list()).find(({ group }) => group === 'billing')
  assert.deepEqual([billing?.state, billing?.offsetCount, billing?.topics], [state, 3, ['orders']])
  const { partitions, members, coordinatorId } = await admin.groups.describe('billing')
  assert.deepEqual([partitions.length, coordinatorId, partitions.reduce((sum, { lag }) => sum + (lag ?? 0n), 0n)], [3, 1, 0n])
  assert.ok(members.every(({ instanceId, isAway }) => instanceId === 'billing-1' && isAway))
  const targets: ResetTarget[] = [
    'earliest',
    'latest',
    { at: 0 },
    { shift: -1 },
    { group: 'batches' },
    { offsets: [{ topic: 'orders', partition: 1, offset: 1n }] },
  ]
  for (const target of targets) {
    const results = await admin.groups.resetOffsets('moved', target, { dryRun: false, topics: [{ topic: 'orders', partitions: [1] }] })
    for (const { error, offset, isClamped, memberId } of results)
      assert.deepEqual([error, typeof offset, typeof isClamped, memberId], [undefined, 'bigint', 'boolean', ''])
  }
  assert.equal((await admin.groups.offsets('moved'))[0]?.offset, 1n)
  assert.deepEqual(await admin.groups.deleteOffsets('moved', [{ topic: 'orders', partitions: [1] }]), [{ topic: 'orders', partition: 1 }])
  await admin.groups.delete('stored').catch((error: unknown) => assert.equal(TidemarkError.from(error).code, 'GROUP_ID_NOT_FOUND'))
}

async function failures(tm: Tidemark): Promise<void> {
  const missing: HeaderValue = null
  const error = await tm
    .producer()
    .send(Orders, { key: 'a', value: {} as Order, headers: { missing } })
    .then(
      () => undefined,
      (caught: unknown) => TidemarkError.from(caught),
    )
  const code: ErrorCode | undefined = error?.code
  const outcome: Outcome | undefined = error?.outcome
  assert.deepEqual(
    [code, outcome, error instanceof Error, ERRORS.SERIALIZATION_FAILED.help.length > 0],
    ['SERIALIZATION_FAILED', 'failed', true, true],
  )
  await assert.rejects(tm.admin.describeTopic('nothing'), { code: 'UNKNOWN_TOPIC' })
  await assert.rejects(tm.admin.createTopic('orders'), { code: 'TOPIC_ALREADY_EXISTS' })
}

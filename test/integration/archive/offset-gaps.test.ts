/** A cluster restore skips offsets: new records get new ids, readers cross the gap, and no count includes it. */
import { DatabaseSync } from 'node:sqlite'
import { Consumer, stringDeserializers } from '@platformatic/kafka'
import kafkajs from 'kafkajs'
import { describe, expect, it } from 'vitest'
import { type RestoreClusterOptions, sqliteOffsets, type Tidemark, topic } from '../../../client/index.ts'
import { authority } from '../tls-support.ts'
import { type Deployment, OPEN_NODE, TOPOLOGIES, type Topology } from '../topologies.ts'
import { COMMITTED, commitAt, finish, httpPage, lagOf, mixedTopic, NO_LAG, read } from '../transactions/reader-support.ts'
import { ALLOW_RECEIVERS, Receiver } from '../webhooks/push-support.ts'
import { Bucket, contentOf, earliestOf, produce, untilArchived } from './archive-support.ts'

const OLD = ['old-1', 'old-2', 'old-3']
const LOST = ['lost-1', 'lost-2']
const NEW = ['new-1', 'new-2', 'new-3']
const COMPACTED = { 'cleanup.policy': 'compact' }
const WORKERS = { topic: 'orders', group: 'workers' }

function write(tm: Tidemark, name: string, values: readonly string[]): Promise<void> {
  return produce(
    tm,
    name,
    values.map((value) => ({ key: value, value })),
  )
}

/** Starts a cluster whose topic `orders` has the records `OLD`. */
async function start({ deploy }: Topology, failover = false) {
  const bucket = new Bucket()
  const options = bucket.options({ everyMs: 500 }, { settings: { ...ALLOW_RECEIVERS, compactionCheckMs: 50 }, failover })
  const lost = await deploy(options)
  await lost.createTopic('orders', { partitions: 1 })
  await write(lost.tm, 'orders', OLD)
  /** Takes a restore point, runs `afterPoint`, and restores the point into a new cluster. */
  const replace = async (old: Deployment, afterPoint?: () => Promise<unknown>, extra: RestoreClusterOptions = {}) => {
    const { takenAt } = await old.tm.admin.archive.createPoint()
    const source = { cluster: (await old.tm.admin.describeCluster()).clusterId, until: takenAt }
    await afterPoint?.()
    await Promise.all([old.tm.close(), old.admin.close()])
    await Promise.all(old.nodes.map((node) => node.discard()))
    const cluster = await deploy(options)
    const restored = await cluster.tm.admin.archive.restoreCluster({ ...source, ...extra })
    const range = restored.topics.find(({ name }) => name === 'orders')?.partitions[0]
    return { cluster, tm: cluster.tm, restored, source, range, next: range?.nextOffset ?? 0n }
  }
  return { bucket, options, lost, replace }
}

/** Runs a queue's worker until the queue matches `expected`. */
async function work(tm: Tidemark, name: typeof WORKERS, expected: object, fails = false): Promise<void> {
  const stop = new AbortController()
  const handle = ({ value }: { value: unknown }): string => {
    if (fails) throw new Error('refused')
    return `result of ${String(value)}`
  }
  const working = tm
    .queue(name.topic, { group: name.group, results: 'string' })
    .work(handle, { signal: stop.signal, retry: { attempts: 1 } })
  await expect.poll(() => tm.admin.queues.describe(name)).toMatchObject([expected])
  stop.abort()
  await working
}

/** Consumes `count` records with the offsets in `db`. */
async function consumeWith(db: DatabaseSync, tm: Tidemark, name: string, count: number): Promise<string[]> {
  const [offsets, values] = [sqliteOffsets(db), [] as string[]]
  for await (const message of tm.consumer(name, { group: `stored-${name}`, start: 'earliest', delivery: 'effectively-once', offsets })) {
    offsets.transaction(message, () => values.push(String(message.value)))
    if (values.length === count) break
  }
  return values
}

function kafkaOf({ entry, user }: Deployment): kafkajs.Kafka {
  const security = user && { ssl: { ca: [authority.cert] }, sasl: { mechanism: 'plain' as const, username: 'token', password: user.token } }
  return new kafkajs.Kafka({ brokers: [entry.address], logLevel: kafkajs.logLevel.NOTHING, ...security })
}

/** Starts both Kafka clients. Returns the growing list of each, with `topic value` for every record. */
async function followWithKafka(cluster: Deployment, topics: string[]) {
  const [first, second] = [[] as string[], [] as string[]]
  const consumer = kafkaOf(cluster).consumer({ groupId: 'kafkajs', maxWaitTimeInMs: 100 })
  await consumer.subscribe({ topics, fromBeginning: true })
  await consumer.run({ eachMessage: async (one) => void first.push(`${one.topic} ${String(one.message.value)}`) })
  const { entry, user } = cluster
  const security = user && { tls: { ca: authority.cert }, sasl: { mechanism: 'PLAIN' as const, username: 'token', password: user.token } }
  const other = new Consumer({
    clientId: 'test',
    groupId: 'platformatic',
    bootstrapBrokers: [entry.address],
    deserializers: stringDeserializers,
    ...security,
  })
  const stream = await other.consume({ topics, mode: 'earliest', autocommit: false, maxWaitTime: 100 })
  stream.on('data', (message) => second.push(`${message.topic} ${message.value}`))
  return {
    lists: [first, second],
    [Symbol.asyncDispose]: async () => {
      await Promise.all([consumer.disconnect(), other.close(true)])
    },
  }
}

describe.each(TOPOLOGIES)('$name', (topology) => {
  it('new records get new webhook ids, route origins and job ids, and an offset store skips none of them', async () => {
    const { lost, replace } = await start(topology)
    const receiver = await Receiver.start()
    using db = new DatabaseSync(':memory:')
    for (const name of ['copies', 'empty']) await lost.createTopic(name, { partitions: 1 })
    await lost.tm.admin.push.create('hook', { topic: 'orders', url: receiver.url, start: 'earliest' })
    await lost.tm.admin.routes.create('copy', { from: 'orders', to: 'copies', start: 'earliest' })
    await work(lost.tm, WORKERS, { completed: 3 })
    await expect.poll(() => read(lost.tm, 'copies')).toEqual(OLD)
    await expect.poll(() => lost.tm.admin.queues.describe({ topic: 'orders', group: 'hook' })).toMatchObject([{ completed: 3 }])
    const { tm, next, range } = await replace(lost, async () => {
      for (const name of ['orders', 'empty']) await write(lost.tm, name, LOST)
      await Promise.all([receiver.count(5), consumeWith(db, lost.tm, 'orders', 5), consumeWith(db, lost.tm, 'empty', 2)])
    })
    for (const name of ['orders', 'empty']) await write(tm, name, NEW)
    await Promise.all([tm.admin.push.resume('hook'), tm.admin.routes.resume('copy')])
    await receiver.count(8)
    expect(new Set(receiver.received.map(({ headers }) => headers['webhook-id'])).size).toBe(8)
    expect(range).toMatchObject({ startOffset: 0n, endOffset: 3n })
    await expect.poll(() => read(tm, 'copies')).toEqual([...OLD, ...NEW])
    expect((await contentOf(tm, 'copies'))[3]?.headers.join()).toContain(`orders/0/${next}`)
    for (const name of ['orders', 'empty']) expect(await consumeWith(db, tm, name, 3)).toEqual(NEW)

    await work(tm, WORKERS, { completed: 6, ready: 0, expired: 0 })
    const queue = tm.queue('orders', { group: 'workers', results: 'string' })
    expect(await queue.result({ partition: 0, offset: 2n })).toBe('result of old-3')
    expect(await queue.result({ partition: 0, offset: next })).toBe('result of new-1')
    const error = { code: 'UNKNOWN_JOB', message: expect.stringContaining('lost in a restore') }
    for (const call of ['status', 'result', 'cancel'] as const)
      await expect(queue[call]({ partition: 0, offset: 3n })).rejects.toMatchObject(error)
  })

  it('lag, counts and relative positions leave out the gap, also when retention has passed it', async () => {
    const { lost, replace } = await start(topology)
    const idle = { topic: 'orders', group: 'idle' }
    await lost.createTopic('copies', { partitions: 1 })
    await lost.tm.admin.routes.create('copy', { from: 'orders', to: 'copies', start: 'latest' })
    await commitAt(lost.tm, 'billing', 'orders', 3)
    for (const name of [WORKERS, idle]) await work(lost.tm, name, { completed: 3 })
    await finish(lost, 'mixed', await mixedTopic(lost, 'mixed'), 'abort')
    const { cluster, tm, next } = await replace(lost)
    const { admin } = tm
    await expect.poll(() => lagOf(tm, 'billing')).toMatchObject(NO_LAG)
    const kafka = kafkaOf(cluster).admin()
    const committed = await kafka.fetchOffsets({ groupId: 'billing' })
    await kafka.disconnect()
    expect(committed).toMatchObject([{ partitions: [{ offset: `${next}` }] }])
    const newMs = Date.now()
    for (const name of ['orders', 'mixed']) await write(tm, name, NEW)
    await expect.poll(() => lagOf(tm, 'billing')).toMatchObject({ lag: 3n })
    expect(await admin.offsets('orders')).toMatchObject([{ gaps: [{ startOffset: 3n, endOffset: next }] }])
    expect(await admin.offsetsForTimestamp('orders', newMs)).toMatchObject([{ offset: next }])
    expect(await admin.queues.describe(WORKERS)).toMatchObject([{ ready: 3 }])
    expect(await admin.queues.purge(WORKERS)).toBe(3)
    expect(await read(tm, 'orders', { start: { last: 4 } })).toEqual(['old-3', ...NEW])
    expect(await read(tm, 'mixed', { start: { last: 5 } })).toEqual([COMMITTED.at(-1), 'plain-3', ...NEW])
    expect(await read(tm, 'orders', { uncommitted: true })).toEqual([...OLD, ...NEW])
    expect((await httpPage(cluster, '/topics/orders/records?partition=0&from=4')).values).toEqual(NEW)
    await using consumer = tm.consumer('orders', { start: 'earliest' })
    expect(await consumer.lag()).toMatchObject([{ lag: 6n }])
    expect(await admin.groups.resetOffsets('billing', { shift: 1 })).toMatchObject([{ offset: next + 1n }])
    expect(await admin.groups.resetOffsets('billing', { shift: -2 })).toMatchObject([{ offset: 2n }])

    await admin.deleteRecords('orders', 0, next)
    expect(await read(tm, 'orders', { start: { offset: () => 4n } })).toEqual(NEW)
    await expect(read(tm, 'orders', { start: { offset: () => 2n } })).rejects.toMatchObject({ code: 'OFFSET_OUT_OF_RANGE' })
    expect(await admin.routes.describe('copy')).toMatchObject({ lag: 3, lost: 0 })
    await admin.deleteRecords('orders', 0, next + 1n)
    await expect(read(tm, 'orders', { start: { offset: () => 4n } })).rejects.toMatchObject({ code: 'OFFSET_OUT_OF_RANGE' })
    await work(tm, idle, { completed: 5, expired: 1 })
    await admin.routes.resume('copy')
    await expect.poll(() => admin.routes.describe('copy')).toMatchObject({ lag: 0, copied: 2, lost: 1 })
  })

  it('Kafka clients and tables cross the gap, which survives a failover, a restart and compaction', async () => {
    const { lost, replace } = await start(topology, true)
    const names = ['flags', 'orders']
    for (const name of ['flags', 'other']) await lost.createTopic(name, { partitions: 1, configs: COMPACTED })
    // The marker is restored as an empty batch just before the gap.
    await lost.tm.transaction(async (tx) => {
      for (const name of ['flags', 'other']) for (const value of OLD) await tx.send(name, { key: value, value })
    })
    await expect.poll(() => lost.tm.admin.offsets('flags')).toMatchObject([{ highWatermark: 4n }])
    const { cluster, tm } = await replace(lost)
    const flags = topic('flags', { key: 'string', value: 'string' })
    await using table = await tm.table(flags)
    expect(table.size).toBe(3)
    {
      await using clients = await followWithKafka(cluster, names)
      for (const list of clients.lists) await expect.poll(() => list).toHaveLength(6)
      for (const name of names) await write(tm, name, NEW)
      const expected = names.flatMap((name) => [...NEW, ...OLD].map((value) => `${name} ${value}`))
      for (const list of clients.lists) await expect.poll(() => list.toSorted()).toEqual(expected)
    }
    await expect.poll(() => table.size).toBe(6)
    // Markers count as compacted, and the restored coordinator may have repeated the transaction's marker.
    const { highWatermark = 0n, gaps = [] } = (await tm.admin.offsets('flags'))[0] ?? {}
    const repeatedCount = Number(highWatermark - (gaps[0]?.endOffset ?? 0n)) - NEW.length
    await work(tm, { topic: 'flags', group: 'workers' }, { completed: 6, compacted: 1 + repeatedCount })
    for (const name of topology.isSecured ? names : []) {
      await expect.poll(async () => (await tm.admin.describeTopic(name)).partitions[0]?.isr).toHaveLength(3)
      const leader = await cluster.leaderOf(name)
      await leader.stop()
      expect(await read(tm, name)).toEqual([...OLD, ...NEW])
      await cluster.start(leader)
    }
    await cluster.restart()
    for (const name of names) expect(await read(tm, name, { start: { last: 8 } })).toEqual([...OLD, ...NEW])
    await write(tm, 'flags', ['old-1'])
    await tm.admin.alterConfigs('flags', { set: { 'segment.ms': '100', 'min.cleanable.dirty.ratio': '0' } })
    await expect.poll(() => read(tm, 'flags')).toEqual(['old-2', 'old-3', ...NEW, 'old-1'])
    await untilArchived(cluster, names)
    expect(await tm.admin.archive.verify()).toMatchObject({ problems: [] })
  })
})

it('lists and resolves dead letters on both sides of the gap', async () => {
  const { lost, replace } = await start(OPEN_NODE)
  await work(lost.tm, WORKERS, { deadLettered: 3 }, true)
  const { cluster, tm } = await replace(lost)
  await write(tm, 'orders', NEW)
  await work(tm, WORKERS, { deadLettered: 6 }, true)
  await expect.poll(async () => (await cluster.fetch('/metrics')).text()).toMatch(/^tidemark_dead_letters_total\{.*\} 6$/m)
  const { queues } = tm.admin
  expect(await queues.deadLetters.list(WORKERS)).toMatchObject({ count: 6 })
  expect(await queues.deadLetters.redrive(WORKERS)).toMatchObject({ count: 6 })
  expect(await queues.describe({ topic: 'orders.workers.dead' })).toMatchObject([{ ready: 0, completed: 6 }])
  await work(tm, WORKERS, { completed: 6 })
})

it('a topic that is left out of the archive keeps its gap, and its retention', async () => {
  const { lost, replace } = await start(OPEN_NODE)
  await lost.tm.admin.alterConfigs('orders', { set: { 'remote.storage.enable': 'false' } })
  await work(lost.tm, WORKERS, { completed: 3 })
  const { cluster, tm, next } = await replace(lost)
  await write(tm, 'orders', NEW)
  await expect
    .poll(() => tm.admin.archive.status({ topics: ['orders'] }))
    .toMatchObject({ topics: [{ partitions: [{ progress: undefined }] }] })
  await cluster.restart()
  expect(await read(tm, 'orders', { start: { offset: () => 3n } })).toEqual(NEW)
  await work(tm, WORKERS, { completed: 6, expired: 0 })
  await tm.admin.alterConfigs('orders', { set: { 'retention.ms': '1' } })
  await expect.poll(() => earliestOf(tm, 'orders')).toBe(Number(next) + 3)
})

it('a delayed record does not get the id of a lost one with the same due time', async () => {
  const { lost, replace } = await start(OPEN_NODE)
  const record = { key: 'k', value: 'later', deliverAt: new Date(Date.now() + 3_600_000) }
  const ids = new Set<string>()
  const delay = async (tm: Tidemark): Promise<void> => {
    await tm.producer().send('orders', record)
    for await (const { id } of tm.admin.delayed.list('orders')) ids.add(id)
  }
  await delay(lost.tm)
  const { cluster, tm } = await replace(lost, () => delay(lost.tm))
  await delay(tm)
  expect(ids.size).toBe(3)
  await cluster.restart()
  await tm.producer().send('orders', { key: 'k', value: 'soon', delay: '10ms' })
  await expect.poll(() => read(tm, 'orders')).toEqual([...OLD, 'soon'])
  await expect.poll(() => tm.admin.delayed.count('orders')).toMatchObject({ waiting: 2 })
})

it('every further restore skips again, and a copy inherits the gaps', async () => {
  const { lost, replace, options } = await start(OPEN_NODE)
  await lost.createTopic('quiet', { partitions: 1 })
  const first = await replace(lost)
  await write(first.tm, 'orders', NEW)
  const second = await replace(first.cluster)
  const { tm, cluster, next, source } = await replace(second.cluster)
  for (const name of ['orders', 'quiet']) await write(tm, name, ['last'])
  expect(await read(tm, 'quiet', { start: { offset: () => 0n } })).toEqual(['last'])
  const again = await (await OPEN_NODE.deploy(options)).tm.admin.archive.restoreCluster(source)
  expect(again.topics[0]?.partitions[0]?.nextOffset).toBeGreaterThan(next)
  await untilArchived(cluster)
  await tm.admin.archive.restoreTopic('orders', { as: 'copy' })
  const gaps = [
    { startOffset: 3n, endOffset: first.next },
    { startOffset: first.next + 3n, endOffset: next },
  ]
  for (const name of ['orders', 'copy']) {
    expect(await read(tm, name, { start: { last: 5 } })).toEqual(['old-3', ...NEW, 'last'])
    expect(await tm.admin.offsets(name)).toMatchObject([{ gaps, highWatermark: next + 1n }])
  }
})

it('warns about reused offsets, with `reuseOffsets` and for partitions that are newer than the point', async () => {
  const { lost, replace } = await start(OPEN_NODE)
  const grow = () => lost.tm.admin.growTopic('orders', 2).then(() => untilArchived(lost))
  const { tm, restored } = await replace(lost, grow, { reuseOffsets: true })
  expect(restored.warnings).toEqual([expect.stringContaining('grew from 1 to 2 partitions'), expect.stringContaining('offsets are reused')])
  expect(await tm.producer().send('orders', { value: 'new' })).toMatchObject({ offset: 3n })
})

it('a queue that is newer than its topic forgets the lost jobs', async () => {
  const { lost, bucket, options } = await start(OPEN_NODE)
  await work(lost.tm, WORKERS, { completed: 3 })
  await untilArchived(lost)
  const { topicId } = await lost.tm.admin.describeTopic('orders')
  bucket.before = (_, key) => (key.includes(topicId) ? new Promise(() => {}) : undefined)
  await write(lost.tm, 'orders', LOST)
  const queue = lost.tm.queue('orders', { group: 'workers' })
  const working = queue.work(() => Promise.reject(new Error('refused')), { retry: { attempts: 5, backoff: '1h' } })
  await expect.poll(() => lost.tm.admin.queues.describe(WORKERS)).toMatchObject([{ delayed: 2 }])
  await untilArchived(lost, ['__queue_state'])
  await Promise.all([lost.tm.close(), working])
  await lost.entry.discard()
  bucket.resume()
  const { tm } = await OPEN_NODE.deploy(options)
  await tm.admin.archive.restoreCluster({ latest: true })
  await write(tm, 'orders', NEW)
  await work(tm, WORKERS, { completed: 6, ready: 0, delayed: 0, expired: 0, compacted: 0 })
})

/** Taking restore points, and restoring a cluster or a table as it was at one. */
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { pointWarnings } from '../../../broker/archive/monitoring.ts'
import { PointParticipant } from '../../../broker/archive/points/point-participant.ts'
import { ScheduleShard } from '../../../broker/schedules/schedule-shard.ts'
import type { RestoreClusterOptions, Tidemark } from '../../../client/index.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { toErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import { numbers } from '../cluster-support.ts'
import { recordLog } from '../tls-support.ts'
import { type Deployment, OPEN_NODE, SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { COMMITTED, commitAt, finish, mixedTopic, read } from '../transactions/reader-support.ts'
import { RawTransaction } from '../transactions/support.ts'
import { Bucket, contentOf, produce, untilArchived } from './archive-support.ts'

const FAST = { interval: 20 }
const HOUR_MS = 3_600_000
/** After the first point, only requests and shutdowns take one. */
const ON_REQUEST = { everyMs: HOUR_MS }
/** The default timeout. Test nodes have a much shorter one, which leaves little time to retry the last point. */
const DEFAULT_SHUTDOWN = { shutdownTimeoutMs: 30_000 }
const COMPACTED = { 'cleanup.policy': 'compact', 'segment.ms': '100', 'max.compaction.lag.ms': '100' }

const isPointKey = (key: string): boolean => /^[^/]+\/points\/./.test(key)

/** Restores the cluster, which may still be running, into a new node. */
async function restore(bucket: Bucket, clusterId: string, options: RestoreClusterOptions = {}) {
  const { tm } = await OPEN_NODE.deploy(bucket.options(ON_REQUEST))
  return { tm, ...(await tm.admin.archive.restoreCluster({ cluster: clusterId, replicas: 1, ...options })) }
}

async function idOf({ admin }: Deployment): Promise<string> {
  return (await admin.admin.describeCluster()).clusterId
}

/** Sets ten keys to `value`, and waits until compaction has removed their earlier values. */
async function overwrite(tm: Tidemark, topic: string, value: string): Promise<void> {
  const records = numbers(10).map((key) => ({ key, value }))
  await produce(tm, topic, records)
  const compacted = async (): Promise<unknown> => {
    await produce(tm, topic, [{ key: 'roll', value }])
    return new Set(await read(tm, topic))
  }
  await expect.poll(compacted, { interval: 120 }).toEqual(new Set([value]))
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  it('restores a point that was taken while topics were created', async () => {
    const bucket = new Bucket()
    const cluster = await deploy(bucket.options(ON_REQUEST))
    await cluster.createTopic('index', { partitions: 1 })
    const add = async (name: string): Promise<void> => {
      await cluster.tm.admin.createTopic(`t${name}`, { partitions: 1 })
      for (const topic of [`t${name}`, 'index']) await produce(cluster.tm, topic, [{ value: name }])
    }
    await add('first')
    await Promise.all([cluster.tm.admin.archive.createPoint(), ...numbers(8).map(add)])
    const { tm } = await restore(bucket, await idOf(cluster))
    const names = await read(tm, 'index')
    expect(names).toContain('first')
    for (const name of names) expect(await read(tm, `t${name}`)).toEqual([name])
  })

  it('restores each point with the transactions that were open at it aborted, whatever their later outcome', async () => {
    const bucket = new Bucket()
    const cluster = await deploy(bucket.options(ON_REQUEST))
    const { archive } = cluster.tm.admin
    const open = await mixedTopic(cluster, 'orders')
    const other = await RawTransaction.begin(cluster)
    await other.send('orders', ['aborted-4'])
    await commitAt(cluster.tm, 'billing', 'orders', 2)
    const first = await archive.createPoint()
    await finish(cluster, 'orders', other, 'abort')
    await other.send('orders', ['kept-4'])
    await finish(cluster, 'orders', other, 'commit')
    const second = await archive.createPoint()
    await finish(cluster, 'orders', open, 'commit')
    await commitAt(cluster.tm, 'billing', 'orders', 5)
    await cluster.createTopic('later', { partitions: 1 })
    await produce(cluster.tm, 'later', ['x'])
    const third = await archive.createPoint()
    expect((await archive.list()).points.filter(({ requested }) => requested)).toEqual([first, second, third])

    const clusterId = await idOf(cluster)
    const atFirst = await restore(bucket, clusterId, { until: new Date(second.takenAt.getTime() - 1) })
    expect(atFirst.asOf).toEqual(first.takenAt)
    expect(await read(atFirst.tm, 'orders')).toEqual([...COMMITTED, 'plain-3'])
    expect(await atFirst.tm.admin.groups.offsets('billing')).toMatchObject([{ offset: 2n }])
    expect(atFirst.warnings).toContainEqual(expect.stringMatching(/^topic later is not in the restore point/))
    expect(atFirst.warnings).toContainEqual(expect.stringMatching(/^up to 4 archived records are newer than the restore point/))
    const atSecond = await restore(bucket, clusterId, { until: second.takenAt })
    expect(await read(atSecond.tm, 'orders')).toEqual([...COMMITTED, 'plain-3', 'kept-4'])
    const newest = await restore(bucket, clusterId)
    expect(newest).toMatchObject({ asOf: third.takenAt })
    expect(await read(newest.tm, 'orders')).toEqual([...COMMITTED, 'open', 'plain-3', 'kept-4'])
    await expect(restore(bucket, clusterId, { until: '-1h' })).rejects.toThrow(
      new RegExp(`as of .*: the restore points are from .* to ${third.takenAt.toISOString()}`),
    )
  })

  it('restores groups without their members', async () => {
    const bucket = new Bucket()
    const cluster = await deploy(bucket.options(ON_REQUEST))
    await cluster.createTopic('orders', { partitions: 1 })
    await produce(cluster.tm, 'orders', ['a'])
    const consumed = Promise.withResolvers<void>()
    await using member = cluster.tm.consumer('orders', { group: 'billing', start: 'earliest' })
    void member.run(() => consumed.resolve())
    await consumed.promise
    await cluster.tm.admin.archive.createPoint()
    const { tm } = await restore(bucket, await idOf(cluster))
    expect((await cluster.tm.admin.groups.describe('billing')).members).toHaveLength(1)
    expect((await tm.admin.groups.describe('billing')).members).toEqual([])
  })

  it('restores a table as it was before compaction removed its values, and refuses a time before its first point', async () => {
    const cluster = await deploy(new Bucket().options(ON_REQUEST, { settings: { compactionCheckMs: 50 } }))
    const { tm } = cluster
    const { archive } = tm.admin
    // Otherwise the first point could be taken after the topic is created.
    await archive.createPoint()
    await cluster.createTopic('prices', { partitions: 1, configs: COMPACTED })
    await overwrite(tm, 'prices', 'oldest')
    const beforePoints = new Date()
    await overwrite(tm, 'prices', 'good')
    const { takenAt } = await archive.createPoint()
    const until = new Date(takenAt.getTime() + 1)
    await expect.poll(() => Date.now(), FAST).toBeGreaterThan(until.getTime())
    await overwrite(tm, 'prices', 'bad')
    await archive.createPoint()

    const restored = await archive.restoreTopic('prices', { as: 'before', until })
    expect(restored).toMatchObject({ asOf: takenAt, warnings: [expect.stringContaining('compaction has removed earlier values')] })
    const table = new Map((await contentOf(tm, 'before')).map(({ key, value }) => [key, value]))
    expect(table).toEqual(new Map([...numbers(10), 'roll'].map((key) => [key, 'good'])))
    await expect(archive.restoreTopic('prices', { as: 'oldest', until: beforePoints })).rejects.toThrow(
      /cannot restore the compacted topic prices as of .*: the restore points are from/,
    )
  })

  it('takes a point when the nodes stop', async () => {
    const bucket = new Bucket()
    const cluster = await deploy(bucket.options(ON_REQUEST, { settings: DEFAULT_SHUTDOWN }))
    const clusterId = await idOf(cluster)
    await cluster.createTopic('orders', { partitions: 3 })
    await produce(cluster.tm, 'orders', numbers(9))
    await Promise.all(cluster.nodes.map((node) => node.stop()))
    expect((await read((await restore(bucket, clusterId)).tm, 'orders')).sort()).toEqual(numbers(9))
  })

  it('serves many requests for a point at once, each with its earlier writes', async () => {
    const bucket = new Bucket()
    const cluster = await deploy(bucket.options(ON_REQUEST, { onDisk: true }))
    await cluster.createTopic('orders', { partitions: 3 })
    const points = await Promise.all(
      numbers(16).map((value) => produce(cluster.tm, 'orders', [value]).then(() => cluster.tm.admin.archive.createPoint())),
    )
    const [earliest = 0] = points.map(({ takenAt }) => takenAt.getTime()).sort((a, b) => a - b)
    const { tm } = await restore(bucket, await idOf(cluster), { until: earliest })
    expect(await read(tm, 'orders')).toEqual(
      expect.arrayContaining(numbers(16).filter((_, at) => points[at]?.takenAt.getTime() === earliest)),
    )
    if (!isSecured) return
    const reader = await cluster.connect({
      auth: { token: (await cluster.createUser('reader', [{ operation: 'read', topic: '*' }])).token },
    })
    await expect(reader.admin.archive.createPoint()).rejects.toMatchObject({ code: 'CLUSTER_AUTHORIZATION_FAILED' })
  })
})

it('retries the last point when all nodes stop at once, even on nodes without records to upload', async () => {
  const bucket = new Bucket()
  const cluster = await SECURED_CLUSTER.deploy(bucket.options(ON_REQUEST, { settings: { audit: 'off', ...DEFAULT_SHUTDOWN } }))
  const clusterId = await idOf(cluster)
  await cluster.tm.admin.archive.createPoint()
  await cluster.createTopic('orders', { partitions: 1 })
  // Each node's first request fails. An attempt sends `prepare` to all three nodes.
  const run = vi.spyOn(PointParticipant.prototype, 'run')
  onTestFinished(() => run.mockRestore())
  for (const _ of numbers(9)) run.mockRejectedValueOnce(new TidemarkError('UNAVAILABLE', 'a partition is loading'))
  await Promise.all(cluster.nodes.map((node) => node.stop()))
  expect(await (await restore(bucket, clusterId)).tm.admin.describeTopic('orders')).toMatchObject({ name: 'orders' })
})

it('completes a transaction that was decided, but had its marker in only one of its partitions', async () => {
  const bucket = new Bucket()
  const cluster = await SECURED_CLUSTER.deploy(bucket.options(ON_REQUEST, { failover: true }))
  await cluster.createTopic('debits', { partitions: 1 })
  await cluster.createTopic('credits', { partitions: 1, configs: { 'min.insync.replicas': '3' } })
  const transfer = await RawTransaction.begin(cluster)
  for (const topic of ['debits', 'credits']) await transfer.send(topic, ['transfer'])
  // The marker of credits needs all three replicas.
  const leader = await cluster.leaderOf('credits')
  await cluster.nodes.find((node) => node !== cluster.entry && node !== leader)?.stop()
  await finish(cluster, 'debits', transfer, 'commit')
  await cluster.tm.admin.archive.createPoint()
  expect(await read(cluster.tm, 'credits')).toEqual([])

  const { tm } = await restore(bucket, await idOf(cluster))
  expect([await read(tm, 'debits'), await read(tm, 'credits')]).toEqual([['transfer'], ['transfer']])
  await expect.poll(async () => (await tm.admin.offsets('credits'))[0]?.highWatermark, FAST).toBeGreaterThan(1n)
  expect(await read(tm, 'credits')).toEqual(['transfer'])
})

it('does not repeat a delayed record that was in its topic, but not yet marked as delivered', async () => {
  const bucket = new Bucket()
  const cluster = await OPEN_NODE.deploy(bucket.options(ON_REQUEST))
  await cluster.createTopic('reminders', { partitions: 1 })
  const end = vi.spyOn(ScheduleShard.prototype, 'end').mockImplementationOnce(() => new Promise(() => {}))
  onTestFinished(() => end.mockRestore())
  await cluster.tm.producer().send('reminders', { value: 'first', delay: '50ms' })
  await expect.poll(() => read(cluster.tm, 'reminders'), FAST).toEqual(['first'])
  await cluster.tm.producer().send('reminders', { value: 'second', delay: '50ms' })
  await cluster.tm.admin.archive.createPoint()
  const { tm } = await restore(bucket, await idOf(cluster))
  await expect.poll(() => read(tm, 'reminders'), FAST).toContain('second')
  expect(await read(tm, 'reminders')).toEqual(['first', 'second'])
})

it('keeps the objects of the newest point while no later one succeeds, and with archive.kept=0 removes them afterwards', async () => {
  const bucket = new Bucket()
  const cluster = await OPEN_NODE.deploy(bucket.options({ keptMs: 0 }, { settings: { compactionCheckMs: 50 } }))
  const { tm } = cluster
  await cluster.createTopic('prices', { partitions: 1, configs: COMPACTED })
  await cluster.createTopic('dropped', { partitions: 1 })
  await produce(tm, 'dropped', ['kept'])
  await overwrite(tm, 'prices', 'secret')
  await untilArchived(cluster)
  const refusal = new TidemarkError('ARCHIVE_UNAVAILABLE', 'the test refuses points')
  bucket.before = (operation, key) => (operation === 'put' && isPointKey(key) ? Promise.reject(refusal) : undefined)
  const { topicId } = await tm.admin.describeTopic('prices')
  await tm.admin.deleteTopic('dropped')
  await overwrite(tm, 'prices', 'erased')
  await untilArchived(cluster, ['prices'])
  const sweeps = (): number => bucket.requests.filter(({ operation, key }) => operation === 'list' && key.endsWith(`${topicId}/0/`)).length
  await expect.poll(sweeps, FAST).toBeGreaterThan(sweeps() + 3)
  expect((await tm.admin.archive.status()).point).toMatchObject({ pending: true, error: { message: refusal.message } })
  const clusterId = await idOf(cluster)
  const restored = await restore(bucket, clusterId)
  expect([new Set(await read(restored.tm, 'prices')), await read(restored.tm, 'dropped')]).toEqual([new Set(['secret']), ['kept']])

  bucket.resume()
  const stored = async (): Promise<string> => {
    const keys = (await bucket.keys('.log')).filter((key) => key.startsWith(clusterId))
    return (await Promise.all(keys.map((key) => bucket.store.get(key, undefined, new AbortController().signal)))).join()
  }
  await expect.poll(stored, FAST).toSatisfy((text: string) => text.includes('erased') && !/secret|kept/.test(text))
})

it('writes nothing while the cluster is idle, and replaces a point that the store has lost', async () => {
  const bucket = new Bucket()
  const cluster = await OPEN_NODE.deploy(bucket.options({ keptMs: 0 }))
  const { archive } = cluster.tm.admin
  await cluster.createTopic('orders', { partitions: 2 })
  await produce(cluster.tm, 'orders', [{ value: 'a', partition: 0 }])
  const putsDuring = async (ms: number): Promise<unknown[]> => {
    await untilArchived(cluster)
    const [from, untilMs] = [bucket.requests.length, Date.now() + ms]
    await expect.poll(async () => (await archive.status()).point?.currentAt.getTime(), FAST).toBeGreaterThan(untilMs)
    return bucket.requests.slice(from).filter(({ operation }) => operation === 'put')
  }
  await expect.poll(() => putsDuring(500), FAST).toEqual([])
  const metrics = await (await cluster.fetch('/metrics')).text()
  expect(metrics).toMatch(/^tidemark_archive_point_age_seconds \d/m)

  for (const key of await bucket.keys('/points/')) await bucket.change(key, () => undefined)
  await expect.poll(() => bucket.keys('/0/points/'), FAST).toHaveLength(1)
  await untilArchived(cluster)
  expect(await read((await restore(bucket, await idOf(cluster))).tm, 'orders')).toEqual(['a'])
})

it('takes no point while a partition is offline, says why, and keeps uploading the others', async () => {
  const cluster = await SECURED_CLUSTER.deploy(new Bucket().options({}, { failover: true }))
  const { archive } = cluster.tm.admin
  await cluster.createTopic('orders', { partitions: 1 })
  await cluster.admin.admin.createTopic('single', { partitions: 3, replicas: 1 })
  const node = cluster.nodes[2] as Deployment['entry']
  await node.stop()
  await produce(cluster.tm, 'orders', ['a'])
  await untilArchived(cluster, ['orders'])
  const error = { message: expect.stringMatching(/^\d of the archived partitions have no leader/) }
  await expect.poll(async () => (await archive.status()).point, FAST).toMatchObject({ pending: true, error })
  await cluster.start(node)
  const { takenAt } = await archive.createPoint()
  expect((await archive.status()).point?.takenAt?.getTime()).toBeGreaterThanOrEqual(takenAt.getTime())
})

it('takes a requested point although the node that takes it stops', async () => {
  const bucket = new Bucket()
  const cluster = await SECURED_CLUSTER.deploy(bucket.options(ON_REQUEST, { failover: true, settings: { shutdownTimeoutMs: 4000 } }))
  await cluster.createTopic('orders', { partitions: 3 })
  await produce(cluster.tm, 'orders', numbers(9))
  const clusterId = await idOf(cluster)
  const reached = Promise.withResolvers<void>()
  bucket.before = (operation, key) => {
    if (operation !== 'put' || !isPointKey(key)) return undefined
    bucket.resume()
    reached.resolve()
    return new Promise(() => {})
  }
  const point = cluster.tm.admin.archive.createPoint()
  await reached.promise
  await cluster.entry.stop()
  const { tm } = await restore(bucket, clusterId, { until: (await point).takenAt })
  expect((await read(tm, 'orders')).sort()).toEqual(numbers(9))
})

it('continues an interrupted restore with the same point, and refuses another', async () => {
  const bucket = new Bucket()
  const cluster = await OPEN_NODE.deploy(bucket.options(ON_REQUEST))
  await cluster.createTopic('orders', { partitions: 1 })
  await produce(cluster.tm, 'orders', ['a', 'b'])
  await commitAt(cluster.tm, 'billing', 'orders', 1)
  const { takenAt } = await cluster.tm.admin.archive.createPoint()
  const { admin } = (await OPEN_NODE.deploy(bucket.options(ON_REQUEST))).tm
  const interrupt = (): never => {
    throw new Error('interrupted')
  }
  await expect(admin.archive.restoreCluster({ onProgress: interrupt })).rejects.toThrow('interrupted')
  await commitAt(cluster.tm, 'billing', 'orders', 2)
  await cluster.tm.admin.archive.createPoint()
  await expect(admin.archive.restoreCluster({ latest: true })).rejects.toThrow(`began with the restore point of ${takenAt.toISOString()}`)
  expect(await admin.archive.restoreCluster()).toMatchObject({ asOf: takenAt })
  expect(await admin.groups.offsets('billing')).toMatchObject([{ offset: 1n }])
})

it('stops within its limit while the store hangs, and reports the records that are not uploaded', async () => {
  const bucket = new Bucket()
  const cluster = await OPEN_NODE.deploy(bucket.options(ON_REQUEST, { settings: { shutdownTimeoutMs: 1000 } }))
  const log = recordLog(cluster.entry)
  await cluster.restart()
  await cluster.createTopic('orders', { partitions: 1 })
  await cluster.tm.admin.archive.createPoint()
  bucket.hold('put')
  await produce(cluster.tm, 'orders', ['a'])
  log.length = 0
  await cluster.entry.stop()
  expect(log.map(({ event }) => event)).toEqual(expect.arrayContaining(['archive.no-final-point', 'archive.not-uploaded']))
})

it('warns about an old point, with the reason', () => {
  const point = {
    number: 1,
    timeMs: 1000,
    currentMs: 1000,
    ageMs: HOUR_MS,
    behind: true,
    error: toErrorDetail(new TidemarkError('UNAVAILABLE', 'why')),
  }
  expect(pointWarnings({ ...point, behind: false })).toEqual([])
  expect(pointWarnings(point)).toEqual([
    { code: 'RESTORE_POINT_OLD', message: expect.stringContaining('the newest restore point is from 1970-01-01T00:00:01.000Z: why') },
  ])
})

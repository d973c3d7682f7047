/** Deleting a topic or its records by mistake, and undoing that. */
import { DatabaseSync } from 'node:sqlite'
import { setTimeout as delay } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { sqliteOffsets, type Tidemark } from '../../../client/index.ts'
import { captureWarnings } from '../../support/warnings.ts'
import { AS_ADMIN } from '../auth/auth-support.ts'
import { numbers } from '../cluster-support.ts'
import { type Deployment, type DeployOptions, OPEN_NODE, SECURED_CLUSTER, TOPOLOGIES } from '../topologies.ts'
import { COMMITTED, commitAt, mixedTopic, read } from '../transactions/reader-support.ts'
import { ALLOW_RECEIVERS, Receiver } from '../webhooks/push-support.ts'
import { Bucket, contentOf, produce } from './archive-support.ts'

const FAST = { interval: 20 }
const HOUR_MS = 3_600_000

/** A cluster with the topic `orders` that uploads only on request. */
async function setUp(deploy: typeof OPEN_NODE.deploy, options: DeployOptions = {}, partitions = 1) {
  const bucket = new Bucket()
  const cluster = await deploy(bucket.options({ everyMs: HOUR_MS }, { settings: ALLOW_RECEIVERS, ...options }))
  await cluster.createTopic('orders', { partitions })
  await cluster.tm.admin.archive.createPoint()
  return { bucket, cluster, tm: cluster.tm, admin: cluster.tm.admin, warnings: captureWarnings() }
}

/** Acknowledges the next `count` jobs, each with its value as the result. */
async function takeJobs(tm: Tidemark, count: number): Promise<string[]> {
  const values: string[] = []
  for await (const job of tm.queue('orders', { group: 'workers', results: 'string' }).receive()) {
    await job.ack(String(job.value))
    if (values.push(String(job.value)) === count) break
  }
  return values
}

async function metricOf({ nodes, isSecured }: Deployment, series: string): Promise<number> {
  const urls = nodes.map(({ address }) => `${isSecured ? 'https' : 'http'}://${address}/metrics`)
  const pages = await Promise.all(urls.map(async (url) => (await fetch(url, { headers: isSecured ? AS_ADMIN : {} })).text()))
  const lines = pages.flatMap((page) => page.split('\n')).filter((line) => line.startsWith(`${series} `))
  expect(lines).not.toEqual([])
  return lines.reduce((sum, line) => sum + Number(line.slice(series.length)), 0)
}

async function untilUploading(bucket: Bucket): Promise<void> {
  bucket.requests.length = 0
  await expect.poll(() => bucket.requests.some(({ operation, key }) => operation === 'put' && key.endsWith('.log')), FAST).toBe(true)
}

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  it('has every acknowledged record of a producer that writes during the deletion, and the last settings', async () => {
    const { cluster, tm, admin, warnings } = await setUp(deploy, { onDisk: true }, 3)
    await produce(tm, 'orders', [{ value: 'first', partition: 0 }])
    await admin.archive.createPoint()
    await admin.growTopic('orders', 5)
    await admin.alterConfigs('orders', { set: { 'retention.ms': '30d' } })
    const { topicId, configs } = await admin.describeTopic('orders')
    const acknowledged = ['first']
    const writing = [1, 2].map(async (partition) => {
      const producer = (await cluster.connect()).producer()
      for (let number = 0; ; number++) {
        await producer.send('orders', { value: `${partition}-${number}`, partition })
        acknowledged.push(`${partition}-${number}`)
      }
    })
    const ended = Promise.allSettled(writing)
    await expect.poll(() => acknowledged.length, FAST).toBeGreaterThan(20)
    await admin.deleteTopic('orders')
    await ended
    const attempts = await Promise.allSettled(numbers(8).map(() => admin.archive.restoreTopic('orders')))
    const outcomes = attempts.map((one) => (one.status === 'fulfilled' ? one.value.warnings.join() : String(one.reason.code))).sort()
    expect(outcomes).toEqual(['', ...Array(7).fill('TOPIC_ALREADY_EXISTS')])
    expect((await read(tm, 'orders')).sort()).toEqual(acknowledged.sort())
    expect(await admin.describeTopic('orders')).toMatchObject({ topicId, configs, partitions: { length: 5 } })
    expect(await tm.producer().send('orders', { value: 'new', partition: 0 })).toMatchObject({ offset: 1n })
    expect(warnings.join()).not.toContain('NOT_ARCHIVED')
  })

  it('continues groups, offset stores, queues, results, routes, webhooks and delayed records, also after a restart', async () => {
    const { cluster, tm, admin } = await setUp(deploy)
    const { topicId } = await admin.describeTopic('orders')
    const receiver = await Receiver.start()
    await cluster.createTopic('copies', { partitions: 1 })
    await admin.push.create('hook', { topic: 'orders', url: receiver.url, start: 'earliest', concurrency: 1 })
    await admin.routes.create('copy', { from: 'orders', to: 'copies', start: 'earliest' })
    const [offsets, applied] = [sqliteOffsets(new DatabaseSync(':memory:')), [] as string[]]
    await using ledger = tm.consumer('orders', { group: 'ledger', start: 'earliest', delivery: 'effectively-once', offsets })
    void ledger.run((message) => void offsets.transaction(message, () => applied.push(String(message.value))))
    const outputs = async () => [receiver.bodies, await read(tm, 'copies'), applied]
    await produce(tm, 'orders', numbers(4))
    await commitAt(tm, 'billing', 'orders', 3)
    expect(await takeJobs(tm, 4)).toEqual(numbers(4))
    await expect.poll(outputs, FAST).toEqual(Array(3).fill(numbers(4)))
    await expect.poll(() => admin.queues.describe({ group: 'hook' }), FAST).toMatchObject([{ startOffset: 4n }])
    await tm.producer().send('orders', { value: '4', delay: '10m' })

    await admin.deleteTopic('orders')
    await cluster.restart(() => {
      for (const node of cluster.nodes) node.aheadMs = HOUR_MS / 4
    })
    expect([await admin.groups.offsets('billing'), await admin.queues.describe()]).toEqual([[], []])
    await expect.poll(() => metricOf(cluster, 'tidemark_delayed_records_due'), FAST).toBe(1)
    expect(await metricOf(cluster, 'tidemark_delayed_overdue_seconds')).toBe(0)
    for (const limit of ['queues.max', 'limits.group_offsets'])
      await expect.poll(() => metricOf(cluster, `tidemark_limit_used{limit="${limit}"}`), FAST).toBe(0)

    expect((await admin.archive.restoreTopic('orders')).warnings).toEqual([])
    await expect.poll(outputs, FAST).toEqual(Array(3).fill(numbers(5)))
    expect(await takeJobs(tm, 1)).toEqual(['4'])
    await expect.poll(() => admin.queues.describe({ group: 'hook' }), FAST).toMatchObject([{ startOffset: 5n }])
    await admin.deleteTopic('orders')
    await admin.archive.restoreTopic('orders')
    await produce(tm, 'orders', ['5'])
    await expect.poll(outputs, FAST).toEqual(Array(3).fill(numbers(6)))
    expect(await takeJobs(tm, 1)).toEqual(['5'])
    expect(receiver.received.map(({ headers }) => headers['webhook-id'])).toEqual(numbers(6).map((offset) => `${topicId}-0-${offset}`))
    expect(await tm.queue('orders', { group: 'workers', results: 'string' }).result({ partition: 0, offset: 2 })).toBe('2')
    expect(await admin.groups.offsets('billing')).toMatchObject([{ offset: 3n }])
  })

  it('aborts an open transaction, and keeps the records behind it', async () => {
    const { cluster, tm, admin } = await setUp(deploy)
    const open = await mixedTopic(cluster, 'mixed')
    await admin.deleteTopic('mixed')
    expect((await admin.archive.restoreTopic('mixed')).warnings).toEqual([])
    await expect(open.commit()).rejects.toThrow(/abort/)
    expect(await read(tm, 'mixed')).toEqual([...COMMITTED, 'plain-3'])
  })

  it.each(['delete', 'compact'])('an earlier time keeps the positions and the later records (cleanup.policy=%s)', async (policy) => {
    const { tm, admin } = await setUp(deploy)
    await admin.alterConfigs('orders', { set: { 'cleanup.policy': policy } })
    const first = Date.now() - 1000
    await produce(
      tm,
      'orders',
      numbers(6).map((value, at) => ({ key: value, value, timestamp: first + at })),
    )
    await takeJobs(tm, 6)
    await admin.deleteTopic('orders')
    const { warnings } = await admin.archive.restoreTopic('orders', { until: first + 4 })
    expect((await tm.producer().send('orders', { key: 'new', value: 'new' })).offset).toBeGreaterThan(5n)
    expect([await read(tm, 'orders'), await takeJobs(tm, 1)]).toEqual([[...numbers(4), 'new'], ['new']])
    await admin.archive.restoreTopic('orders', { as: 'later', topicId: /--topic-id=(\S+)/.exec(warnings.join())?.[1] as string })
    expect(await read(tm, 'later')).toEqual(['4', '5'])
  })

  it('deleted records stay deleted and restorable through an undeletion, and through one that is refused', async () => {
    const { tm, admin } = await setUp(deploy)
    await produce(tm, 'orders', numbers(6))
    await admin.deleteRecords('orders', 0, 4n)
    await admin.deleteTopic('orders')
    await expect(admin.archive.restoreTopic('orders', { until: Date.now() - HOUR_MS })).rejects.toMatchObject({ code: 'NOT_IN_ARCHIVE' })
    await admin.archive.restoreTopic('orders')
    expect(await read(tm, 'orders')).toEqual(['4', '5'])
    await admin.archive.restoreTopic('orders', { as: 'whole', includeDeleted: true })
    expect(await read(tm, 'whole')).toEqual(numbers(6))
  })

  it.each([
    ['retention.ms', '1d'],
    ['retention.bytes', 'unlimited'],
  ])('the %s that has deleted records does not apply to their restore', async (key, value) => {
    const { tm, admin } = await setUp(deploy)
    await produce(tm, 'orders', numbers(6))
    await admin.deleteRecords('orders', 0, 6n)
    await admin.alterConfigs('orders', { set: { [key]: '1' } })
    const { warnings } = await admin.archive.restoreTopic('orders', { as: 'whole', includeDeleted: true })
    expect(warnings).toContainEqual(expect.stringContaining(`whole has ${key}=${value}`))
    expect([(await admin.describeTopic('whole')).configs[key], await read(tm, 'whole')]).toEqual([value, numbers(6)])
    const explicit = await admin.archive.restoreTopic('orders', { as: 'limited', includeDeleted: true, config: { [key]: '1' } })
    expect(explicit.warnings.join()).not.toContain(key)
  })

  it('deletes with a warning while the store hangs, and the undeletion does not reuse the lost offsets', async () => {
    const { bucket, tm, admin, warnings } = await setUp(deploy)
    await produce(tm, 'orders', ['archived'])
    await admin.archive.createPoint()
    await produce(tm, 'orders', ['lost'])
    await takeJobs(tm, 2)
    bucket.hold('put')
    await admin.deleteTopic('orders')
    expect(warnings).toContainEqual(expect.stringMatching(/^TIDEMARK_NOT_ARCHIVED topic orders: .* not finished within 8 s/))
    bucket.resume()
    expect((await admin.archive.restoreTopic('orders')).warnings).toEqual(['the archive may lack the last records of orders'])
    expect((await tm.producer().send('orders', { value: 'new' })).offset).toBeGreaterThan(1n)
    expect([await read(tm, 'orders'), await takeJobs(tm, 1)]).toEqual([['archived', 'new'], ['new']])
  })
})

it('reports the records that were deleted while the store was down', async () => {
  const { bucket, tm, admin } = await setUp(OPEN_NODE.deploy)
  await produce(tm, 'orders', ['archived'])
  await admin.archive.createPoint()
  const resume = bucket.stop()
  await produce(tm, 'orders', ['lost', 'lost'])
  await admin.deleteRecords('orders', 0, 3n)
  resume()
  await produce(tm, 'orders', ['later'])
  await admin.deleteTopic('orders')
  const { warnings } = await admin.archive.restoreTopic('orders', { includeDeleted: true })
  expect(warnings).toEqual(['2 offsets of orders-0 were deleted before they could be archived'])
  expect(await read(tm, 'orders')).toEqual(['archived', 'later'])
})

it('restores a table that was undeleted before as of a time without a restore point, and names the route that is ahead of it', async () => {
  const { cluster, tm, admin } = await setUp(OPEN_NODE.deploy)
  const until = Date.now()
  await cluster.createTopic('flags', { partitions: 1, configs: { 'cleanup.policy': 'compact' } })
  await admin.routes.create('copy', { from: 'orders', to: 'flags' })
  await produce(tm, 'flags', [{ key: 'a', value: 'good', timestamp: until - 1 }])
  await admin.deleteTopic('flags')
  expect((await admin.archive.restoreTopic('flags')).warnings).toEqual([])
  await produce(tm, 'flags', [{ key: 'a', value: 'bad', timestamp: until }])
  await admin.deleteTopic('flags')
  expect((await admin.archive.restoreTopic('flags', { until })).warnings.join()).toContain('route copy does not copy')
  expect(await read(tm, 'flags')).toEqual(['good'])
})

it('names an earlier topic with the same name, which still has its positions', async () => {
  const { cluster, tm, admin } = await setUp(OPEN_NODE.deploy)
  const { topicId } = await admin.describeTopic('orders')
  await produce(tm, 'orders', ['original'])
  await commitAt(tm, 'billing', 'orders', 1)
  await admin.deleteTopic('orders')
  await cluster.createTopic('orders', { partitions: 1 })
  await produce(tm, 'orders', ['accidental'])
  await admin.deleteTopic('orders')
  expect((await admin.archive.restoreTopic('orders')).warnings).toEqual([expect.stringContaining(topicId)])
  await admin.deleteTopic('orders')
  await admin.archive.restoreTopic('orders', { topicId })
  expect([await read(tm, 'orders'), await admin.groups.offsets('billing')]).toMatchObject([['original'], [{ offset: 1n }]])
})

it('waits beyond its time limit for uploads that still advance', async () => {
  const { bucket, tm, admin, warnings } = await setUp(OPEN_NODE.deploy, {}, 10)
  await produce(
    tm,
    'orders',
    numbers(10).map((value, partition) => ({ value, partition })),
  )
  // The store accepts one object per second.
  let turn: Promise<unknown> = Promise.resolve()
  bucket.before = (operation, key) => operation === 'put' && key.endsWith('.log') && (turn = turn.then(() => delay(1000)))
  await admin.deleteTopic('orders')
  await admin.archive.restoreTopic('orders')
  expect([(await read(tm, 'orders')).sort(), warnings]).toEqual([numbers(10), []])
})

it('discards the positions after archive.kept, and then restores the topic with its webhooks and routes paused', async () => {
  const { cluster, tm, admin } = await setUp(OPEN_NODE.deploy)
  await cluster.createTopic('copies', { partitions: 1 })
  await admin.push.create('hook', { topic: 'orders', url: (await Receiver.start()).url })
  await admin.routes.create('copy', { from: 'orders', to: 'copies' })
  await produce(tm, 'orders', numbers(3))
  await Promise.all([takeJobs(tm, 3), commitAt(tm, 'billing', 'orders', 3)])
  await admin.deleteTopic('orders')
  const deletedKeys = async (topic: string) => (await contentOf(tm, topic)).flatMap(({ key, value }) => (value === undefined ? key : []))
  expect(await deletedKeys('__consumer_offsets')).not.toContainEqual(expect.stringContaining('billing'))
  await cluster.restart(() => (cluster.entry.aheadMs = 2 * HOUR_MS))
  const { warnings } = await admin.archive.restoreTopic('orders')
  expect(warnings.join()).toMatch(/has a new topic id.* paused.*: hook, copy$/)
  expect([await admin.push.describe('hook'), await admin.routes.describe('copy')]).toMatchObject([{ paused: true }, { state: 'paused' }])
  await expect.poll(() => deletedKeys('__consumer_offsets'), FAST).toContainEqual(expect.stringContaining('billing'))
  const liveQueueKeys = async () =>
    [...new Map((await contentOf(tm, '__queue_state')).map(({ key, value }) => [key, value]))].filter(
      ([key, value]) => value !== undefined && key?.includes('workers'),
    )
  await expect.poll(liveQueueKeys, FAST).toEqual([])
})

it('completes the upload on the next leader, and the old leader rejoins the undeleted topic with its old log', async () => {
  const { bucket, cluster, tm, admin } = await setUp(SECURED_CLUSTER.deploy, { failover: true })
  await produce(tm, 'orders', numbers(5))
  const leader = await cluster.leaderOf('orders')
  // Only the first leader's upload hangs.
  bucket.hold('put')
  const deleting = admin.deleteTopic('orders')
  await untilUploading(bucket)
  bucket.resume()
  await leader.stop()
  await deleting
  expect((await admin.archive.restoreTopic('orders')).warnings).toEqual([])
  await produce(tm, 'orders', ['5'])
  await cluster.start(leader)
  await admin.cluster.reassign('orders', 0, [leader.nodeId, cluster.entry.nodeId])
  const elected = () => admin.cluster.electLeaders([{ topic: 'orders' }]).then(async () => (await cluster.leaderOf('orders')).nodeId)
  await expect.poll(elected, FAST).toBe(leader.nodeId)
  expect(await read(tm, 'orders')).toEqual(numbers(6))
})

it('keeps the topic if the permission is revoked during the upload, and accepts records again', async () => {
  const { bucket, cluster, tm, admin } = await setUp(SECURED_CLUSTER.deploy)
  await produce(tm, 'orders', ['0'])
  const release = bucket.hold('put')
  const deleting = admin.deleteTopic('orders').catch((error: unknown) => error)
  await untilUploading(bucket)
  await cluster.admin.admin.rules.add([{ user: 'app', operation: 'delete', topic: 'orders', denied: true }])
  await cluster.untilInSync()
  release()
  expect(await deleting).toMatchObject({ code: 'TOPIC_AUTHORIZATION_FAILED' })
  await produce(tm, 'orders', ['1'])
  expect(await read(tm, 'orders')).toEqual(numbers(2))
})

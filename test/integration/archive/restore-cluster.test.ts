/** Restoring a lost cluster into an empty one. */
import { describe, expect, it } from 'vitest'
import type { Tidemark } from '../../../client/index.ts'
import { numbers } from '../cluster-support.ts'
import { type Deployment, OPEN_NODE, TOPOLOGIES } from '../topologies.ts'
import { commitAt, read } from '../transactions/reader-support.ts'
import { ALLOW_RECEIVERS, Receiver } from '../webhooks/push-support.ts'
import { Bucket, contentOf, produce, TIERED, untilArchived } from './archive-support.ts'

async function lose(cluster: Deployment): Promise<void> {
  await Promise.all([cluster.tm.close(), cluster.admin.close()])
  await Promise.all(cluster.nodes.map((node) => node.discard()))
}

/** Processes the next `count` jobs of the queue `workers`, and waits until they are acknowledged. */
async function work(tm: Tidemark, topic: string, count: number): Promise<string[]> {
  const [done, stop] = [[] as string[], new AbortController()]
  const handle = ({ value }: { value: unknown }): void => {
    if (done.push(String(value)) === count) stop.abort()
  }
  await tm.queue(topic, { group: 'workers' }).work(handle, { signal: stop.signal })
  return done.sort()
}

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  it('restores topics, groups, queues, users and delayed records; webhooks, routes and schedules are paused', async () => {
    const bucket = new Bucket()
    const options = bucket.options({}, { settings: ALLOW_RECEIVERS })
    const [lost, receiver] = await Promise.all([deploy(options), Receiver.start()])
    const { admin } = lost.tm
    await admin.alterClusterConfigs({ set: { 'retention.ms': '30d' } })
    await lost.createTopic('orders', { partitions: 1, configs: TIERED })
    await lost.createTopic('flags', { partitions: 2, configs: { 'cleanup.policy': 'compact' } })
    for (const name of ['copies', 'empty', 'dropped']) await lost.createTopic(name, { partitions: 1 })
    await Promise.all(['orders', 'dropped'].map((name) => produce(lost.tm, name, numbers(6))))
    await produce(
      lost.tm,
      'flags',
      numbers(6).map((value) => ({ key: value, value })),
    )
    await work(lost.tm, 'orders', 6)
    await commitAt(lost.tm, 'billing', 'orders', 4)
    await admin.push.create('hook', { topic: 'orders', url: receiver.url, start: 'earliest' })
    await admin.routes.create('copy', { from: 'orders', to: 'copies', start: 'earliest' })
    await admin.schedules.create('yearly', { cron: '@yearly', to: 'empty', value: 'x' })
    await lost.tm.producer().send('empty', { value: 'later', delay: '1h' })
    const user = isSecured ? await lost.createUser('reader', [{ operation: 'read', topic: 'flags' }]) : undefined
    await expect.poll(() => read(lost.tm, 'copies')).toHaveLength(6)
    await expect.poll(() => admin.queues.describe({ topic: 'orders', group: 'hook' })).toMatchObject([{ completed: 6 }])
    await untilArchived(lost)
    await admin.deleteTopic('dropped')
    await untilArchived(lost)
    const contents = await Promise.all(['orders', 'flags', 'copies'].map((name) => contentOf(lost.tm, name)))
    await lose(lost)

    const cluster = await deploy(options)
    const { tm } = cluster
    // A client that has connected too early makes the new cluster create its own internal topic.
    await tm.admin.groups.describe('billing').catch(() => {})
    await tm.admin.archive.restoreCluster()
    expect((await tm.admin.listTopics()).flatMap(({ name, internal }) => (internal ? [] : [name]))).toEqual([
      'copies',
      'empty',
      'flags',
      'orders',
    ])
    expect(await Promise.all(['orders', 'flags', 'copies'].map((name) => contentOf(tm, name)))).toEqual(contents)
    expect(await tm.admin.describeConfigs('empty')).toContainEqual(expect.objectContaining({ key: 'retention.ms', value: '30d' }))
    expect(await tm.admin.groups.offsets('billing')).toMatchObject([{ topic: 'orders', offset: 4n }])
    expect(await tm.admin.schedules.list()).toMatchObject([{ name: 'yearly', paused: true }])
    expect(await tm.admin.push.list()).toMatchObject([{ name: 'hook', paused: true }])
    expect(await tm.admin.routes.describe('copy')).toMatchObject({ state: 'paused' })
    expect(await tm.admin.delayed.count('empty')).toMatchObject({ waiting: 1 })
    if (user !== undefined) {
      const reader = await cluster.connect({ auth: { token: user.token } })
      expect(await read(reader, 'flags')).toHaveLength(6)
      await expect(read(reader, 'orders')).rejects.toMatchObject({ code: 'TOPIC_AUTHORIZATION_FAILED' })
    }

    await produce(tm, 'orders', ['6'])
    expect(await work(tm, 'orders', 1)).toEqual(['6'])
    await Promise.all([tm.admin.push.resume('hook'), tm.admin.routes.resume('copy')])
    await expect.poll(() => read(tm, 'copies')).toEqual(numbers(7))
    await expect.poll(() => receiver.bodies.length).toBe(7)
    // Repeating the restore changes nothing.
    expect(await tm.admin.archive.restoreCluster()).toMatchObject({ topics: [] })
    expect(await tm.admin.push.list()).toMatchObject([{ paused: false }])
    await untilArchived(cluster)
    expect(await tm.admin.archive.verify()).toMatchObject({ problems: [] })
  })
})

it('groups and queues that are ahead of the restored log skip no new record', async () => {
  const bucket = new Bucket()
  const lost = await OPEN_NODE.deploy(bucket.options())
  await lost.createTopic('orders', { partitions: 1 })
  await produce(lost.tm, 'orders', numbers(3))
  await untilArchived(lost)
  const { topicId } = await lost.tm.admin.describeTopic('orders')
  bucket.before = (_, key) => (key.includes(topicId) ? new Promise(() => {}) : undefined)
  // The queue also knows a later leader epoch than the archive of the topic.
  await lost.restart()
  await produce(lost.tm, 'orders', ['3', '4', '5'])
  await work(lost.tm, 'orders', 6)
  await commitAt(lost.tm, 'billing', 'orders', 6)
  await untilArchived(lost, ['__consumer_offsets', '__queue_state'])
  await lose(lost)

  bucket.before = () => {}
  const { tm } = await OPEN_NODE.deploy(bucket.options())
  await tm.admin.archive.restoreCluster({ latest: true })
  const values = ['a', 'b', 'c', 'd']
  await produce(tm, 'orders', values)
  expect(await tm.admin.groups.offsets('billing')).toMatchObject([{ offset: 3n }])
  expect(await work(tm, 'orders', 4)).toEqual(values)
})

it('names a damaged partition, and finishes the restore with a warning once its folder is gone', async () => {
  const bucket = new Bucket()
  const lost = await OPEN_NODE.deploy(bucket.options())
  await lost.createTopic('orders', { partitions: 1 })
  await produce(lost.tm, 'orders', numbers(3))
  await commitAt(lost.tm, 'billing', 'orders', 2)
  await untilArchived(lost)
  const { topicId } = await lost.tm.admin.describeTopic('__consumer_offsets')
  await lose(lost)
  const keys = await bucket.keys(topicId)
  for (const key of keys.filter((one) => one.endsWith('.log'))) await bucket.change(key, (content) => content.fill(7, 30, 40))

  const { tm } = await OPEN_NODE.deploy(bucket.options())
  await expect(tm.admin.archive.restoreCluster()).rejects.toThrow(
    /^cannot restore __consumer_offsets-\d+: .*wrong checksum.*the restore is incomplete: .* move file:.* away/,
  )
  for (const key of keys) await bucket.change(key, () => undefined)
  expect((await tm.admin.archive.restoreCluster()).warnings).toEqual([expect.stringMatching(/^__consumer_offsets-\d+ is restored empty/)])
  expect(await contentOf(tm, 'orders')).toHaveLength(3)
})

it('restores topics that are newer than the metadata snapshot, in several steps, and again from the restored cluster', async () => {
  const bucket = new Bucket()
  const lost = await OPEN_NODE.deploy(bucket.options())
  await lost.createTopic('wide', { partitions: 260 })
  await untilArchived(lost)
  bucket.before = (_, key) => (/\.snapshot$|^[^/]+\/points\/./.test(key) ? new Promise(() => {}) : undefined)
  await lost.tm.admin.growTopic('wide', 261)
  await lost.createTopic('late', { partitions: 2, configs: { 'retention.ms': '30d' } })
  await produce(lost.tm, 'late', [{ value: 'late', partition: 0 }])
  await produce(lost.tm, 'wide', [{ value: 'wide', partition: 260 }])
  const ends = async () =>
    (await lost.tm.admin.archive.status()).topics.flatMap(({ partitions }) => partitions.filter((one) => one.endOffset > 0n))
  await expect.poll(ends).toHaveLength(2)
  await lose(lost)

  // The second cluster is lost before it has copied any object.
  bucket.hold('copy')
  const second = await OPEN_NODE.deploy(bucket.options())
  await second.tm.admin.archive.restoreCluster({ latest: true })
  await expect.poll(async () => (await second.tm.admin.archive.status()).metadata?.pending).toBe(false)
  const { clusterId } = await second.tm.admin.describeCluster()
  await lose(second)

  const { tm } = await OPEN_NODE.deploy(bucket.options())
  await expect(tm.admin.archive.restoreCluster()).rejects.toThrow(
    new RegExp(`has several clusters; select one by its id \\(--cluster\\): .*${clusterId}`),
  )
  await tm.admin.archive.restoreCluster({ cluster: clusterId, latest: true })
  expect([await read(tm, 'late'), await read(tm, 'wide')]).toEqual([['late'], ['wide']])
  expect(await tm.admin.describeTopic('late')).toMatchObject({ partitions: [{}, {}], configs: { 'retention.ms': '30d' } })
})

it('refuses a cluster that has topics of its own, and its own archive', async () => {
  const bucket = new Bucket()
  const [source, target] = await Promise.all([OPEN_NODE.deploy(bucket.options()), OPEN_NODE.deploy(bucket.options())])
  await target.createTopic('own')
  await Promise.all([untilArchived(source), untilArchived(target)])
  const { archive } = target.tm.admin
  await expect(archive.restoreCluster()).rejects.toThrow('must be empty, but has topics of its own, such as own')
  await expect(archive.restoreCluster({ cluster: (await archive.status()).clusterId })).rejects.toThrow('it is this cluster')
})

it('a restored route between tables finds its keys, and still warns about a source that had grown', async () => {
  const options = new Bucket().options()
  const lost = await OPEN_NODE.deploy(options)
  for (const name of ['flags', 'copies']) await lost.createTopic(name, { partitions: 1, configs: { 'cleanup.policy': 'compact' } })
  await lost.tm.admin.growTopic('flags', 2, { force: true })
  await lost.tm.admin.routes.create('copy', { from: 'flags', to: 'copies', filter: 'value=on' })
  await produce(lost.tm, 'flags', [{ key: 'banner', value: 'on' }])
  await expect.poll(() => read(lost.tm, 'copies')).toHaveLength(1)
  await untilArchived(lost)
  await lose(lost)

  const { tm } = await OPEN_NODE.deploy(options)
  await tm.admin.archive.restoreCluster()
  await tm.admin.routes.resume('copy')
  const copies = await tm.table('copies')
  expect(copies.size).toBe(1)
  await produce(tm, 'flags', [{ key: 'banner', value: 'off' }])
  await expect.poll(() => copies.size).toBe(0)
  const warnings = [expect.stringContaining('partitions were added to the compacted topic flags')]
  expect(await tm.admin.routes.describe('copy')).toMatchObject({ lost: 0, warnings })
})

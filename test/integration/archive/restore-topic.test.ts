/** Restoring one topic. */
import { beforeAll, describe, expect, it } from 'vitest'
import type { Tidemark } from '../../../client/index.ts'
import { numbers } from '../cluster-support.ts'
import { type Deployment, OPEN_NODE, TOPOLOGIES } from '../topologies.ts'
import { COMMITTED, finish, mixedTopic, read } from '../transactions/reader-support.ts'
import { RawTransaction } from '../transactions/support.ts'
import { ARCHIVE_URL, Bucket, contentOf, earliestOf, padded, produce, TIERED, untilArchived, untilTiered } from './archive-support.ts'

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const bucket = new Bucket()
  let cluster: Deployment
  let tm: Tidemark
  beforeAll(async () => {
    cluster = await deploy(bucket.options({}, { shared: true }))
    tm = cluster.tm
    return () => cluster.close()
  })

  async function archived(name: string, records: Parameters<typeof produce>[2], configs = {}, partitions = 1): Promise<void> {
    await cluster.createTopic(name, { partitions, configs })
    await produce(tm, name, records)
    await untilArchived(cluster, [name])
  }

  it('the copy is identical and readable before any object is copied, and then becomes independent of its source', async () => {
    await archived(
      'orders',
      numbers(60).map((value) => ({ key: `k${value}`, value })),
      { partitioner: 'murmur2' },
      3,
    )
    const release = bucket.hold('copy')
    const restored = await tm.admin.archive.restoreTopic('orders', { as: 'copy' })
    expect(restored.partitions.reduce((sum, { endOffset }) => sum + endOffset, 0n)).toBe(60n)
    const original = await contentOf(tm, 'orders')
    expect(await contentOf(tm, 'copy')).toEqual(original)
    const { topicId, replicas } = await tm.admin.describeTopic('orders')
    expect(await tm.admin.describeTopic('copy')).toMatchObject({ partitioner: 'murmur2', replicas })
    release()
    await produce(tm, 'copy', [{ value: 'new', partition: 2 }])
    await untilArchived(cluster, ['copy'])
    for (const key of await bucket.keys(`/topics/${topicId}/`)) await bucket.change(key, () => undefined)
    expect(await contentOf(tm, 'copy')).toMatchObject([...original, { value: 'new' }])
    expect(await tm.admin.archive.verify({ topics: ['copy'] })).toMatchObject({ problems: [] })
  })

  it.each(['none', 'gzip'] as const)(
    'until ends inside a batch (compression %s), and new records follow without a gap',
    async (compression) => {
      const [name, first] = [`timed-${compression}`, Date.now() - 10_000]
      await cluster.createTopic(name, { partitions: 1 })
      const values = padded(30, 100_000)
      await produce(
        tm,
        name,
        values.map((value, at) => ({ value, timestamp: first + at })),
        { compression },
      )
      await untilArchived(cluster, [name])
      for (const count of [0, 1, 17, 30]) {
        await tm.admin.archive.restoreTopic(name, { as: `${name}-${count}`, until: first + count })
        await produce(tm, `${name}-${count}`, ['new'])
        const records = (await contentOf(tm, `${name}-${count}`)).map(({ offset, value }) => [offset, value?.slice(0, 3)])
        expect(records).toEqual([...values.slice(0, count), 'new'].map((value, at) => [at, value.slice(0, 3)]))
      }
    },
  )

  it('restores a deleted topic, also after another one has taken its name', async () => {
    await archived('lost', numbers(5), TIERED)
    const { topicId } = await tm.admin.describeTopic('lost')
    await tm.admin.deleteTopic('lost')
    await tm.admin.archive.restoreTopic('lost')
    expect(await read(tm, 'lost')).toEqual(numbers(5))
    await tm.admin.deleteTopic('lost')
    await cluster.createTopic('lost', { partitions: 1 })
    await expect(tm.admin.archive.restoreTopic('lost', { as: 'found' })).rejects.toThrow(topicId)
    expect((await tm.admin.archive.list()).topics).toContainEqual({ name: 'lost', topicId, partitions: 1, deleted: true })
    await tm.admin.archive.restoreTopic('lost', { as: 'found', topicId })
    expect(await read(tm, 'found')).toEqual(numbers(5))
  })

  it('deleted records return only on request, and their retention starts again', async () => {
    const timestamp = Date.now() - 1000
    await archived(
      'trimmed',
      numbers(6).map((value) => ({ value, timestamp })),
    )
    await tm.admin.deleteRecords('trimmed', 0, 4n)
    await tm.admin.archive.restoreTopic('trimmed', { as: 'rest' })
    expect(await read(tm, 'rest')).toEqual(['4', '5'])
    await tm.admin.archive.restoreTopic('trimmed', { as: 'whole', includeDeleted: true })
    expect([await earliestOf(tm, 'whole'), await read(tm, 'whole')]).toEqual([0, numbers(6)])
  })

  it('a compacted topic is downloaded, and a producer of the source can write to the copy', async () => {
    await cluster.createTopic('flags', { partitions: 1, configs: { 'cleanup.policy': 'compact' } })
    await using producer = tm.producer()
    await producer.send('flags', { key: 'a', value: '1' })
    await untilArchived(cluster, ['flags'])
    await tm.admin.archive.restoreTopic('flags', { as: 'flags-copy' })
    await producer.send('flags-copy', { key: 'b', value: '2' })
    const resume = bucket.stop()
    expect(await read(tm, 'flags-copy').finally(resume)).toEqual(['1', '2'])
  })

  it('restores no record of an aborted or open transaction, and the archived part of a committed one', async () => {
    const open = await mixedTopic(cluster, 'ledger')
    await untilArchived(cluster, ['ledger'])
    for (const policy of ['delete', 'compact']) {
      await tm.admin.archive.restoreTopic('ledger', { as: `ledger-${policy}`, config: { 'cleanup.policy': policy } })
      expect(await read(tm, `ledger-${policy}`)).toEqual(COMMITTED)
    }
    // A second open transaction keeps the rest of the first, and its marker, out of the archive.
    const blocker = await RawTransaction.begin(cluster)
    await blocker.send('ledger', ['blocker'])
    await open.send('ledger', ['second half'])
    await finish(cluster, 'ledger', open, 'commit')
    await untilArchived(cluster, ['ledger'])
    await tm.admin.archive.restoreTopic('ledger', { as: 'partial' })
    await produce(tm, 'partial', ['new'])
    expect(await read(tm, 'partial')).toEqual([...COMMITTED, 'open', 'plain-3', 'new'])
    await blocker.abort()
  })

  it('refuses invalid requests with their cause, and creates nothing', async () => {
    await archived('source', numbers(2), TIERED)
    await untilTiered(cluster, 'source')
    const { archive } = tm.admin
    const codeOf = (name: string, options = {}) => archive.restoreTopic(name, { as: 'refused', ...options }).catch((error) => error.code)
    expect(await codeOf('source', { as: 'source' })).toBe('TOPIC_ALREADY_EXISTS')
    expect(await codeOf('unknown')).toBe('NOT_IN_ARCHIVE')
    expect(await codeOf('source', { cluster: 'other' })).toBe('NOT_IN_ARCHIVE')
    expect(await codeOf('source', { url: 'file:///empty' })).toBe('NOT_IN_ARCHIVE')
    expect(await codeOf('source', { url: 'ftp://example' })).toBe('INVALID_CONFIG')
    expect(await codeOf('source', { as: '__consumer_offsets' })).toBe('INVALID_REQUEST')
    expect(await codeOf('source', { replicas: 4 })).toBe('INVALID_REPLICATION_FACTOR')
    expect(await codeOf('source', { config: { 'retention.ms': 'soon' } })).toBe('INVALID_CONFIG')
    const manifests = await bucket.keys(`${(await tm.admin.describeTopic('source')).topicId}/0/manifests/`)
    await bucket.change(manifests.at(-1) as string, (content) => content.subarray(0, 20))
    await expect(archive.restoreTopic('source', { as: 'refused' })).rejects.toThrow(`${manifests.at(-1)} is truncated`)
    await expect(tm.admin.describeTopic('refused')).rejects.toMatchObject({ code: 'UNKNOWN_TOPIC' })
  })
})

it('restores a topic from another store, with the defaults of its cluster, and writes nothing there', async () => {
  const bucket = new Bucket()
  const source = await OPEN_NODE.deploy(bucket.options())
  await source.tm.admin.alterClusterConfigs({ set: { 'retention.ms': 'unlimited' } })
  await source.createTopic('orders', { partitions: 1 })
  await produce(source.tm, 'orders', numbers(5))
  await untilArchived(source)
  await source.entry.stop()
  const before = await bucket.keys()
  const target = await OPEN_NODE.deploy(bucket.options({ url: 'file:///other' }))
  await target.tm.admin.archive.restoreTopic('orders', { url: ARCHIVE_URL })
  await untilArchived(target)
  expect(await bucket.keys()).toEqual(before)
  for (const key of before) await bucket.change(key, () => undefined)
  expect(await read(target.tm, 'orders')).toEqual(numbers(5))
  expect((await target.tm.admin.describeTopic('orders')).configs).toMatchObject({ 'retention.ms': 'unlimited' })
})

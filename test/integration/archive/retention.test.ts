/** What is deleted from the disks and from the store, and what never is. */
import { afterEach, beforeAll, describe, expect, it } from 'vitest'
import type { Tidemark } from '../../../client/index.ts'
import { numbers } from '../cluster-support.ts'
import { type Deployment, OPEN_NODE, TOPOLOGIES } from '../topologies.ts'
import { read } from '../transactions/reader-support.ts'
import { Bucket, contentOf, earliestOf, localStartOf, padded, produce, TIERED, untilArchived, untilTiered } from './archive-support.ts'

const COMPACTED = { 'cleanup.policy': 'compact', 'segment.ms': '100', 'max.compaction.lag.ms': '100', 'delete.retention.ms': '0' }

describe.each(TOPOLOGIES)('$name', ({ deploy }) => {
  const bucket = new Bucket()
  let cluster: Deployment
  let tm: Tidemark
  beforeAll(async () => {
    cluster = await deploy(bucket.options({ keptMs: 0 }, { shared: true, settings: { compactionCheckMs: 100 } }))
    tm = cluster.tm
    return () => cluster.close()
  })
  afterEach(() => bucket.resume())

  async function create(name: string, configs: Record<string, string>): Promise<() => Promise<string[]>> {
    await cluster.createTopic(name, { partitions: 1, configs })
    const { topicId } = await tm.admin.describeTopic(name)
    return async () => (await bucket.keys(`/topics/${topicId}/`)).filter((key) => key.endsWith('.log'))
  }

  /** Writes each list of values into an object of its own. */
  async function produceObjects(name: string, ...objects: readonly string[][]): Promise<void> {
    for (const values of objects) {
      await produce(tm, name, values)
      await untilTiered(cluster, name)
    }
  }

  it('deletes nothing during an outage of the store, keeps accepting records, and catches up afterwards', async () => {
    await create('outage', { ...TIERED, 'retention.ms': '0' })
    const resume = bucket.stop()
    await produce(tm, 'outage', numbers(10))
    // The first upload of a leader begins with a listing of the manifests.
    const failures = (): number =>
      bucket.requests.filter(({ operation, key }) => /^put .*\.log$|manifests\/$/.test(`${operation} ${key}`)).length
    const before = failures()
    await expect.poll(failures).toBeGreaterThan(before + 2)
    await produce(tm, 'outage', ['10'])
    expect(await read(tm, 'outage')).toEqual(numbers(11))
    expect(await localStartOf(cluster, 'outage')).toBe(0)
    const { topics } = await tm.admin.archive.status({ topics: ['outage'] })
    expect(topics[0]?.partitions).toMatchObject([{ endOffset: 0n, progress: { error: { code: 'ARCHIVE_UNAVAILABLE' } } }])
    resume()
    await expect.poll(() => earliestOf(tm, 'outage')).toBe(11)
  })

  it('local.retention.bytes keeps the newest segments on the disks', async () => {
    await create('sized', { 'local.retention.bytes': '128KiB', 'segment.bytes': '64KiB' })
    const values = padded(20, 50_000)
    for (const value of values) await produce(tm, 'sized', [value])
    await expect.poll(() => localStartOf(cluster, 'sized')).toBe(17)
    expect(await read(tm, 'sized')).toEqual(values)
  })

  it('retention.bytes and retention.ms delete archived records, and then their objects', async () => {
    const objects = await create('expiring', TIERED)
    await produceObjects('expiring', padded(1, 10_000), padded(1, 10_000, 1), padded(1, 10_000, 2))
    await tm.admin.alterConfigs('expiring', { set: { 'retention.bytes': '15000' } })
    await expect.poll(objects).toHaveLength(2)
    expect(await read(tm, 'expiring')).toEqual(padded(2, 10_000, 1))
    await tm.admin.alterConfigs('expiring', { set: { 'retention.ms': '0' } })
    await expect.poll(objects).toEqual([])
    expect(await earliestOf(tm, 'expiring')).toBe(3)
    await expect(read(tm, 'expiring', { start: { offset: () => 0n }, onOutOfRange: 'error' })).rejects.toMatchObject({
      code: 'OFFSET_OUT_OF_RANGE',
    })
  })

  it('retention.hold.unfinished keeps archived jobs, but still frees the disks', async () => {
    await create('held', { ...TIERED, 'retention.ms': '0', 'retention.hold.unfinished': 'true' })
    await produceObjects('held', numbers(5))
    const [done, stop] = [[] as string[], new AbortController()]
    const working = tm.queue('held', { group: 'g' }).work(({ value }) => void done.push(String(value)), { signal: stop.signal })
    await expect.poll(() => earliestOf(tm, 'held')).toBe(5)
    stop.abort()
    await working
    expect(done.sort()).toEqual(numbers(5))
  })

  it('DeleteRecords works while the store is down', async () => {
    const objects = await create('deleted', TIERED)
    await produceObjects('deleted', numbers(5), ['5', '6'])
    const resume = bucket.stop()
    expect(await tm.admin.deleteRecords('deleted', 0, 6n)).toBe(6n)
    expect(await earliestOf(tm, 'deleted')).toBe(6)
    resume()
    expect(await read(tm, 'deleted')).toEqual(['6'])
    await expect.poll(objects).toHaveLength(1)
  })

  it('purges a deleted topic', async () => {
    await create('gone', TIERED)
    const { topicId } = await tm.admin.describeTopic('gone')
    await produceObjects('gone', numbers(5))
    await tm.admin.deleteTopic('gone')
    await expect.poll(() => bucket.keys(topicId)).toEqual([])
  })

  it('merges small objects while their records are on the disks', async () => {
    const objects = await create('quiet', {})
    for (const value of numbers(5)) {
      await produce(tm, 'quiet', [value])
      await untilArchived(cluster, ['quiet'])
    }
    await expect.poll(objects).toHaveLength(1)
  })

  it('uploads the records of a quiet partition only a few times each', async () => {
    const objects = await create('trickle', {})
    const { topicId } = await tm.admin.describeTopic('trickle')
    for (const value of numbers(40)) {
      await produce(tm, 'trickle', [value])
      await tm.admin.archive.createPoint()
    }
    const uploads = bucket.requests.filter(({ operation, key }) => operation === 'put' && key.includes(topicId) && key.endsWith('.log'))
    // Upload number `at` ends at offset `at + 1`, and its key begins with its first offset.
    const recordCounts = uploads.map(({ key }, at) => at + 1 - Number.parseInt(key.slice(key.lastIndexOf('/') + 1), 10))
    expect(recordCounts).toHaveLength(40)
    expect(recordCounts.reduce((sum, count) => sum + count)).toBeLessThan(5 * 40)
    await expect.poll(async () => (await objects()).length).toBeLessThanOrEqual(4)
  })

  it('a compacted topic stays on the disks, and a key deleted during an outage does not return in a restore', async () => {
    await create('table', { ...COMPACTED, ...TIERED })
    await produce(
      tm,
      'table',
      ['a', 'b'].map((key) => ({ key, value: key })),
    )
    await untilArchived(cluster, ['table'])
    const resume = bucket.stop()
    await produce(tm, 'table', [{ key: 'a', value: null }])
    const keys = async (name: string) => (await contentOf(tm, name)).map(({ key }) => key)
    await expect
      .poll(() => produce(tm, 'table', [{ key: 'c', value: 'c' }]).then(() => keys('table')), { interval: 150 })
      .not.toContain('a')
    resume()
    await untilArchived(cluster, ['table'])
    await tm.admin.archive.restoreTopic('table', { as: 'table-copy' })
    expect(new Set(await keys('table-copy'))).toEqual(new Set(['b', 'c']))
    expect(await localStartOf(cluster, 'table')).toBe(0)
  })

  it('uploads lost objects again while their records are on the disks, and reports those whose records are not', async () => {
    const objects = await create('repaired', TIERED)
    await produceObjects('repaired', numbers(2))
    await tm.admin.alterConfigs('repaired', { reset: ['local.retention.ms'] })
    await cluster.untilInSync()
    await produce(tm, 'repaired', ['2'])
    const emptied = await create('emptied', {})
    await produce(tm, 'emptied', numbers(3))
    await untilArchived(cluster, ['repaired', 'emptied'])
    await expect.poll(emptied).toHaveLength(1)
    const [tiered, local] = [(await objects())[0] as string, (await objects()).at(-1) as string]
    const { topicId } = await tm.admin.describeTopic('emptied')
    for (const key of [local, ...(await bucket.keys(topicId))]) await bucket.change(key, () => undefined)
    const problems = async () => (await tm.admin.archive.verify({ topics: ['repaired', 'emptied'] })).problems
    await expect.poll(problems).toEqual([])
    await untilArchived(cluster, ['repaired', 'emptied'])
    await tm.admin.archive.restoreTopic('emptied', { as: 'refilled' })
    expect(await read(tm, 'refilled')).toEqual(numbers(3))

    await bucket.change(tiered, (content) => content.subarray(1))
    const errorOf = async () => (await tm.admin.archive.status({ topics: ['repaired'] })).topics[0]?.partitions[0]?.progress?.error?.message
    await expect.poll(errorOf).toContain(`${tiered} is missing or truncated`)
    await tm.admin.deleteRecords('repaired', 0, 2n)
    expect([await errorOf(), await read(tm, 'repaired')]).toEqual([undefined, ['2']])
  })

  it('refuses to compact a topic with records that are only in the archive', async () => {
    await create('plain', TIERED)
    await produceObjects('plain', numbers(2))
    await expect(tm.admin.alterConfigs('plain', { set: { 'cleanup.policy': 'compact' } })).rejects.toThrow('only in the archive')
  })

  it('remote.storage.enable=false stops copying without losing records, and leaves no gap when it is enabled again', async () => {
    const objects = await create('toggled', TIERED)
    await produceObjects('toggled', numbers(3))
    await tm.admin.alterConfigs('toggled', { set: { 'remote.storage.enable': 'false' } })
    await cluster.untilInSync()
    await produce(tm, 'toggled', ['3'])
    expect(await read(tm, 'toggled')).toEqual(numbers(4))
    await tm.admin.alterConfigs('toggled', { reset: ['remote.storage.enable'] })
    await untilTiered(cluster, 'toggled')
    expect(await read(tm, 'toggled')).toEqual(numbers(4))
    await tm.admin.alterConfigs('toggled', { set: { 'remote.storage.enable': 'false', 'remote.log.delete.on.disable': 'true' } })
    await expect.poll(objects).toEqual([])
    expect(await earliestOf(tm, 'toggled')).toBe(4)
  })
})

it('lists more objects than a page holds, and reads, expires and restores across pages', async () => {
  const bucket = new Bucket()
  const cluster = await OPEN_NODE.deploy(bucket.options({ keptMs: 0, everyMs: 10 }, { settings: { retentionCheckMs: 5 } }))
  const { tm } = cluster
  await cluster.createTopic('paged', { partitions: 1, configs: TIERED })
  const first = Date.now() - 1000
  await using producer = tm.producer()
  for (const at of Array(135).keys()) {
    await producer.send('paged', { value: `${at}`, timestamp: first + at })
    await expect.poll(() => localStartOf(cluster, 'paged'), { interval: 2 }).toBe(at + 1)
  }
  expect(await bucket.keys('.page')).toHaveLength(2)
  const sincePage = bucket.requests.slice(bucket.requests.findIndex(({ key }) => key.endsWith('.page')))
  const countOf = (request: RegExp): number => sincePage.filter(({ operation, key }) => request.test(`${operation} ${key}`)).length
  expect(countOf(/^get .*\.page$/), 'most sweeps read no page').toBeLessThan(countOf(/^list .*\/0\/$/) / 3)
  expect(await read(tm, 'paged')).toEqual(numbers(135))
  expect(await tm.admin.offsetsForTimestamp('paged', first + 100)).toMatchObject([{ offset: 100n }])
  await tm.admin.deleteRecords('paged', 0, 10n)
  await expect.poll(() => bucket.keys('.log')).toHaveLength(125)
  await tm.admin.archive.restoreTopic('paged', { as: 'copy', until: first + 100 })
  await tm.admin.deleteTopic('paged')
  await untilArchived(cluster, ['copy'])
  await expect.poll(() => bucket.keys('.log')).toHaveLength(90)
  expect(await read(tm, 'copy')).toEqual(numbers(100).slice(10))
  expect(await tm.admin.archive.verify()).toMatchObject({ problems: [] })
})

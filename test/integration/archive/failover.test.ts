/** The archive when leaders change, disks are lost and nodes are misconfigured. */
import { expect, it } from 'vitest'
import { numbers } from '../cluster-support.ts'
import { OPEN_NODE, SECURED_CLUSTER } from '../topologies.ts'
import { COMMITTED, finish, mixedTopic, read } from '../transactions/reader-support.ts'
import { Bucket, earliestOf, localStartOf, padded, produce, TIERED, untilArchived, untilTiered } from './archive-support.ts'

it('a new leader knows the retained offsets while the store is down, and a read survives the failover', async () => {
  const bucket = new Bucket()
  const cluster = await SECURED_CLUSTER.deploy(bucket.options({}, { failover: true }))
  const { tm } = cluster
  await cluster.createTopic('orders', { partitions: 1, configs: TIERED })
  await produce(tm, 'orders', numbers(10))
  await untilTiered(cluster, 'orders')
  await tm.admin.deleteRecords('orders', 0, 2n)
  const release = bucket.hold('get')
  const before = bucket.requests.length
  const reading = read(tm, 'orders')
  await expect.poll(() => bucket.requests.slice(before).some(({ operation }) => operation === 'get')).toBe(true)
  await (await cluster.leaderOf('orders')).stop()
  await produce(tm, 'orders', ['10'])
  expect(await earliestOf(tm, 'orders')).toBe(2)
  expect(await read(tm, 'orders', { start: { offset: () => 10n } })).toEqual(['10'])
  release()
  expect(await reading).toEqual(numbers(10).slice(2))
})

it('a new replica copies only the local log, and as the leader still hides archived aborted records', async () => {
  const bucket = new Bucket()
  const cluster = await SECURED_CLUSTER.deploy(bucket.options({}, { failover: true }))
  const { tm, admin } = cluster
  await finish(cluster, 'moved', await mixedTopic(cluster, 'moved', { replicas: 1, configs: TIERED }), 'abort')
  await produce(tm, 'moved', padded(4, 500_000))
  await untilTiered(cluster, 'moved')
  await tm.admin.alterConfigs('moved', { reset: ['local.retention.ms'] })
  await cluster.untilInSync()
  await produce(tm, 'moved', ['local'])
  const old = await cluster.leaderOf('moved')
  const { nodeId } = cluster.nodes.find((node) => node !== old && node !== cluster.entry) ?? old
  await admin.admin.cluster.reassign('moved', 0, [nodeId])
  await expect.poll(async () => (await cluster.leaderOf('moved')).nodeId).toBe(nodeId)
  const [offsets] = await tm.admin.offsets('moved')
  expect(offsets?.sizeBytes).toBeLessThan(1000)
  expect(await read(tm, 'moved')).toEqual([...COMMITTED, 'plain-3', ...padded(4, 500_000), 'local'])
})

it('the only copy of a partition comes back from the archive after its disk is lost', async () => {
  const bucket = new Bucket()
  const cluster = await SECURED_CLUSTER.deploy(bucket.options({}, { failover: true }))
  const { tm, admin } = cluster
  const lost = cluster.nodes[2] as (typeof cluster.nodes)[number]
  const topics = { plain: {}, table: { 'cleanup.policy': 'compact' } }
  for (const [name, configs] of Object.entries(topics)) {
    await admin.admin.createTopic(name, { partitions: 1, replicas: 1, configs })
    await admin.admin.cluster.reassign(name, 0, [lost.nodeId])
    await expect.poll(async () => (await admin.admin.describeTopic(name)).partitions[0]?.replicas).toEqual([lost.nodeId])
    await produce(
      tm,
      name,
      numbers(5).map((value) => ({ key: value, value })),
    )
  }
  await untilArchived(cluster, Object.keys(topics))
  await lost.stop()
  for (const name of Object.keys(topics)) {
    await expect.poll(async () => (await admin.admin.describeTopic(name)).partitions[0]?.leader).toBe(-1)
    await admin.admin.cluster.reassign(name, 0, [2])
    expect(await admin.admin.cluster.electLeaders([{ topic: name }], { unclean: true })).toMatchObject([{ leader: 2 }])
    await produce(tm, name, [{ key: '5', value: '5' }])
    expect(await read(tm, name)).toEqual(numbers(6))
  }
  expect([await localStartOf(cluster, 'plain'), await localStartOf(cluster, 'table')]).toEqual([5, 0])
})

it('a node that has lost its archive.url deletes nothing, and says why old records cannot be read', async () => {
  const bucket = new Bucket()
  const cluster = await OPEN_NODE.deploy(bucket.options())
  const { tm, entry } = cluster
  await cluster.createTopic('orders', { partitions: 1, configs: TIERED })
  await produce(tm, 'orders', numbers(3))
  await untilTiered(cluster, 'orders')
  const { settings } = entry
  await cluster.restart(() => {
    entry.settings = { ...settings, archive: { ...settings.archive, url: '' } as never }
  })
  await produce(tm, 'orders', ['3'])
  expect(await earliestOf(tm, 'orders')).toBe(0)
  await expect(read(tm, 'orders')).rejects.toMatchObject({ code: 'ARCHIVE_MISCONFIGURED', message: expect.stringContaining('archive.url') })
  await cluster.restart(() => {
    entry.settings = settings
  })
  expect(await read(tm, 'orders')).toEqual(numbers(4))
})

it('copies a partition again if its manifest is lost while the disks have all records, and refuses to otherwise', async () => {
  const bucket = new Bucket()
  const cluster = await OPEN_NODE.deploy(bucket.options())
  const { tm } = cluster
  await cluster.createTopic('copied', { partitions: 1 })
  await cluster.createTopic('tiered', { partitions: 1, configs: TIERED })
  for (const name of ['copied', 'tiered']) await produce(tm, name, numbers(3))
  await Promise.all([untilArchived(cluster), untilTiered(cluster, 'tiered')])
  await cluster.restart(async () => {
    for (const key of await bucket.keys('/manifests/')) await bucket.change(key, (content) => content.subarray(0, -1))
  })
  for (const name of ['copied', 'tiered']) await produce(tm, name, ['3'])
  await untilArchived(cluster, ['copied'])
  const { problems } = await tm.admin.archive.verify()
  expect(problems).toMatchObject([{ topic: 'tiered', startOffset: 0n, endOffset: 3n, message: expect.stringContaining('truncated') }])
  const errorOf = async () => (await tm.admin.archive.status({ topics: ['tiered'] })).topics[0]?.partitions[0]?.progress?.error?.code
  await expect.poll(errorOf).toBe('ARCHIVE_CORRUPT')
  expect(await localStartOf(cluster, 'tiered')).toBe(3)
})

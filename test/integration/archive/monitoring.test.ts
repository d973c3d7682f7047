/** The health warning and the metrics of the archive. */
import { describe, expect, it } from 'vitest'
import { FULL_ACCESS } from '../../../broker/access/access.ts'
import { archiveWarnings } from '../../../broker/archive/monitoring.ts'
import { OPEN_NODE, TOPOLOGIES } from '../topologies.ts'
import { Bucket, contentOf, produce, TIERED, untilTiered } from './archive-support.ts'

const FAST = { interval: 20 }

describe.each(TOPOLOGIES)('$name', ({ deploy, isSecured }) => {
  it('warns during an outage of the store without becoming unhealthy, and reports the archive in its metrics', async () => {
    const bucket = new Bucket()
    const cluster = await deploy(bucket.options({}, { settings: { audit: 'off' }, limits: { groupMetricsMax: 1 } }))
    await cluster.createTopic('orders', { partitions: 1, configs: TIERED })
    await cluster.createTopic('surplus', { partitions: 2 })
    const leader = await cluster.leaderOf('orders')
    const get = (path: string, user = cluster.user) => fetch(cluster.url(path, leader), { headers: { ...user?.headers } })
    const health = async (user = cluster.user): Promise<unknown> => (await get('/healthz', user)).json()
    const metrics = async (): Promise<Record<string, number>> => {
      const series = (await (await get('/metrics')).text()).matchAll(/^tidemark_archive_(\S+) (\S+)$/gm)
      return Object.fromEntries(series.map(([, name, value]) => [name, Number(value)]))
    }
    const positive = expect.toSatisfy((value: number) => value > 0)

    const resume = bucket.stop()
    await produce(cluster.tm, 'orders', ['first'])
    const message = expect.stringMatching(
      /^the archive of orders-0 has records that have been waiting since 2.*Z: the test has stopped the store/,
    )
    await expect.poll(() => health(), FAST).toMatchObject({ status: 'healthy', warnings: [{ code: 'ARCHIVE_BEHIND', message }] })
    expect(await metrics()).toMatchObject({
      lag_seconds: positive,
      pending_bytes: positive,
      failures_total: positive,
      failing_partitions: 1,
      bytes: 0,
      'topic_lag_seconds{topic="orders"}': positive,
      topics_unnamed: 1,
    })
    if (isSecured) {
      const monitor = await cluster.createUser('monitor', [{ operation: 'describe', cluster: true }])
      expect(JSON.stringify(await health(monitor))).toMatch(/the archive of a partition has records .*: ARCHIVE_UNAVAILABLE/)
    }

    resume()
    await untilTiered(cluster, 'orders')
    expect(await contentOf(cluster.tm, 'orders')).toHaveLength(1)
    await expect.poll(async () => JSON.stringify(await health()), FAST).not.toContain('ARCHIVE_BEHIND')
    expect(await metrics()).toMatchObject({
      lag_seconds: 0,
      pending_bytes: 0,
      borrowed_bytes: 0,
      bytes: positive,
      'topic_bytes{topic="orders"}': positive,
      uploaded_bytes_total: positive,
      downloaded_bytes_total: positive,
      cache_bytes: expect.any(Number),
    })
  })

  it.each(['fails', 'hangs'])("reports a group's lag in archived records while the store %s", async (fault) => {
    const bucket = new Bucket()
    const cluster = await deploy(bucket.options())
    const { groups } = cluster.tm.admin
    await cluster.createTopic('orders', { partitions: 1, configs: TIERED })
    await produce(cluster.tm, 'orders', ['a', 'b', 'c'])
    await untilTiered(cluster, 'orders')
    if (fault === 'fails') bucket.stop()
    else bucket.hold('get')
    await groups.resetOffsets('billing', { offsets: [{ topic: 'orders', partition: 0, offset: 1n }] })
    const lagMs = expect.toSatisfy((value: number) => value > 0)
    await expect
      .poll(async () => (await groups.describe('billing')).partitions, FAST)
      .toMatchObject([{ lag: 2n, highWatermark: 3n, lagMs }])
  })
})

it('warns without an error once records have waited a minute longer than archive.every', () => {
  const warningsAt = (lagMs: number, highWatermark = 1) => {
    const progress = { stableOffset: 1, highWatermark, pendingBytes: 1, lagMs, loading: false, error: undefined }
    const report = { partitions: [{ topic: 'orders', partition: 0, progress }], metadata: undefined, error: undefined }
    return archiveWarnings(FULL_ACCESS, report, 600_000, lagMs)
  }
  expect(warningsAt(660_000)).toEqual([])
  expect(warningsAt(660_001)[0]?.message).toContain('waiting since 1970-01-01T00:00:00.000Z: uploads are not keeping up')
  expect(warningsAt(660_001, 2)[0]?.message).toContain('a transaction is open')
})

it('backs up the metadata while the disk is full', async () => {
  const cluster = await OPEN_NODE.deploy(new Bucket().options({}, { limits: { diskMinFreeBytes: 1024 * 1024 } }))
  const { tm, entry } = cluster
  await cluster.createTopic('orders', { partitions: 1 })
  entry.files.capacityBytes = entry.files.usedBytes + 100_000
  await expect(produce(tm, 'orders', ['x'.repeat(500_000)], { deliveryTimeout: '1s' })).rejects.toThrow(/disk|space/i)
  const nodes = async () => (await tm.admin.describeCluster()).nodes
  await expect.poll(nodes, FAST).toMatchObject([{ diskMissingBytes: expect.any(Number) }])
  await tm.admin.quotas.set({ user: 'bob' }, { produce: '1MiB' })
  await expect.poll(() => tm.admin.archive.status(), FAST).toMatchObject({ metadata: { pending: false } })
})

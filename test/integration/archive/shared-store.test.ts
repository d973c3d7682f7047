/** Nodes that do not share one store. */
import { expect, it } from 'vitest'
import { SECURED_CLUSTER } from '../topologies.ts'
import { Bucket, contentOf, localStartOf, produce, TIERED, untilTiered } from './archive-support.ts'

const FAST = { interval: 20 }

it('keeps the records on the disks while one node has another store, and archives them again once it is corrected', async () => {
  const [bucket, other] = [new Bucket(), new Bucket()]
  const cluster = await SECURED_CLUSTER.deploy(bucket.options({}, { failover: true }))
  await cluster.createTopic('orders', { partitions: 1, configs: TIERED })
  const leader = await cluster.leaderOf('orders')
  const restartWith = async (store: Bucket): Promise<void> => {
    await leader.stop()
    await leader.start(store.options().start)
    await expect.poll(async () => (await cluster.admin.admin.describeTopic('orders')).partitions[0]?.isr, FAST).toHaveLength(3)
    await cluster.admin.admin.cluster.electLeaders('all')
    await expect.poll(() => cluster.leaderOf('orders'), FAST).toBe(leader)
  }
  const status = () => cluster.tm.admin.archive.status({ topics: ['orders'] })

  // The URL is the same, as for a directory that is local to each machine.
  await restartWith(other)
  await produce(cluster.tm, 'orders', ['a', 'b'])
  const error = { code: 'ARCHIVE_MISCONFIGURED', message: expect.stringMatching(/not write to the store of node \d \(file:/) }
  await expect
    .poll(status, FAST)
    .toMatchObject({ topics: [{ partitions: [{ endOffset: 2n }] }], nodeErrors: [{ error }, { error }, { error }] })
  // Retention has run several times by the next upload.
  await produce(cluster.tm, 'orders', ['c'])
  await expect.poll(status, FAST).toMatchObject({ topics: [{ partitions: [{ endOffset: 3n, localStartOffset: 0n }] }] })
  expect(await localStartOf(cluster, 'orders')).toBe(0)

  await restartWith(bucket)
  await untilTiered(cluster, 'orders')
  expect((await contentOf(cluster.tm, 'orders')).map(({ value }) => value)).toEqual(['a', 'b', 'c'])
  expect(await cluster.tm.admin.archive.verify({ topics: ['orders'] })).toMatchObject({ problems: [] })
  await expect.poll(status, FAST).toMatchObject({ nodeErrors: [] })
})

it('also checks the store of a draining node', async () => {
  const cluster = await SECURED_CLUSTER.deploy(new Bucket().options())
  const { entry } = cluster
  await entry.stop()
  await entry.start(new Bucket().options().start)
  const errorsOfOthers = async () => (await cluster.tm.admin.archive.status()).nodeErrors.filter(({ nodeId }) => nodeId !== entry.nodeId)
  const error = { code: 'ARCHIVE_MISCONFIGURED', message: expect.stringContaining(`node ${entry.nodeId} does not write to the store`) }
  await expect.poll(errorsOfOthers, FAST).toMatchObject([{ error }, { error }])
})

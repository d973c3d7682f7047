/** Rolling upgrades that turn on the archive (feature level 6), and that add restore points to it. The nodes are real processes. */
import { cp, readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { expect, it } from 'vitest'
import type { connect, Tidemark } from '../../client/index.ts'
import { ROOT, usePlace, valuesIn } from '../faults/support.ts'
import { ClusterProcess } from '../support/cluster-process.ts'
import type { NodeProcess } from '../support/node-process.ts'
import { extractVersion } from './history.ts'
import { outOfSync } from './stored-nodes.ts'

const place = usePlace()

it('the archive waits for the last node of a rolling upgrade, and an older library reads archived records', async (context) => {
  const directory = await place.directory()
  const previous = extractVersion(context, 'level-3')
  const cluster = await ClusterProcess.prepare(directory, ['127.0.0.1', '127.0.0.1', '127.0.0.1'], { TIDEMARK_RETENTION_CHECK: '200ms' })
  place.after(() => cluster.stop('SIGKILL'))
  const [first, second, last] = cluster.nodes as [NodeProcess, NodeProcess, NodeProcess]
  const upgrade = async (node: NodeProcess): Promise<void> => {
    await node.stop()
    const archive = { TIDEMARK_ARCHIVE_URL: pathToFileURL(join(directory, 'archive')).href, TIDEMARK_ARCHIVE_EVERY: '200ms' }
    node.sources = ROOT
    node.environment = { ...node.environment, ...archive }
    await node.start()
  }
  for (const node of cluster.nodes) node.sources = previous
  await Promise.all(cluster.nodes.map((node) => node.start()))
  for (const node of [first, second]) await upgrade(node)
  const tm = await place.connect([first.address])
  await tm.admin.createTopic('orders', { partitions: 1, replicas: 3, configs: { 'local.retention.ms': '0' } })
  await tm.producer().send('orders', { value: 'before' })
  const problems = async () => (await tm.admin.archive.status()).nodeErrors.map(({ error }) => error.message).join()
  await expect.poll(problems).toContain(`upgrade or remove node 3 (${last.address})`)
  expect((await tm.admin.describeCluster()).featureLevel).toBe(1)

  await upgrade(last)
  await expect.poll(async () => (await tm.admin.offsets('orders'))[0]).toMatchObject({ earliest: 0n, sizeBytes: 0 })
  const oldLibrary: { connect: typeof connect } = await import(join(previous, 'client/index.ts'))
  const oldClient = await oldLibrary.connect(cluster.addresses)
  place.after(() => oldClient.close())
  expect(await valuesIn(oldClient, 'orders')).toEqual(['before'])
})

/** Writes the value to both topics in one transaction, after an aborted one. */
async function transfer(tm: Tidemark, value: string): Promise<void> {
  const declined = new Error('the transfer is declined')
  for (const one of ['aborted', value]) {
    const outcome = tm.transaction(
      async (tx) => {
        for (const topic of ['debits', 'credits']) await tx.send(topic, { value: one })
        if (one !== value) throw declined
      },
      { bufferBytes: 1 },
    )
    if (one === value) await outcome
    else await expect(outcome).rejects.toBe(declined)
  }
}

/** Restores the cluster in the store into a new node. */
async function restoreFrom(store: string) {
  const node = await place.node(await place.directory())
  node.environment = { TIDEMARK_ARCHIVE_URL: pathToFileURL(store).href }
  await node.start()
  const tm = await place.connect(node.address)
  const { asOf } = await tm.admin.archive.restoreCluster({ replicas: 1 })
  const [debits, credits] = [await valuesIn(tm, 'debits'), await valuesIn(tm, 'credits')]
  return { asOf, debits, credits, offsets: await tm.admin.groups.offsets('billing') }
}

it('an archive of 0.2.0 restores, and gets restore points when the last node is upgraded', async (context) => {
  const directory = await place.directory()
  const previous = extractVersion(context, 'version-0.2.0')
  const [store, oldStore] = [join(directory, 'archive'), join(directory, 'old-archive')]
  const cluster = await ClusterProcess.prepare(directory, ['127.0.0.1', '127.0.0.1', '127.0.0.1'], {
    TIDEMARK_ARCHIVE_URL: pathToFileURL(store).href,
    TIDEMARK_ARCHIVE_EVERY: '300ms',
    TIDEMARK_RETENTION_CHECK: '200ms',
    TIDEMARK_GROUPS_OFFSETS_PARTITIONS: '1',
    TIDEMARK_TRANSACTIONS_STATE_PARTITIONS: '1',
  })
  place.after(() => cluster.stop('SIGKILL'))
  for (const node of cluster.nodes) node.sources = previous
  await Promise.all(cluster.nodes.map((node) => node.start()))
  const tm = await place.connect(cluster.addresses)
  const { archive } = tm.admin
  await tm.admin.createTopic('debits', { partitions: 1, replicas: 3, configs: { 'local.retention.ms': '0' } })
  await tm.admin.createTopic('credits', { partitions: 1, replicas: 3 })
  await tm.admin.groups.resetOffsets('billing', { offsets: [{ topic: 'debits', partition: 0, offset: 0n }] })
  const isArchived = async (): Promise<boolean> => {
    const { metadata, topics } = await archive.status({ topics: ['debits', 'credits', '__consumer_offsets'] })
    const partitions = topics.flatMap((topic) => topic.partitions)
    return metadata?.pending === false && partitions.every(({ endOffset, progress }) => endOffset === progress?.highWatermark)
  }
  await transfer(tm, 'old')
  // The later point can have these records only by continuing the old archive.
  await expect.poll(async () => (await tm.admin.offsets('debits'))[0]).toMatchObject({ earliest: 0n, sizeBytes: 0 })
  await expect.poll(isArchived).toBe(true)
  // Version 0.2.0 can expire archived records if a replica is elected while it first frees its disk. See the upgrade steps.
  for (const nodeId of [1, 2, 3])
    await expect.poll(() => readdir(join(directory, `node-${nodeId}/topics/debits-0`))).not.toContain(`${'0'.repeat(20)}.log`)
  await cp(store, oldStore, { recursive: true })

  for (const node of cluster.nodes) {
    if (node === cluster.nodes.at(-1)) {
      await transfer(tm, 'mixed')
      await expect.poll(isArchived).toBe(true)
      const upgraded = await place.connect(cluster.addresses.slice(0, 1))
      await expect(upgraded.admin.archive.createPoint()).rejects.toMatchObject({ code: 'UPGRADE_REQUIRED' })
      expect((await upgraded.admin.archive.list()).points).toEqual([])
    }
    await node.stop()
    node.sources = ROOT
    await node.start()
    await expect.poll(() => outOfSync(tm)).toEqual([])
  }
  await transfer(tm, 'new')
  await expect.poll(async () => (await archive.status()).point).toMatchObject({ takenAt: expect.any(Date), pending: false })
  expect(await archive.verify()).toMatchObject({ problems: [] })
  await cluster.stop('SIGKILL')

  const offsets = [{ topic: 'debits', offset: 0n }]
  expect(await restoreFrom(oldStore)).toMatchObject({ asOf: undefined, debits: ['old'], credits: ['old'], offsets })
  const values = ['old', 'mixed', 'new']
  expect(await restoreFrom(store)).toMatchObject({ asOf: expect.any(Date), debits: values, credits: values, offsets })
})

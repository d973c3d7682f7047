/** An upgrade continues an archive from before restore points. The nodes are real processes. */
import { cp, readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { expect, it } from 'vitest'
import type { Tidemark } from '../../client/index.ts'
import { ROOT, usePlace, valuesIn } from '../faults/support.ts'
import { ClusterProcess } from '../support/cluster-process.ts'
import { connectAs, extractVersion } from './history.ts'
import { outOfSync } from './stored-nodes.ts'

const place = usePlace()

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

it('an archive of 0.2.0 restores, and gets restore points after an upgrade', async (context) => {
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
  const old = await connectAs(previous, cluster.addresses, place)
  await old.admin.createTopic('debits', { partitions: 1, replicas: 3, configs: { 'local.retention.ms': '0' } })
  await old.admin.createTopic('credits', { partitions: 1, replicas: 3 })
  await old.admin.groups.resetOffsets('billing', { offsets: [{ topic: 'debits', partition: 0, offset: 0n }] })
  const isArchived = async (): Promise<boolean> => {
    const { metadata, topics } = await old.admin.archive.status({ topics: ['debits', 'credits', '__consumer_offsets'] })
    const partitions = topics.flatMap((topic) => topic.partitions)
    return metadata?.pending === false && partitions.every(({ endOffset, progress }) => endOffset === progress?.highWatermark)
  }
  await transfer(old, 'old')
  // The later point can have these records only by continuing the old archive.
  await expect.poll(async () => (await old.admin.offsets('debits'))[0]).toMatchObject({ earliest: 0n, sizeBytes: 0 })
  await expect.poll(isArchived).toBe(true)
  // Version 0.2.0 can expire archived records if a replica is elected while it first frees its disk. See the upgrade steps.
  for (const nodeId of [1, 2, 3])
    await expect.poll(() => readdir(join(directory, `node-${nodeId}/topics/debits-0`))).not.toContain(`${'0'.repeat(20)}.log`)
  await cp(store, oldStore, { recursive: true })

  await old.close()
  await cluster.stop()
  for (const node of cluster.nodes) node.sources = ROOT
  await cluster.start()
  const tm = await place.connect(cluster.addresses)
  const { archive } = tm.admin
  await expect.poll(() => outOfSync(tm)).toEqual([])
  await transfer(tm, 'new')
  await expect.poll(async () => (await archive.status()).point).toMatchObject({ takenAt: expect.any(Date), pending: false })
  expect(await archive.verify()).toMatchObject({ problems: [] })
  await cluster.stop('SIGKILL')

  const offsets = [{ topic: 'debits', offset: 0n }]
  expect(await restoreFrom(oldStore)).toMatchObject({ asOf: undefined, debits: ['old'], credits: ['old'], offsets })
  const values = ['old', 'new']
  expect(await restoreFrom(store)).toMatchObject({ asOf: expect.any(Date), debits: values, credits: values, offsets })
})

/** Turning on the archive (feature level 6) during a rolling upgrade. The nodes are real processes. */
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { expect, it } from 'vitest'
import type { connect } from '../../client/index.ts'
import { ROOT, usePlace, valuesIn } from '../faults/support.ts'
import { ClusterProcess } from '../support/cluster-process.ts'
import type { NodeProcess } from '../support/node-process.ts'
import { extractVersion } from './history.ts'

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

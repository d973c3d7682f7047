/** Transactions (feature level 4) during and after a rolling upgrade from the last version without them. The nodes are real processes. */
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { kafkaSource } from '../../broker/transport/kafka/source/kafka-source.ts'
import type { connect, Tidemark } from '../../client/index.ts'
import { MirrorSource } from '../../protocol/gen/tidemark/v1/mirror_types.ts'
import { TRANSACTION_STATE_TOPIC } from '../../protocol/naming/internal-topics.ts'
import { nodeRuntime } from '../../runtime/node.ts'
import { digestsOf, refusal, ROOT, usePlace, valuesIn } from '../faults/support.ts'
import { ClusterProcess } from '../support/cluster-process.ts'
import type { NodeProcess } from '../support/node-process.ts'
import { extractVersion } from './history.ts'
import { outOfSync } from './stored-nodes.ts'
import { RawProducer } from './transactions.ts'

const place = usePlace()

const TOPICS = ['orders', 'stock']

const writeBoth = (tm: Tidemark, value: string): Promise<unknown> =>
  tm.transaction((tx) => Promise.all(TOPICS.map((topic) => tx.send(topic, { value }))))

/** The digests of the files of a node's partitions whose names match. */
async function logFilesOf(directory: string, nodeId: number, names = /./): Promise<[path: string, digest: string][]> {
  return [...(await digestsOf(join(directory, `node-${nodeId}`, 'topics')))].filter(([path]) => names.test(path))
}

async function snapshotVersionsOf(directory: string, nodeId: number): Promise<number[]> {
  const snapshots = await logFilesOf(directory, nodeId, /(orders|stock)-0.*\.snapshot$/)
  return Promise.all(snapshots.map(async ([path]) => (await readFile(path)).readInt16BE(0)))
}

/** Every way to start a transaction fails, and leaves no trace in the metadata or the logs. */
async function expectRefused(tm: Tidemark, directory: string, upgraded: NodeProcess, old: NodeProcess): Promise<void> {
  const segments = () => Promise.all([1, 2, 3].map((nodeId) => logFilesOf(directory, nodeId, /(\.log|partition\.json)$/)))
  const before = await segments()
  const message = expect.stringContaining(`upgrade or remove node 3 (${old.address})`)
  await expect(writeBoth(tm, 'refused')).rejects.toMatchObject({ code: 'UPGRADE_REQUIRED', message })
  const response = await fetch(`http://${upgraded.address}/transactions`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify({ records: TOPICS.map((topic) => ({ topic, value: 'refused' })) }),
  })
  expect(await response.text()).toEqual(message)
  await expect(RawProducer.init(upgraded.address)).rejects.toMatchObject({ message })
  expect((await tm.admin.describeCluster()).featureLevel).toBe(1)
  expect((await tm.admin.listTopics()).map(({ name }) => name)).not.toContain(TRANSACTION_STATE_TOPIC)
  expect(await segments()).toEqual(before)
  await expectOldToMirrors(upgraded)
}

/** A mirror must not rely on retained markers while one node of its source is older. */
async function expectOldToMirrors({ address }: NodeProcess): Promise<void> {
  const source = { ...MirrorSource.decode(Buffer.alloc(0)), brokers: [address] }
  const client = kafkaSource({ runtime: nodeRuntime(), source, clusterId: undefined })
  const settings = await client.settings(['orders']).finally(() => client.close())
  const keys = Object.keys(settings.get('orders')?.values ?? {})
  expect(keys.filter((key) => ['partitioner', 'schema.required'].includes(key))).toEqual(['partitioner'])
}

/** The features of level 5 are refused too, whichever node leads the topic. An older node would ignore their options. */
async function expectApplicationsRefused(tm: Tidemark): Promise<void> {
  const queue = tm.queue('orders', { group: 'g', results: 'string' })
  const attempts = [
    queue.work(() => 'result'),
    queue.cancel({ partition: 0, offset: 0 }),
    tm.queue('orders', { group: 'g', filter: 'key=k' }).work(() => {}),
    tm.queue('orders', { group: 'g' }).work(() => {}, { ordering: 'latest' }),
    tm.admin.routes.create('copier', { from: 'orders', to: 'stock' }),
  ]
  const codes = await Promise.all(attempts.map((attempt) => attempt.catch(({ code }) => code)))
  expect(codes).toEqual(attempts.map(() => expect.stringMatching(/^(UPGRADE_REQUIRED|UNSUPPORTED)$/)))
}

async function expectDowngradeRefused(directory: string, node: NodeProcess, sources: string): Promise<void> {
  const before = await logFilesOf(directory, 3)
  node.sources = sources
  expect(await refusal(node)).toMatch(/feature level 4.*DATA_DIR_INVALID|DATA_DIR_INVALID.*feature level 4/s)
  expect(await logFilesOf(directory, 3)).toEqual(before)
}

it('transactions wait for the last node of a rolling upgrade, and their first use rules out a downgrade', async (context) => {
  const directory = await place.directory()
  const previous = extractVersion(context, 'level-3')
  const cluster = await ClusterProcess.prepare(directory, ['127.0.0.1', '127.0.0.1', '127.0.0.1'], {})
  place.after(() => cluster.stop('SIGKILL'))
  const [first, second, last] = cluster.nodes as [NodeProcess, NodeProcess, NodeProcess]
  for (const node of cluster.nodes) node.sources = previous
  await Promise.all(cluster.nodes.map((node) => node.start()))
  const tm = await place.connect(cluster.addresses)
  const upgrade = async (node: NodeProcess): Promise<void> => {
    await node.stop()
    node.sources = ROOT
    await node.start()
    await expect.poll(() => outOfSync(tm)).toEqual([])
  }
  for (const topic of TOPICS) {
    await tm.admin.createTopic(topic, { partitions: 1, replicas: 3 })
    await tm.producer().send(topic, { value: 'before' })
  }

  await upgrade(first)
  await upgrade(second)
  await expectApplicationsRefused(tm)
  await expectRefused(tm, directory, first, last)
  await last.stop()
  await expectRefused(tm, directory, first, last)

  await upgrade(last)
  await tm.producer().send('orders', { value: 'upgraded' })
  await last.stop()
  expect((await tm.admin.describeCluster()).featureLevel).toBe(1)
  expect(await snapshotVersionsOf(directory, 3)).toEqual([2, 2])

  // The last node is down, so its copy of the metadata does not have the new level.
  const aborted = await RawProducer.init(first.address)
  await aborted.send('orders', 'aborted', cluster.addresses.slice(0, 2))
  await aborted.end(false)
  await writeBoth(tm, 'committed')
  expect((await tm.admin.describeCluster()).featureLevel).toBe(4)
  await expectDowngradeRefused(directory, last, previous)

  await upgrade(last)
  const oldLibrary: { connect: typeof connect } = await import(join(previous, 'client/index.ts'))
  const oldClient = await oldLibrary.connect(cluster.addresses)
  place.after(() => oldClient.close())
  for (const client of [tm, oldClient]) expect(await valuesIn(client, 'orders')).toEqual(['before', 'upgraded', 'committed'])
  await last.stop()
  expect(await snapshotVersionsOf(directory, 3)).toEqual([3, 3])
  await expectDowngradeRefused(directory, last, previous)
})

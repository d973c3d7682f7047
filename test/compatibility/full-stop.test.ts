/** Upgrades from before 0.4.0, which need a full stop. The nodes are real processes. */
import { join } from 'node:path'
import { expect, it, type TestContext } from 'vitest'
import { connect, type Tidemark } from '../../client/index.ts'
import { digestsOf, refusal, ROOT, usePlace, valuesIn } from '../faults/support.ts'
import { ClusterProcess } from '../support/cluster-process.ts'
import type { NodeProcess } from '../support/node-process.ts'
import { connectAs, extractVersion } from './history.ts'
import { outOfSync } from './stored-nodes.ts'

const place = usePlace()

const ADVICE = 'stop every such node, or first upgrade the whole cluster to 0.4.0'

/** Starts node 1 as the only controller, or another node as a broker that joins it. */
async function startNode(nodeId: number, sources: string, controller?: NodeProcess): Promise<NodeProcess> {
  const settings = controller === undefined ? [] : ['--set', `join=${controller.address}`, '--set', 'roles=broker']
  const node = await place.node(await place.directory(), ['--node-id', `${nodeId}`, ...settings])
  node.sources = sources
  await node.start()
  return node
}

/** Restarts the node with this version, and resolves once it has logged why it waits. */
async function expectWait(node: NodeProcess, reason: string): Promise<void> {
  await node.stop()
  node.sources = ROOT
  node.launch()
  await expect.poll(() => node.stderr).toContain(reason)
  expect((await fetch(`http://${node.address}/readyz`)).ok).toBe(false)
}

async function registrationsIn({ admin }: Tidemark): Promise<object> {
  const { featureLevel, nodes } = await admin.describeCluster()
  return { featureLevel, nodes: nodes.map(({ version, featureLevel: level }) => ({ version, level })) }
}

async function startOldCluster(context: TestContext, directory: string): Promise<ClusterProcess> {
  const cluster = await ClusterProcess.prepare(directory, ['127.0.0.1', '127.0.0.1', '127.0.0.1'], { TIDEMARK_RECOVERY_WAIT: '2s' })
  place.after(() => cluster.stop('SIGKILL'))
  for (const node of cluster.nodes) node.sources = extractVersion(context, 'version-0.3.0')
  return cluster.start()
}

it('a rolling upgrade from 0.3.0 is refused and changes nothing, and a full stop succeeds although a node stays down', async (context) => {
  const directory = await place.directory()
  const previous = extractVersion(context, 'version-0.3.0')
  const cluster = await startOldCluster(context, directory)
  const [first, second, third] = cluster.nodes as [NodeProcess, NodeProcess, NodeProcess]
  const old = await connectAs(previous, cluster.addresses, place)
  await old.admin.createTopic('orders', { partitions: 1, replicas: 3 })
  await old.producer().send('orders', { value: 'before' })
  await expect(connect(cluster.addresses)).rejects.toMatchObject({
    code: 'UPGRADE_REQUIRED',
    message: 'node 1 runs version 0.3.0, but this client needs 0.4.0 or later; upgrade the nodes first',
  })

  await third.stop()
  const state = async () => [await registrationsIn(old), await digestsOf(join(directory, 'node-3/topics'))]
  const before = await state()
  await expectWait(third, `node 1 (${first.address}), node 2 (${second.address}); ${ADVICE}`)
  await old.producer().send('orders', { value: 'during' })
  await third.stop()
  expect(await state()).toEqual(before)
  third.sources = previous
  await third.start()
  await expect.poll(() => outOfSync(old)).toEqual([])
  await old.producer().send('orders', { value: 'after' })

  // After a crash, all three registrations are still unfenced.
  await cluster.stop('SIGKILL')
  for (const node of [first, second]) node.sources = ROOT
  await Promise.all([first.start(), second.start()])
  const tm = await place.connect(first.address)
  expect((await tm.admin.describeCluster()).featureLevel).toBe(8)
  expect(await valuesIn(tm, 'orders')).toEqual(['before', 'during', 'after'])
  expect(await refusal(third)).toContain('feature level 8')
  third.sources = ROOT
  await third.start()
  await expect.poll(() => outOfSync(tm)).toEqual([])
})

it('an upgraded controller waits while a broker of 0.3.0 runs, and serves once that has stopped', async (context) => {
  const previous = extractVersion(context, 'version-0.3.0')
  const controller = await startNode(1, previous)
  const broker = await startNode(2, previous, controller)
  await expectWait(controller, `node 2 (${broker.address}); ${ADVICE}`)
  await broker.stop()
  await controller.untilReady()
  expect((await (await place.connect(controller.address)).admin.describeCluster()).featureLevel).toBe(8)
})

it('a node waits until a stopped node of 0.3.0 is removed from a cluster of 0.4.0', async (context) => {
  const released = extractVersion(context, 'version-0.4.0')
  const controller = await startNode(1, released)
  const [broker, lost] = await Promise.all([
    startNode(2, released, controller),
    startNode(3, extractVersion(context, 'version-0.3.0'), controller),
  ])
  await lost.stop('SIGKILL')
  await expectWait(broker, `upgrade or remove node 3 (${lost.address})`)
  const { admin } = await place.connect(controller.address)
  await admin.cluster.removeNode(3)
  await broker.untilReady()
  expect((await admin.describeCluster()).featureLevel).toBe(8)
})

/** Topics gain replicas when one node becomes three. `test/controller/balancer.test.ts` covers the controller's decisions. */
import { expect, it } from 'vitest'
import type { Tidemark } from '../../../client/index.ts'
import { freePort } from '../../support/node-process.ts'
import { Bucket } from '../archive/archive-support.ts'
import { client, isrOf, nodes, numbers, TestNode, valuesIn } from '../cluster-support.ts'
import { pagesOf } from '../mirrors/support.ts'
import { Deployment } from '../topologies.ts'

const THROTTLED = { 'leader.replication.throttled.replicas': '*' }
const RATE = 'leader.replication.throttled.rate'

/** Writes numbered records to the topics without a break. `stop` resolves with the number that each topic has acknowledged. */
function writeContinuously(tm: Tidemark, topics: readonly string[]) {
  const producer = tm.producer()
  const stopping = new AbortController()
  let count = 0
  const finished = (async () => {
    for (; !stopping.signal.aborted; count++)
      await Promise.all(topics.map((name) => producer.send(name, { key: `${count}`, value: `${count}` })))
    return count
  })()
  return {
    async untilMore(added: number): Promise<void> {
      const before = count
      await expect.poll(() => count).toBeGreaterThan(before + added)
    },
    stop(): Promise<number> {
      stopping.abort()
      return finished
    },
  }
}

it('raises replicas under load without a stall, and the records then survive the first node', async () => {
  const cluster = await Deployment.open(new Bucket().options({ everyMs: 3_600_000 }))
  const { admin } = cluster.tm
  await admin.createTopic('orders', { partitions: 3, configs: THROTTLED })
  // Its minimum is capped at one replica, and must not apply to replicas that are still being copied.
  await admin.createTopic('strict', { partitions: 3, configs: { ...THROTTLED, 'min.insync.replicas': '2' } })
  await admin.createTopic('scratch', { replicas: 1 })
  await admin.createTopic('undeleted')
  await cluster.tm.producer().send('undeleted', { value: '0' })
  await admin.deleteTopic('undeleted')
  await admin.archive.restoreTopic('undeleted')
  const { topics } = (await admin.export()).configuration
  expect([topics?.['orders']?.replicas, topics?.['scratch']?.replicas]).toEqual([undefined, 1])
  const load = writeContinuously(cluster.tm, ['orders', 'strict'])
  await load.untilMore(50)

  // This rate keeps the copies from finishing.
  await admin.alterClusterConfigs({ set: { [RATE]: '1' } })
  for (const nodeId of [2, 3])
    nodes.push(new TestNode(nodeId, await freePort(), { join: [{ host: '127.0.0.1', port: cluster.entry.port }] }))
  for (const node of nodes.slice(1)) await node.start()
  const copying = async (): Promise<string[]> => (await admin.cluster.reassignments()).map(({ topic }) => topic)
  await expect.poll(copying).toEqual(expect.arrayContaining(['orders', 'strict']))
  await load.untilMore(50)
  expect((await admin.describeTopic('orders')).configs).not.toHaveProperty(['min.insync.replicas'])
  expect(await pagesOf(cluster, '/healthz')).toMatch(/TOO_FEW_REPLICAS.*topic orders is being raised/s)

  await admin.alterClusterConfigs({ reset: [RATE] })
  await expect.poll(async () => (await admin.describeTopic('orders')).configs).toMatchObject({ 'min.insync.replicas': '2' })
  const inSync = async (): Promise<number[][]> =>
    Promise.all(['orders', 'strict', 'undeleted', 'scratch'].map((name) => isrOf(cluster.tm, name)))
  await expect.poll(inSync).toEqual([[3, 3, 3], [3, 3, 3], [3], [1]])
  await load.untilMore(50)
  const count = await load.stop()
  expect(await pagesOf(cluster, '/healthz')).not.toContain('TOO_FEW_REPLICAS')
  // The controller finishes each topic some time after its replicas are in sync.
  await expect.poll(() => admin.cluster.raiseReplicas()).toEqual([])
  expect(await admin.cluster.raiseReplicas({ topics: ['scratch'] })).toEqual(['scratch'])
  await expect.poll(() => isrOf(cluster.tm, 'scratch')).toEqual([3])

  await expect.poll(async () => (await admin.cluster.describeQuorum()).members.filter(({ voter }) => voter)).toHaveLength(3)
  await cluster.entry.stop()
  const survivor = await client(nodes[1] as TestNode)
  for (const name of ['orders', 'strict']) expect(await valuesIn(survivor, name)).toEqual(numbers(count))
})

/** A node whose disk hangs, on three secured nodes. The simulation covers the other faults and the timing. */
import { expect, it } from 'vitest'
import { send, type TestNode } from '../cluster-support.ts'
import { eventually, SECURED_CLUSTER } from '../topologies.ts'

/** Holds the fsyncs of the files that the node opens from now on, while `hung` returns a promise. */
function interceptSyncs({ files }: TestNode, hung: () => Promise<void> | undefined): void {
  const open = files.open.bind(files)
  files.open = async (...request) => {
    const handle = await open(...request)
    const datasync = handle.datasync.bind(handle)
    handle.datasync = async () => {
      await hung()
      await datasync()
    }
    return handle
  }
}

it('a leader whose disk hangs is bypassed, reported by every node, and rejoins after a restart', async () => {
  const cluster = await SECURED_CLUSTER.deploy({ failover: true })
  const hang = Promise.withResolvers<void>()
  const hanging = new Set<TestNode>()
  for (const node of cluster.nodes) interceptSyncs(node, () => (hanging.has(node) ? hang.promise : undefined))
  await cluster.createTopic('orders', { partitions: 1 })
  await send(cluster.tm, 'orders', 0, 1)
  const slow = await cluster.leaderOf('orders')
  hanging.add(slow)
  try {
    const response = await cluster.fetch('/topics/orders/records', {
      method: 'POST',
      body: '{"value":"x"}',
      headers: { 'content-type': 'application/json' },
    })
    expect(response.status, await response.text()).toBe(200)
    await cluster.untilInSync()

    const { nodes } = await cluster.tm.admin.describeCluster()
    expect(nodes.filter(({ degraded }) => degraded !== undefined)).toMatchObject([{ nodeId: slow.nodeId, alive: true }])
    const finding = { code: 'NODE_DEGRADED', message: expect.stringMatching(`^node ${slow.nodeId} is degraded .*slow-disk: an fsync took`) }
    for (const node of cluster.nodes) {
      const health = await fetch(cluster.url('/healthz', node), { headers: { ...cluster.user?.headers } })
      expect(await health.json()).toMatchObject({ warnings: [finding], ...(node === slow && { status: 'unhealthy', reasons: [finding] }) })
    }
    expect(await (await cluster.fetch('/metrics')).text()).toContain(
      `tidemark_cluster_degraded_node{node="${slow.nodeId}",cause="slow-disk"} 1`,
    )
  } finally {
    hang.resolve()
  }

  await slow.stop()
  await cluster.start(slow)
  await eventually(async () => expect((await cluster.tm.admin.describeTopic('orders')).partitions[0]?.isr).toHaveLength(3))
  expect(await Array.fromAsync(cluster.tm.consumer('orders', { start: 'earliest', end: 'now' }), ({ value }) => String(value))).toEqual([
    '0',
    'x',
  ])
})

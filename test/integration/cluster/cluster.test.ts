/** Cluster growth, address changes, node loss and recovery. */
import { describe, expect, it } from 'vitest'
import { connect } from '../../../client/index.ts'
import { PeerChannels } from '../../../controller/peers/peer-channels.ts'
import { ClusterService, NodeAction } from '../../../protocol/gen/tidemark/v1/cluster.ts'
import { nodeClock } from '../../../runtime/node.ts'
import { freePort } from '../../support/node-process.ts'
import { client, clients, clusterOf, healthOf, isrOf, nodes, numbers, send, startAll, TestNode, valuesIn } from '../cluster-support.ts'

/** Restarts a controller with an empty disk and unchanged settings, and asserts that it is rejected. */
async function loseDisk(node: TestNode): Promise<void> {
  await node.stop()
  node.wipe()
  const refused = await node.start().then(
    () => node.running?.failed,
    (error: unknown) => error,
  )
  expect(refused).toMatchObject({ code: 'DATA_DIR_INVALID' })
}

describe('three nodes', () => {
  it('form a cluster, spread partitions over all nodes, and serve requests at any node', async () => {
    const made = await clusterOf(3)
    await startAll(made)
    for (const node of made) {
      const tm = await client(node)
      await tm.admin.createTopic(`through-${node.nodeId}`, { partitions: 3 })
      expect((await tm.admin.describeTopic(`through-${node.nodeId}`)).partitions.map(({ leader }) => leader).sort((a, b) => a - b)).toEqual(
        [1, 2, 3],
      )
      await send(tm, `through-${node.nodeId}`, 0, 50)
      expect(await valuesIn(tm, `through-${node.nodeId}`)).toEqual(numbers(50))
    }
    const cluster = await (await client(made[1] as TestNode)).admin.describeCluster()
    expect(new Map(cluster.nodes.map(({ nodeId, alive }) => [nodeId, alive]))).toEqual(new Map([1, 2, 3].map((nodeId) => [nodeId, true])))
  })

  it('keep working while one is down, and that node catches up when it restarts', async () => {
    const made = await clusterOf(3)
    await startAll(made)
    const tm = await client(...made)
    await tm.admin.createTopic('orders', { partitions: 3 })
    await send(tm, 'orders', 0, 100)
    for (const node of made) {
      await node.stop()
      const from = 100 * made.indexOf(node) + 100
      await send(tm, 'orders', from, from + 100)
      await node.start()
    }
    await expect.poll(() => isrOf(tm, 'orders')).toEqual([3, 3, 3])
    expect(await valuesIn(tm, 'orders')).toEqual(numbers(400))
    expect((await tm.admin.describeTopic('orders')).configs['min.insync.replicas']).toBe('2')
  })

  it('reject writes when only one is left, and accept them again when the others restart', async () => {
    const made = await clusterOf(3)
    await startAll(made)
    const tm = await client(...made)
    await tm.admin.createTopic('orders', { partitions: 1 })
    await send(tm, 'orders', 0, 10)
    const { leader } = (await tm.admin.describeTopic('orders')).partitions[0] as { leader: number }
    const others = made.filter(({ nodeId }) => nodeId !== leader)
    // Stop both followers of the partition. As in a crash, no leadership is handed over.
    for (const node of others) await node.stop()
    const producer = tm.producer({ deliveryTimeout: '2s' })
    await expect(producer.send('orders', { value: 'too few' })).rejects.toMatchObject({ code: 'DELIVERY_TIMED_OUT' })
    await producer.close()
    // Committed records can still be read.
    expect(await valuesIn(tm, 'orders')).toEqual(numbers(10))
    const left = made.find(({ nodeId }) => nodeId === leader) as TestNode
    await expect.poll(() => healthOf(left)).toContain('NO_CONTROLLER')
    await Promise.all(others.map((node) => node.start()))
    await send(tm, 'orders', 10, 20)
    const values = (await valuesIn(tm, 'orders')).filter((value) => value !== 'too few')
    expect(values).toEqual(numbers(20))
    await expect.poll(() => healthOf(left)).toEqual([])
  })

  it('R-id reject a voter that lost its disk, and admit it when it uses `join`', async () => {
    const made = await clusterOf(3)
    await startAll(made)
    const tm = await client(...made)
    await tm.admin.createTopic('orders', { partitions: 3 })
    await send(tm, 'orders', 0, 50)
    const wiped = made[2] as TestNode
    await loseDisk(wiped)
    expect(await valuesIn(tm, 'orders')).toEqual(numbers(50))
    // Follow the advice in the error: remove the controller from the quorum, and let it join again with the same data directory, which
    // briefly belonged to a voter.
    await wiped.stop()
    await tm.admin.cluster.removeController(3)
    wiped.settings = { join: made.slice(0, 2).map(({ port }) => ({ host: '127.0.0.1', port })) }
    await wiped.start()
    await expect.poll(() => isrOf(tm, 'orders')).toEqual([3, 3, 3])
    const { members } = await tm.admin.cluster.describeQuorum()
    expect(members.filter(({ voter }) => voter).map(({ nodeId }) => nodeId)).toEqual([1, 2, 3])
    expect(await valuesIn(tm, 'orders')).toEqual(numbers(50))
  })

  it('admit a voter that lost its disk and failed to start with `voters` before it was restarted with `join`', async () => {
    const made = await clusterOf(3)
    await startAll(made)
    const wiped = made[2] as TestNode
    const tm = await client(...made)
    await tm.admin.createTopic('orders', { partitions: 3 })
    await loseDisk(wiped)
    await wiped.stop()
    wiped.settings = { join: made.slice(0, 2).map(({ port }) => ({ host: '127.0.0.1', port })) }
    await wiped.start()
    await expect.poll(() => isrOf(tm, 'orders')).toEqual([3, 3, 3])
    const votersOf = async (): Promise<number[]> =>
      (await tm.admin.cluster.describeQuorum()).members.filter(({ voter }) => voter).map(({ nodeId }) => nodeId)
    await expect.poll(votersOf).toEqual([1, 2, 3])
  })
})

describe('controllers whose addresses changed', () => {
  const NEW = 0
  /**
   * The columns are the title, the address of each node, and the nodes that are configured with the new addresses. An address is `NEW`, or
   * the id of the node that had that address before.
   */
  it.each([
    ['all changed, and all are configured with the new addresses', [NEW, NEW, NEW], [1, 2, 3]],
    ['all changed, each to the former address of another', [2, 3, 1], [1, 2, 3]],
    ['two changed, and one of them is configured with the new addresses', [1, NEW, NEW], [2]],
    ['one changed, and none is configured with the new address', [1, 2, NEW], []],
  ])('find each other again: %s', async (_what, places, told) => {
    const made = await clusterOf(3)
    await startAll(made)
    const before = await client(...made)
    await before.admin.createTopic('orders', { partitions: 3 })
    await send(before, 'orders', 0, 10)
    await before.close()
    await Promise.all(made.map((node) => node.stop()))
    const ports = await Promise.all(places.map(async (place) => made[place - 1]?.port ?? freePort()))
    for (const node of made) node.port = ports[node.nodeId - 1] as number
    const voters = made.map(({ nodeId, port }) => ({ nodeId, host: '127.0.0.1', port }))
    for (const node of made) if (told.includes(node.nodeId)) node.settings = { voters }
    await startAll(made)
    expect(await valuesIn(await client(...made), 'orders')).toEqual(numbers(10))
  })
})

describe('a controller that was removed from the quorum', () => {
  it('reports NOT_A_VOTER, and is healthy after it rejoins', async () => {
    const made = await clusterOf(3)
    await startAll(made)
    const tm = await client(...made)
    const removed = made[2] as TestNode
    expect(await healthOf(removed)).toEqual([])
    await tm.admin.cluster.removeController(3)
    await expect.poll(() => healthOf(removed)).toEqual(['NOT_A_VOTER'])
    await removed.stop()
    removed.settings = { join: [{ host: '127.0.0.1', port: made[0]?.port ?? 0 }] }
    await removed.start()
    await expect.poll(() => healthOf(removed)).toEqual([])
  })
})

describe('a node of one cluster', () => {
  it('is rejected by another cluster', async () => {
    const [home] = (await clusterOf(1, { voters: [] })) as [TestNode]
    await home.start()
    await home.stop()
    const [other] = (await clusterOf(1, { voters: [] })) as [TestNode]
    await other.start()
    const lost = new TestNode(2, await freePort(), { join: [{ host: '127.0.0.1', port: other.port }], roles: ['broker'] })
    lost.files = home.files
    nodes.push(lost)
    // The data directory belongs to node 1, so a start as node 2 fails before the cluster id is checked.
    await expect(lost.start()).rejects.toMatchObject({ code: 'DATA_DIR_INVALID' })
    const strayed = new TestNode(1, await freePort(), { join: [{ host: '127.0.0.1', port: other.port }], roles: ['broker'] })
    strayed.files = home.files
    nodes.push(strayed)
    await expect(strayed.start()).rejects.toMatchObject({ code: 'INCONSISTENT_CLUSTER_ID' })
  })
})

describe('a single node', () => {
  it('grows to three nodes online without losing data', async () => {
    const [first] = (await clusterOf(1, { voters: [] })) as [TestNode]
    await first.start()
    const tm = await client(first)
    await tm.admin.createTopic('orders', { partitions: 3, replicas: 1 })
    await send(tm, 'orders', 0, 100)
    const group = { group: 'billing', start: 'earliest' } as const
    for await (const message of tm.consumer('orders', group)) {
      await message.commit()
      break
    }
    const committed = await tm.admin.groups.offsets('billing')
    for (const nodeId of [2, 3]) {
      const node = new TestNode(nodeId, await freePort(), { join: [{ host: '127.0.0.1', port: first.port }] })
      nodes.push(node)
      await node.start()
    }
    const channels = new PeerChannels(nodeClock)
    const quorum = async (): Promise<number[]> => {
      const { response } = await channels.call(
        { host: '127.0.0.1', port: first.port },
        ClusterService.describeQuorum,
        {},
        { timeoutMs: 5000 },
      )
      return response.members.filter(({ voter }) => voter).map(({ nodeId }) => nodeId)
    }
    await expect.poll(quorum).toEqual([1, 2, 3])
    channels.close()
    await tm.admin.createTopic('replicated', { partitions: 3 })
    expect((await tm.admin.describeTopic('replicated')).replicas).toBe(3)
    await send(tm, 'replicated', 0, 100)
    // Existing partitions are spread over the new nodes automatically, with all their records.
    const leadersOf = async (): Promise<number[]> =>
      (await tm.admin.describeTopic('orders')).partitions.map(({ leader }) => leader).sort((a, b) => a - b)
    await expect.poll(leadersOf, { timeout: 30_000 }).toEqual(expect.arrayContaining([2, 3]))
    expect(await valuesIn(tm, 'orders')).toEqual(numbers(100))
    // The offsets topic was created with one replica. Its replication factor is raised automatically.
    await expect.poll(async () => new Set(await isrOf(tm, '__consumer_offsets')), { timeout: 30_000 }).toEqual(new Set([3]))
    const configs = async () => (await tm.admin.describeTopic('__consumer_offsets')).configs
    await expect.poll(configs, { timeout: 30_000 }).toMatchObject({ 'min.insync.replicas': '2' })
    // The cluster no longer depends on the first node.
    await first.stop()
    const left = await client(nodes[1] as TestNode)
    expect(await valuesIn(left, 'replicated')).toEqual(numbers(100))
    expect(await left.admin.groups.offsets('billing')).toEqual(committed)
  })
})

describe('a node that joins', () => {
  it('receives replicas and leaderships automatically, releases them when it is drained, and loses no records', async () => {
    const made = await clusterOf(3)
    await startAll(made)
    const tm = await client(...made)
    await tm.admin.createTopic('orders', { partitions: 8 })
    await send(tm, 'orders', 0, 100)
    const fourth = new TestNode(4, await freePort(), { roles: ['broker'], join: made.map(({ port }) => ({ host: '127.0.0.1', port })) })
    nodes.push(fourth)
    await fourth.start()
    const held = async (): Promise<{ replicas: number; leads: number; inSync: number[] }> => {
      const { partitions } = await tm.admin.describeTopic('orders')
      return {
        replicas: partitions.filter(({ replicas }) => replicas.includes(4)).length,
        leads: partitions.filter(({ leader }) => leader === 4).length,
        inSync: partitions.map(({ isr }) => isr.length),
      }
    }
    const inSync = Array<number>(8).fill(3)
    await expect.poll(held).toEqual({ replicas: 6, leads: 2, inSync })
    await send(tm, 'orders', 100, 200)
    const channels = new PeerChannels(nodeClock)
    const alter = async (action: NodeAction): Promise<string | undefined> => {
      const address = { host: '127.0.0.1', port: made[0]?.port ?? 0 }
      const { response } = await channels.call(address, ClusterService.alterNodes, { nodes: [{ nodeId: 4, action }] }, { timeoutMs: 5000 })
      return response.nodes[0]?.error?.code
    }
    expect(await alter(NodeAction.DRAIN)).toBeUndefined()
    await expect.poll(held).toEqual({ replicas: 0, leads: 0, inSync })
    await fourth.stop()
    await expect.poll(() => alter(NodeAction.REMOVE)).toBeUndefined()
    channels.close()
    await send(tm, 'orders', 200, 300)
    expect(await valuesIn(tm, 'orders')).toEqual(numbers(300))
  })

  it('finds the cluster at its `join` address, even after it was removed and all addresses it had stored have changed', async () => {
    const [first, second] = (await clusterOf(2, { voters: [] })) as [TestNode, TestNode]
    await first.start()
    second.settings = { join: [{ host: '127.0.0.1', port: first.port }] }
    await second.start()
    const quorumOf = async (): Promise<number[]> =>
      (await tm.admin.cluster.describeQuorum()).members.filter(({ voter }) => voter).map(({ nodeId }) => nodeId)
    let tm = await client(first)
    await expect.poll(quorumOf).toEqual([1, 2])
    await tm.admin.cluster.removeController(2)
    await second.stop()
    await first.stop()
    const moved = { host: '127.0.0.1', port: await freePort() }
    first.settings = { listen: [moved] }
    await first.start()
    second.settings = { join: [moved] }
    await second.start()
    tm = await connect([`127.0.0.1:${moved.port}`])
    clients.push(tm)
    await expect.poll(quorumOf).toEqual([1, 2])
  })
})

describe('a node that listens on every address of its machine', () => {
  it('advertises to each client the address it dialled, and lets no node join until `advertise` is set', async () => {
    const [first, second] = [await freePort(), await freePort()]
    const alone = new TestNode(1, first, { listen: [{ host: '0.0.0.0', port: first }] })
    nodes.push(alone)
    await alone.start()
    for (const host of ['127.0.0.1', 'localhost']) {
      const tm = await connect(`${host}:${first}`)
      clients.push(tm)
      expect((await tm.admin.describeCluster()).nodes).toMatchObject([{ host, port: first }])
    }
    const join = [{ host: '127.0.0.1', port: first }]
    for (const roles of [['broker', 'controller'], ['broker']] as const) {
      const stranger = new TestNode(2, second, { join, roles })
      await expect(stranger.start()).rejects.toMatchObject({ code: 'INVALID_CONFIG', message: expect.stringMatching(/node 1 .*advertise/) })
    }
    await alone.stop()
    const told = new TestNode(1, first, { listen: [{ host: '0.0.0.0', port: first }], advertise: [{ host: '127.0.0.1', port: first }] })
    told.files = alone.files
    told.quorum = alone.quorum
    const other = new TestNode(2, second, { join })
    nodes.push(told, other)
    await told.start()
    await other.start()
    const tm = await client(other)
    expect((await tm.admin.describeCluster()).nodes).toMatchObject([{ port: first }, { port: second }])
  })

  it('advertises its address from `voters`', async () => {
    const made = await clusterOf(3)
    const everywhere = made.map((node) => {
      const listening = new TestNode(node.nodeId, node.port, {
        voters: made.map(({ nodeId, port }) => ({ nodeId, host: '127.0.0.1', port })),
        listen: [{ host: '0.0.0.0', port: node.port }],
      })
      nodes.push(listening)
      return listening
    })
    await startAll(everywhere)
    const tm = await connect(`localhost:${everywhere[0]?.port}`)
    clients.push(tm)
    expect((await tm.admin.describeCluster()).nodes.map(({ host }) => host)).toEqual(['127.0.0.1', '127.0.0.1', '127.0.0.1'])
  })
})

describe('nodes with two advertised addresses', () => {
  it('advertise to each client the addresses of the network through which it connected', async () => {
    const made = await clusterOf(3)
    // Two host names for the same port simulate two networks from which clients reach a node.
    const reached = made.map((node) => {
      const both = [
        { host: '127.0.0.1', port: node.port },
        { host: 'localhost', port: node.port },
      ]
      const again = new TestNode(node.nodeId, node.port, {
        voters: made.map(({ nodeId, port }) => ({ nodeId, host: '127.0.0.1', port })),
        advertise: both,
      })
      nodes.push(again)
      return again
    })
    await startAll(reached)
    for (const host of ['127.0.0.1', 'localhost']) {
      const tm = await connect(`${host}:${reached[0]?.port}`)
      clients.push(tm)
      expect((await tm.admin.describeCluster()).nodes.map((node) => node.host)).toEqual([host, host, host])
      await tm.admin.createTopic(`by-${host}`, { partitions: 3 })
      await send(tm, `by-${host}`, 0, 30)
      expect(await valuesIn(tm, `by-${host}`)).toEqual(numbers(30))
    }
  })
})

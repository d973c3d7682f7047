/** Controllers that join a cluster at the same time, and have each other among their `join` addresses. */
import { expect, it } from 'vitest'
import { SimCluster } from '../cluster.ts'
import { checkLiveness } from '../liveness.ts'
import type { SimNode } from '../node.ts'

async function singleNode(seed: number): Promise<SimCluster> {
  const cluster = new SimCluster({ seed, nodeCount: 1, config: { voters: [] } })
  await cluster.begin()
  return cluster
}

async function prepareToGrow(cluster: SimCluster): Promise<SimCluster> {
  const first = cluster.node(1)
  await cluster.run(first.stop())
  first.join = [2, 3]
  first.start()
  expect(await cluster.until(() => first.isUp, 30_000)).toBe(true)
  return cluster
}

async function clusterOfOne(seed: number): Promise<SimCluster> {
  return prepareToGrow(await singleNode(seed))
}

function join(cluster: SimCluster, nodeId: number, contacts: readonly number[]): SimNode {
  const node = cluster.makeNode(nodeId)
  node.join = contacts.filter((id) => id !== nodeId)
  node.start({ roles: ['broker', 'controller'] })
  return node
}

it.each([2, 3, 16])('%i nodes that join at once all become voters', async (count) => {
  const ids = Array.from({ length: count + 1 }, (_, at) => at + 1)
  for (const [seed, contacts] of [ids, ids.toReversed()].entries()) {
    const cluster = await clusterOfOne(seed)
    const nodes = ids.slice(1).map((nodeId) => join(cluster, nodeId, contacts))
    const voters = (): readonly number[] => cluster.node(1).life?.inside?.controllerNode()?.log.status.confState.voters ?? []
    await cluster.until(() => nodes.every(({ isUp }) => isUp) && voters().length === ids.length, 60_000)
    expect(nodes.filter(({ isUp }) => !isUp).map(({ nodeId }) => nodeId)).toEqual([])
    expect(voters().toSorted((a, b) => a - b)).toEqual(ids)
    await checkLiveness(cluster)
  }
})

it.each(['Controller/RegisterNode', 'Cluster/AlterQuorum'])('a node that cannot join logs why, if %s gets no response', async (call) => {
  const cluster = await clusterOfOne(1)
  const reasons: unknown[] = []
  cluster.onEvent = (_, event, { error }) => {
    if (event === 'cluster.join-delayed') reasons.push(error)
  }
  const hold = cluster.network.hold(({ path }) => path === `/tidemark.v1.${call}`)
  const node = join(cluster, 2, [1])
  await cluster.until(() => reasons.length > 0, 30_000)
  expect(reasons).toEqual([expect.stringMatching(/deadline|time/i)])
  hold.release()
  expect(await cluster.until(() => node.isUp, 30_000)).toBe(true)
  const { length } = reasons
  await cluster.advance(15_000)
  expect(reasons).toHaveLength(length)
})

it.each([[['broker', 'controller']], [['broker']]] as const)(
  'a node with the roles %j joins only once the first node has `join`',
  async (roles) => {
    const cluster = await singleNode(1)
    const second = cluster.makeNode(2)
    second.join = [1]
    const life = second.start({ roles })
    await cluster.until(() => life.failure !== undefined || second.isUp, 30_000)
    expect(life.failure).toMatchObject({ code: 'INVALID_CONFIG', message: expect.stringContaining('Restart node 1 with --set join=') })
    expect([...cluster.image.nodes.keys()]).toEqual([1])
    await prepareToGrow(cluster)
    second.start({ roles })
    expect(await cluster.until(() => second.isUp, 30_000)).toBe(true)
  },
)

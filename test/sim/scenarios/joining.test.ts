/** Tests of nodes that join a running cluster and are removed again, at any stage of joining. */
import { describe, expect, it } from 'vitest'
import type { SimNode } from '../node.ts'
import { GroupReader } from './group-reader.ts'
import { takeOut } from './membership.ts'
import { play, type Scenario } from './scenario.ts'

/**
 * Times at which a joining node is killed, in milliseconds after its start. They range from before it has registered to after it has become
 * a voter and has replicas.
 */
const MOMENTS = [0, 20, 60, 150, 300, 500, 600, 700, 800, 900, 1000, 1200, 1500, 2000, 3000, 5000]

const NEWCOMER = 4

function joining(s: Scenario, nodeId: number): SimNode {
  const node = s.cluster.makeNode(nodeId)
  node.join = [1, 2, 3]
  node.start({ roles: ['broker', 'controller'] })
  return node
}

async function votersOf(s: Scenario): Promise<number[]> {
  const { members } = await s.cluster.run(s.admin.cluster.describeQuorum())
  return members.flatMap(({ nodeId, voter }) => (voter ? [nodeId] : [])).sort((a, b) => a - b)
}

describe('a node that joins', () => {
  it.each(MOMENTS)('and dies %i ms later can be taken out, and the membership takes the next one', (momentMs) =>
    play({ seed: momentMs + 1 }, async (s) => {
      await s.send(3)
      const node = joining(s, NEWCOMER)
      s.cluster.isSupervised = (one) => one !== node
      const load = s.producer()
      load.start(['orders'], 20)
      await s.advance(momentMs)
      node.kill()
      await takeOut(s, NEWCOMER)
      expect(await votersOf(s)).toEqual([1, 2, 3])
      const next = joining(s, NEWCOMER + 1)
      await s.until('the next one is up', () => next.isUp)
      for (let round = 0; round < 100 && (await votersOf(s)).length < 4; round++) await s.advance(100)
      expect(await votersOf(s)).toEqual([1, 2, 3, NEWCOMER + 1])
      await takeOutAlive(s, next)
    }),
  )
})

it('a controller that was taken out and is started as before says whom it waits for, and what to do', () =>
  play({}, async (s) => {
    const node = joining(s, NEWCOMER)
    await s.until('it is up', () => node.isUp)
    await takeOutAlive(s, node)
    node.join = []
    node.start({ roles: ['broker', 'controller'] })
    await s.until('it says so', () => s.said.some(({ nodeId, event }) => nodeId === NEWCOMER && event === 'quorum.awaited'))
    const { fields } = s.said.find(({ event }) => event === 'quorum.awaited') ?? {}
    expect(fields).toMatchObject({ nodeIds: [1, 2, 3], hint: expect.stringContaining('start it with join') })
    node.kill()
  }))

it('a controller that was taken out is let in again, also when the first it asks has not heard that it was', () =>
  play({ nodeCount: 5 }, async (s) => {
    s.cluster.isSupervised = () => false
    const active = s.cluster.activeController as SimNode
    const others = s.cluster.nodes.filter((node) => node !== active)
    const [behind, removed] = [others[0], others[3]] as [SimNode, SimNode]
    await s.cluster.run(removed.stop())
    const present = s.cluster.nodes.filter((node) => node !== behind && node !== removed)
    s.cluster.split(
      [behind.host],
      present.map(({ host }) => host),
    )
    const { admin } = s.cluster.openClient('operator', active.nodeId).tm
    await s.cluster.run(admin.cluster.removeController(removed.nodeId))
    removed.join = [behind, ...present].map(({ nodeId }) => nodeId)
    removed.start()
    await s.until('it is up', () => removed.isUp)
    s.cluster.network.heal()
    for (let round = 0; round < 100 && (await votersOf(s)).length < 5; round++) await s.advance(100)
    expect(await votersOf(s)).toEqual([1, 2, 3, 4, 5])
  }))

it.each(['drained', 'removed'])('the first group of a cluster works after a node was %s', (fate) =>
  play({ replicas: 1 }, async (s) => {
    const node = s.node(3)
    await s.cluster.run(s.admin.cluster.drainNode(3))
    await s.until('nothing is on it', () => !s.state.replicas.includes(3))
    if (fate === 'removed') {
      s.cluster.isSupervised = (one) => one !== node
      await s.cluster.run(node.stop())
      await takeOut(s, 3)
    }
    await s.send(3)
    const reader = new GroupReader(s)
    reader.begin()
    await s.until('the group has read everything', () => reader.next === 3)
    await s.cluster.run(reader.end())
    node.join = [1, 2]
  }),
)

it('a cluster all of whose nodes have joined it comes back when all of them were off', () =>
  play({}, async (s) => {
    await s.send(3)
    const { nodes } = s.cluster
    for (const node of nodes) node.kill()
    for (const node of nodes) node.join = nodes.flatMap(({ nodeId }) => (nodeId === node.nodeId ? [] : [nodeId]))
    for (const node of nodes) node.start()
    await s.until('all are up', () => nodes.every(({ isUp }) => isUp))
  }))

/** Shuts a running node down cleanly, as an operator would, then removes it from the cluster and checks that the original voters remain. */
async function takeOutAlive(s: Scenario, node: SimNode): Promise<void> {
  s.cluster.isSupervised = (one) => one !== node
  await s.cluster.run(node.stop())
  await takeOut(s, node.nodeId)
  expect(await votersOf(s)).toEqual([1, 2, 3])
}

/** Removes a node from the cluster, and restarts it with an empty disk so that it rejoins. */
async function replaceDisk(s: Scenario, node: SimNode): Promise<void> {
  node.kill()
  await takeOut(s, node.nodeId)
  node.loseDisk()
  node.join = s.cluster.nodes.flatMap(({ nodeId }) => (nodeId === node.nodeId ? [] : [nodeId]))
  node.start()
  for (let round = 0; round < 100 && !(await votersOf(s)).includes(node.nodeId); round++) await s.advance(100)
}

/** Makes a node the active controller. */
async function activate(s: Scenario, { nodeId }: SimNode): Promise<void> {
  const log = s.cluster.activeController?.life?.inside?.controllerNode()?.log
  await s.cluster.run(log?.transferLeadership(nodeId) ?? Promise.resolve())
  await s.until(`controller ${nodeId} is active`, () => s.cluster.activeController?.nodeId === nodeId)
}

describe('a controller that was away', () => {
  it.each([
    ['before another one was taken out', 'before'],
    ['after another one was taken out, and before it was let in anew', 'after'],
  ])('since %s follows that one with its new disk when it comes back', (_what, moment) =>
    play({ nodeCount: 5 }, async (s) => {
      const [away, replaced] = s.nodesByController.map((id) => s.node(id)) as [SimNode, SimNode]
      s.cluster.isSupervised = () => false
      replaced.kill()
      if (moment === 'before') away.kill()
      await takeOut(s, replaced.nodeId)
      if (moment === 'after') {
        await s.until('it has heard of that', () => away.life?.inside?.controllerNode()?.log.members.directoryOf(replaced.nodeId) === '')
        away.kill()
      }
      await replaceDisk(s, replaced)
      await activate(s, replaced)
      away.start()
      await s.until('it is up', () => away.isUp)
      expect(s.cluster.activeController).toBe(replaced)
    }),
  )
})

it('a controller that was taken out comes back to a cluster whose leader has moved since its quorum began', () =>
  play({ nodeCount: 1, replicas: 1, config: { voters: [], advertise: [{ host: 'elsewhere', port: 9092 }] } }, async (s) => {
    const first = s.node(1)
    await s.cluster.run(first.stop())
    first.join = [2, 3, 4]
    first.start({ advertise: [] })
    await s.until('it is up', () => first.isUp)
    const roles = { advertise: [], roles: ['broker', 'controller'] } as const
    const others = [2, 3, 4].map((nodeId) => s.cluster.makeNode(nodeId))
    for (const [at, node] of others.entries()) {
      node.join = [1]
      node.start(roles)
      for (let round = 0; round < 100 && (await votersOf(s)).length < at + 2; round++) await s.advance(100)
    }
    const last = others[2] as SimNode
    await takeOutAlive(s, last)
    last.start(roles)
    await s.until('it is up again', () => last.isUp)
  }))

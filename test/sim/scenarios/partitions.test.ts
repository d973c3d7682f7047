/** Network partitions and unresponsive nodes. */
import { describe, expect, it } from 'vitest'
import { streamOf } from '../../support/random.ts'
import { GroupWorkload } from '../group-workload.ts'
import { checkGroupRecovery } from '../recovery-checks.ts'
import { play, type Scenario, TOPIC } from './scenario.ts'

const NODES = 5

/** Host names of the group members, producers and readers. A network partition assigns each of them to one of its two sides. */
const CLIENTS = [...Array.from({ length: 30 }, (_, at) => `g${at}`), 'p1', 'p2', 'r1']

/** Splits the network in two, with two nodes and about half of the clients on one side. */
function halve(s: Scenario, chance: () => number): void {
  const nodes = s.cluster.nodes.map(({ host }) => host).sort(() => chance() - 0.5)
  const clients = CLIENTS.map((name) => ({ name, isLeft: chance() < 0.5 }))
  const clientsOf = (isLeft: boolean): string[] => clients.filter((client) => client.isLeft === isLeft).map(({ name }) => name)
  s.cluster.split([...nodes.slice(0, 2), ...clientsOf(true)], [...nodes.slice(2), ...clientsOf(false)])
}

/**
 * Cuts links so that each node reaches only its two neighbors in a ring. Every node then reaches a majority, but no two reach the same one.
 */
function ring(s: Scenario, chance: () => number): void {
  const nodes = s.cluster.nodes.map(({ host }) => host).sort(() => chance() - 0.5)
  for (const [at, host] of nodes.entries())
    s.cluster.split(
      [host],
      [2, 3].map((step) => nodes[(at + step) % NODES] as string),
    )
}

describe('a network that is partitioned', () => {
  it.each([
    ['halves', halve],
    ['a ring of majorities', ring],
  ])('repeatedly into %s loses nothing, and no partition has two owners in a group', (_what, fallApart) =>
    play({ seed: 19, nodeCount: NODES }, async (s) => {
      await s.cluster.run(s.admin.createTopic('audit', { partitions: 3, replicas: 3 }))
      const chance = streamOf(s.cluster.seed, 'sides')
      for (const name of ['p1', 'p2']) s.producer(name).start([TOPIC], 50)
      s.follow()
      const group = new GroupWorkload(s.cluster, streamOf(s.cluster.seed, 'group'), [TOPIC, 'audit'])
      group.start()
      for (let round = 0; round < 6; round++) {
        fallApart(s, chance)
        await s.advance(1000 + chance() * 4000)
        s.cluster.network.heal()
        const { acknowledgedCount } = group.checks
        await s.until('the group goes on', () => group.checks.acknowledgedCount > acknowledgedCount + 2)
      }
      group.stop()
      await checkGroupRecovery(s.cluster, group)
    }),
  )
})

/** Makes a node unresponsive: it keeps accepting connections and messages, but sends nothing. */
function hang(s: Scenario, nodeId: number): void {
  s.cluster.network.hold(({ from }) => from === `n${nodeId}`)
}

/**
 * Deadline for the cluster to react to an unresponsive node. It exceeds the session timeout, an election and the maximum replica lag
 * combined.
 */
const SOON_MS = 5000

it('a node receives new metadata even if a controller that it can reach is partitioned from the quorum', () =>
  play({ nodeCount: 4, controllerCount: 3 }, async (s) => {
    for (const id of [1, 2, 3]) {
      s.cut(
        id,
        [1, 2, 3].filter((other) => other !== id),
      )
      await s.until('another one leads the quorum', () => ![undefined, id].includes(s.cluster.activeController?.nodeId))
      const name = `made-without-${id}`
      await s.cluster.run(s.cluster.openClient(name, s.cluster.activeController?.nodeId).tm.admin.createTopic(name, { replicas: 1 }))
      await s.until('node 4 knows the topic', () => s.cluster.imageOf(s.node(4))?.topics.has(name) === true, 30_000)
      s.cluster.network.heal()
    }
  }))

describe('a node that accepts connections and never responds', () => {
  it('blocks neither ISR changes nor a leader election', () =>
    play({ nodeCount: NODES }, async (s) => {
      const [a, b, hung] = s.nodesByController as [number, number, number]
      await s.place(a, b, hung)
      hang(s, hung)
      const first = s.producer().send(TOPIC)
      await s.until('it is out', () => !s.state.isr.includes(hung), SOON_MS)
      await s.until('records are acknowledged without it', () => s.history.acknowledgedCount === 1, SOON_MS)
      await first
      s.node(a).kill()
      await s.until('the other one leads', () => s.cluster.partitionOf(s.node(b), TOPIC)?.isLeader === true, SOON_MS)
      s.node(a).start()
      await s.until('both are in sync', () => s.state.isr.length === 2, SOON_MS)
      await s.send(3)
    }))

  it('soon loses leadership of its partition and of the quorum', () =>
    play({ nodeCount: NODES }, async (s) => {
      const [a, b] = s.nodesByController as [number, number]
      const hung = s.nodesByController.at(-1) as number
      await s.place(hung, a, b)
      expect(s.cluster.activeController?.nodeId).toBe(hung)
      const epoch = s.state.leaderEpoch
      hang(s, hung)
      const sent = s.producer().send(TOPIC)
      await s.until('another leads', () => s.state.leaderEpoch > epoch && [a, b].includes(s.state.leader), SOON_MS)
      expect(s.cluster.activeController?.nodeId).not.toBe(hung)
      expect((await s.cluster.run(sent)).outcome).toBe('ok')
    }))
})

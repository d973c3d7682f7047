/** Tests of degraded nodes and of a slow controller, with the production timeouts and in simulated time. */
import { describe, expect, it } from 'vitest'
import { defaultNodeConfig } from '../../../broker/config/config.ts'
import { isNodeReady } from '../../../broker/monitoring/operations/health.ts'
import { SIM_CONFIG } from '../cluster.ts'
import type { SimNode } from '../node.ts'
import { play, type Scenario, type ScenarioOptions, TOPIC } from './scenario.ts'

function playShipped(options: ScenarioOptions, script: (s: Scenario) => Promise<void>): Promise<void> {
  return play({ ...options, isShipped: true }, async (s) => {
    await s.send(3)
    await s.advance(1100)
    await script(s)
  })
}

/** Returns the simulated time that one write takes. */
async function writeMs(s: Scenario): Promise<number> {
  const startedMs = s.cluster.time.nowMs
  await s.send(1)
  return s.cluster.time.nowMs - startedMs
}

async function writeFor(s: Scenario, ms: number): Promise<void> {
  for (const untilMs = s.cluster.time.nowMs + ms; s.cluster.time.nowMs < untilMs; await s.advance(200)) await s.send(1)
}

function causeOf(s: Scenario, { nodeId }: SimNode): string | undefined {
  return s.cluster.image.nodes.get(nodeId)?.degradation?.cause
}

function brokerOf({ life }: SimNode) {
  const broker = life?.inside?.broker()
  if (broker === undefined) throw new Error('the node is not running')
  return broker
}

/** The nodes of a cluster of three, with the active controller last. */
function threeNodes(s: Scenario): [SimNode, SimNode, SimNode] {
  return s.nodesByController.map((id) => s.node(id)) as [SimNode, SimNode, SimNode]
}

describe('a frozen node', () => {
  const cases = [
    { role: 'a standby controller', options: {}, victim: (s: Scenario) => threeNodes(s)[0] },
    { role: 'the active controller', options: {}, victim: (s: Scenario) => threeNodes(s)[2] },
    { role: 'a broker-only node', options: { controllerCount: 1 }, victim: (s: Scenario) => s.node(3) },
  ]
  for (const { role, options, victim } of cases)
    it.each([
      { leads: false, limitMs: 1500 },
      { leads: true, limitMs: 2500 },
    ])(`that is ${role} stalls writes for less than $limitMs ms (leader: $leads), and is readmitted`, ({ leads, limitMs }) =>
      playShipped(options, async (s) => {
        const node = victim(s)
        await s.lead(leads ? node.nodeId : (node.nodeId % 3) + 1)
        await s.send(1)
        node.life?.process.pause()
        expect(await writeMs(s)).toBeLessThan(limitMs)
        expect(causeOf(s, node)).toBe('unreachable')
        node.life?.process.resume()
        await s.untilInSync(1, 2, 3)
        expect([s.countOf('node.degraded'), s.countOf('node.readmitted'), s.countOf('nodes.fenced')]).toEqual([1, 1, 0])
      }),
    )

  it.each([1, 2, 3])('that is dedicated controller %i does not keep the brokers from receiving metadata', (nodeId) =>
    playShipped({ nodeCount: 6, controllerCount: 3 }, async (s) => {
      await s.place(4, 5, 6)
      s.node(nodeId).life?.process.pause()
      await s.advance(4000)
      await s.until('all brokers know', () => [4, 5, 6].every((id) => brokerOf(s.node(id)).view.image.nodes.get(nodeId)?.degradation), 0)
      expect(s.countOf('node.degraded')).toBe(1)
    }),
  )

  it('keeps its leadership for a session_timeout that was set explicitly', () =>
    playShipped({ config: { sessionTimeoutMs: 6000 } }, async (s) => {
      const [node] = threeNodes(s)
      await s.lead(node.nodeId)
      node.life?.process.pause()
      await s.advance(4900)
      expect(s.state).toMatchObject({ leader: node.nodeId, isr: { length: 3 } })
    }))

  it('accuses nobody when the whole cluster was paused', () =>
    playShipped({}, async (s) => {
      for (const node of s.cluster.nodes) node.life?.process.pause()
      await s.advance(4000)
      for (const node of threeNodes(s).toReversed()) {
        node.life?.process.resume()
        await s.advance(300)
      }
      await writeFor(s, 5000)
      expect(s.countOf('node.degraded')).toBe(0)
    }))
})

describe('a slow disk', () => {
  it.each([200, 3_600_000])('whose fsync takes %i ms on the active controller loses every role within 15 s', (extraMs) =>
    playShipped({}, async (s) => {
      const node = threeNodes(s)[2]
      await s.lead(node.nodeId)
      const startedMs = s.cluster.time.nowMs
      node.disk.extraMs = { datasync: extraMs }
      await writeFor(s, 9000)
      expect(s.cluster.time.nowMs - startedMs).toBeLessThan(15_000)
      expect(causeOf(s, node)).toBe('slow-disk')
      expect(s.cluster.activeController).not.toBe(node)
      expect(await writeMs(s)).toBeLessThan(50)
      node.disk.extraMs = {}
      node.kill()
    }),
  )

  it.each([{}, { sessionTimeoutMs: 6000 }])(
    'on the active controller delays no readmission if its first handover fails, with %o',
    (config) =>
      playShipped({ config }, async (s) => {
        const [successor, , slow] = threeNodes(s)
        slow.disk.extraMs = { datasync: 200 }
        successor.disk.extraMs = { save: 3000 }
        while (causeOf(s, slow) === undefined) await writeFor(s, 1)
        slow.disk.extraMs = {}
        successor.disk.extraMs = {}
        await s.advance(2500)
        expect(s.cluster.activeController).toBe(slow)
        // The next controller restarts the probation of 30 s.
        await s.until('another controller is active', () => ![slow, undefined].includes(s.cluster.activeController), 5000)
        await s.until('the node is readmitted', () => causeOf(s, slow) === undefined, 32_000)
      }),
  )

  it('rejoins the ISR when a healthy node crashes, and leaves it when that node is back', () =>
    playShipped({}, async (s) => {
      const [slow, crashing, controller] = threeNodes(s)
      slow.disk.extraMs = { datasync: 200 }
      await writeFor(s, 9000)
      crashing.kill()
      expect(await writeMs(s)).toBeLessThan(1500)
      expect(s.state).toMatchObject({ leader: controller.nodeId, isr: [controller.nodeId, slow.nodeId] })
      crashing.start()
      await s.untilInSync(controller.nodeId, crashing.nodeId)
      slow.disk.extraMs = {}
      slow.kill()
    }))
})

describe('the network', () => {
  it('causes no demotion and no ISR change if all links are slow', () =>
    playShipped({}, async (s) => {
      const { partitionEpoch } = s.state
      s.cluster.network.slowness = 150
      await writeFor(s, 30_000)
      expect([s.countOf('node.degraded'), s.state.partitionEpoch]).toEqual([0, partitionEpoch])
      s.cluster.network.slowness = 1
    }))

  it('causes no demotion if only the controller cannot connect to the brokers', () =>
    playShipped({ controllerCount: 1, nodeCount: 4 }, async (s) => {
      await s.cluster.run(s.node(1).stop())
      s.node(1).start({ roles: ['controller'] })
      await s.until('the controller is back', () => s.cluster.isWhole)
      for (const { host } of s.cluster.nodes) s.cluster.network.drop('n1', host)
      await s.advance(10_000)
      expect([s.countOf('node.degraded'), s.cluster.isWhole]).toEqual([0, true])
      await s.place(2, 3, 4)
    }))

  it.each([1, 2, 3])('demotes node %i once if it accepts no new connections, although the established ones work', (nodeId) =>
    playShipped({}, async (s) => {
      await s.lead(nodeId)
      await s.advance(5000)
      s.cluster.network.firewalled.add(`n${nodeId}`)
      await s.until('the node is demoted', () => causeOf(s, s.node(nodeId)) === 'broken-link', 25_000)
      s.writtenElsewhere(['new'])
      const { tm } = s.cluster.openClient('late', (nodeId % 3) + 1)
      await s.cluster.run(tm.producer().send(TOPIC, { key: 'new', value: 'new' }))
      await s.advance(30_000)
      expect([s.countOf('node.degraded'), s.countOf('node.readmitted')]).toEqual([1, 0])
      s.cluster.network.heal()
      await s.untilInSync(1, 2, 3)
    }),
  )

  it('demotes no node when a fenced node returns from isolation', () =>
    playShipped({ config: { sessionTimeoutMs: 3000, stallTimeoutMs: 4000 } }, async (s) => {
      const [isolated, peer, controller] = threeNodes(s)
      s.cut(isolated.nodeId, [peer.nodeId, controller.nodeId])
      await s.advance(7000)
      // Connections do not recover at the same instant.
      s.cluster.network.heal()
      s.cut(isolated.nodeId, [peer.nodeId])
      await s.until('the node is unfenced', () => s.cluster.isWhole)
      await s.advance(1500)
      s.cluster.network.heal()
      await s.untilInSync(1, 2, 3)
      expect(s.said.filter(({ event }) => event === 'node.degraded')).toEqual([])
    }))

  it('fences a broker that accepts no connections although its heartbeats arrive, until it does again', () =>
    playShipped({ controllerCount: 1 }, async (s) => {
      for (const from of ['n1', 'n2']) s.cluster.network.drop(from, 'n3')
      await s.until('the node is not ready', () => !isNodeReady(brokerOf(s.node(3))), 10_000)
      await s.advance(10_000)
      expect([s.countOf('node.fenced', 3), causeOf(s, s.node(3))]).toEqual([1, 'unreachable'])
      s.cluster.network.heal()
      await s.untilInSync(1, 2, 3)
    }))
})

describe('a node without a controller', () => {
  it.each([
    { why: 'it is isolated', isReady: false, inject: (s: Scenario) => s.cut(1, [2, 3]) },
    { why: 'the other nodes have crashed', isReady: true, inject: (s: Scenario) => [2, 3].forEach((id) => s.node(id).kill()) },
  ])('because $why is ready: $isReady', ({ isReady, inject }) =>
    playShipped({}, async (s) => {
      inject(s)
      await s.advance(9000)
      expect(isNodeReady(brokerOf(s.node(1)))).toBe(isReady)
    }),
  )
})

describe('a controller that needs 4 s per commit', () => {
  it('keeps responding to heartbeats, and commits one block of producer ids per node', () =>
    playShipped({ controllerCount: 1 }, async (s) => {
      s.node(1).disk.extraMs = { save: 4000 }
      const { version } = s.cluster.image
      const take = async (node: SimNode): Promise<number> =>
        brokerOf(node)
          .producerIds.take((id) => id % 1000 === 0)
          .catch(() => take(node))
      // Each id uses up a block. The timeouts adapt during the first round.
      await s.cluster.run(Promise.all([s.node(2), s.node(3)].map(take)))
      const { nextProducerId } = s.cluster.image
      await s.advance(10_000)
      expect(s.cluster.image.version - version).toBeLessThanOrEqual(5)
      await s.cluster.run(Promise.all([s.node(2), s.node(3)].map(take)))
      expect(s.cluster.image.nextProducerId - nextProducerId).toBe(2000)
      for (const node of s.cluster.nodes) expect(brokerOf(node).status.controllerSilenceMs()).toBeLessThan(1100)
      expect(s.cluster.stateOf(TOPIC)?.isr).toHaveLength(3)
      s.node(1).disk.extraMs = {}
    }))
})

describe('metadata that cannot be confirmed within a second', () => {
  /** Returns a function that ends the fault. */
  function slowDown(s: Scenario, node: SimNode): () => void {
    node.disk.extraMs = { save: 1700 }
    let count = 0
    const change = () => s.admin.alterConfigs(TOPIC, { set: { 'retention.ms': String(1e9 + count++) } }).catch(() => {})
    const changes = s.cluster.time.every(700, () => void change())
    return () => {
      changes.cancel()
      node.disk.extraMs = {}
    }
  }

  it('gets its node demoted once, but not fenced', () =>
    playShipped({}, async (s) => {
      const node = s.node(s.nodesByController.slice(0, 2).find((id) => id !== 1) as number)
      const end = slowDown(s, node)
      await s.until('the node is demoted', () => causeOf(s, node) === 'stale-metadata', 12_000)
      await s.advance(20_000)
      expect(['node.degraded', 'node.readmitted', 'node.fenced'].map((event) => s.countOf(event))).toEqual([1, 0, 0])
      end()
      await s.untilInSync(1, 2, 3)
    }))

  it('does not keep a member with a short session from rejoining', () =>
    playShipped({ controllerCount: 1, config: { groups: { ...SIM_CONFIG.groups, offsetsPartitions: 1 } } }, async (s) => {
      let lastOffset = -1
      const consumer = s.cluster.openClient('member').tm.consumer(TOPIC, { group: 'billing', start: 'earliest', sessionTimeout: '3s' })
      const running = consumer.run(({ offset }) => void (lastOffset = Number(offset)))
      await s.until('the member reads', () => lastOffset === 2)
      const holds = [2, 3].map((id) => s.holdCalls(id, 'Controller/ReadMetadataVersion', 'answered to'))
      const heartbeats = s.cluster.network.hold(({ path }) => path.endsWith('Groups/Heartbeat'))
      await s.advance(5000)
      heartbeats.release()
      await s.send(1)
      await s.until('the member has rejoined', () => lastOffset === 3)
      for (const hold of holds) hold.release()
      await s.cluster.run(Promise.all([consumer.close(), running]))
    }))
})

it('a split vote after the active controller freezes does not cost another election timeout', () =>
  playShipped({}, async (s) => {
    const [first, second, frozen] = s.nodesByController.map((nodeId) => s.node(nodeId)) as [SimNode, SimNode, SimNode]
    const { electionTimeoutMs } = defaultNodeConfig()
    const epochOf = (node: SimNode | undefined) => node?.life?.inside?.controllerNode()?.log.leadership.epoch
    const before = epochOf(frozen) as number
    // The pre-votes cross, so both nodes become candidates of one term.
    const votes = s.cluster.network.hold(({ path, to }) => path.includes('.Quorum/') && to !== `n${frozen.nodeId}`)
    frozen.life?.process.pause()
    await s.advance(3 * electionTimeoutMs)
    votes.release()
    const elected = () => [first, second].find((node) => node.life?.inside?.controllerNode()?.log.leadership.isActive)
    await s.until('a controller is active', () => elected() !== undefined, electionTimeoutMs * 0.9)
    expect(epochOf(elected())).toBe(before + 2)
    frozen.life?.process.resume()
  }))

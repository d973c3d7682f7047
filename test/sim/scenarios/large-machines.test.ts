/** Three machines of 32 cores, with the production timeouts. */
import { expect, it } from 'vitest'
import { nodeCountFor } from '../../../controller/metadata/machines.ts'
import { checkRecovery } from '../recovery-checks.ts'
import { play, type Scenario, TOPIC } from './scenario.ts'

const NODES = 57
const CONTROLLERS = ['n1', 'n2', 'n3']
const IDLE_SECONDS = 10

/** The messages per second and the peers of an average node, while no client is active. The pings that detect degraded nodes are separate. */
async function idleTraffic({ cluster }: Scenario): Promise<{ messages: number; peers: number; pings: number }> {
  const links: string[] = []
  let pingMessages = 0
  const observer = cluster.network.hold(({ from, to, path, isAnswer }) => {
    // A ping is an empty Raft request.
    if (!path.endsWith('Quorum/Send') || [from, to].every((host) => CONTROLLERS.includes(host))) links.push(`${from} ${to}`)
    else if (!isAnswer) pingMessages++
    return false
  })
  await cluster.advance(IDLE_SECONDS * 1000)
  observer.release()
  return { messages: links.length / IDLE_SECONDS / NODES, peers: new Set(links).size / NODES, pings: pingMessages / IDLE_SECONDS / NODES }
}

it('57 nodes on three machines are quiet when idle, and lose no record when each machine in turn loses power', () =>
  play({ seed: 63, nodesPerMachine: nodeCountFor(32), isShipped: true }, async (s) => {
    const { cluster } = s
    expect(cluster.image.nodes.size).toBe(NODES)
    await cluster.run(s.admin.createTopic('wide', { partitions: NODES }))
    const partitions = () => cluster.image.topics.get('wide')?.partitions ?? []
    expect(new Set(partitions().map(({ leader }) => leader)).size).toBe(NODES)
    await s.advance(2000)
    const idle = await idleTraffic(s)
    expect(idle.messages).toBeLessThan(20)
    expect(idle.peers).toBeLessThan(12)
    // Four pings from the controller and one from a broker, with two messages for each request.
    expect(idle.pings).toBeLessThan(11)
    s.producer('load').start(['wide'], 200)
    for (const machine of [1, 2, 3]) {
      const nodes = cluster.nodes.filter(({ nodeId }) => nodeId % 1000 === machine)
      await s.advance(1000)
      for (const node of nodes) node.losePower()
      await s.until('the other machines lead', () => partitions().every(({ leader, isr }) => leader >= 0 && isr.length === 2))
      await s.send(3)
      for (const node of nodes) node.start()
      await s.until('all replicas are in sync', () => cluster.isWhole && partitions().every(({ isr }) => isr.length === 3))
    }
    s.producer('load').stop()
    await checkRecovery(cluster, s.history, [TOPIC, 'wide'])
  }))

/** The clients that depend on a node's forwarding, while the link between two brokers is broken. */
import { expect, it, onTestFinished } from 'vitest'
import { SimHttp } from '../lasting/http.ts'
import type { SimNode } from '../node.ts'
import { idOf, SimSession } from '../pipelines/amqp/session.ts'
import { play, type Scenario } from './scenario.ts'

/** Node 1 is the only controller. */
const OPTIONS = { isShipped: true, controllerCount: 1 }

function unreadyNodes({ cluster }: Scenario): () => Promise<number[]> {
  const http = new SimHttp()
  onTestFinished(() => http.close())
  return async () => {
    const responses = await cluster.run(Promise.all(cluster.nodes.map((node) => http.request(node, '/readyz'))))
    return cluster.nodes.filter((_, at) => responses[at]?.status !== 200).map(({ nodeId }) => nodeId)
  }
}

it('the demoted end closes its sessions, and the next single active consumer gets their messages before the leases expire', () =>
  play(OPTIONS, async (s) => {
    const { cluster, admin } = s
    const open = (node: SimNode): Promise<SimSession> => cluster.run(SimSession.open(node, 'client'))
    const [active, standby, unready] = [await open(s.node(3)), await open(s.node(1)), unreadyNodes(s)]
    await cluster.run(standby.declare('work', { 'x-single-active-consumer': true }).then(() => standby.bind('work', 'work')))
    await cluster.run(admin.cluster.reassign('work', 0, [2, 1, 3]).then(() => admin.cluster.electLeaders([{ topic: 'work' }])))
    const [first, second] = [[] as string[], [] as string[]]
    await cluster.run(active.consume('work', 0, (delivery) => first.push(idOf(delivery))))
    await cluster.run(standby.consume('work', 0, (delivery) => second.push(idOf(delivery))))
    await cluster.run(standby.publish('work', 'held'))
    await s.until('the active consumer has the message', () => first.length === 1)

    // Node 3 is demoted because node 2 reports it first.
    cluster.network.drop('n2', 'n3')
    await s.until('the node is demoted', () => s.countOf('node.degraded') === 1)
    s.cut(2, [3])
    await cluster.run(standby.publish('work', 'new'))
    await s.until('the standby consumer has both messages', () => second.length === 2, 5000)
    expect([second, active.isOpen, standby.isOpen]).toEqual([['held', 'new'], false, true])
    await expect(open(s.node(3))).rejects.toThrow('node 3 is behind a broken link')
    for (let count = 0; count < 30; count++, await s.advance(1000)) expect(await unready()).toEqual([3])

    cluster.network.heal()
    await s.until('the node is readmitted', () => s.countOf('node.readmitted') === 1)
    await s.advance(100)
    expect([await unready(), (await open(s.node(3))).isOpen]).toEqual([[], true])
  }))

it('both ends become unready if another node is degraded, so that neither can be demoted', () =>
  play({ ...OPTIONS, nodeCount: 4 }, async (s) => {
    const unready = unreadyNodes(s)
    s.node(4).life?.process.pause()
    await s.until('the node is demoted', () => s.countOf('node.degraded') === 1)
    s.cut(2, [3])
    await s.advance(10_000)
    const isReady = (id: number): boolean => s.node(id).life?.inside?.broker()?.status.forwardingError() === undefined
    expect([1, 2, 3].map(isReady)).toEqual([true, true, true])
    await s.advance(20_000)
    expect([1, 2, 3].map(isReady)).toEqual([true, false, false])
    s.cluster.network.heal()
    s.node(4).life?.process.resume()
    await s.advance(15_000)
    expect(await unready()).toEqual([])
  }))

it('only the node that is cut off from the active controller becomes unready, although it reaches most brokers', () =>
  play({ isShipped: true, nodeCount: 4, controllerCount: 3 }, async (s) => {
    const unready = unreadyNodes(s)
    const { nodeId: controllerId } = s.cluster.activeController as SimNode
    const nodeId = (controllerId % 3) + 1
    s.cut(nodeId, [controllerId])
    await s.advance(15_000)
    expect(await unready()).toEqual([nodeId])
  }))

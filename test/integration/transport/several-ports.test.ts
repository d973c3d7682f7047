/** Nodes with several listeners. A client that connects to a node's n-th listener receives the n-th advertised address of every node. */
import net from 'node:net'
import { describe, expect, it } from 'vitest'
import { DESCRIBE_CLUSTER, FIND_COORDINATOR, METADATA } from '../../../broker/transport/kafka/schemas/metadata.ts'
import { connect } from '../../../client/index.ts'
import { freePort } from '../../support/node-process.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { clients, clusterOf, startAll, type TestNode } from '../cluster-support.ts'

const HOST = '127.0.0.1'

/** Starts three nodes. The last one advertises no address for its second listener. */
async function twoWayCluster(): Promise<{ readonly made: TestNode[]; readonly second: number[] }> {
  const made = await clusterOf(3)
  const second = await Promise.all(made.map(() => freePort()))
  for (const [at, node] of made.entries()) {
    const outside = { host: 'localhost', port: second[at] as number }
    const inside = { host: HOST, port: node.port }
    node.settings = {
      ...node.settings,
      listen: [inside, { host: HOST, port: outside.port }],
      advertise: at === 2 ? [inside] : [inside, outside],
    }
  }
  await startAll(made)
  return { made, second }
}

describe('a cluster whose nodes listen on two ports', () => {
  it('advertises the addresses of the listener that a client used, in every response that lists nodes', async () => {
    const { made, second } = await twoWayCluster()
    const inside = made.map(({ port }) => `${HOST}:${port}`)
    const outside = [`localhost:${second[0]}`, `localhost:${second[1]}`, inside[2]]
    for (const [port, expected] of [[made[0]?.port, inside] as const, [second[0], outside] as const]) {
      using kafka = await RawClient.connect(port as number)
      const { brokers } = await kafka.ask(METADATA, 12, { topics: [] })
      expect(brokers.map(({ host, port: told }) => `${host}:${told}`)).toEqual(expected)
      const described = await kafka.ask(DESCRIBE_CLUSTER, 0, { includeClusterAuthorizedOperations: false })
      expect(described.brokers.map(({ host, port: told }) => `${host}:${told}`)).toEqual(expected)
      const { nodeId, host, port: told } = await untilFound(kafka)
      expect(`${host}:${told}`).toBe(expected[nodeId - 1])
      // No node advertises this host name, so only the port identifies the listener.
      const tm = await connect(`127.1:${port}`)
      clients.push(tm)
      const { nodes } = await tm.admin.describeCluster()
      expect(nodes.map((node) => `${node.host}:${node.port}`)).toEqual(expected)
    }
  })
})

async function untilFound(kafka: RawClient): Promise<{ readonly nodeId: number; readonly host: string; readonly port: number }> {
  for (;;) {
    const { coordinators } = await kafka.ask(FIND_COORDINATOR, 4, { keyType: 0, coordinatorKeys: ['g'] })
    const [found] = coordinators
    if (found?.errorCode === 0) return found
  }
}

describe('a node with several ports', () => {
  it('advertises its listen addresses by default', async () => {
    const listen = [await freePort(), await freePort()].map((port) => ({ host: HOST, port }))
    const [node] = await clusterOf(1, { voters: [], listen })
    await node?.start()
    for (const { port } of listen) {
      using kafka = await RawClient.connect(port)
      const { brokers } = await kafka.ask(METADATA, 12, { topics: [] })
      expect(brokers).toMatchObject([{ host: HOST, port }])
    }
  })

  it('opens no port if one of them is in use', async () => {
    const taken = net.createServer().listen(0, HOST)
    await new Promise((resolve) => taken.once('listening', resolve))
    const { port } = taken.address() as net.AddressInfo
    const free = await freePort()
    try {
      const listen = [free, port].map((one) => ({ host: HOST, port: one }))
      const [node] = await clusterOf(1, { voters: [], listen })
      await expect(node?.start()).rejects.toMatchObject({ code: 'ADDRESS_IN_USE', message: expect.stringContaining(`${HOST}:${port}`) })
      await expect(RawClient.connect(free)).rejects.toMatchObject({ code: 'ECONNREFUSED' })
    } finally {
      taken.close()
    }
  })
})

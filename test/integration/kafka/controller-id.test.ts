/** Kafka clients send admin requests to the controller in the metadata, so it must be one of the listed brokers. */
import kafkajs from 'kafkajs'
import { expect, it, onTestFinished } from 'vitest'
import { DESCRIBE_CLUSTER, METADATA } from '../../../broker/transport/kafka/schemas/metadata.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { clusterOf, startAll, type TestNode } from '../cluster-support.ts'

async function rawClient({ port }: TestNode): Promise<RawClient> {
  const client = await RawClient.connect(port)
  onTestFinished(() => void client.socket.destroy())
  return client
}

it('a node that is not a live broker reports another node as the controller', async () => {
  const nodes = await clusterOf(3)
  const node = nodes[0] as TestNode
  node.settings = { ...node.settings, roles: ['controller'] }
  await startAll(nodes)
  const admin = new kafkajs.Kafka({ brokers: [node.address], logLevel: kafkajs.logLevel.NOTHING, connectionTimeout: 20_000 }).admin()
  onTestFinished(() => admin.disconnect())
  await admin.connect()
  expect(await admin.createTopics({ topics: [{ topic: 'orders' }], waitForLeaders: false, timeout: 20_000 })).toBe(true)

  const client = await rawClient(node)
  const { brokers, controllerId } = await client.ask(DESCRIBE_CLUSTER, 1, { includeClusterAuthorizedOperations: false })
  expect(brokers.map(({ brokerId }) => brokerId)).toContain(controllerId)
})

it('a single node whose session has expired responds once it is unfenced', async () => {
  // The session expires between any two heartbeats, as it does when the process stalls.
  const [node] = (await clusterOf(1, { sessionTimeoutMs: 1000, heartbeatIntervalMs: 2000 })) as [TestNode]
  let onFenced = (): void => {}
  node.log = {
    debug() {},
    info() {},
    warn: (event) => {
      if (event === 'nodes.fenced') onFenced()
    },
    error() {},
  }
  await node.start()
  const client = await rawClient(node)
  await client.ask(METADATA, 12, { topics: [] })
  await new Promise<void>((resolve) => (onFenced = resolve))
  expect(await client.ask(METADATA, 12, { topics: [] })).toMatchObject({ controllerId: 1, brokers: [{ nodeId: 1 }] })
})

/** Concurrent operations that could livelock, and tests of the liveness invariant itself. */
import type net from 'node:net'
import { describe, expect, it } from 'vitest'
import { INIT_PRODUCER_ID } from '../../../broker/transport/kafka/schemas/data.ts'
import { RawClient } from '../../support/raw-kafka-client.ts'
import { SimCluster } from '../cluster.ts'
import { checkLiveness } from '../liveness.ts'
import { addressOf, kafkaAddressOf } from '../node.ts'
import { dialSocket } from '../socket.ts'
import '../transaction-modules.ts'

async function singleNode(seed = 1) {
  const cluster = new SimCluster({ seed, nodeCount: 1, config: { voters: [] } })
  await cluster.begin()
  const broker = cluster.node(1).life?.inside?.broker()
  if (broker === undefined) throw new Error('the broker has not started')
  return { cluster, broker }
}

function initProducer(cluster: SimCluster, transactionalId: string) {
  const socket = dialSocket(cluster.network, cluster.openProcess(transactionalId), kafkaAddressOf(addressOf(1)))
  return new RawClient(socket as unknown as net.Socket).ask(INIT_PRODUCER_ID, 4, { transactionalId, transactionTimeoutMs: 60_000 })
}

it.each([2, 3, 16, 64])('%i transactional producers that start together leave an idle node', async (count) => {
  for (let seed = 1; seed <= 8; seed++) {
    const { cluster, broker } = await singleNode(seed)
    await cluster.run(broker.transactions.enable())
    const responses = Promise.all(Array.from({ length: count }, (_, at) => initProducer(cluster, `sink-${seed}-${at}`)))
    await cluster.advance(500)
    await checkLiveness(cluster)
    const producerIds = (await cluster.run(responses)).map(({ producerId }) => producerId)
    expect(new Set(producerIds.filter((id) => id >= 0)).size).toBe(count)
  }
})

describe('the liveness invariant', () => {
  it('reports gRPC and Kafka requests whose handlers outlive their clients', async () => {
    const { cluster, broker } = await singleNode()
    await cluster.run(broker.transactions.enable())
    broker.producerIds.take = () => new Promise(() => {})
    void initProducer(cluster, 'sink')
    void cluster.openClient().client.call('initProducer', {})
    await cluster.advance(500)
    const failure = String(await checkLiveness(cluster).catch((error: unknown) => error))
    expect(failure).toContain('InitProducerId does not end on n1')
    expect(failure).toContain('Cluster/InitProducer does not end on n1')
  })

  it('reports writes that no request is waiting for', async () => {
    const { cluster, broker } = await singleNode()
    broker.runtime.timers.every(1000, () => void broker.producerIds.take((id) => id % 1000 === 0))
    await expect(checkLiveness(cluster)).rejects.toThrow('writes continue to the metadata log, the disk of n1')
  })
})

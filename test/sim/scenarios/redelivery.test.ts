/** The retirement of an AMQP worker id must not treat a delivered message as undelivered, which would clear its `redelivered` flag. */
import { expect, it } from 'vitest'
import { LEASE_MS } from '../../../broker/exchanges/stores/store.ts'
import { QUEUE_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { idOf, SimSession } from '../pipelines/amqp/session.ts'
import { CALM_CONFIG } from '../pipelines/run.ts'
import { play, type Scenario } from './scenario.ts'

const QUEUE = 'work'
const OPTIONS = { config: { ...CALM_CONFIG, queues: { ...CALM_CONFIG.queues, statePartitions: 1 } }, controllerCount: 1 }

async function place({ cluster, admin }: Scenario, topic: string, replicas: number[]): Promise<void> {
  await cluster.run(admin.cluster.reassign(topic, 0, replicas).then(() => admin.cluster.electLeaders([{ topic }])))
  await cluster.advance(100)
}

/** Records the deliveries to a new consumer. A redelivery has an asterisk. */
async function consume({ cluster }: Scenario, nodeId: number, prefetch: number) {
  const session = await cluster.run(SimSession.open(cluster.node(nodeId), 'consumer'))
  const received: string[] = []
  await cluster.run(session.consume(QUEUE, prefetch, (delivery) => received.push(idOf(delivery) + (delivery.isRedelivered ? '*' : ''))))
  return { session, received }
}

/** Node 2 has the queue and its state. Two consumers on node 3 hold one message each. Returns their sessions. */
async function deliver(s: Scenario): Promise<[SimSession, SimSession]> {
  const { cluster } = s
  const session = await cluster.run(SimSession.open(cluster.node(2), 'publisher'))
  await cluster.run(session.declare(QUEUE, {}, {}).then(() => session.bind(QUEUE, QUEUE)))
  await place(s, QUEUE, [2, 1, 3])
  for (const id of ['a', 'b']) await cluster.run(session.publish(QUEUE, id))
  const [first, second] = [await consume(s, 3, 1), await consume(s, 3, 1)]
  expect([first.received, second.received]).toEqual([['a'], ['b']])
  await place(s, QUEUE_STATE_TOPIC, [2, 1, 3])
  return [first.session, second.session]
}

/** Drops the lease requests and settlements of node 3 until the returned function is called. */
function dropWork({ cluster }: Scenario): () => void {
  let isDropping = true
  cluster.network.hold(({ from, path }) => isDropping && from === 'n3' && path.endsWith('Queues/Work'))
  return () => {
    isDropping = false
  }
}

async function redeliveries(s: Scenario): Promise<string[]> {
  const { received } = await consume(s, 2, 0)
  // The unsettled message returns when its lease expires.
  await s.advance(LEASE_MS)
  await s.until('both messages are redelivered', () => received.length === 2)
  return received.sort()
}

it('marks a message as redelivered if its settlement was abandoned during an outage', () =>
  play(OPTIONS, async (s) => {
    const [first, second] = await deliver(s)
    const heal = dropWork(s)
    first.close()
    await s.advance(100)
    second.close()
    await s.advance(25_000)
    // A new coordinator restarts the leases, so they outlast the retries of the first settlement.
    await place(s, QUEUE_STATE_TOPIC, [1, 2, 3])
    await s.until('the first settlement is abandoned', () => s.said.some(({ event }) => event === 'exchanges.not-settled'))
    heal()
    expect(await redeliveries(s)).toEqual(['a*', 'b*'])
  }))

it('marks a message as redelivered if an aborted transaction has blocked its requeue', () =>
  play(OPTIONS, async (s) => {
    const { cluster } = s
    const [first, second] = await deliver(s)
    await cluster.run(s.admin.alterConfigs(QUEUE, { set: { 'max.message.bytes': '1KiB' } }))
    await cluster.run(first.call((channel) => channel.selectTransactions()))
    await cluster.run(first.call((channel) => channel.settle(1, false, 'ack')))
    void first.publish(QUEUE, 'too large'.repeat(1000))
    const outcomes = cluster.network.hold(({ path }) => /WriteMarkers|ResolveTransactions/.test(path))
    await expect(cluster.run(first.call((channel) => channel.commit()))).rejects.toThrow()
    await s.advance(200)
    expect(outcomes.count).toBeGreaterThan(0)
    outcomes.release()

    const heal = dropWork(s)
    second.close()
    await s.advance(200)
    heal()
    expect(await redeliveries(s)).toEqual(['a*', 'b*'])
  }))

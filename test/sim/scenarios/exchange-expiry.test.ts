/** AMQP queues that delete messages or themselves: `x-expires`, auto-delete and length limits. */
import { describe, expect, it, vi } from 'vitest'
import type { Broker } from '../../../broker/broker.ts'
import { encodeProperties } from '../../../broker/exchanges/operations/field-codec.ts'
import type { HomeStore } from '../../../broker/exchanges/stores/store.ts'
import type { Partition } from '../../../broker/partitions/partition.ts'
import type { StoredQueue } from '../../../protocol/gen/tidemark/v1/topology.ts'
import { COMPACTED } from '../archive-workload.ts'
import { idOf, SimSession } from '../pipelines/amqp/session.ts'
import { CALM_CONFIG } from '../pipelines/run.ts'
import { play, type Scenario } from './scenario.ts'

/** Node 1 is the only controller. */
const OPTIONS = { config: { ...CALM_CONFIG, compactionCheckMs: 300 }, controllerCount: 1 }
const DELAY = { 'x-expires': 2000, 'x-dead-letter-exchange': '', 'x-dead-letter-routing-key': 'jobs' }
const IDS = Array.from({ length: 100 }, (_, at) => String(at))

function open({ cluster }: Scenario, nodeId: number): Promise<SimSession> {
  return cluster.run(SimSession.open(cluster.node(nodeId), `client of node ${nodeId}`))
}

function brokerOf(s: Scenario, nodeId: number): Broker {
  return s.node(nodeId).life?.inside?.broker() as Broker
}

function exists({ cluster }: Scenario, name: string): boolean {
  return cluster.image.topology.queues.has(name)
}

async function lead({ cluster, admin }: Scenario, topic: string, nodeId: number): Promise<void> {
  if ((cluster.stateOf(topic)?.leader ?? nodeId) === nodeId) return
  await cluster.run(admin.cluster.reassign(topic, 0, [...new Set([nodeId, 1, 2, 3])]).then(() => admin.cluster.electLeaders([{ topic }])))
  await cluster.advance(100)
}

/** Declares and binds a queue with its home on `nodeId`, and returns a session on that node. */
async function declare(s: Scenario, nodeId: number, name: string, table = {}, flags = {}): Promise<SimSession> {
  const session = await open(s, nodeId)
  await s.cluster.run(session.declare(name, table, flags).then(() => session.bind(name, name)))
  await lead(s, name, nodeId)
  return session
}

async function publish(s: Scenario, session: SimSession, routingKey: string, ids: readonly string[], expiration?: string): Promise<void> {
  const message = { exchange: '', routingKey, properties: encodeProperties(expiration === undefined ? {} : { expiration }) }
  const confirms = ids.map((id) =>
    session.call((channel) => new Promise((confirm) => channel.publish({ ...message, body: Buffer.from(id) }, false, confirm))),
  )
  expect(await s.cluster.run(Promise.all(confirms))).not.toContain(false)
}

async function countOf(s: Scenario, session: SimSession, name: string): Promise<number> {
  return (await s.cluster.run(session.declare(name, {}, { passive: true }))).messageCount
}

async function expectExpiryAfter(s: Scenario, ids: readonly string[]): Promise<void> {
  await s.until('the queue expires', () => !exists(s, 'delay'), 90_000)
  const received = new Set<string>()
  await s.cluster.run((await open(s, 3)).consume('jobs', 0, (delivery) => received.add(idOf(delivery))))
  await s.advance(1000)
  expect(received).toEqual(new Set(ids))
}

describe.each([true, false])('durable: %s', (durable) => {
  it.each(['queue', 'message'])('a queue expires after the dead letters that a TTL of the %s made due during a pause', (kind) =>
    play(OPTIONS, async (s) => {
      await declare(s, 3, 'jobs')
      const session = await declare(s, 2, 'delay', { ...DELAY, ...(kind === 'queue' && { 'x-message-ttl': 1000 }) }, { durable })
      await publish(s, session, 'delay', IDS, kind === 'message' ? '1000' : undefined)
      await countOf(s, session, 'delay')
      await s.advance(900)
      // The node stays in its cluster, so its dead letters are held back for the rest of the period.
      const hold = s.cluster.network.hold(({ from, path }) => from === 'n2' && path.endsWith('/Produce'))
      s.node(2).life?.process.pause()
      await s.advance(300)
      s.node(2).life?.process.resume()
      await s.advance(4000)
      hold.release()
      await expectExpiryAfter(s, IDS)
    }),
  )

  it('a dead letter that cannot be written keeps its queue and causes a warning', () =>
    play(OPTIONS, async (s) => {
      const table = { ...DELAY, 'x-message-ttl': 500, 'x-dead-letter-strategy': 'at-least-once' }
      await publish(s, await declare(s, 2, 'delay', table, { durable }), 'delay', ['a', 'b'])
      await s.advance(12_000)
      const tasks = brokerOf(s, 2).failingTasks.list()
      expect([exists(s, 'delay'), tasks.map(({ task }) => task)]).toEqual([true, ['exchange-dead-letters']])
      await declare(s, 3, 'jobs')
      await expectExpiryAfter(s, ['a', 'b'])
    }))

  it('a queue expires although its publisher continues', () =>
    play(OPTIONS, async (s) => {
      await declare(s, 3, 'jobs')
      const session = await declare(s, 2, 'delay', { ...DELAY, 'x-message-ttl': 200 }, { durable })
      for (let count = 0; count < 160 && exists(s, 'delay'); count++) {
        void session.publish('delay', 'a')
        await s.advance(50)
      }
      expect(exists(s, 'delay')).toBe(false)
    }))

  it.each([2, 3])('a client that reconnects to node %i keeps the auto-delete queue that it declares again', (nodeId) =>
    play(OPTIONS, async (s) => {
      const flags = { durable, autoDelete: true }
      await declare(s, 2, 'events', {}, flags)
      // A durable queue is deleted in a second step, after the removal of its consumer.
      for (const consumerCount of durable ? [1, 0] : [1]) {
        const [lost, next] = [await open(s, 3), await open(s, nodeId)]
        await s.cluster.run(lost.consume('events', 0, () => {}))
        const isAtStep = (): boolean => (s.cluster.image.topology.consumers.get('events')?.size ?? 0) === consumerCount
        const hold = s.cluster.network.hold(({ from, path }) => from === 'n3' && path.endsWith('/AlterTopology') && isAtStep())
        lost.close()
        await s.until('the deletion has begun', () => hold.count > 0)
        s.cluster.time.after(500, () => hold.release())
        await s.cluster.run(next.declare('events', {}, flags))
        await s.advance(1000)
        expect(exists(s, 'events')).toBe(true)
      }
    }),
  )
})

it('a temporary auto-delete queue that is declared again after a crash of its consumer stays', () =>
  play(OPTIONS, async (s) => {
    const flags = { durable: false, autoDelete: true }
    const session = await declare(s, 2, 'events', {}, flags)
    await s.cluster.run((await open(s, 3)).consume('events', 0, () => {}))
    s.node(3).kill()
    await s.until('the node is fenced', () => brokerOf(s, 2).view.image.nodes.get(3)?.fenced === true)
    await s.cluster.run(session.declare('events', {}, flags))
    await s.advance(3000)
    expect(exists(s, 'events')).toBe(true)
  }))

it('a new home lets a queue expire only after the dead letters that the previous one had begun', () =>
  play(OPTIONS, async (s) => {
    await declare(s, 3, 'jobs')
    const session = await declare(s, 2, 'delay', { ...DELAY, 'x-message-ttl': 1000 })
    await publish(s, session, 'delay', IDS)
    const hold = s.cluster.network.hold(({ from, path }) => from === 'n2' && path.endsWith('/Produce'))
    await s.until('a dead letter is being written', () => hold.count > 0)
    await lead(s, 'delay', 1)
    await s.advance(5000)
    expect(exists(s, 'delay')).toBe(true)
    s.node(2).kill()
    await expectExpiryAfter(s, IDS)
  }))

it('a queue that was a compacted topic counts only the remaining records, and reads them once', () =>
  play(OPTIONS, async (s) => {
    const { cluster, admin } = s
    await cluster.run(admin.createTopic('work', { partitions: 1, configs: COMPACTED }))
    await lead(s, 'work', 2)
    const producer = cluster.openClient('writer').tm.producer()
    await cluster.run(Promise.all(IDS.map((value, at) => producer.send('work', { key: `${at % 10}`, value }))))
    await s.advance(400)
    await cluster.run(producer.send('work', { key: 'last', value: 'last' }))
    const { log } = cluster.partitionOf(s.node(2), 'work') as Partition
    await s.until('the log is compacted', () => log.compactor.sparseBelow >= IDS.length)
    await cluster.run(admin.alterConfigs('work', { set: { 'cleanup.policy': 'delete', 'retention.hold.unfinished': 'true' } }))
    const session = await declare(s, 2, 'work', { 'x-max-length': 11 })
    expect(await countOf(s, session, 'work')).toBe(11)
    expect(await cluster.run(session.call((channel) => channel.get('work', true)))).toMatchObject({ message: { body: Buffer.from('90') } })

    const { store } = brokerOf(s, 2).exchanges.queueOf(cluster.image.topology.queues.get('work') as StoredQueue)
    const reads = vi.spyOn(log, 'read')
    expect(await cluster.run((store as HomeStore).countReady())).toBe(10)
    expect(reads).not.toHaveBeenCalled()
  }))

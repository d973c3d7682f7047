/** AMQP and STOMP messages that wait for minutes, because of a full temporary queue or a quota. */
import net from 'node:net'
import { expect, it } from 'vitest'
import type { Broker } from '../../../broker/broker.ts'
import { messageBytesMax } from '../../../broker/exchanges/services.ts'
import { ReceiveBudget, ReceiveShare } from '../../../broker/transport/receive-budget.ts'
import { StompConnection } from '../../../broker/transport/stomp/connection.ts'
import type { WireEvents } from '../../../broker/transport/wire.ts'
import { idOf, SimSession } from '../pipelines/amqp/session.ts'
import { CALM_CONFIG } from '../pipelines/run.ts'
import { play, type Scenario } from './scenario.ts'

const OPTIONS = { config: CALM_CONFIG, controllerCount: 1 }
const IDS = ['a', 'b', 'c', 'd']
const LONG_MS = 200_000

function open({ cluster }: Scenario, nodeId: number): Promise<SimSession> {
  return cluster.run(SimSession.open(cluster.node(nodeId), `client of node ${nodeId}`))
}

function brokerOf(s: Scenario, nodeId: number): Broker {
  return s.node(nodeId).life?.inside?.broker() as Broker
}

/** Declares the queue `full` on node 2, with memory for two messages of `publishAll`. */
async function declareSmall(s: Scenario, flags: object): Promise<SimSession> {
  const owner = await open(s, 2)
  await s.cluster.run(owner.declare('full', {}, { durable: false, ...flags }).then(() => owner.bind('full', 'all')))
  const broker = brokerOf(s, 2)
  broker.exchanges.usage.temporaryBytes += messageBytesMax(broker) - 2500
  return owner
}

async function publishAll(session: SimSession): Promise<string[]> {
  const results: string[] = []
  for (const id of IDS) results.push(await session.publish('all', id))
  return results
}

async function consume({ cluster }: Scenario, session: SimSession, queue: string): Promise<string[]> {
  const received: string[] = []
  await cluster.run(
    session.consume(queue, 1, (delivery) => {
      received.push(idOf(delivery))
      void session.call((channel) => channel.settle(delivery.tag, false, 'ack'))
    }),
  )
  return received
}

it('a publisher on another node waits for a late subscriber', () =>
  play(OPTIONS, async (s) => {
    const owner = await declareSmall(s, { exclusive: true })
    const results = publishAll(await open(s, 3))
    await s.advance(50_000)
    const received = await consume(s, owner, 'full')
    expect(await s.cluster.run(results)).toEqual(IDS.map(() => 'confirmed'))
    await s.advance(20_000)
    expect([received, owner.isOpen]).toEqual([IDS, true])
  }))

it.each(['exclusive', 'autoDelete'])('the stuck subscriber of an %s queue is closed, and the fanout continues', (flag) =>
  play(OPTIONS, async (s) => {
    const [stuck, healthy] = [await declareSmall(s, { [flag]: true }), await open(s, 1)]
    await s.cluster.run(stuck.consume('full', 0, () => {}))
    await s.cluster.run(healthy.declare('other', {}, { exclusive: true }).then(() => healthy.bind('other', 'all')))
    const received = await consume(s, healthy, 'other')
    expect(await s.cluster.run(publishAll(await open(s, 3)), LONG_MS)).toEqual(IDS.map(() => 'confirmed'))
    await s.advance(1000)
    expect([received, stuck.isOpen, s.countOf('exchange.subscriber-closed')]).toEqual([IDS, false, 1])
  }),
)

it('a shared queue without a consumer keeps its messages, and its publishers learn of the refusal', () =>
  play(OPTIONS, async (s) => {
    const [owner, publisher] = [await declareSmall(s, {}), await open(s, 3)]
    expect(await s.cluster.run(publishAll(publisher), LONG_MS)).toEqual(['confirmed', 'confirmed', 'nacked', 'nacked'])
    const message = { exchange: '', routingKey: 'full', properties: Buffer.alloc(2), body: Buffer.from('unconfirmed') }
    await s.cluster.run(publisher.call((channel) => (channel.publish(message, false), channel.close())).catch(() => {}))
    expect(publisher.error).toMatchObject({ code: 'RESOURCE_ERROR', message: expect.stringContaining("'full'") })
    const received = await consume(s, owner, 'full')
    await s.advance(1000)
    expect(received).toEqual(['a', 'b'])
  }))

it('a dead letter stays in its queue while its target is full, and does not wait behind a publisher', () =>
  play(OPTIONS, async (s) => {
    const [owner, source] = [await declareSmall(s, {}), await open(s, 3)]
    void publishAll(await open(s, 3))
    const table = { 'x-dead-letter-exchange': '', 'x-dead-letter-routing-key': 'full', 'x-message-ttl': 1000 }
    await s.cluster.run(source.declare('source', table, { durable: false }).then(() => source.bind('source', 'source')))
    await s.cluster.run(source.publish('source', 'dead'))
    await s.until('the dead letter fails', () => brokerOf(s, 3).failingTasks.list().length > 0)
    const received = await consume(s, owner, 'full')
    await s.advance(20_000)
    expect(received.toSorted()).toEqual([...IDS, 'dead'])
  }))

/** Sends 60 messages, which a quota spreads over a minute, and disconnects. */
async function sendAndDisconnect(s: Scenario) {
  const [broker, socket] = [brokerOf(s, 2), new net.Socket()]
  const budget = new ReceiveBudget('test', 1024 * 1024, broker.runtime)
  const listening = Promise.withResolvers<WireEvents>()
  await s.cluster.run(s.admin.quotas.set({ clientId: 'sensor' }, { produce: '1KiB' }))
  const wire = { partialBytes: 0, listen: listening.resolve, setReading() {}, write() {}, end() {} }
  new StompConnection({ broker, log: broker.runtime.log, socket, listenerIndex: 0, readBudget: budget }, wire)
  const events = await listening.promise
  Object.assign(socket, { writable: false })
  events.received(Buffer.from(`CONNECT\nclient-id:sensor\n\n\0${`SEND\ndestination:/queue/readings\n\n${'x'.repeat(1000)}\0`.repeat(60)}`))
  await s.advance(1000)
  socket.emit('close')
  events.ended()
  await s.advance(40_000)
  expect(budget.usedBytes).toBeGreaterThan(0)
  return { broker, budget }
}

it('the frames of a disconnected STOMP client are written, and count against the receive budget meanwhile', () =>
  play(OPTIONS, async (s) => {
    const { broker, budget } = await sendAndDisconnect(s)
    await s.until('the session ends', () => broker.exchanges.sessions.size === 0, LONG_MS)
    expect([s.cluster.partitionOf(s.node(2), 'readings')?.log.flushedOffset, budget.usedBytes]).toEqual([60, 0])
  }))

it('those frames do not keep a connected client from sending', () =>
  play(OPTIONS, async (s) => {
    const { budget } = await sendAndDisconnect(s)
    expect(budget.tryGrow(new ReceiveShare(() => {}), 1024 * 1024, 1024 * 1024)).toBe(true)
    expect(s.countOf('stomp.connection-ended')).toBe(1)
  }))

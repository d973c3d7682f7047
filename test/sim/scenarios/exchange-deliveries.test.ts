/** Which consumer receives an AMQP message, and when: failed dead letters, requeues, bursts and the memory of deliveries. */
import { describe, expect, it } from 'vitest'
import { NODE_ACCESS } from '../../../broker/access/access.ts'
import type { Broker } from '../../../broker/broker.ts'
import { healthWarnings } from '../../../broker/exchanges/monitoring.ts'
import { decodeProperties } from '../../../broker/exchanges/operations/field-codec.ts'
import { textOf } from '../../../broker/exchanges/operations/text-fields.ts'
import { messageBytesMax } from '../../../broker/exchanges/services.ts'
import type { Delivery, Outcome } from '../../../broker/exchanges/session-types.ts'
import { QUEUE_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { idOf, SimSession } from '../pipelines/amqp/session.ts'
import { CALM_CONFIG } from '../pipelines/run.ts'
import { play, type Scenario } from './scenario.ts'

const QUEUE = 'work'
/** Node 1 is the only controller. */
const OPTIONS = { config: { ...CALM_CONFIG, queues: { ...CALM_CONFIG.queues, statePartitions: 1 } }, controllerCount: 1 }
const QUORUM = { 'x-queue-type': 'quorum' }
const KEEPS_LETTERS = {
  'x-dead-letter-exchange': 'amq.direct',
  'x-dead-letter-routing-key': 'dead',
  'x-dead-letter-strategy': 'at-least-once',
}

type Table = Parameters<SimSession['declare']>[1]

function open({ cluster }: Scenario, nodeId: number): Promise<SimSession> {
  return cluster.run(SimSession.open(cluster.node(nodeId), `client of node ${nodeId}`))
}

function brokerOf(s: Scenario, nodeId: number): Broker {
  return s.node(nodeId).life?.inside?.broker() as Broker
}

/** Declares a queue through node 1, and binds it with `key`. Returns that session. */
async function declare(s: Scenario, name: string, table: Table = {}, durable = true, key = name): Promise<SimSession> {
  const session = await open(s, 1)
  await s.cluster.run(session.declare(name, table, { durable }).then(() => session.bind(name, key)))
  return session
}

async function publish(s: Scenario, session: SimSession, ids: readonly string[], key = QUEUE): Promise<void> {
  await s.cluster.run(Promise.all(ids.map((id) => session.publish(key, id))))
}

/** Records the deliveries to a new consumer, which holds a message unless `outcomeOf` settles it. */
async function consume(s: Scenario, nodeId: number, prefetch: number, outcomeOf?: (id: string) => Outcome, queue = QUEUE) {
  const session = await open(s, nodeId)
  const [ids, deliveries]: [string[], Delivery[]] = [[], []]
  const receive = (delivery: Delivery): void => {
    ids.push(idOf(delivery))
    deliveries.push(delivery)
    if (outcomeOf) session.call((channel) => channel.settle(delivery.tag, false, outcomeOf(idOf(delivery)))).catch(() => {})
  }
  await s.cluster.run(session.consume(queue, prefetch, receive))
  return { session, ids, deliveries }
}

function numbered(count: number): string[] {
  return Array.from({ length: count }, (_, at) => `${at}`)
}

function failingTasksOf(s: Scenario): string[] {
  return s.cluster.nodes.flatMap(({ isUp, nodeId }) => (isUp ? brokerOf(s, nodeId).failingTasks.list() : [])).map(({ task }) => task)
}

describe.each([true, false])('a queue with durable: %s', (durable) => {
  it('keeps a rejected message from consumers until its dead letter is written, even if nodes fail', () =>
    play(OPTIONS, async (s) => {
      const { cluster, admin } = s
      await publish(s, await declare(s, QUEUE, KEEPS_LETTERS, durable), ['a', 'b'])
      const rejecting = await consume(s, 2, 1, () => 'reject')
      if (durable)
        for (const topic of [QUEUE, QUEUE_STATE_TOPIC])
          await cluster.run(admin.cluster.reassign(topic, 0, [2, 1, 3]).then(() => admin.cluster.electLeaders([{ topic }])))
      await s.advance(12_000)
      s.node(2).kill()
      await s.until('the node is fenced', () => !cluster.isWhole)
      const other = await consume(s, 3, 0)
      await s.advance(45_000)
      expect([rejecting.ids, other.ids, failingTasksOf(s)]).toEqual([['a', 'b'], [], ['exchange-dead-letters']])

      await declare(s, 'dead', {}, false)
      const dead = await consume(s, 1, 0, undefined, 'dead')
      await s.advance(20_000)
      expect([dead.ids, other.ids, failingTasksOf(s)]).toEqual([['a', 'b'], [], []])
    }))

  it('retries a dead letter with its reason, and only for the queues that lack it', () =>
    play(OPTIONS, async (s) => {
      await publish(s, await declare(s, 'full', { 'x-max-length': 1, 'x-overflow': 'reject-publish' }, true, 'dead'), ['first'], 'dead')
      await declare(s, 'free', {}, true, 'dead')
      const free = await consume(s, 2, 0, undefined, 'free')
      const session = await declare(s, QUEUE, { ...KEEPS_LETTERS, 'x-max-length': 1 }, durable)
      await publish(s, session, ['a', 'b'])
      await s.advance(20_000)
      const [full, source] = [await consume(s, 3, 0, () => 'ack', 'full'), await consume(s, 3, 0)]
      await s.advance(10_000)
      expect([free.ids, full.ids, source.ids]).toEqual([['a'], ['first', 'a'], ['b']])
      const { headers } = decodeProperties((full.deliveries[1] as Delivery).message.properties)
      expect(textOf(headers?.get('x-last-death-reason'))).toBe('maxlen')
    }))

  it('divides a burst among the consumers on all nodes', () =>
    play(OPTIONS, async (s) => {
      const session = await declare(s, QUEUE, {}, durable)
      const consumers = [await consume(s, 1, 0), await consume(s, 2, 0), await consume(s, 3, 0), await consume(s, 3, 0)]
      const limited = await consume(s, 1, 2)
      await s.advance(500)
      // The node that receives the first message has no request pending when the others arrive.
      const first = session.publish(QUEUE, 'first')
      await s.cluster.run(session.sleep(1))
      await publish(s, session, numbered(100))
      await s.cluster.run(first)
      await s.advance(500)
      expect(limited.ids).toHaveLength(2)
      expect(Math.min(...consumers.map(({ ids }) => ids.length))).toBeGreaterThanOrEqual(18)
    }))
})

it.each([
  ['a quorum queue', QUORUM, 21],
  ['a quorum queue whose delivery limit is disabled', { ...QUORUM, 'x-delivery-limit': -1 }, 1],
])('%s moves a failing message behind the others, and keeps it', (_, table, headCount) =>
  play(OPTIONS, async (s) => {
    await publish(s, await declare(s, QUEUE, table), ['bad', 'a', 'b'])
    const { ids } = await consume(s, 2, 1, (id) => (id === 'bad' ? 'requeue' : 'ack'))
    await s.until('the message is redelivered', () => ids.length > headCount + 4)
    expect(ids.slice(0, headCount + 4)).toEqual([...Array(headCount).fill('bad'), 'a', 'b', 'bad', 'bad'])
  }),
)

it('a message that was requeued at the back is also last within one response, unlike that of a closed channel', () =>
  play(OPTIONS, async (s) => {
    const session = await declare(s, QUEUE, { ...QUORUM, 'x-delivery-limit': -1 })
    await publish(s, session, ['a', 'b', 'c'])
    for (const _ of ['a', 'b']) await s.cluster.run(session.call((channel) => channel.get(QUEUE, false)))
    await s.cluster.run(session.call((channel) => channel.settle(1, false, 'requeue')))
    await s.cluster.run(session.call((channel) => channel.close()))
    const { ids } = await consume(s, 2, 0)
    await s.advance(500)
    expect(ids).toEqual(['b', 'c', 'a'])
  }))

it('a classic queue keeps a requeued message at its head', () =>
  play(OPTIONS, async (s) => {
    await publish(s, await declare(s, QUEUE), ['bad', 'a'])
    const { ids } = await consume(s, 2, 1, () => 'requeue')
    await s.until('the message is redelivered', () => ids.length > 30)
    expect(ids).not.toContain('a')
  }))

it('consumers wait for the memory of deliveries, and all continue when another frees it', () =>
  play(OPTIONS, async (s) => {
    const names = ['greedy', 'first', 'second']
    for (const name of names) await publish(s, await declare(s, name), numbered(name === 'greedy' ? 2000 : 400), name)
    const broker = brokerOf(s, 1)
    const warnings = (): string[] => healthWarnings(NODE_ACCESS, broker).map(({ code }) => code)
    broker.exchanges.usage.retainedBytes += messageBytesMax(broker) - 500_000
    const greedy = await consume(s, 1, 0, undefined, 'greedy')
    await s.advance(1000)
    const waiting = [await consume(s, 1, 400, undefined, 'first'), await consume(s, 1, 400, undefined, 'second')]
    await s.advance(1000)
    expect(greedy.ids.length).toBeLessThan(2000)
    // A usual prefetch limit is still reached.
    for (const { ids } of waiting) expect(ids.length).toSatisfy((count: number) => count >= 250 && count < 400)
    expect(warnings()).toEqual(['CONSUMERS_BLOCKED'])
    greedy.session.close()
    await s.until('the others continue', () => waiting.every(({ ids }) => ids.length === 400))
    expect(warnings()).toEqual([])
  }))

/** AMQP messages that are delivered without waiting for a commit: from a reservation, or under an advance lease. */
import { describe, expect, it, vi } from 'vitest'
import type { Broker } from '../../../broker/broker.ts'
import type { Delivery, Outcome } from '../../../broker/exchanges/session-types.ts'
import { openAdvanceLease } from '../../../broker/queues/state/advance-lease.ts'
import { isReserved } from '../../../broker/queues/state/queue-state.ts'
import { QUEUE_STATE_TOPIC } from '../../../protocol/naming/internal-topics.ts'
import { idOf, SimSession } from '../pipelines/amqp/session.ts'
import { CALM_CONFIG } from '../pipelines/run.ts'
import { play, type Scenario } from './scenario.ts'

const QUEUE = { topic: 'work', group: 'amqp.work' }
const [COORDINATOR, HOME, FOLLOWER] = [1, 2, 3]
/** Node 1 is the only controller. */
const OPTIONS = { config: { ...CALM_CONFIG, queues: { ...CALM_CONFIG.queues, statePartitions: 1 } }, controllerCount: 1 }
const BACKLOG = 400

interface Client {
  readonly session: SimSession
  /** The number of each delivered message, followed by `!` if it has the redelivered flag. */
  readonly received: string[]
}

class Fixture {
  readonly #s: Scenario
  #publisher!: SimSession
  #publishedCount = 0

  constructor(s: Scenario) {
    this.#s = s
  }

  get coordinator() {
    const broker = this.#s.cluster.leaderOf(QUEUE_STATE_TOPIC)?.life?.inside?.broker() as Broker
    return broker.queues.coordinator
  }

  get state() {
    return this.coordinator.states().find(({ state }) => state.queueId.partition === 0)?.state
  }

  async declare(table = {}): Promise<void> {
    const { cluster, admin } = this.#s
    this.#publisher = await this.open(COORDINATOR)
    await cluster.run(this.#publisher.declare(QUEUE.topic, table).then(() => this.#publisher.bind(QUEUE.topic, QUEUE.topic)))
    for (const [topic, replicas] of [
      [QUEUE.topic, [HOME, COORDINATOR, FOLLOWER]],
      [QUEUE_STATE_TOPIC, [COORDINATOR, HOME, FOLLOWER]],
    ] as const)
      await cluster.run(admin.cluster.reassign(topic, 0, [...replicas]).then(() => admin.cluster.electLeaders([{ topic }])))
    await cluster.advance(1000)
  }

  open(nodeId: number): Promise<SimSession> {
    return this.#s.cluster.run(SimSession.open(this.#s.node(nodeId), `client of node ${nodeId}`))
  }

  publish(count: number): Promise<unknown> {
    return Promise.all(Array.from({ length: count }, () => this.#publisher.publish(QUEUE.topic, `${this.#publishedCount++}`)))
  }

  /** The consumer has a prefetch limit of 1 by default, and holds a message unless `outcomeOf` settles it. */
  async consume(
    nodeId: number,
    outcomeOf: (number: number, delivery: Delivery) => Outcome | undefined = () => 'ack',
    prefetch = 1,
  ): Promise<Client> {
    const client: Client = { session: await this.open(nodeId), received: [] }
    const receive = (delivery: Delivery): void => {
      client.received.push(idOf(delivery) + (delivery.isRedelivered ? '!' : ''))
      const outcome = outcomeOf(Number(idOf(delivery)), delivery)
      if (outcome !== undefined) client.session.call((channel) => channel.settle(delivery.tag, false, outcome)).catch(() => {})
    }
    await this.#s.cluster.run(client.session.consume(QUEUE.topic, prefetch, receive))
    return client
  }

  /** Resolves as soon as a consumer holds the reserved message `stop`, with others reserved behind it. */
  async reserve(): Promise<Client & { readonly held: Delivery; readonly stop: number }> {
    await this.#s.cluster.run(this.publish(BACKLOG))
    const { promise, resolve } = Promise.withResolvers<Delivery>()
    let stop = -1
    const client = await this.consume(FOLLOWER, (number, delivery) => {
      if (stop >= 0 || !isReserved(this.state?.job(number)) || !isReserved(this.state?.job(number + 20))) return 'ack'
      stop = number
      resolve(delivery)
      return undefined
    })
    return { ...client, held: await this.#s.cluster.run(promise), stop }
  }

  /** Publishes one message at a time, until the consumer holds `heldCount` that the coordinator does not know. */
  async deliverAhead(heldCount: number): Promise<Client & { readonly count: number }> {
    let isHolding = false
    const client = await this.consume(FOLLOWER, () => (isHolding ? undefined : 'ack'), 10)
    const isSettled = (): boolean => this.state?.trackedCount === 0 && this.state.progress?.nextOffset === this.#publishedCount
    while (openAdvanceLease(this.state?.progress) === undefined || !isSettled()) {
      expect(this.#publishedCount).toBeLessThan(20)
      await this.#s.cluster.run(this.publish(1))
      await this.#s.until('the message is acknowledged', isSettled)
    }
    isHolding = true
    this.#s.holdCalls(HOME, 'QueueCoordinator/Decide', 'asked by')
    for (let at = 0; at < heldCount; at++) await this.#s.cluster.run(this.publish(1))
    await this.#s.until('the messages arrive', () => client.received.length === this.#publishedCount, 50)
    return { ...client, count: this.#publishedCount }
  }

  async counts(): Promise<object | undefined> {
    return (await this.#s.cluster.run(this.#s.admin.queues.describe(QUEUE)))[0]
  }
}

function playQueue(script: (s: Scenario, f: Fixture) => Promise<void>): Promise<void> {
  return play(OPTIONS, async (s) => {
    const f = new Fixture(s)
    await f.declare()
    await script(s, f)
  })
}

function numbers(from: number, upTo: number): string[] {
  return Array.from({ length: upTo - from }, (_, at) => `${from + at}`)
}

describe('most deliveries need no round', () => {
  it('for a consumer with a prefetch limit of 1', () =>
    playQueue(async (s, f) => {
      await s.cluster.run(f.publish(BACKLOG))
      const rounds = vi.spyOn(f.coordinator, 'decide')
      const { received } = await f.consume(FOLLOWER)
      await s.until('the queue is empty', () => f.state?.progress?.totals.completed === BACKLOG)
      expect(received).toEqual(numbers(0, BACKLOG))
      expect(rounds.mock.calls.length).toBeLessThan(BACKLOG / 8)
    }))

  it('for a client that polls, which gets the count of the other messages, including its own new ones', () =>
    playQueue(async (s, f) => {
      await s.cluster.run(f.publish(BACKLOG))
      const session = await f.open(FOLLOWER)
      const rounds = vi.spyOn(f.coordinator, 'decide')
      const poll = async (): Promise<void> => {
        for (let at = 0; at <= BACKLOG; at++) {
          const got = await session.call((channel) => channel.get(QUEUE.topic, false))
          expect([got && idOf(got), got?.messageCount]).toEqual([`${at}`, BACKLOG - at - Number(at <= 100)])
          await session.call((channel) => channel.settle(at + 1, false, 'ack'))
          if (at === 100) await session.publish(QUEUE.topic, `${BACKLOG}`)
        }
        expect(await session.call((channel) => channel.get(QUEUE.topic, false))).toBeUndefined()
      }
      await s.cluster.run(poll())
      expect(rounds.mock.calls.length).toBeLessThan(BACKLOG / 4)
    }))

  it('for messages that arrive one at a time', () =>
    playQueue(async (s, f) => {
      s.cluster.network.slowness = 0.1
      for (const { disk } of s.cluster.nodes) disk.slowness = 0.1
      const rounds = vi.spyOn(f.coordinator, 'decide')
      const { received } = await f.consume(FOLLOWER, (number) => {
        if (number < BACKLOG - 1) void f.publish(1)
        return 'ack'
      })
      void f.publish(1)
      await s.until('the queue is empty', () => f.state?.progress?.totals.completed === BACKLOG)
      expect(received).toEqual(numbers(0, BACKLOG))
      expect(rounds.mock.calls.length).toBeLessThan(BACKLOG / 4)
    }))
})

it('clients that poll at the same time get every message, each in order', () =>
  playQueue(async (s, f) => {
    await s.cluster.run(f.publish(64))
    const sessions = await Array.fromAsync(numbers(0, 8), () => f.open(FOLLOWER))
    const poll = (session: SimSession): Promise<number[]> =>
      Array.fromAsync(numbers(0, 8), () =>
        session.call((channel) => channel.get(QUEUE.topic, true)).then((got) => Number(got && idOf(got))),
      )
    const received = await s.cluster.run(Promise.all(sessions.map(poll)))
    expect(received).toEqual(received.map((own) => own.toSorted((a, b) => a - b)))
    expect(new Set(received.flat().map(String))).toEqual(new Set(numbers(0, 64)))
  }))

it('a queue with a length limit gets no advance lease, which each publish would have to recall', () =>
  play(OPTIONS, async (s) => {
    const f = new Fixture(s)
    await f.declare({ 'x-max-length': 100, 'x-overflow': 'reject-publish' })
    const rounds = vi.spyOn(f.coordinator, 'decide')
    await f.consume(FOLLOWER)
    for (const _ of numbers(0, 20)) await s.cluster.run(f.publish(1))
    expect(rounds.mock.calls.length).toBeGreaterThan(10)
    expect(rounds.mock.calls.filter(([, , { advance }]) => advance?.wanted !== undefined)).toEqual([])
  }))

describe('a reserved message', () => {
  it('counts as ready', () =>
    playQueue(async (_, f) => {
      const { stop } = await f.reserve()
      expect(await f.counts()).toMatchObject({ ready: BACKLOG - stop - 1, leased: 1 })
    }))

  it.each([0, 2500])('is purged, also if its node reports %i ms late', (delayMs) =>
    playQueue(async (s, f) => {
      const { session, held, received, stop } = await f.reserve()
      const reports = s.holdCalls(HOME, 'QueueCoordinator/Decide', 'asked by')
      s.cluster.time.after(delayMs, () => reports.release())
      await s.cluster.run(s.admin.queues.purge(QUEUE))
      await s.cluster.run(session.call((channel) => channel.settle(held.tag, false, 'ack')))
      await s.advance(3000)
      expect(received).toEqual(numbers(0, stop + 1))
    }),
  )

  it('is released when its consumer has become slow, unlike the message that is held', () =>
    playQueue(async (s, f) => {
      const { received, stop } = await f.reserve()
      await s.advance(200)
      expect([received.length, f.state?.counts.leased, f.state?.job(stop)?.state]).toEqual([stop + 1, 1, 'leased'])
    }))

  it('goes to a new consumer, in order and without the flag', () =>
    playQueue(async (s, f) => {
      const { stop } = await f.reserve()
      const { received } = await f.consume(HOME)
      await s.until('the queue is drained', () => received.length === BACKLOG - stop - 1)
      expect(received).toEqual(numbers(stop + 1, BACKLOG))
    }))

  it('does not overtake a requeued one', () =>
    playQueue(async (s, f) => {
      const { session, held, received, stop } = await f.reserve()
      await s.cluster.run(session.call((channel) => channel.settle(held.tag, false, 'requeue')))
      await s.until('the queue is drained', () => received.length > BACKLOG)
      expect(received.slice(stop)).toEqual([`${stop}`, `${stop}!`, ...numbers(stop + 1, BACKLOG)])
    }))

  it('is not delivered after a pause', () =>
    playQueue(async (s, f) => {
      s.cluster.network.slowness = 0.1
      const { session, held, received, stop } = await f.reserve()
      await s.cluster.run(s.admin.groups.pause(QUEUE.group))
      expect(f.state?.reservedCount).toBeGreaterThan(1)
      await s.cluster.run(session.call((channel) => channel.settle(held.tag, false, 'ack')))
      await s.advance(500)
      expect(received).toHaveLength(stop + 1)
    }))

  it('has no flag after its node has stopped, which repeats no acknowledged message', () =>
    playQueue(async (s, f) => {
      const { stop } = await f.reserve()
      await s.cluster.run(s.node(FOLLOWER).stop())
      const { received } = await f.consume(HOME)
      await s.until('the queue is drained', () => received.at(-1) === `${BACKLOG - 1}`)
      expect(received).toEqual([`${stop}!`, ...numbers(stop + 1, BACKLOG)])
      s.node(FOLLOWER).start()
    }))

  it('is ready as soon as its consumer is cancelled', () =>
    playQueue(async (s, f) => {
      s.cluster.network.slowness = 0.1
      const { session } = await f.reserve()
      await s.cluster.run(session.call((channel) => channel.cancel(session.consumerTag)))
      expect(f.state?.counts.leased).toBe(1)
    }))

  it('is ready as soon as the channel that polled for it is closed', () =>
    playQueue(async (s, f) => {
      await s.cluster.run(f.publish(BACKLOG))
      const session = await f.open(FOLLOWER)
      while (Number(f.state?.reservedCount) < 8)
        expect(await s.cluster.run(session.call((channel) => channel.get(QUEUE.topic, true)))).toBeDefined()
      await s.cluster.run(session.call((channel) => channel.close()))
      expect(f.state?.counts.leased).toBe(0)
    }))

  it('is redelivered with the flag after its node has crashed, and no other message is', () =>
    playQueue(async (s, f) => {
      const { stop } = await f.reserve()
      s.node(FOLLOWER).kill()
      await s.advance(100)
      const { startOffset = 0 } = f.state?.progress ?? {}
      const upTo = startOffset + (f.state?.counts.leased ?? 0)
      expect(upTo).toBeLessThanOrEqual(stop + (BACKLOG - stop) / 2)
      await s.until('the node is fenced', () => !s.cluster.isWhole)
      const { received } = await f.consume(HOME)
      await s.until('the queue is drained', () => received.at(-1) === `${BACKLOG - 1}`)
      expect(received).toEqual([...numbers(startOffset, upTo).map((number) => `${number}!`), ...numbers(upTo, BACKLOG)])
      s.node(FOLLOWER).start()
    }))

  it('has the flag if its lease expires', () =>
    playQueue(async (s, f) => {
      const { stop } = await f.reserve()
      s.holdCalls(FOLLOWER, 'Queues/Work', 'asked by')
      const { received } = await f.consume(HOME)
      await s.until('the leases expire', () => received.some((one) => Number.parseInt(one, 10) === stop), 60_000)
      expect(received).toContain(`${stop}!`)
    }))

  it('is delivered once, without the flag, if the leader crashes', () =>
    playQueue(async (s, f) => {
      const { session, held, received } = await f.reserve()
      s.node(HOME).kill()
      await s.cluster.run(session.call((channel) => channel.settle(held.tag, false, 'ack')))
      await s.until('the queue is drained', () => f.state?.progress?.totals.completed === BACKLOG)
      expect(received).toEqual(numbers(0, BACKLOG))
      s.node(HOME).start()
    }))
})

describe('an acknowledgement that waits for others', () => {
  it('is stored before it is confirmed', () =>
    playQueue(async (s, f) => {
      const { session, held, stop } = await f.reserve()
      await s.cluster.run(session.call((channel) => (channel.settle(held.tag, false, 'ack'), channel.flush())))
      expect(f.state?.job(stop)).toBeUndefined()
    }))

  it('is not confirmed if its message was requeued, because its node has lost the controller', () =>
    playQueue(async (s, f) => {
      await s.cluster.run(s.admin.cluster.reassign(QUEUE_STATE_TOPIC, 0, [HOME, COORDINATOR, FOLLOWER]))
      await s.until('the coordinator has moved', () => s.cluster.leaderOf(QUEUE_STATE_TOPIC)?.nodeId === HOME)
      const { session, received } = await f.consume(FOLLOWER, () => undefined)
      await s.cluster.run(f.publish(1))
      await s.until('the message arrives', () => received.length === 1)
      s.cut(FOLLOWER, [COORDINATOR])
      await s.until('the message is requeued', () => f.state?.counts.ready === 1)
      const confirming = session.call((channel) => (channel.settle(1, false, 'ack'), channel.flush()))
      await expect(s.cluster.run(confirming)).rejects.toMatchObject({ code: 'CONNECTION_FORCED' })
    }))

  it('is not confirmed if it cannot be stored', () =>
    playQueue(async (s, f) => {
      const { session, received } = await f.consume(FOLLOWER, () => undefined)
      await s.cluster.run(f.publish(1))
      await s.until('the message arrives', () => received.length === 1)
      s.holdCalls(FOLLOWER, 'Queues/Work', 'asked by')
      const confirming = session.call((channel) => (channel.settle(1, false, 'ack'), channel.flush()))
      await s.cluster.run(
        confirming.catch(() => {}),
        120_000,
      )
      expect(session.error).toMatchObject({ code: 'CONNECTION_FORCED' })
    }))
})

it('a message is not delivered in advance before it is committed', () =>
  playQueue(async (s, f) => {
    s.cluster.network.slowness = 0.1
    const { session, received, count } = await f.deliverAhead(10)
    for (const nodeId of [COORDINATOR, FOLLOWER]) s.node(nodeId).disk.slowness = 1000
    void f.publish(1)
    await s.advance(5)
    await s.cluster.run(session.call((channel) => channel.settle(count, false, 'ack')))
    await s.advance(10)
    const { log, highWatermark } = s.cluster.partitionOf(s.node(HOME), QUEUE.topic) ?? {}
    expect([log?.logEndOffset, highWatermark, received.length]).toEqual([count + 1, count, count])
    for (const { disk } of s.cluster.nodes) disk.slowness = 1
  }))

describe('the messages that a crashed leader has delivered but not reported', () => {
  it('stay with their consumer', () =>
    playQueue(async (s, f) => {
      const { count } = await f.deliverAhead(3)
      s.node(HOME).kill()
      await s.until('the node is fenced', () => !s.cluster.isWhole)
      const other = await f.consume(COORDINATOR)
      await s.advance(45_000)
      expect([other.received, await f.counts()]).toMatchObject([[], { leased: 3, ready: 0 }])
      expect(f.state?.progress?.nextOffset).toBe(count)
      s.node(HOME).start()
    }))

  it('leave the others to a purge', () =>
    playQueue(async (s, f) => {
      const { session, received, count } = await f.deliverAhead(10)
      await s.cluster.run(f.publish(5))
      const reports = s.holdCalls(FOLLOWER, 'Queues/Work', 'asked by')
      s.node(HOME).kill()
      await s.advance(2000)
      s.cluster.time.after(1500, () => reports.release())
      expect(await s.cluster.run(s.admin.queues.purge(QUEUE))).toBe(5)
      await s.cluster.run(session.call((channel) => channel.settle(count, false, 'ack')))
      await s.advance(3000)
      expect(received).toHaveLength(count)
      s.node(HOME).start()
    }))

  it('do not include a message that its consumer had no credit for', () =>
    playQueue(async (s, f) => {
      const { session, received, count } = await f.deliverAhead(10)
      await s.cluster.run(f.publish(1))
      s.node(HOME).kill()
      await s.advance(10_000)
      await s.cluster.run(session.call((channel) => channel.settle(count, false, 'ack')))
      await s.advance(500)
      expect(received).toEqual(numbers(0, count + 1))
      s.node(HOME).start()
    }))
})

/** The AMQP clients of a run. Each repeats a script, on a new session with a random node. */
import { ExchangeError } from '../../../../broker/exchanges/operations/exchange-error.ts'
import type { Channel, Delivery, Outcome } from '../../../../broker/exchanges/session-types.ts'
import { isRunning } from '../../../../controller/metadata/topology-lookup.ts'
import { between, type Chance, pick, streamOf } from '../../../support/random.ts'
import type { SimCluster } from '../../cluster.ts'
import { reasonOf } from '../../trace.ts'
import type { Verdict } from '../verdict.ts'
import type { AmqpModel, Transfer } from './model.ts'
import { idOf, SimSession } from './session.ts'

type Script = (session: SimSession) => Promise<void>

const POLL_MS = 50

export class AmqpClients {
  /** While the queues drain, only the consumers continue. */
  phase: 'publishing' | 'draining' | 'stopped' = 'publishing'
  /** The sessions whose scripts are running. */
  readonly sessions: Set<SimSession> = new Set()
  readonly #cluster: SimCluster
  readonly #model: AmqpModel
  readonly #verdict: Verdict
  readonly #chance: Chance
  #count = 0

  constructor(cluster: SimCluster, model: AmqpModel, verdict: Verdict) {
    this.#cluster = cluster
    this.#model = model
    this.#verdict = verdict
    this.#chance = streamOf(cluster.seed, 'amqp')
    cluster.oracles.also(() => {
      const { image } = cluster
      for (const session of this.sessions)
        session.wasFenced ||= !isRunning(image, session.node) || image.nodes.get(session.node.nodeId)?.degradation?.cause === 'broken-link'
    })
  }

  /** Resolves when the publishing phase is over and every publish has ended. */
  async startPublishers(): Promise<void> {
    const isDone = (): boolean => this.phase !== 'publishing'
    await Promise.all([
      ...[1, 2, 3].map(() => this.#repeat('publisher', isDone, (session) => this.#publish(session))),
      this.#repeat('feeder', isDone, (session) => this.#feed(session)),
      this.#repeat('subscriber', isDone, (session) => this.#subscribe(session)),
    ])
  }

  /** Resolves when the consumers have stopped. */
  async startConsumers(): Promise<void> {
    const isDone = (): boolean => this.phase === 'stopped'
    await Promise.all([
      ...['shared', 'shared', 'single', 'single', 'loop'].map((queue) => this.#repeat(queue, isDone, (one) => this.#consume(one, queue))),
      ...[1, 2].map(() => this.#repeat('transactor', isDone, (session) => this.#transact(session))),
      ...[1, 2].map(() => this.#repeat('worker', isDone, (session) => this.#work(session))),
      this.#repeat('getter', isDone, (session) => this.#get(session)),
    ])
  }

  async #repeat(role: string, isDone: () => boolean, script: Script): Promise<void> {
    while (!isDone()) {
      await this.#withSession(role, script)
      await new Promise<void>((resolve) => this.#cluster.time.after(between(this.#chance, 10, 400), resolve))
    }
  }

  /** `home` is the session that has declared a temporary queue for the script. */
  async #withSession(role: string, script: Script, home?: SimSession): Promise<void> {
    const { nodes, trace } = this.#cluster
    const node = pick(this.#chance, nodes)
    const session = await SimSession.open(node, `${role}-${++this.#count}@${node.host}`).catch(() => undefined)
    if (session === undefined) return
    this.sessions.add(session)
    await script(session).catch((error: unknown) => {
      if (!(error instanceof ExchangeError)) this.#verdict.fail('run-failed', reasonOf(error))
    })
    session.close()
    this.sessions.delete(session)
    const { code = 'CONNECTION_FORCED', message = 'no error' } = session.error ?? {}
    trace.say(session.name, `ends with ${message}`)
    if (code !== 'CONNECTION_FORCED' && !(code === 'NOT_FOUND' && home !== undefined))
      this.#verdict.fail('wrong-error', `${session.name} got ${code}: ${message}`)
  }

  /** Does not wait for confirmations, so that several batches of a queue are pending. */
  async #publish(session: SimSession): Promise<void> {
    const chance = this.#chance
    const pending: Promise<void>[] = []
    while (this.phase === 'publishing' && pending.length < 60) {
      const key = pick(chance, ['events', 'events', 'events', 'events', 'retries', 'transfers'] as const)
      const id = `${session.name}:${pending.length}`
      pending.push(
        session.publish(key, id).then((result) => {
          this.#cluster.trace.say(session.name, `${key} ${id} is ${result}`)
          this.#model.published(key, id, result)
        }),
      )
      await session.sleep(between(chance, 0, chance() < 0.85 ? 3 : 1500))
    }
    await Promise.all(pending)
  }

  async #consume(session: SimSession, queue: string): Promise<void> {
    await session.consume(queue, pick(this.#chance, [1, 5, 20, 0]), (delivery) => this.#handle(session, queue, delivery))
    while (this.#staysConnected()) await session.sleep(POLL_MS)
  }

  async #get(session: SimSession): Promise<void> {
    while (this.#staysConnected()) {
      const delivery = await session.call((channel) => channel.get('shared', false), between(this.#chance, 0, 2000))
      if (delivery !== undefined) this.#handle(session, 'shared', delivery)
    }
  }

  /** Publishes bursts, which are reserved, and single messages in quick succession, which are delivered under advance leases. */
  async #feed(session: SimSession): Promise<void> {
    for (let count = 0; this.phase === 'publishing' && count < 400; await session.sleep(between(this.#chance, 0, 600))) {
      const [batches, size] = this.#chance() < 0.5 ? [1, 120] : [30, between(this.#chance, 1, 2)]
      for (let batch = 0; batch < batches; batch++) {
        const ids = Array.from({ length: size }, (_, at) => `${session.name}:${count + at}`)
        count += size
        await Promise.all(ids.map((id) => session.publish('bulk', id).then((result) => this.#model.published('bulk', id, result))))
      }
    }
  }

  /** Takes the messages of `bulk` quickly, and has some acknowledgements confirmed. */
  async #work(session: SimSession): Promise<void> {
    const chance = this.#chance
    const handle = async (delivery: Delivery): Promise<void> => {
      this.#delivered(session, 'bulk', delivery)
      const [outcome, wantsReceipt] = [chance() < 0.005 ? 'requeue' : 'ack', chance() < 0.03] as const
      const settle = async (channel: Channel): Promise<void> => {
        this.#model.settled('bulk', session, delivery, outcome)
        channel.settle(delivery.tag, false, outcome)
        if (wantsReceipt && outcome === 'ack') await channel.flush().then(() => session.isOpen && this.#model.receipted('bulk', delivery))
      }
      await session.call(settle, chance() < 0.01 ? between(chance, 20, 300) : pick(chance, [0, 0, 1]))
    }
    const prefetch = pick(chance, [1, 1, 10, undefined])
    if (prefetch !== undefined) await session.consume('bulk', prefetch, (delivery) => void handle(delivery).catch(() => {}))
    for (; this.#staysConnected(); await session.sleep(POLL_MS))
      for (let isEmpty = prefetch !== undefined; !isEmpty;) {
        const delivery = await session.call((channel) => channel.get('bulk', false))
        isEmpty = delivery === undefined
        if (delivery !== undefined) await handle(delivery)
      }
  }

  /** Holds some messages for longer than a failover. */
  #handle(session: SimSession, queue: string, delivery: Delivery): void {
    const chance = this.#chance
    this.#delivered(session, queue, delivery)
    const outcome: Outcome = chance() < 0.1 ? 'requeue' : queue === 'loop' && chance() < 0.4 ? 'reject' : 'ack'
    const holdMs = this.phase === 'publishing' && chance() < 0.05 ? between(chance, 500, 8000) : pick(chance, [0, 0, 5])
    const settling = session.call((channel) => {
      this.#cluster.trace.say(session.name, `${outcome} ${idOf(delivery)}`)
      this.#model.settled(queue, session, delivery, outcome)
      channel.settle(delivery.tag, false, outcome)
    }, holdMs)
    settling.catch(() => {})
  }

  async #transact(session: SimSession): Promise<void> {
    const held: Delivery[] = []
    await session.call((channel) => channel.selectTransactions())
    await session.consume('inbox', 5, (delivery) => {
      this.#delivered(session, 'inbox', delivery)
      held.push(delivery)
    })
    for (; this.#staysConnected(); await session.sleep(4 * POLL_MS)) {
      const inputs = held.splice(0)
      if (inputs.length === 0) continue
      const transfer: Transfer = { outputs: inputs.map((one) => `${idOf(one)}/${this.#model.transfers.length}`), state: 'rolled back' }
      this.#model.transfers.push(transfer)
      for (const id of transfer.outputs) void session.publish('outputs', id)
      for (const { tag } of inputs) await session.call((channel) => channel.settle(tag, false, 'ack'))
      if (this.#chance() < 0.2) {
        await session.call((channel) => channel.rollback())
        held.push(...inputs)
        continue
      }
      transfer.state = 'unknown'
      for (const input of inputs) this.#model.settled('inbox', session, input, 'ack')
      await session.call((channel) => channel.commit())
      transfer.state = 'committed'
    }
  }

  /** Declares a temporary queue. Unless that is exclusive, another session consumes it. */
  async #subscribe(home: SimSession): Promise<void> {
    const exclusive = this.#chance() < 0.5
    const { name } = await home.declare('', exclusive ? {} : { 'x-expires': 3000 }, { durable: false, exclusive, autoDelete: !exclusive })
    const receive: Script = (consumer) => this.#withSession('sender', (sender) => this.#sendAfterBind(name, home, consumer, sender))
    await (exclusive ? receive(home) : this.#withSession('receiver', receive, home))
  }

  async #sendAfterBind(queue: string, home: SimSession, consumer: SimSession, sender: SimSession): Promise<void> {
    const received: string[] = []
    const exists = (): boolean => [home, consumer].every(({ isOpen, wasFenced }) => isOpen && !wasFenced)
    await consumer.consume(queue, 0, (delivery) => {
      this.#delivered(consumer, queue, delivery)
      if (exists()) received.push(idOf(delivery))
    })
    await consumer.bind(queue, queue)
    const ids = Array.from({ length: 8 }, (_, at) => `${sender.name}:${at}`)
    const results = await Promise.all(ids.map((id, at) => sender.sleep(at ** 3).then(() => sender.publish(queue, id))))
    if (exists() && results.includes('returned')) this.#verdict.fail('binding-missed', `a message of ${sender.name} was returned`)
    const confirmed = ids.filter((_, at) => results[at] === 'confirmed')
    // A lost message stalls the run.
    while (exists() && !confirmed.every((id) => received.includes(id))) await consumer.sleep(POLL_MS)
    this.#model.checkSequence(`the deliveries to ${consumer.name}`, received, (id) => confirmed.includes(id))
    if (exists()) this.#verdict.count('temporary queues')
  }

  #delivered(session: SimSession, queue: string, delivery: Delivery): void {
    this.#cluster.trace.say(session.name, `receives ${idOf(delivery)}${delivery.isRedelivered ? ' again' : ''}`)
    this.#model.delivered(queue, session, delivery)
  }

  /** No consumer reconnects while the queues drain, because that would hide a stalled one. */
  #staysConnected(): boolean {
    return this.phase === 'draining' || (this.phase === 'publishing' && this.#chance() > 0.005)
  }
}

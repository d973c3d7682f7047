/**
 * The AMQP clients of a primary, and the checks of its queues. `limited` has a length limit and `plain` has none. `dead` receives the dead
 * letters of `limited` and of the delay queues, which have a TTL and expire themselves.
 */
import { queueNameOf } from '../../../../broker/exchanges/names.ts'
import { countJobs } from '../../../../broker/queues/operations/managed-queues.ts'
import { between, type Chance, pick, streamOf } from '../../../support/random.ts'
import { must } from '../../oracles.ts'
import { idOf, type PublishResult, SimSession } from '../amqp/session.ts'
import type { Verdict } from '../verdict.ts'
import { type Model, type ModelRecord, titleOf, valueOf, type Write } from './model.ts'
import type { Site, World } from './site.ts'

export const DELAY_PREFIX = 'delay-'

/** The larger bursts leave backlogs of more than 1 MiB. */
export function drawBurst(chance: Chance): { readonly count: number; readonly bytes: number } {
  return { count: pick(chance, [1, 3, 10, 25, 60]), bytes: pick(chance, [20, 2000, 20_000]) }
}

export class Queues {
  /** A restore keeps the queues, so they outlive a site. A mirror copies only their records. */
  site: Site
  readonly #world: World
  readonly #model: Model
  readonly #verdict: Verdict
  readonly #chance: Chance
  readonly #limited: string
  readonly #plain: string
  readonly #dead: string
  /** The messages of the delay queues, by id. */
  readonly #delayed = new Map<string, ModelRecord>()
  /** The delayed messages whose TTL certainly ends before their queue expires. */
  readonly #due = new Set<ModelRecord>()

  constructor(world: World, site: Site, model: Model, verdict: Verdict) {
    this.site = site
    this.#world = world
    this.#model = model
    this.#verdict = verdict
    this.#chance = streamOf(site.cluster.seed, 'queues')
    this.#limited = `limited-${site.name}`
    this.#plain = `plain-${site.name}`
    this.#dead = `dead-${site.name}`
  }

  /** The queues that clients write to. */
  get published(): string[] {
    return [this.#limited, this.#plain]
  }

  get all(): string[] {
    return [...this.published, this.#dead]
  }

  declare(): Promise<void> {
    const { lengthMax, keepsDropped } = this.#world.plan
    const limit = this.#world.has('length limits') && { 'x-max-length': lengthMax, ...(keepsDropped && this.#deadLettering) }
    return this.#withSession(async (session) => {
      for (const queue of this.all) await session.declare(queue, { ...(queue === this.#limited && limit) })
      for (const queue of this.published) for (const key of [queue, this.published.join()]) await session.bind(queue, key)
    })
  }

  /** Publishes a burst to one queue or to both, with confirmations or in transactions. */
  publish(): Promise<void> {
    const chance = this.#chance
    const [{ count, bytes }, queues] = [drawBurst(chance), pick(chance, [this.published, this.published, [this.#limited], [this.#plain]])]
    const perTransaction = this.#world.has('transactions') ? pick(chance, [0, 1, 2, 5]) : 0
    return this.#withSession(async (session) => {
      if (perTransaction === 0) {
        await Promise.all(Array.from({ length: count }, () => this.#confirm(session, queues, bytes)))
        return
      }
      await session.call((channel) => channel.selectTransactions())
      for (let sent = 0; sent < count; sent += perTransaction) {
        const write = this.#model.begin(true)
        for (let at = 0; at < perTransaction; at++) void this.#send(session, write, queues, bytes)
        if (chance() < 0.15) await session.call((channel) => channel.rollback())
        else await this.#commit(session, write)
      }
    })
  }

  /** Delays a burst as job libraries do: in a queue whose `x-expires` is somewhat longer than its TTL. */
  delay(): Promise<void> {
    const { time } = this.#world.clock
    const [{ count, bytes }, ttlMs] = [drawBurst(this.#chance), pick(this.#chance, [300, 1000])]
    const expiresMs = ttlMs + pick(this.#chance, [300, 1000])
    const queue = `${DELAY_PREFIX}${ttlMs}-${expiresMs}-${this.#dead}`
    return this.#withSession(async (session) => {
      const declaredMs = time.nowMs
      await session.declare(queue, { 'x-message-ttl': ttlMs, 'x-expires': expiresMs, ...this.#deadLettering })
      await session.bind(queue, queue)
      const send = async (): Promise<void> => {
        const record = await this.#confirm(session, [queue], bytes)
        if (record.fate === 'present' && time.nowMs + ttlMs < declaredMs + expiresMs) this.#due.add(record)
      }
      await Promise.all(Array.from({ length: count }, send))
    })
  }

  /** Consumes one of the queues for a moment. */
  consume(): Promise<void> {
    return this.#withSession(async (session) => {
      await this.#subscribe(session, pick(this.#chance, this.all), pick(this.#chance, [1, 10]), new Set())
      await session.sleep(between(this.#chance, 20, 200))
    })
  }

  /** Counts and drains the queues, and accounts for every message. The model must know the places of their records. */
  async audit(fillsDisks: boolean): Promise<void> {
    const world = this.#world
    const names = (): string[] => [...this.site.cluster.image.topology.queues.keys()]
    await world.until('the delay queues expire', () => !names().some((name) => name.startsWith(DELAY_PREFIX)))
    await world.eventually('no message is held', () => this.#requireNone(this.all, 'inFlight'))
    const reported = await world.eventually('the queues are counted', () => this.#count())
    if (fillsDisks) {
      this.site.fillDisks()
      await world.until('the disks are full', () => this.site.fullDiskCount === world.plan.nodeCount)
    }
    const drained = new Map<string, number>()
    for (const queue of this.all) drained.set(queue, await this.#drain(queue, fillsDisks))
    this.#checkRemoved()
    for (const [queue, count] of reported) {
      if (count !== drained.get(queue))
        this.#verdict.fail('wrong-count', `${queue} reports ${count} messages, and has ${drained.get(queue)}`)
      if (queue === this.#limited && world.has('length limits') && count > world.plan.lengthMax)
        this.#verdict.fail('wrong-count', `${queue} keeps ${count} messages`)
    }
  }

  /** Returns the number of messages. */
  async #drain(queue: string, isDiskFull: boolean): Promise<number> {
    const received = new Set<ModelRecord>()
    const session = await this.#world.eventually(`${queue} has a consumer`, async () => {
      const opened = await this.#open()
      await this.#subscribe(opened, queue, 50, received)
      return opened
    })
    await this.#world.eventually(`${queue} drains${isDiskFull ? ' on full disks' : ''}`, () =>
      this.#requireNone([queue], 'ready', 'inFlight'),
    )
    session.close()
    const bytes = received.values().reduce((sum, record) => sum + (record.bytes ?? 0), 0)
    const hasLimit = queue === this.#limited && this.#world.has('length limits')
    if (bytes > 256 * 1024) this.#verdict.count(`backlogs above 256 KiB${hasLimit ? ' with a length limit' : ''}`)
    if (isDiskFull) this.#verdict.count('messages consumed on full disks', received.size)
    return received.size
  }

  #checkRemoved(): void {
    const { plan, clock } = this.#world
    const lengthMax = this.#world.has('length limits') ? plan.lengthMax : Number.POSITIVE_INFINITY
    for (const queue of this.published) {
      const records = this.#model.recordsOf(queue).filter(({ fate }) => fate === 'present')
      for (const [later, record] of records.sort((a, b) => (b.place?.offset ?? 0) - (a.place?.offset ?? 0)).entries()) {
        if (record.consumedMs !== undefined) continue
        record.consumedMs = clock.time.nowMs
        if (queue !== this.#limited || later < lengthMax)
          this.#verdict.fail('dropped', `${titleOf(record)} has left its queue, although only ${later} messages follow it`)
        else if (plan.keepsDropped && record.deadLetterMs === undefined)
          this.#verdict.fail('no-dead-letter', `${titleOf(record)} was dropped`)
        else this.#verdict.count('messages dropped at the limit')
      }
    }
    for (const record of this.#due) {
      if (record.fate !== 'present') continue
      if (record.deadLetterMs === undefined) this.#verdict.fail('no-dead-letter', `${titleOf(record)} was due before its queue expired`)
      else this.#verdict.count('expired messages compared')
    }
  }

  get #deadLettering(): Record<string, string> {
    return { 'x-dead-letter-exchange': '', 'x-dead-letter-routing-key': this.#dead }
  }

  async #subscribe(session: SimSession, queue: string, prefetch: number, received: Set<ModelRecord>): Promise<void> {
    const { time } = this.#world.clock
    await session.consume(queue, prefetch, (delivery) => {
      const id = idOf(delivery).trimEnd()
      const origin = queue === this.#dead ? (this.#delayed.get(id)?.topic ?? this.#limited) : queue
      const record = this.#model.received(`the queue ${queue}`, origin, id)
      if (record === undefined) return
      received.add(record)
      const acknowledging = session.call((channel) => {
        record[queue === this.#dead ? 'deadLetterMs' : 'consumedMs'] ??= time.nowMs
        channel.settle(delivery.tag, false, 'ack')
      })
      acknowledging.catch(() => {})
    })
  }

  #send(session: SimSession, write: Write, queues: readonly string[], bytes: number): Promise<PublishResult> {
    const record = this.#model.add(write, queues, bytes)
    if (record.topic.startsWith(DELAY_PREFIX)) this.#delayed.set(record.id, record)
    return session.publish(queues.join(), String(valueOf(record)))
  }

  async #confirm(session: SimSession, queues: readonly string[], bytes: number): Promise<ModelRecord> {
    const write = this.#model.begin(false)
    const result = this.#send(session, write, queues, bytes)
    this.#model.requested(write)
    if ((await result) === 'confirmed') this.#model.acknowledged(write)
    return write.records[0] as ModelRecord
  }

  async #commit(session: SimSession, write: Write): Promise<void> {
    this.#model.requested(write)
    await session.call((channel) => channel.commit())
    this.#model.acknowledged(write)
    this.#verdict.count('AMQP transactions')
  }

  #count(): Promise<Map<string, number>> {
    return this.#withSession(async (session) => {
      const counts = new Map<string, number>()
      for (const queue of this.published) counts.set(queue, (await session.declare(queue, {}, { passive: true })).messageCount)
      return counts
    })
  }

  async #requireNone(queues: readonly string[], ...states: ('ready' | 'inFlight')[]): Promise<void> {
    const broker = this.site.cluster.node(1).life?.inside?.broker()
    if (broker === undefined) throw new Error('node 1 is down')
    for (const queue of queues) {
      const counts = await countJobs(broker, queueNameOf(queue))
      for (const state of states) must(counts[state] === 0, `${queue} has ${JSON.stringify(counts)}`)
    }
  }

  #open(): Promise<SimSession> {
    return SimSession.open(pick(this.#chance, this.site.cluster.nodes), 'application')
  }

  async #withSession<Result>(script: (session: SimSession) => Promise<Result>): Promise<Result> {
    const session = await this.#open()
    try {
      return await script(session)
    } finally {
      session.close()
    }
  }
}

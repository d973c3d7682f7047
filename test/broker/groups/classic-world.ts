/**
 * Simulates the Kafka consumers and coordinators of a group on virtual time, injects faults and checks invariants.
 *
 * Fault model: requests and responses are delayed or lost, and a client that gets no response closes its connection. The coordinator can
 * fail over at any time, and the former one continues unaware for a while. Uncommitted writes are lost, kept or rolled back. Members die,
 * leave, restart, pause and resume.
 *
 * Checked whenever observable:
 * - No partition is assigned to two members of one generation, except to a process that replaces another.
 * - No member commits after a member of a later generation has received its assignment.
 * - A new coordinator has the acknowledged offsets, or offsets that were sent since.
 *
 * After the faults stop, one generation must contain all members, and each partition must belong to one of them.
 */
import { Shard } from '../../../broker/coordinator/shard.ts'
import type { ClassicEnvironment, PendingResponse } from '../../../broker/groups/classic-group.ts'
import type { JoinResponse } from '../../../broker/groups/classic-membership.ts'
import { readAssignment, writeAssignment, writeSubscription } from '../../../broker/groups/consumer-protocol.ts'
import type { GroupShard } from '../../../broker/groups/coordinator.ts'
import type { GroupRecord } from '../../../broker/groups/group-state.ts'
import { GROUPS, type LiveGroup } from '../../../broker/groups/live-group.ts'
import { commitOffsets } from '../../../broker/groups/offsets.ts'
import type { Decision } from '../../../broker/coordinator/shard.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { between, type Chance, pick, streamOf } from '../../support/random.ts'
import { VirtualTime } from '../../sim/virtual-time.ts'
import { type LogSuccession, SimLog } from '../coordinator/sim-log.ts'
import { TestTopics } from './support.ts'

const GROUP = 'billing'
const PARTITIONS = 6
const TICK_MS = 100
const SESSION_MS = 6000
const REBALANCE_MS = 10_000
const BEAT_MS = 1000
const ANSWER_MS = 2000
/** The maximum delay of a request. */
const LATE_MS = 5000
/** The maximum time for which a former coordinator keeps running after a failover, before it is notified. */
const UNAWARE_MS = 2000
const HEAL_MS = 60_000

/** Bugs that the simulation must detect. */
export interface ClassicMistakes {
  /** Sends responses before their changes are committed. */
  readonly isHasty?: boolean
  /** Accepts every offset commit, without fencing. */
  readonly isUnfenced?: boolean
}

class Coordinator {
  readonly shard: GroupShard
  readonly log: SimLog
  readonly #world: ClassicWorld
  readonly #stop: () => void

  constructor(world: ClassicWorld, log: SimLog) {
    this.#world = world
    this.log = log
    this.shard = new Shard({
      kind: GROUPS,
      partition: 0,
      log,
      clock: world.time,
      graceMs: () => UNAWARE_MS,
      prepare: async () => {},
      broken: () => world.broken(this),
    })
    const tick = world.time.every(TICK_MS, () => this.#tick())
    this.#stop = () => tick.cancel()
    void this.shard.load().then(
      () => world.loaded(this),
      () => world.broken(this),
    )
  }

  get now(): ClassicEnvironment {
    const { time } = this.#world
    return { nowMs: time.monotonic(), timeMs: time.now(), membersMax: 100, joinDelayMs: 500 }
  }

  change<Answer>(decide: (group: LiveGroup) => Decision<GroupRecord, Answer>): Promise<Answer> {
    return this.shard.change(GROUP, decide)
  }

  /** Resolves with a pending response once the changes that it reports are committed. */
  async told<Answer>(later: PendingResponse<Answer>): Promise<Answer> {
    const answer = await later
    await this.change(() => ({ records: [], respond: () => undefined }))
    if (TidemarkError.is(answer)) throw answer
    return answer
  }

  close(): void {
    this.#stop()
    this.log.depose()
    this.shard.close(new TidemarkError('NOT_COORDINATOR'))
  }

  #tick(): void {
    const group = this.shard.isActive ? this.shard.entities.get(GROUP) : undefined
    const decision = group?.classic.tick(this.now)
    if (decision !== undefined) this.change(() => decision).catch(() => {})
  }
}

class Consumer {
  readonly instanceId: string
  memberId = ''
  generation = -1
  readonly assigned = new Map<number, number>()
  isDead = false
  isPaused = false
  readonly #world: ClassicWorld
  readonly #chance: Chance

  constructor(world: ClassicWorld, instanceId: string, chance: Chance) {
    this.#world = world
    this.instanceId = instanceId
    this.#chance = chance
    void this.#live()
  }

  async pause(ms: number): Promise<void> {
    this.isPaused = true
    await this.#world.sleep(ms)
    this.isPaused = false
  }

  /** Leaves the group before stopping, unless the consumer is a static member. */
  async leave(): Promise<void> {
    this.isDead = true
    const { memberId, instanceId } = this
    if (instanceId === '' && memberId !== '')
      await this.#world.ask((target) => target.change(({ classic }) => classic.leave({ memberId, instanceId }, target.now))).catch(() => {})
  }

  async #live(): Promise<void> {
    while (!this.isDead) {
      try {
        await this.#join()
        while (!this.isDead) await this.#work()
      } catch (error) {
        const { code } = TidemarkError.from(error)
        // If two processes have the same instance id, the earlier one exits.
        if (code === 'FENCED_INSTANCE_ID') this.isDead = true
        if (code === 'UNKNOWN_MEMBER_ID') this.memberId = ''
        this.assigned.clear()
        await this.#world.sleep(100)
      }
    }
  }

  async #join(): Promise<void> {
    const { instanceId } = this
    const request = {
      instanceId,
      requiresKnownMemberId: true,
      clientId: '',
      peer: '',
      sessionTimeoutMs: SESSION_MS,
      rebalanceTimeoutMs: REBALANCE_MS,
      protocolType: 'consumer',
      protocols: [{ name: 'range', metadata: writeSubscription(['orders']) }],
    }
    const joined = await this.#world.ask(async (target, signal) => {
      const newMemberId = this.#world.newId()
      const { memberId, response } = await target.change(({ classic }) =>
        classic.join({ ...request, memberId: this.memberId, newMemberId }, target.now, signal),
      )
      return { memberId, response: response && (await target.told(response)) }
    }, REBALANCE_MS + ANSWER_MS)
    this.memberId = joined.memberId
    if (joined.response === undefined) return this.#join()
    await this.#sync(joined.response)
  }

  async #sync({ generation, leaderId, members, isAssigned }: JoinResponse): Promise<void> {
    const { memberId, instanceId } = this
    const assignments = leaderId === memberId && !isAssigned ? divide(members.map((one) => one.memberId)) : new Map<string, Buffer>()
    const request = { memberId, instanceId, generation, protocolType: undefined, protocol: undefined, assignments }
    const { assignment } = await this.#world.ask(async (target, signal) => {
      const { response } = await target.change(({ classic }) => classic.sync(request, target.now, signal))
      return target.told(response)
    }, REBALANCE_MS + ANSWER_MS)
    this.generation = generation
    for (const partition of readAssignment(assignment).flatMap(({ partitions }) => partitions)) this.assigned.set(partition, 0)
    this.#world.given(this)
    for (const partition of this.assigned.keys()) {
      const key = this.#world.topics.key('orders', partition)
      const offset = await this.#world.ask((target) =>
        target.change(({ state }) => ({ records: [], respond: () => state.offsets.get(key)?.offset })),
      )
      this.assigned.set(partition, offset ?? 0)
    }
  }

  async #work(): Promise<void> {
    while (this.isPaused) await this.#world.sleep(100)
    for (const [partition, offset] of this.assigned) {
      const next = offset + Math.floor(between(this.#chance, 1, 10))
      await this.#world.commit(this, partition, next)
      this.assigned.set(partition, next)
    }
    const { memberId, instanceId, generation } = this
    await this.#world.ask((target) =>
      target.change(({ classic }) => {
        classic.heartbeat({ memberId, instanceId, generation }, target.now.nowMs)
        return { records: [], respond: () => undefined }
      }),
    )
    await this.#world.sleep(BEAT_MS)
  }
}

function divide(memberIds: readonly string[]): Map<string, Buffer> {
  const all = Array.from({ length: PARTITIONS }, (_, partition) => partition)
  return new Map(
    memberIds.map((memberId, at) => {
      const partitions = all.filter((partition) => partition % memberIds.length === at)
      return [memberId, writeAssignment([{ topic: 'orders', partitions }])]
    }),
  )
}

interface Attempt {
  readonly offset: number
  readonly sentMs: number
  ackedMs: number | undefined
}

export class ClassicWorld {
  readonly time = new VirtualTime()
  readonly topics = new TestTopics({ orders: PARTITIONS })
  takeoverCount = 0
  commitCount = 0
  consumers: Consumer[] = []
  readonly #mistakes: ClassicMistakes
  readonly #chance: Chance
  readonly #network: Chance
  #current: Coordinator
  #unaware: Coordinator[] = []
  #idCount = 0
  #isCalm = false
  #failure: string | undefined
  /** The latest generation in which a member has received an assignment. */
  #generation = 0
  /** The consumer to which each partition was assigned, keyed by generation and partition. */
  readonly #given = new Map<string, Consumer>()
  readonly #attempts = new Map<number, Attempt[]>()

  constructor(seed: number, mistakes: ClassicMistakes = {}) {
    this.#mistakes = mistakes
    this.#chance = streamOf(seed, 'faults')
    this.#network = streamOf(seed, 'network')
    this.#current = this.#open({ batches: [], committedCount: 0 })
    for (const instanceId of ['', '', 'static-0']) this.#addConsumer(instanceId)
  }

  newId(): string {
    return `m${++this.#idCount}`
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.time.after(ms, resolve))
  }

  /** Sends a request to the node that the client assumes is the coordinator. */
  ask<Answer>(call: (target: Coordinator, signal: AbortSignal) => Promise<Answer>, timeoutMs: number = ANSWER_MS): Promise<Answer> {
    const connection = new AbortController()
    return new Promise((resolve, reject) => {
      const timer = this.time.after(timeoutMs, () => {
        connection.abort()
        reject(new TidemarkError('REQUEST_TIMED_OUT'))
      })
      const answer = (happens: () => void): void => {
        if (this.#isLost()) return
        this.time.after(this.#delayMs(), () => {
          timer.cancel()
          happens()
        })
      }
      if (this.#isLost()) return
      this.time.after(this.#delayMs(), () => {
        const target = this.#unaware.length > 0 && this.#network() < 0.4 ? pick(this.#network, this.#unaware) : this.#current
        call(target, connection.signal).then(
          (value) => answer(() => resolve(value)),
          (error: unknown) => answer(() => reject(TidemarkError.from(error))),
        )
      })
    })
  }

  /** Called when a consumer has received its assignment. */
  given(consumer: Consumer): void {
    const { generation, instanceId, assigned } = consumer
    this.#generation = Math.max(this.#generation, generation)
    for (const partition of assigned.keys()) {
      const place = `${generation} ${partition}`
      const other = this.#given.get(place)
      if (other !== undefined && other !== consumer && (instanceId === '' || other.instanceId !== instanceId))
        this.#broke(`in generation ${generation} partition ${partition} is given to ${other.memberId} and to ${consumer.memberId}`)
      this.#given.set(place, consumer)
    }
  }

  async commit({ memberId, instanceId, generation }: Consumer, partition: number, offset: number): Promise<void> {
    const attempt: Attempt = { offset, sentMs: this.time.nowMs, ackedMs: undefined }
    const attempts = this.#attempts.get(partition) ?? []
    this.#attempts.set(partition, attempts)
    attempts.push(attempt)
    const isLate = generation < this.#generation
    const wanted = { topic: 'orders', topicId: undefined, partition, assignedEpoch: 0, offset, leaderEpoch: -1, metadata: '' }
    const [result] = await this.ask((target) =>
      target.change(({ state, classic }) => {
        if (!this.#mistakes.isUnfenced) classic.checkCommit({ memberId, instanceId, generation }, target.now.nowMs)
        const commit = { memberId: '', instanceId: '', partitions: [wanted], mayGoBack: true }
        const context = { nowMs: this.time.now(), topics: this.topics, offsetsMax: () => 1000, retentionMs: 86_400_000 }
        const { records, results } = commitOffsets(state, commit, context)
        return { records, respond: () => results, isProgress: true }
      }),
    )
    if (result?.error !== undefined) throw result.error
    if (isLate) this.#broke(`${memberId} commits in generation ${generation}, and ${this.#generation} is at work`)
    attempt.ackedMs = this.time.nowMs
    this.commitCount++
  }

  broken(coordinator: Coordinator): void {
    if (coordinator !== this.#current) return
    const succession = coordinator.log.succeed()
    coordinator.close()
    this.#current = this.#open(succession)
  }

  loaded(coordinator: Coordinator): void {
    if (coordinator !== this.#current || !coordinator.shard.isActive) return
    const offsets = coordinator.shard.entities.get(GROUP)?.state.offsets
    for (const [partition, attempts] of this.#attempts) {
      const found = offsets?.get(this.topics.key('orders', partition))?.offset
      const possible = attempts.filter((one) => !attempts.some((later) => isReplaced(one, later)))
      const isFine =
        found === undefined ? attempts.every(({ ackedMs }) => ackedMs === undefined) : possible.some(({ offset }) => offset === found)
      if (!isFine)
        this.#broke(`after a takeover partition ${partition} is at ${found}, not at ${possible.map(({ offset }) => offset).join(' or ')}`)
    }
  }

  /** Injects faults for `faultMs`, then lets the group recover. Throws if an invariant is violated. */
  async play(faultMs: number): Promise<void> {
    const untilMs = this.time.nowMs + faultMs
    while (this.time.nowMs < untilMs) {
      await this.#advance(between(this.#chance, 10, 1500))
      this.#somethingHappens()
    }
    this.#isCalm = true
    for (const former of this.#unaware.splice(0)) former.close()
    const giveUpMs = this.time.nowMs + HEAL_MS
    while (!this.#isWell()) {
      if (this.time.nowMs >= giveUpMs) this.#broke(`it does not become well again: ${this.#describe()}`)
      await this.#advance(1000)
    }
  }

  #somethingHappens(): void {
    const chance = this.#chance()
    const consumer = pick(this.#chance, this.consumers)
    if (chance < 0.08) this.#takeOver()
    else if (chance < 0.12) this.#current.log.takeBack()
    else if (chance < 0.14) this.#current.log.timeOut()
    else if (chance < 0.22) void consumer.pause(between(this.#chance, 100, this.#chance() < 0.4 ? 20_000 : 3000))
    else if (chance < 0.26) consumer.isDead = true
    else if (chance < 0.3) void consumer.leave()
    else if (chance < 0.38) this.#addConsumer(this.#chance() < 0.4 ? `static-${Math.floor(this.#chance() * 2)}` : '')
    this.consumers = this.consumers.filter(({ isDead }) => !isDead)
    if (this.consumers.length === 0) this.#addConsumer('')
  }

  #takeOver(): void {
    this.takeoverCount++
    const former = this.#current
    this.#unaware.push(former)
    this.#current = this.#open(former.log.succeed())
    this.time.after(between(this.#chance, 0, UNAWARE_MS), () => {
      this.#unaware = this.#unaware.filter((one) => one !== former)
      former.close()
    })
  }

  #open(succession: LogSuccession): Coordinator {
    return new Coordinator(this, new SimLog(this.time, this.#network, succession, this.#mistakes.isHasty ?? false))
  }

  #addConsumer(instanceId: string): void {
    if (this.consumers.length < 8)
      this.consumers.push(new Consumer(this, instanceId, streamOf(Math.floor(this.#chance() * 2 ** 32), 'consumer')))
  }

  #isLost(): boolean {
    return !this.#isCalm && this.#network() < 0.03
  }

  #delayMs(): number {
    return between(this.#network, 1, !this.#isCalm && this.#network() < 0.02 ? LATE_MS : 40)
  }

  #isWell(): boolean {
    if (this.#failure !== undefined) throw new Error(this.#failure)
    this.consumers = this.consumers.filter(({ isDead }) => !isDead)
    const [first] = this.consumers
    const held = this.consumers.flatMap(({ assigned }) => [...assigned.keys()]).sort((a, b) => a - b)
    return (
      this.consumers.every(({ generation, isPaused }) => !isPaused && generation === first?.generation) &&
      this.#current.shard.entities.get(GROUP)?.classic.state.phase === 'stable' &&
      held.join() === Array.from({ length: PARTITIONS }, (_, partition) => partition).join()
    )
  }

  async #advance(ms: number): Promise<void> {
    const untilMs = this.time.nowMs + ms
    while (await this.time.step(untilMs)) if (this.#failure !== undefined) throw new Error(this.#failure)
    this.time.nowMs = untilMs
  }

  #broke(what: string): void {
    this.#failure ??= what
  }

  #describe(): string {
    const consumers = this.consumers.map(
      ({ memberId, instanceId, generation, assigned, isPaused }) =>
        `${memberId || '?'}${instanceId && ` (${instanceId})`} generation ${generation} has ${[...assigned.keys()].join()}${isPaused ? ' paused' : ''}`,
    )
    const state = this.#current.shard.entities.get(GROUP)?.classic.state
    const members = [...(state?.members.values() ?? [])].map(({ memberId, isReady }) => `${memberId} ${isReady ? 'ready' : 'not ready'}`)
    return `${consumers.join('; ')}. The coordinator is ${state?.phase} in generation ${state?.generation} with ${members.join(', ')}`
  }
}

/**
 * Whether the offset commit `later` has certainly overwritten the commit `one`. That is the case if `later` was acknowledged, and was sent
 * after `one` was acknowledged or could no longer arrive.
 */
function isReplaced(one: Attempt, later: Attempt): boolean {
  return later.ackedMs !== undefined && later.sentMs > (one.ackedMs ?? one.sentMs + LATE_MS)
}

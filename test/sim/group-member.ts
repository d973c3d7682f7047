/**
 * A simulated group member that implements only the rules of groups.proto. It holds its assigned partitions, releases a revoked partition
 * when its handler finishes, commits offsets for the partitions it holds, and drops all of them after a session timeout without a heartbeat
 * response.
 */
import type { Heartbeat } from '../../broker/groups/member-changes.ts'
import type { Commit, CommitResult } from '../../broker/groups/offsets.ts'
import { type PartitionKey, partitionOf, topicIdOf } from '../../broker/groups/partition-keys.ts'
import type { TidemarkError } from '../../protocol/errors.ts'
import { between, type Chance } from '../support/random.ts'
import type { Timer } from '../../runtime/runtime.ts'
import type { VirtualTime } from './virtual-time.ts'

/** A heartbeat response. */
export interface HeartbeatResult {
  readonly epoch: number
  /** The assigned partitions and their assignment epochs. */
  readonly assigned: ReadonlyMap<PartitionKey, number>
}

/** The group coordinator's operations that a member calls. */
export interface MemberTarget {
  beat(beat: Heartbeat): Promise<HeartbeatResult>
  commit(commit: Commit): Promise<readonly Pick<CommitResult, 'error'>[]>
  fetch(memberId: string, key: PartitionKey, assignedEpoch: number): Promise<number | undefined>
}

export interface MemberTimes {
  readonly sessionMs: number
  readonly rebalanceMs: number
  readonly beatMs: number
  /** How long the member waits for a response before it sends the request again. */
  readonly answerMs: number
  /**
   * Time that the application's handler needs before a revoked partition is released: usually up to `handlerMs`, and sometimes up to
   * `longHandlerMs`.
   */
  readonly handlerMs: number
  readonly longHandlerMs: number
}

interface Holding {
  readonly assigned: number
  /** Next offset to process, or undefined until the committed offset has been fetched. */
  position: number | undefined
  /** Monotonic deadline for releasing a revoked partition. Infinite if the partition is not revoked. */
  letGoByMs: number
}

/** The member's environment: clock, transport and invariant checks. */
export interface MemberWorld {
  readonly time: VirtualTime
  readonly times: MemberTimes
  request<T>(call: (target: MemberTarget) => Promise<T>, done: (value: T) => void, failed: (error: TidemarkError) => void): void
  /** Called when the member is assigned a partition. */
  took(member: SimMember, key: PartitionKey, assigned: number): void
  /** Returns the highest acknowledged commit of the partition. An offset fetch that starts now must not return a lower offset. */
  leastOffset(key: PartitionKey): number
  fetched(key: PartitionKey, offset: number, least: number): void
  /** Whether the partition has been assigned to another member in an epoch later than `assigned`. */
  isLate(member: SimMember, key: PartitionKey, assigned: number): boolean
  acknowledged(key: PartitionKey, offset: number, isLate: boolean): void
}

export class SimMember {
  readonly memberId: string
  readonly instanceId: string
  topics: readonly string[]
  readonly held = new Map<PartitionKey, Holding>()
  epoch = 0
  isGone = false
  readonly #world: MemberWorld
  readonly #chance: Chance
  /** Send time of the last heartbeat that got a response. */
  #answeredMs = Number.NEGATIVE_INFINITY
  #beatTimer: Timer | undefined
  /** Sequence number of the latest heartbeat. Responses to earlier ones are ignored. */
  #beatCount = 0
  #backlog: (() => void)[] | undefined

  constructor(world: MemberWorld, memberId: string, instanceId: string, topics: readonly string[], chance: Chance) {
    this.#world = world
    this.memberId = memberId
    this.instanceId = instanceId
    this.topics = topics
    this.#chance = chance
    this.#after(0, () => this.#beat())
    this.#after(between(chance, 100, 1000), () => this.#work())
  }

  get isPaused(): boolean {
    return this.#backlog !== undefined
  }

  /** Whether the member is processing the partition: it is running, holds the partition, and has missed no deadline. */
  believes(key: PartitionKey): boolean {
    return !this.isGone && !this.isPaused && !this.#isOverdue && this.held.has(key)
  }

  /** Suspends the member for `ms`, like SIGSTOP. Its timers and responses are queued until it resumes. */
  pause(ms: number): void {
    if (this.#backlog !== undefined) return
    this.#backlog = []
    this.#world.time.after(ms, () => {
      const backlog = this.#backlog ?? []
      this.#backlog = undefined
      for (const happens of backlog) this.#world.time.after(0, () => this.#run(happens))
    })
  }

  /** Stops the member without leaving the group, as if its process had died. */
  kill(): void {
    this.isGone = true
    this.held.clear()
  }

  /** Leaves the group gracefully. */
  leave(intent: 'leave' | 'leave-for-a-while'): void {
    if (this.isPaused || this.isGone) return
    this.#checkSession()
    const { epoch } = this
    this.kill()
    this.#world.request(
      (target) => target.beat({ ...this.#heartbeat(), memberEpoch: epoch, intent }),
      () => {},
      () => {},
    )
  }

  /** Whether the session or a revocation deadline has expired, so that the coordinator may have removed the member. */
  get #isOverdue(): boolean {
    const nowMs = this.#world.time.monotonic()
    if (this.held.size > 0 && nowMs - this.#answeredMs >= this.#world.times.sessionMs) return true
    return [...this.held.values()].some(({ letGoByMs }) => nowMs >= letGoByMs)
  }

  #run(happens: () => void): void {
    if (this.isGone) return
    if (this.#backlog === undefined) happens()
    else this.#backlog.push(happens)
  }

  #after(ms: number, happens: () => void): Timer {
    return this.#world.time.after(ms, () => this.#run(happens))
  }

  #heartbeat(): Heartbeat {
    return {
      memberId: this.memberId,
      memberEpoch: this.epoch,
      intent: 'stay',
      instanceId: this.instanceId,
      clientId: '',
      topics: this.topics,
      topicPattern: '',
      assignor: 'uniform',
      sessionTimeoutMs: this.#world.times.sessionMs,
      rebalanceTimeoutMs: this.#world.times.rebalanceMs,
      kafka: false,
      rackId: '',
      owned: new Set(this.held.keys()),
    }
  }

  #beat(): void {
    this.#checkSession()
    this.#beatTimer?.cancel()
    this.#beatTimer = this.#after(this.#world.times.answerMs, () => this.#beat())
    const number = ++this.#beatCount
    const sentMs = this.#world.time.monotonic()
    const beat = this.#heartbeat()
    this.#world.request(
      (target) => target.beat(beat),
      (told) => this.#run(() => number === this.#beatCount && this.#answered(told, sentMs)),
      (error) => this.#run(() => number === this.#beatCount && this.#refused(error)),
    )
  }

  #answered({ epoch, assigned }: HeartbeatResult, sentMs: number): void {
    this.#checkSession()
    if (epoch < this.epoch || this.#world.time.monotonic() - sentMs >= this.#world.times.sessionMs) return
    this.epoch = epoch
    this.#answeredMs = sentMs
    this.#beatTimer?.cancel()
    this.#beatTimer = this.#after(this.#world.times.beatMs, () => this.#beat())
    for (const [key, holding] of this.held) {
      const given = assigned.get(key)
      if (given !== undefined && given !== holding.assigned) this.held.delete(key)
      else if (given === undefined && holding.letGoByMs === Number.POSITIVE_INFINITY) this.#letGo(key, holding)
    }
    for (const [key, given] of assigned) if (!this.held.has(key)) this.#take(key, given)
  }

  #refused({ code }: TidemarkError): void {
    if (code === 'UNKNOWN_MEMBER_ID' || code === 'FENCED_MEMBER_EPOCH') this.#dropAll()
    // Another process has taken over the instance id, so this member exits.
    if (code === 'FENCED_INSTANCE_ID') this.kill()
  }

  #take(key: PartitionKey, assigned: number): void {
    const holding: Holding = { assigned, position: undefined, letGoByMs: Number.POSITIVE_INFINITY }
    this.held.set(key, holding)
    this.#world.took(this, key, assigned)
    this.#askPosition(key, holding)
  }

  #askPosition(key: PartitionKey, holding: Holding): void {
    // Stop once the partition is lost or has a position. A further response could come from a former coordinator and be older than that
    // position.
    if (this.held.get(key) !== holding || holding.position !== undefined) return
    const least = this.#world.leastOffset(key)
    this.#world.request(
      (target) => target.fetch(this.memberId, key, holding.assigned),
      (offset) =>
        this.#run(() => {
          if (this.held.get(key) !== holding || holding.position !== undefined) return
          this.#world.fetched(key, offset ?? 0, least)
          holding.position = offset ?? 0
        }),
      () => {},
    )
    // Retry if the request is lost or rejected.
    this.#after(this.#world.times.answerMs, () => this.#askPosition(key, holding))
  }

  /** Releases a revoked partition once the simulated handler finishes. It sends a final commit but does not wait for the response. */
  #letGo(key: PartitionKey, holding: Holding): void {
    const { handlerMs, longHandlerMs } = this.#world.times
    holding.letGoByMs = this.#world.time.monotonic() + this.#world.times.rebalanceMs
    this.#after(this.#world.times.rebalanceMs, () => this.#checkSession())
    this.#after(between(this.#chance, 0, this.#chance() < 0.05 ? longHandlerMs : handlerMs), () => {
      if (this.held.get(key) !== holding) return
      this.#commit(key, holding)
      this.held.delete(key)
      // Simulates an abandoned handler that finishes late and commits.
      if (this.#chance() < 0.3) this.#after(between(this.#chance, 100, handlerMs * 10), () => this.#commit(key, holding))
      this.#beat()
    })
  }

  /** Processes records and commits their offsets. */
  #work(): void {
    this.#after(between(this.#chance, 100, 1000), () => this.#work())
    // Sometimes skip the session check, to simulate a member that was paused just after the check.
    if (this.#chance() < 0.9) this.#checkSession()
    for (const [key, holding] of this.held) {
      if (holding.position === undefined || this.#chance() < 0.5) continue
      holding.position += Math.floor(this.#chance() * 5)
      this.#commit(key, holding)
    }
  }

  #commit(key: PartitionKey, { assigned, position }: Holding): void {
    if (position === undefined) return
    const partition = {
      topic: '',
      topicId: topicIdOf(key),
      partition: partitionOf(key),
      assignedEpoch: assigned,
      offset: position,
      leaderEpoch: -1,
      metadata: '',
    }
    const isLate = this.#world.isLate(this, key, assigned)
    const commit = { memberId: this.memberId, instanceId: this.instanceId, partitions: [partition], mayGoBack: false }
    this.#world.request(
      (target) => target.commit(commit),
      ([result]) => result?.error === undefined && this.#world.acknowledged(key, position, isLate),
      () => {},
    )
  }

  #checkSession(): void {
    if (this.#isOverdue) this.#dropAll()
  }

  #dropAll(): void {
    this.held.clear()
    this.epoch = 0
    this.#beatCount++
    this.#answeredMs = Number.NEGATIVE_INFINITY
    this.#beatTimer?.cancel()
    this.#beatTimer = this.#after(between(this.#chance, 10, 500), () => this.#beat())
  }
}

/**
 * The heartbeats of a group member: they keep it in the group and bring its assignment.
 *
 * Heartbeats do not depend on the application: a member that works on one record for an hour stays a member. Each heartbeat waits at the
 * coordinator until there is news, or until the next one is due. The coordinator removes a member that it has not heard for a session. The
 * member counts the session on its own clock as well: as soon as it may have ended, the member gives up its partitions, whether the
 * network, the coordinator or its own process stood still.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { HeartbeatIntent, type HeartbeatRequest, type HeartbeatResponse } from '../../protocol/gen/tidemark/v1/groups.ts'
import type { Timer } from '../../runtime/runtime.ts'
import type { GroupCalls } from '../group-calls.ts'
import { backoffMs, pause, type RetryRuntime } from '../../protocol/retry.ts'
import type { MemberPartition, PartitionKey } from './assignment.ts'
import type { GroupSettings } from './settings.ts'
import type { Signs } from './watchdog.ts'

/**
 * A heartbeat is lost this long after the coordinator was to answer it. It is at most a share of the session, because a lost heartbeat must
 * not use that up.
 */
const ANSWER_GRACE_MS = 5000
const ANSWER_GRACE_SHARE = 1 / 3
/** The pause after a heartbeat that was answered early without news, and before a member that has just joined joins again. */
const PAUSE_MS = 100
/** The shortest interval that a node can be configured with (`groups.heartbeat_interval`). */
const INTERVAL_MIN_MS = 10
/** How long to try to leave the group. After that, the coordinator waits for the session to end. */
const LEAVE_TIMEOUT_MS = 2000

export interface HeartbeatEvents {
  /** The member has these partitions until they are `lost`, or `revoked` and then released. */
  assigned(partitions: readonly MemberPartition[]): void
  /** These partitions go to other members. Call `release` for each when its work is done. */
  revoked(keys: readonly PartitionKey[]): void
  /** The member does not have these partitions any more. If it gets some of them anew, `assigned` follows. */
  lost(keys: readonly PartitionKey[], error: TidemarkError): void
  idle(isIdle: boolean): void
  /** An operator has paused the group, or resumed it. Comes before partitions that are new. */
  paused(isPaused: boolean): void
  /** Another process has the place of this one's `instanceId`. The member keeps asking. Called once for each wait. */
  waiting(error: TidemarkError): void
  failed(error: TidemarkError): void
}

interface Held {
  readonly assigned: MemberPartition
  /** When the coordinator may remove the member if it has not released the partition, monotonic. Infinite: the partition is not revoked. */
  releaseByMs: number
}

type Subscribed = Pick<HeartbeatRequest, 'topics' | 'topicPattern' | 'clientId'>

export class Heartbeats {
  readonly memberId: string
  readonly #runtime: RetryRuntime
  readonly #calls: GroupCalls
  readonly #settings: GroupSettings
  readonly #subscribed: Subscribed
  readonly #events: HeartbeatEvents
  readonly #held = new Map<PartitionKey, Held>()
  #epoch = 0
  #intervalMs = 0
  #graceMs = ANSWER_GRACE_MS
  /** When the session may end at the coordinator, monotonic. Infinite before the member has joined. */
  #endsMs = Number.POSITIVE_INFINITY
  /** The earliest `releaseByMs`. */
  #releaseByMs = Number.POSITIVE_INFINITY
  #answeredMs: number
  #isIdle = false
  #isPaused = false
  /** When it last joined, monotonic. */
  #joinedMs = Number.NEGATIVE_INFINITY
  /** Why the coordinator does not let it join for now. */
  #refusal: TidemarkError | undefined
  #isOver = false
  #sessionTimer: Timer | undefined
  /** Ends the current heartbeat or pause. */
  #waiting: AbortController | undefined
  #isKicked = false
  /** The member itself ended the last heartbeat or pause. */
  #isCut = false
  /** The coordinator may have heard of this member. */
  #hasAsked = false

  constructor(runtime: RetryRuntime, calls: GroupCalls, settings: GroupSettings, subscribed: Subscribed, events: HeartbeatEvents) {
    this.#runtime = runtime
    this.#calls = calls
    this.#settings = settings
    this.#subscribed = subscribed
    this.#events = events
    this.#answeredMs = runtime.clock.monotonic()
    this.memberId = runtime.random.bytes(16).toString('base64url')
  }

  /** For the watchdog: when the next answer of the coordinator was due, monotonic, and why the member cannot join. */
  get signs(): Pick<Signs, 'answerDueMs' | 'refusal'> {
    return { answerDueMs: this.#answeredMs + PAUSE_MS + this.#intervalMs, refusal: this.#refusal }
  }

  start(): void {
    this.#answeredMs = this.#runtime.clock.monotonic()
    void this.#loop()
  }

  /** Gives up all partitions if the session may have ended at the coordinator. Called before any work begins. */
  checkSession(): void {
    const nowMs = this.#runtime.clock.monotonic()
    if (nowMs >= this.#endsMs) this.#lose(new TidemarkError('UNKNOWN_MEMBER_ID', 'no heartbeat was answered for a session'))
    else if (nowMs >= this.#releaseByMs) this.#lose(new TidemarkError('UNKNOWN_MEMBER_ID', 'a partition was not released in time'))
  }

  /** No work on the partition is in hand any more, and its offset is committed. */
  release({ key, epoch }: MemberPartition): void {
    this.checkSession()
    const held = this.#held.get(key)
    if (held === undefined || held.releaseByMs === Number.POSITIVE_INFINITY || held.assigned.epoch !== epoch) return
    this.#held.delete(key)
    this.#releaseByMs = this.#earliestReleaseMs()
    this.kick()
  }

  /** Sends the next heartbeat now: the coordinator refused something, so it has news. */
  kick(): void {
    if (this.#isKicked) return
    this.#isKicked = true
    this.#runtime.timers.nextTurn(() => this.#waiting?.abort())
  }

  /** Leaves the group. Never rejects: if no coordinator hears it, the session ends by itself. */
  async leave(): Promise<void> {
    if (this.#isOver) return
    this.stop()
    if (!this.#hasAsked) return
    const intent = this.#settings.instanceId === '' ? HeartbeatIntent.LEAVE : HeartbeatIntent.LEAVE_FOR_A_WHILE
    this.#held.clear()
    const control = { timeoutMs: LEAVE_TIMEOUT_MS, attemptTimeoutMs: LEAVE_TIMEOUT_MS / 2 }
    await this.#calls.call('heartbeat', { ...this.#request(0), intent }, control).catch(() => {})
  }

  /** No more heartbeats. */
  stop(): void {
    this.#isOver = true
    this.#sessionTimer?.cancel()
    this.#waiting?.abort()
  }

  async #loop(): Promise<void> {
    for (let failureCount = 0; !this.#isOver; ) {
      // A coordinator may end a session as soon as it began: joining again and again must not spin.
      const restMs = this.#epoch === 0 ? this.#joinedMs + PAUSE_MS - this.#runtime.clock.monotonic() : 0
      if (restMs > 0) {
        await this.#pause(restMs)
        continue
      }
      const epoch = this.#epoch
      try {
        const isQuiet = await this.#beat()
        failureCount = 0
        if (isQuiet) await this.#pause(PAUSE_MS)
      } catch (caught) {
        if (this.#isOver) return
        const error = TidemarkError.from(caught)
        // A kick or the end of the session cut the heartbeat short: the next one says something else.
        if (this.#isCut || this.#epoch !== epoch) continue
        if (error.code === 'UNKNOWN_MEMBER_ID' || error.code === 'FENCED_MEMBER_EPOCH') this.#lose(error)
        else if (error.code === 'UNRELEASED_INSTANCE_ID') this.#refused(error)
        else if (!error.retriable) {
          this.stop()
          this.#events.failed(error)
          return
        }
        await this.#pause(backoffMs(++failureCount, this.#runtime.random, error.retryAfterMs))
      }
    }
  }

  /** Returns true when the answer came early and brought no news. */
  async #beat(): Promise<boolean> {
    const { clock } = this.#runtime
    const beforeEpoch = this.#epoch
    const maxWaitMs = beforeEpoch === 0 ? 0 : this.#intervalMs
    const sentMs = clock.monotonic()
    this.#isKicked = false
    this.#hasAsked = true
    const answer = await this.#waitingFor((signal) =>
      this.#calls.once('heartbeat', this.#request(maxWaitMs), { signal, timeoutMs: maxWaitMs + this.#graceMs }),
    )
    if (this.#isOver || this.#epoch !== beforeEpoch) return false
    if (answer.memberEpoch < beforeEpoch) return true
    this.#answeredMs = clock.monotonic()
    if (beforeEpoch === 0) this.#joinedMs = this.#answeredMs
    this.#refusal = undefined
    this.#intervalMs = Math.max(INTERVAL_MIN_MS, answer.heartbeatIntervalMs)
    this.#graceMs = Math.min(ANSWER_GRACE_MS, answer.sessionTimeoutMs * ANSWER_GRACE_SHARE)
    this.#endsMs = sentMs + answer.sessionTimeoutMs
    if (this.#endsMs <= this.#answeredMs) {
      this.checkSession()
      return false
    }
    this.#epoch = answer.memberEpoch
    const hasNews = answer.memberEpoch !== beforeEpoch || answer.paused !== this.#isPaused
    this.#take(answer)
    return !hasNews && this.#answeredMs - sentMs < maxWaitMs / 2
  }

  #request(maxWaitMs: number): HeartbeatRequest {
    const byTopic = Map.groupBy(this.#held.values(), ({ assigned }) => assigned.topicId.toString('base64url'))
    return {
      group: this.#settings.group,
      memberId: this.memberId,
      memberEpoch: this.#epoch,
      intent: HeartbeatIntent.STAY,
      instanceId: this.#settings.instanceId,
      assignor: this.#settings.assignor,
      sessionTimeoutMs: this.#settings.sessionTimeoutMs,
      rebalanceTimeoutMs: this.#settings.rebalanceTimeoutMs,
      ...this.#subscribed,
      owned: [...byTopic].map(([topicId, held]) => ({
        topicId: Buffer.from(topicId, 'base64url'),
        partitions: held.map(({ assigned }) => assigned.partition),
      })),
      maxWaitMs,
      paused: this.#isPaused,
    }
  }

  #take({ assignment, idle, paused, rebalanceTimeoutMs }: HeartbeatResponse): void {
    const wanted = new Map(assignment.flatMap(partitionsOf).map((assigned) => [assigned.key, assigned]))
    const fenced = [...this.#held.values()].filter(({ assigned }) => (wanted.get(assigned.key)?.epoch ?? assigned.epoch) !== assigned.epoch)
    const revoked = [...this.#held.values()].filter(
      ({ assigned, releaseByMs }) => releaseByMs === Number.POSITIVE_INFINITY && !wanted.has(assigned.key),
    )
    for (const { assigned } of fenced) this.#held.delete(assigned.key)
    for (const held of revoked) held.releaseByMs = this.#answeredMs + rebalanceTimeoutMs
    const fresh = [...wanted.values()].filter(({ key }) => !this.#held.has(key))
    for (const assigned of fresh) this.#held.set(assigned.key, { assigned, releaseByMs: Number.POSITIVE_INFINITY })
    this.#releaseByMs = this.#earliestReleaseMs()
    this.#watchSession()
    if (paused !== this.#isPaused) {
      this.#isPaused = paused
      this.#events.paused(paused)
    }
    if (fenced.length > 0)
      this.#events.lost(keysOf(fenced), new TidemarkError('STALE_MEMBER_EPOCH', 'the partition was assigned anew, or its offset was reset'))
    if (revoked.length > 0) this.#events.revoked(keysOf(revoked))
    if (fresh.length > 0) this.#events.assigned(fresh)
    if (idle === this.#isIdle) return
    this.#isIdle = idle
    this.#events.idle(idle)
  }

  #refused(error: TidemarkError): void {
    if (this.#refusal === undefined) this.#events.waiting(error)
    this.#refusal = error
  }

  #lose(error: TidemarkError): void {
    const keys = [...this.#held.keys()]
    this.#held.clear()
    this.#epoch = 0
    this.#endsMs = Number.POSITIVE_INFINITY
    this.#releaseByMs = Number.POSITIVE_INFINITY
    this.#sessionTimer?.cancel()
    this.#waiting?.abort()
    if (keys.length > 0) this.#events.lost(keys, error)
  }

  #earliestReleaseMs(): number {
    return [...this.#held.values()].reduce((first, { releaseByMs }) => Math.min(first, releaseByMs), Number.POSITIVE_INFINITY)
  }

  #watchSession(): void {
    const { clock, timers } = this.#runtime
    const endsMs = Math.min(this.#endsMs, this.#releaseByMs)
    this.#sessionTimer?.cancel()
    this.#sessionTimer = timers.after(Math.max(0, endsMs - clock.monotonic()), () => this.checkSession())
  }

  async #pause(ms: number): Promise<void> {
    await this.#waitingFor((signal) => pause(ms, this.#runtime.timers, signal)).catch(() => {})
  }

  async #waitingFor<T>(wait: (signal: AbortSignal) => Promise<T>): Promise<T> {
    const abort = new AbortController()
    this.#waiting = abort
    try {
      return await wait(abort.signal)
    } finally {
      this.#waiting = undefined
      this.#isCut = abort.signal.aborted
    }
  }
}

function partitionsOf({ topic, topicId, assignedEpoch, partitions }: HeartbeatResponse['assignment'][number]): MemberPartition[] {
  const id = topicId.toString('base64url')
  return partitions.map((partition) => ({ key: `${id}/${partition}`, topic, topicId, partition, epoch: assignedEpoch }))
}

function keysOf(held: readonly Held[]): PartitionKey[] {
  return held.map(({ assigned }) => assigned.key)
}

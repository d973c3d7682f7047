/**
 * The heartbeat loop, which keeps a member in its group and receives its assignment.
 *
 * The loop is independent of the application, so a member that spends an hour on one record stays in the group. Each heartbeat is a long
 * poll: the coordinator responds when something changes or the interval has passed. The coordinator removes a member after a session
 * timeout without heartbeats. The member tracks the same timeout on its own clock and drops its partitions as soon as the session may have
 * expired, whether the cause is the network, the coordinator or a suspended process.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { HeartbeatIntent, type HeartbeatRequest, type HeartbeatResponse } from '../../protocol/gen/tidemark/v1/groups.ts'
import type { Timer } from '../../runtime/runtime.ts'
import { BlockDetector } from '../block-detector.ts'
import type { GroupCalls } from '../group-calls.ts'
import { backoffMs, sleep, type RetryRuntime } from '../../protocol/retry.ts'
import type { MemberPartition, PartitionKey } from './partition-state.ts'
import type { GroupSettings } from './settings.ts'
import type { MemberHealth } from './watchdog.ts'

/**
 * The extra time allowed for a heartbeat response, on top of its long-poll wait. Capped at a fraction of the session timeout, so that one
 * lost heartbeat does not expire the session.
 */
const RESPONSE_GRACE_MS = 5000
const RESPONSE_GRACE_FRACTION = 1 / 3
/** The delay after a heartbeat that returned early without changes, and the minimum time between two joins. */
const MIN_DELAY_MS = 100
/** The lower bound for the heartbeat interval. It equals the minimum allowed for the node setting `groups.heartbeat_interval`. */
const INTERVAL_MIN_MS = 10
/** The timeout for leaving the group. If leaving fails, the coordinator removes the member when its session expires. */
const LEAVE_TIMEOUT_MS = 2000
const UNREACHABLE_MS = 30_000
const BLOCK_CHECK_INTERVAL_MS = 1000
/** Shorter delays of a timer are not treated as a blocked event loop. */
const BLOCK_MIN_MS = 100

export interface HeartbeatEvents {
  /** These partitions were assigned. The member owns each one until it is lost, or until it is revoked and the member releases it. */
  assigned(partitions: readonly MemberPartition[]): void
  /** These partitions were revoked. The receiver must call `Heartbeats.release` for each one when its work is done. */
  revoked(keys: readonly PartitionKey[]): void
  /** The member no longer owns these partitions. If some were assigned again in a new epoch, `assigned` follows. */
  lost(keys: readonly PartitionKey[], error: TidemarkError): void
  idle(isIdle: boolean): void
  /** This member waits for a topic that other members read with a different filter. */
  filterMismatch(): void
  /** The group was paused or resumed. Called before `assigned` for the same response. */
  paused(isPaused: boolean): void
  /** Another member has this `instanceId`, and the join is being retried. Called once per wait, not per retry. */
  waiting(error: TidemarkError): void
  /** Joining has been failing with a retriable error for a long time. */
  unreachable(error: TidemarkError): void
  failed(error: TidemarkError): void
}

interface OwnedPartition {
  readonly assigned: MemberPartition
  /**
   * The monotonic deadline for releasing a revoked partition, after which the coordinator may remove the member. Infinite if not revoked.
   */
  releaseByMs: number
}

type SubscriptionFields = Pick<HeartbeatRequest, 'topics' | 'topicPattern' | 'clientId' | 'filterHash'>

export class Heartbeats {
  readonly memberId: string
  readonly #runtime: RetryRuntime
  readonly #calls: GroupCalls
  readonly #settings: GroupSettings
  readonly #subscription: SubscriptionFields
  readonly #events: HeartbeatEvents
  readonly #owned = new Map<PartitionKey, OwnedPartition>()
  readonly #blocks: BlockDetector
  #blockTimer: Timer | undefined
  /** The error of the last heartbeat, if it failed. */
  #lastError: TidemarkError | undefined
  #sessionTimeoutMs = 0
  #epoch = 0
  #intervalMs = 0
  #graceMs = RESPONSE_GRACE_MS
  /** The earliest monotonic time at which the coordinator may expire the session. Infinite until the member has joined. */
  #sessionExpiryMs = Number.POSITIVE_INFINITY
  /** The earliest release deadline (monotonic) among the revoked partitions. Infinite if none is revoked. */
  #releaseByMs = Number.POSITIVE_INFINITY
  #lastResponseMs: number
  #isIdle = false
  #isPaused = false
  /** When the member last joined (monotonic). */
  #joinedMs = Number.NEGATIVE_INFINITY
  /** The error with which the coordinator is currently rejecting the join. */
  #joinError: TidemarkError | undefined
  #isStopped = false
  #sessionTimer: Timer | undefined
  /** Aborts the current heartbeat or delay. */
  #currentWait: AbortController | undefined
  #isSendScheduled = false
  /** Whether the member itself aborted the last heartbeat or delay. */
  #wasAborted = false
  /** Whether a heartbeat was sent, so that the coordinator may have registered this member. */
  #hasSent = false

  constructor(
    runtime: RetryRuntime,
    calls: GroupCalls,
    settings: GroupSettings,
    subscription: SubscriptionFields,
    events: HeartbeatEvents,
  ) {
    this.#runtime = runtime
    this.#calls = calls
    this.#settings = settings
    this.#subscription = subscription
    this.#events = events
    this.#blocks = new BlockDetector(runtime.clock, BLOCK_CHECK_INTERVAL_MS)
    this.#lastResponseMs = runtime.clock.monotonic()
    this.memberId = runtime.random.bytes(16).toString('base64url')
  }

  /** For the watchdog: when the next heartbeat response is due (monotonic), and why the member cannot join. */
  get health(): Pick<MemberHealth, 'responseDueMs' | 'joinError'> {
    return { responseDueMs: this.#lastResponseMs + MIN_DELAY_MS + this.#intervalMs, joinError: this.#joinError }
  }

  start(): void {
    this.#lastResponseMs = this.#runtime.clock.monotonic()
    this.#blocks.tick(this.#sessionTimeoutMs)
    this.#blockTimer = this.#runtime.timers.every(BLOCK_CHECK_INTERVAL_MS, () => this.#blocks.tick(this.#sessionTimeoutMs))
    void this.#loop()
  }

  /** Drops all partitions if the coordinator may have removed the member. Called before any work starts. */
  checkSession(nowMs: number = this.#runtime.clock.monotonic()): void {
    if (nowMs >= this.#sessionExpiryMs) this.#dropAll(this.#expiryError())
    else if (nowMs >= this.#releaseByMs)
      this.#dropAll(new TidemarkError('UNKNOWN_MEMBER_ID', 'a revoked partition was not released within the rebalance timeout'))
  }

  /** Releases a revoked partition. Its work must be finished and its offset committed. */
  release({ key, epoch }: MemberPartition): void {
    this.checkSession()
    const owned = this.#owned.get(key)
    if (owned === undefined || owned.releaseByMs === Number.POSITIVE_INFINITY || owned.assigned.epoch !== epoch) return
    this.#owned.delete(key)
    this.#releaseByMs = this.#earliestReleaseMs()
    this.sendNow()
  }

  /** Sends the next heartbeat immediately, to report a released partition or to fetch a changed assignment. */
  sendNow(): void {
    if (this.#isSendScheduled) return
    this.#isSendScheduled = true
    this.#runtime.timers.nextTurn(() => this.#currentWait?.abort())
  }

  /** Leaves the group. Never rejects: if the request fails, the session expires by itself. */
  async leave(): Promise<void> {
    if (this.#isStopped) return
    this.stop()
    if (!this.#hasSent) return
    const intent = this.#settings.instanceId === '' ? HeartbeatIntent.LEAVE : HeartbeatIntent.LEAVE_FOR_A_WHILE
    this.#owned.clear()
    const control = { timeoutMs: LEAVE_TIMEOUT_MS, attemptTimeoutMs: LEAVE_TIMEOUT_MS / 2 }
    await this.#calls.call('heartbeat', { ...this.#request(0), intent }, control).catch(() => {})
  }

  /** Stops sending heartbeats without leaving the group. */
  stop(): void {
    this.#isStopped = true
    this.#blockTimer?.cancel()
    this.#sessionTimer?.cancel()
    this.#currentWait?.abort()
  }

  async #loop(): Promise<void> {
    for (let failureCount = 0; !this.#isStopped;) {
      // Avoids a busy loop of joins if the coordinator ends each session immediately.
      const delayMs = this.#epoch === 0 ? this.#joinedMs + MIN_DELAY_MS - this.#runtime.clock.monotonic() : 0
      if (delayMs > 0) {
        await this.#delay(delayMs)
        continue
      }
      const epoch = this.#epoch
      try {
        const wasUnchanged = await this.#sendHeartbeat()
        failureCount = 0
        if (wasUnchanged) await this.#delay(MIN_DELAY_MS)
      } catch (caught) {
        if (this.#isStopped) return
        const error = TidemarkError.from(caught)
        // `sendNow` or session expiry aborted the heartbeat. Send the new state without backoff.
        if (this.#wasAborted || this.#epoch !== epoch) continue
        this.#lastError = error
        // The response may have been waiting to be read, and a backoff could last until after the next block.
        if (this.#hasTimedOutInBlock() && failureCount++ === 0) continue
        if (error.code === 'UNKNOWN_MEMBER_ID' || error.code === 'FENCED_MEMBER_EPOCH') this.#dropAll(error)
        else if (error.code === 'UNRELEASED_INSTANCE_ID') this.#onJoinRejected(error)
        else if (!error.retriable) {
          this.stop()
          this.#events.failed(error)
          return
        } else if (epoch === 0 && this.#runtime.clock.monotonic() - this.#lastResponseMs >= UNREACHABLE_MS) this.#events.unreachable(error)
        await this.#delay(backoffMs(++failureCount, this.#runtime.random, error.retryAfterMs))
      }
    }
  }

  /**
   * Sends one heartbeat and applies the response. Returns true if the response changed nothing and came early, so that the caller delays
   * the next heartbeat.
   */
  async #sendHeartbeat(): Promise<boolean> {
    const { clock } = this.#runtime
    const beforeEpoch = this.#epoch
    const maxWaitMs = beforeEpoch === 0 || this.#hasTimedOutInBlock() ? 0 : this.#intervalMs
    const timeoutMs = maxWaitMs + this.#graceMs + this.#blockAllowanceMs()
    const sentMs = clock.monotonic()
    this.#isSendScheduled = false
    this.#hasSent = true
    const response = await this.#abortable((signal) => this.#calls.once('heartbeat', this.#request(maxWaitMs), { signal, timeoutMs }))
    if (this.#isStopped || this.#epoch !== beforeEpoch) return false
    if (response.memberEpoch < beforeEpoch) return true
    this.#lastResponseMs = clock.monotonic()
    if (beforeEpoch === 0) this.#joinedMs = this.#lastResponseMs
    this.#joinError = this.#lastError = undefined
    this.#sessionTimeoutMs = response.sessionTimeoutMs
    this.#intervalMs = Math.max(INTERVAL_MIN_MS, response.heartbeatIntervalMs)
    this.#graceMs = Math.min(RESPONSE_GRACE_MS, response.sessionTimeoutMs * RESPONSE_GRACE_FRACTION)
    this.#sessionExpiryMs = sentMs + response.sessionTimeoutMs
    if (this.#sessionExpiryMs <= this.#lastResponseMs) {
      this.checkSession()
      return false
    }
    this.#epoch = response.memberEpoch
    const hasChanged = response.memberEpoch !== beforeEpoch || response.paused !== this.#isPaused
    this.#applyResponse(response)
    return !hasChanged && this.#lastResponseMs - sentMs < maxWaitMs / 2
  }

  /** The extra time for a response while the application blocks the event loop. One block can delay the request, and one the response. */
  #blockAllowanceMs(): number {
    const blockMs = this.#blocks.recentBlockMs(this.#sessionTimeoutMs)
    return blockMs < BLOCK_MIN_MS ? 0 : Math.min(2 * blockMs, this.#sessionTimeoutMs / 2)
  }

  #hasTimedOutInBlock(): boolean {
    return this.#lastError?.code === 'REQUEST_TIMED_OUT' && this.#blockAllowanceMs() > 0
  }

  #request(maxWaitMs: number): HeartbeatRequest {
    const byTopic = Map.groupBy(this.#owned.values(), ({ assigned }) => assigned.topicId.toString('base64url'))
    return {
      group: this.#settings.group,
      memberId: this.memberId,
      memberEpoch: this.#epoch,
      intent: HeartbeatIntent.STAY,
      instanceId: this.#settings.instanceId,
      assignor: this.#settings.assignor,
      sessionTimeoutMs: this.#settings.sessionTimeoutMs,
      rebalanceTimeoutMs: this.#settings.rebalanceTimeoutMs,
      ...this.#subscription,
      owned: [...byTopic].map(([topicId, owned]) => ({
        topicId: Buffer.from(topicId, 'base64url'),
        partitions: owned.map(({ assigned }) => assigned.partition),
      })),
      maxWaitMs,
      paused: this.#isPaused,
    }
  }

  #applyResponse({ assignment, idle, paused, filterMismatch, rebalanceTimeoutMs }: HeartbeatResponse): void {
    const target = new Map(assignment.flatMap(partitionsOf).map((assigned) => [assigned.key, assigned]))
    const fenced = [...this.#owned.values()].filter(
      ({ assigned }) => (target.get(assigned.key)?.epoch ?? assigned.epoch) !== assigned.epoch,
    )
    const revoked = [...this.#owned.values()].filter(
      ({ assigned, releaseByMs }) => releaseByMs === Number.POSITIVE_INFINITY && !target.has(assigned.key),
    )
    for (const { assigned } of fenced) this.#owned.delete(assigned.key)
    for (const owned of revoked) owned.releaseByMs = this.#lastResponseMs + rebalanceTimeoutMs
    const fresh = [...target.values()].filter(({ key }) => !this.#owned.has(key))
    for (const assigned of fresh) this.#owned.set(assigned.key, { assigned, releaseByMs: Number.POSITIVE_INFINITY })
    this.#releaseByMs = this.#earliestReleaseMs()
    this.#watchSession()
    if (filterMismatch === true) this.#events.filterMismatch()
    if (paused !== this.#isPaused) {
      this.#isPaused = paused
      this.#events.paused(paused)
    }
    if (fenced.length > 0)
      this.#events.lost(keysOf(fenced), new TidemarkError('STALE_MEMBER_EPOCH', 'the partition was reassigned, or its offset was reset'))
    if (revoked.length > 0) this.#events.revoked(keysOf(revoked))
    if (fresh.length > 0) this.#events.assigned(fresh)
    if (idle === this.#isIdle) return
    this.#isIdle = idle
    this.#events.idle(idle)
  }

  #onJoinRejected(error: TidemarkError): void {
    if (this.#joinError === undefined) this.#events.waiting(error)
    this.#joinError = error
  }

  #expiryError(): TidemarkError {
    const lastError = this.#lastError === undefined ? '' : `; last error: ${this.#lastError.message}`
    const why = this.#blocks.explain(this.#sessionTimeoutMs, 'sessionTimeout') || lastError
    return new TidemarkError('UNKNOWN_MEMBER_ID', `the session expired: no heartbeat response within the session timeout${why}`)
  }

  #dropAll(error: TidemarkError): void {
    const keys = [...this.#owned.keys()]
    this.#owned.clear()
    this.#epoch = 0
    this.#sessionExpiryMs = Number.POSITIVE_INFINITY
    this.#releaseByMs = Number.POSITIVE_INFINITY
    this.#sessionTimer?.cancel()
    this.#currentWait?.abort()
    if (keys.length > 0) this.#events.lost(keys, error)
  }

  #earliestReleaseMs(): number {
    return [...this.#owned.values()].reduce((first, { releaseByMs }) => Math.min(first, releaseByMs), Number.POSITIVE_INFINITY)
  }

  #watchSession(): void {
    const { clock, timers } = this.#runtime
    const expiryMs = Math.min(this.#sessionExpiryMs, this.#releaseByMs)
    this.#sessionTimer?.cancel()
    this.#sessionTimer = timers.after(Math.max(0, expiryMs - clock.monotonic()), () => this.checkSession())
  }

  async #delay(ms: number): Promise<void> {
    await this.#abortable((signal) => sleep(ms, this.#runtime.timers, signal)).catch(() => {})
  }

  async #abortable<T>(wait: (signal: AbortSignal) => Promise<T>): Promise<T> {
    const abort = new AbortController()
    this.#currentWait = abort
    try {
      return await wait(abort.signal)
    } finally {
      this.#currentWait = undefined
      this.#wasAborted = abort.signal.aborted
    }
  }
}

function partitionsOf({ topic, topicId, assignedEpoch, partitions }: HeartbeatResponse['assignment'][number]): MemberPartition[] {
  const id = topicId.toString('base64url')
  return partitions.map((partition) => ({ key: `${id}/${partition}`, topic, topicId, partition, epoch: assignedEpoch }))
}

function keysOf(owned: readonly OwnedPartition[]): PartitionKey[] {
  return owned.map(({ assigned }) => assigned.key)
}

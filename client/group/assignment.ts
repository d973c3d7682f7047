/**
 * Tracks a group member's partitions from assignment to release.
 *
 * Reading starts at the group's committed offset. A revoked partition is released when it has no work in flight and all finished work is
 * committed, or shortly before the rebalance timeout. If the same partition is assigned to the member again, reading does not start until
 * the work from the previous assignment has ended, so the same record is never in flight twice.
 */
import { type ErrorCode, TidemarkError } from '../../protocol/errors.ts'
import type { TopicPartition } from '../../protocol/naming/ids.ts'
import { formatDuration } from '../../protocol/text/units.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { PartitionFetch } from '../consumer/partition-fetch.ts'
import type { Reader } from '../consumer/reader.ts'
import type { GroupCalls } from '../group-calls.ts'
import type { ClaimHolder } from '../offset-stores/claim.ts'
import { StoreError } from '../offset-stores/table.ts'
import { waitAtMost, backoffMs, sleep, untilAborted } from '../../protocol/retry.ts'
import { type Commits, isFencing } from './commits.ts'
import type { GroupEmitter } from './events.ts'
import { type MemberPartition, type PartitionKey, PartitionState } from './partition-state.ts'
import type { GroupSettings } from './settings.ts'
import { type StartingPoint, startingPoints } from './starting-points.ts'
import type { GroupWarnings } from './warnings.ts'
import { withAnySignal } from '../../runtime/abort.ts'
import { withJson } from '../json-form.ts'

/**
 * Deadlines for a revoked partition, as fractions of the rebalance timeout. At `ABORT_FRACTION`, the abort signal of its handlers fires. At
 * `RELEASE_FRACTION`, the partition is released even if handlers are still running.
 */
const ABORT_FRACTION = 0.8
const RELEASE_FRACTION = 0.9

/**
 * The timeout for looking up the start offsets of several partitions in shared requests. After it, each partition is looked up separately,
 * so that one without a leader does not block the others.
 */
const SHARED_LOOKUP_TIMEOUT_MS = 2000

/**
 * Error codes that mean that the topic was deleted, and possibly re-created. They do not fail the consumer, because the coordinator will
 * revoke the partition.
 */
const TOPIC_DELETED_CODES: ReadonlySet<ErrorCode> = new Set(['UNKNOWN_TOPIC', 'UNKNOWN_TOPIC_ID', 'UNKNOWN_PARTITION'])

export interface AssignmentParts<K, V> {
  readonly client: ClusterClient
  readonly calls: GroupCalls
  readonly settings: GroupSettings
  readonly emitter: GroupEmitter
  readonly warnings: GroupWarnings
  readonly reader: Reader<K, V>
  readonly commits: Commits
  readonly memberId: string
  /** Aborted when the member leaves. */
  readonly leaving: AbortSignal
  /** Whether the partition was added to its topic after the member started. */
  readonly isNew: (assigned: PartitionState) => boolean
  /** Whether the topic was created, or access to it was granted, after the member started. */
  readonly isNewTopic: (assigned: PartitionState) => boolean
  /** Returns true for errors after which starting a partition is retried, although their code is not retriable. */
  readonly isTransient: (error: TidemarkError) => boolean
  readonly isPaused: () => boolean
  /** Commits the finished work of a partition that is about to be released. Never rejects. */
  readonly lastCommit: (assigned: PartitionState) => Promise<void>
  /**
   * Waits until the partition's committed offset may skip the records from `offset` on, which are out of range. Returns false if it must
   * not.
   */
  readonly beforeJump: (assigned: PartitionState, offset: number) => Promise<boolean>
  /** Called when a partition has been released or lost. */
  readonly removed: (assigned: PartitionState) => void
  /** Called when the handlers of a revoked partition are aborted because of the rebalance timeout. */
  readonly overdue: (assigned: PartitionState) => void
  readonly released: (assigned: PartitionState) => void
  readonly failed: (error: unknown) => void
}

export class Assignment<K, V> {
  readonly #parts: AssignmentParts<K, V>
  readonly #partitions = new Map<PartitionKey, PartitionState>()
  readonly #byFetch = new Map<PartitionFetch, PartitionState>()
  /** Partitions that are no longer assigned but still have work in flight. */
  readonly #draining = new Map<PartitionKey, PartitionState>()

  constructor(parts: AssignmentParts<K, V>) {
    this.#parts = parts
  }

  get all(): Iterable<PartitionState> {
    return this.#partitions.values()
  }

  /** Returns the assignment state of the partition that `fetch` reads. Undefined if the partition is no longer assigned. */
  of(fetch: PartitionFetch): PartitionState | undefined {
    return this.#byFetch.get(fetch)
  }

  /** Finds a partition that is being read or released. Throws `UNKNOWN_PARTITION` if it is not assigned or has not started yet. */
  find({ topic, partition }: TopicPartition): PartitionState {
    const found = this.#partitions.values().find((one) => one.topic === topic && one.partition === partition && one.state !== 'starting')
    if (found === undefined) throw new TidemarkError('UNKNOWN_PARTITION', `${topic}-${partition} is not assigned to this member`)
    return found
  }

  /** Finds a revoked partition that has been read from and is not released yet. */
  releasing({ topic, partition }: TopicPartition): PartitionState | undefined {
    return this.#partitions
      .values()
      .find((one) => one.topic === topic && one.partition === partition && one.state === 'releasing' && one.fetch !== undefined)
  }

  add(partitions: readonly MemberPartition[]): void {
    const free: PartitionState[] = []
    for (const partition of partitions) {
      const assigned = new PartitionState(partition)
      this.#partitions.set(partition.key, assigned)
      const draining = this.#draining.get(partition.key)
      if (draining === undefined) free.push(assigned)
      else void draining.drained().then(() => this.#start([assigned]))
    }
    void this.#start(free)
  }

  /** Stops reading these partitions, and releases each one when its in-flight work is done. */
  revoke(keys: readonly PartitionKey[]): void {
    const revoked = this.#byKeys(keys)
    const read = revoked.filter(({ state }) => state === 'reading')
    for (const assigned of revoked) {
      assigned.state = 'releasing'
      if (assigned.fetch !== undefined) this.#parts.reader.remove(assigned.fetch)
    }
    const listenersDone =
      read.length === 0 ? Promise.resolve() : this.#parts.emitter.emit('revoked', { partitions: read.map(({ publicView }) => publicView) })
    listenersDone.catch((error: unknown) => this.#parts.failed(error))
    for (const assigned of revoked) void this.#release(assigned, listenersDone)
  }

  /** Drops partitions that the member no longer owns. Their in-flight work is aborted and will not be committed. */
  lose(keys: readonly PartitionKey[], error: TidemarkError): void {
    const lost = this.#byKeys(keys)
    for (const assigned of lost) {
      assigned.abort(error)
      this.#remove(assigned)
    }
    const partitions = lost.map(({ publicView }) => publicView)
    if (lost.length === 0) return
    if (!this.#parts.emitter.hasListener('lost')) this.#parts.warnings.lost(lost, error)
    this.#parts.emitter.emit('lost', { partitions, error }).catch((caught: unknown) => this.#parts.failed(caught))
  }

  onFetchError(fetch: PartitionFetch, error: TidemarkError): void {
    // Stop fetching and count the failure, so that the watchdog reports a stall if the coordinator never revokes the partition.
    fetch.failureCount++
    fetch.isWaiting = true
    if (TOPIC_DELETED_CODES.has(error.code)) return
    this.#parts.failed(new TidemarkError(error.code, `${fetch.topic}-${fetch.partition}: ${error.message}`, { cause: error }))
  }

  /**
   * Commits `offset` before an out-of-range position is reset to it. Without this commit, the partition's next owner would reset again and
   * skip the records written in the meantime.
   *
   * Unless offsets are committed in transactions, the commit does not wait for in-flight work, whose records have already been deleted from
   * the log. Nothing is committed if the out-of-range position came from a seek past the log end or below the committed offset.
   */
  async jump(fetch: PartitionFetch, offset: number): Promise<void> {
    const assigned = this.of(fetch)
    assigned?.jump(offset)
    if (assigned === undefined || fetch.fetchOffset > offset || fetch.fetchOffset < assigned.committed) return
    if (!(await this.#parts.beforeJump(assigned, fetch.fetchOffset))) return
    await this.#parts.commits.requestUntilCommitted(assigned, { offset, leaderEpoch: -1, metadata: '', mayGoBack: false })
  }

  /** Returns a `STALLED` error for the first partition that has not started within `stallTimeout`. */
  stalled(): TidemarkError | undefined {
    const { client, settings } = this.#parts
    const beforeMs = client.runtime.clock.monotonic() - settings.stallTimeoutMs
    for (const { state, startingSinceMs, startError, topic, partition } of this.all) {
      if (state !== 'starting' || startingSinceMs === undefined || startingSinceMs >= beforeMs) continue
      const limit = formatDuration(settings.stallTimeoutMs)
      const why = startError?.message ?? 'no response from `offsets.load` or the cluster'
      return new TidemarkError('STALLED', `could not start reading ${topic}-${partition} for more than ${limit}: ${why}`, {
        cause: startError,
      })
    }
    return undefined
  }

  /** Resolves when no work is in flight. */
  async drained(): Promise<void> {
    await Promise.all([...this.#partitions.values(), ...this.#draining.values()].map((assigned) => assigned.drained()))
  }

  /** Aborts the signal of all in-flight work. */
  abortAll(reason: TidemarkError): void {
    for (const assigned of [...this.#partitions.values(), ...this.#draining.values()]) assigned.abort(reason)
  }

  /** Drops all partitions. */
  clear(): void {
    for (const assigned of [...this.#partitions.values()]) this.#remove(assigned)
  }

  #holderOf(assigned: PartitionState): ClaimHolder {
    return {
      signal: assigned.signal,
      slice: this.#parts.client.slice,
      restart: (error, offset) => void this.#restart(assigned, error, offset),
      fail: (error) => {
        assigned.abort(error)
        this.#parts.failed(error)
      },
    }
  }

  /**
   * Drops a partition whose offset could not be stored, and starts it again after a backoff. Repeated failures at the same offset count as
   * one start, so that the watchdog reports them after `stallTimeout`.
   */
  async #restart(failed: PartitionState, error: TidemarkError, offset: bigint): Promise<void> {
    const { client, reader, leaving } = this.#parts
    const { clock, random, timers } = client.runtime
    failed.abort(error)
    if (failed.state !== 'reading' || reader.isClosed) return
    const { count, sinceMs } = failed.restarts?.offset === offset ? failed.restarts : { count: 0, sinceMs: clock.monotonic() }
    const assigned = new PartitionState(failed)
    assigned.restarts = { offset, count: count + 1, sinceMs }
    this.lose([failed.key], error)
    this.#partitions.set(assigned.key, assigned)
    await failed.drained()
    assigned.startingSinceMs = sinceMs
    assigned.startError = error
    // The watchdog sees only partitions that are starting, so it could miss the short backoffs between slow attempts.
    if (error.code === 'UNAVAILABLE' && clock.monotonic() - sinceMs > this.#parts.settings.stallTimeoutMs) return
    await sleep(backoffMs(count + 1, random), timers, leaving).catch(() => {})
    await this.#start([assigned])
  }

  async #start(partitions: readonly PartitionState[]): Promise<void> {
    const { client, calls, leaving, failed } = this.#parts
    for (let attempt = 1; ; attempt++) {
      const live = partitions.filter(({ state }) => state === 'starting')
      if (live.length === 0 || leaving.aborted) return
      for (const assigned of live) assigned.startingSinceMs ??= client.runtime.clock.monotonic()
      const late = new AbortController()
      const timer = live.length === 1 ? undefined : client.runtime.timers.after(SHARED_LOOKUP_TIMEOUT_MS, () => late.abort())
      try {
        const points = await withAnySignal([leaving, late.signal], (signal) =>
          untilAborted(startingPoints(live, { ...this.#parts, signal, holderOf: (assigned) => this.#holderOf(assigned) }), signal),
        )
        timer?.cancel()
        await this.#commitStartOffsets(live, points)
        this.#startReading(live, points)
        return
      } catch (caught) {
        timer?.cancel()
        const error = late.signal.aborted ? new TidemarkError('REQUEST_TIMED_OUT') : TidemarkError.from(caught)
        if (leaving.aborted) return
        // Either this member or the responding node is out of date. Look up the coordinator again in case it has moved.
        if (isFencing(error)) calls.forget()
        else if (!error.retriable && !TOPIC_DELETED_CODES.has(error.code) && !this.#parts.isTransient(error)) {
          failed(caught)
          return
        }
        // The partitions were never assigned, so there is no `lost` event that could report the failure.
        if (error instanceof StoreError)
          client.warnings.warn(
            'TIDEMARK_GROUP_CANNOT_START',
            `group ${calls.group}`,
            `cannot start reading yet, and keeps trying: ${error.message}`,
          )
        for (const assigned of live) assigned.startError = error
        await sleep(backoffMs(attempt, client.runtime.random, error.retryAfterMs), client.runtime.timers, leaving).catch(() => {})
        if (live.length === 1 || (isFencing(error) && attempt === 1)) continue
        for (const assigned of live) void this.#start([assigned])
        return
      }
    }
  }

  /** Commits the start offset of partitions that have no committed offset, so that a later owner does not resolve `start` differently. */
  async #commitStartOffsets(partitions: readonly PartitionState[], points: readonly StartingPoint[]): Promise<void> {
    const commits = partitions.map(async (assigned, index) => {
      const { offset, committed } = points[index] as StartingPoint
      assigned.committed = committed ?? -1
      assigned.requested = assigned.committed
      if (committed !== undefined || assigned.state !== 'starting') return
      await this.#parts.commits.request(assigned, { offset, leaderEpoch: -1, metadata: '', mayGoBack: false })
    })
    await Promise.all(commits)
  }

  #startReading(partitions: readonly PartitionState[], points: readonly StartingPoint[]): void {
    const { client, reader, emitter, isPaused, failed } = this.#parts
    const started = partitions.flatMap((assigned, index) => {
      if (assigned.state !== 'starting') return []
      const { offset, claim } = points[index] as StartingPoint
      const fetch = new PartitionFetch(assigned.topic, assigned.partition, offset, client.runtime.clock.monotonic())
      fetch.topicId = assigned.topicId
      fetch.deliveredOffset = offset
      fetch.isPaused = isPaused()
      assigned.startAt(offset)
      assigned.fetch = fetch
      assigned.claim = claim
      assigned.state = 'reading'
      this.#byFetch.set(fetch, assigned)
      reader.add(fetch)
      return [withJson({ ...assigned.publicView, offset: BigInt(offset) })]
    })
    if (started.length > 0) emitter.emit('assigned', { partitions: started }).catch(failed)
  }

  async #release(assigned: PartitionState, listenersDone: Promise<void>): Promise<void> {
    const { lastCommit, released } = this.#parts
    await this.#withinTimeout(assigned, async () => {
      await Promise.allSettled([assigned.drained(), listenersDone])
      await lastCommit(assigned)
    })
    if (assigned.state === 'over') return
    this.#remove(assigned)
    released(assigned)
  }

  /**
   * Runs `work`, but stops waiting and aborts the partition's handlers shortly before the rebalance timeout. A member that exceeded the
   * timeout would be removed from the group and lose its other partitions too.
   */
  async #withinTimeout(assigned: PartitionState, work: () => Promise<void>): Promise<void> {
    const { client, settings } = this.#parts
    const { timers } = client.runtime
    const late = new TidemarkError(
      'STALE_MEMBER_EPOCH',
      `${assigned.topic}-${assigned.partition} was revoked and is being assigned to another member`,
    )
    const aborts = timers.after(settings.rebalanceTimeoutMs * ABORT_FRACTION, () => {
      this.#parts.overdue(assigned)
      assigned.abort(late)
    })
    await waitAtMost(timers, settings.rebalanceTimeoutMs * RELEASE_FRACTION, work())
    aborts.cancel()
    assigned.abort(late)
  }

  #byKeys(keys: readonly PartitionKey[]): PartitionState[] {
    return keys.flatMap((key) => this.#partitions.get(key) ?? [])
  }

  #remove(assigned: PartitionState): void {
    const { key, fetch } = assigned
    assigned.state = 'over'
    if (this.#partitions.get(key) === assigned) this.#partitions.delete(key)
    if (fetch !== undefined) {
      this.#parts.reader.remove(fetch)
      this.#byFetch.delete(fetch)
    }
    this.#parts.removed(assigned)
    if (!assigned.hasWorkInFlight) return
    this.#draining.set(key, assigned)
    void assigned.drained().then(() => {
      if (this.#draining.get(key) === assigned) this.#draining.delete(key)
    })
  }
}

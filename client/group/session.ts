/**
 * A running group member. Connects heartbeats, fetching, in-flight work and commits, and shuts them down in order.
 *
 * Work is in flight from when the application receives a message or batch until it marks it as done.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { TopicPartition } from '../../protocol/naming/ids.ts'
import type { Timer } from '../../runtime/runtime.ts'
import { nextTurn } from '../../runtime/turns.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { WATCH_EVERY_MS } from '../consumer/consumer.ts'
import type { MessageBatch, UndecodableHandler } from '../consumer/messages.ts'
import { toReadOffset } from '../consumer/positions.ts'
import { Reader, type ReadOptions, type TakenBatch } from '../consumer/reader.ts'
import { GroupCalls } from '../group-calls.ts'
import { CLAIMED, type ClaimedWork } from '../offset-stores/claim.ts'
import { isInterruption } from '../reason.ts'
import type { TimeSlice } from '../time-slice.ts'
import { metadataRequest } from '../topic-metadata.ts'
import { waitAtMost, untilAborted } from '../../protocol/retry.ts'
import { ENLIST, type Enlistable, type Enlistments } from '../transactions/enlistment.ts'
import type { Message, PositionLike } from '../types.ts'
import { AckEnlistment } from './ack-enlistment.ts'
import { Assignment } from './assignment.ts'
import type { PartitionState, Work } from './partition-state.ts'
import { Commits, isFencing, notAssignedError } from './commits.ts'
import type { GroupEmitter } from './events.ts'
import { FailedTransactions } from './failed-transactions.ts'
import { Heartbeats } from './heartbeats.ts'
import { StoreProgress } from './store-progress.ts'
import { type CommitSetting, type GroupSettings, transactionalUsageError } from './settings.ts'
import { isAclChange, type Subscription } from './subscription.ts'
import type { TransactionalCommits, TransactionalCommitsParts } from './transactional-commits.ts'
import type { GroupBatch, GroupMessage } from './types.ts'
import { GroupWarnings } from './warnings.ts'
import { findStuck, findUncommitted } from './watchdog.ts'
import { withJson } from '../json-form.ts'
import { checkKnown } from '../known-options.ts'

/** The minimum time that `close` allows for the final commits. */
const LAST_COMMIT_MS = 2000

/** The key of a delivered message's or batch's `Work`. */
const WORK = Symbol('work')

/** The properties that a group adds to a message or batch. */
type Deliverable = Enlistable &
  Pick<GroupMessage<unknown, unknown>, 'epoch' | 'commit'> & { readonly [CLAIMED]?: ClaimedWork; readonly [WORK]?: Work }

export class GroupSession<K, V> {
  readonly reader: Reader<K, V>
  readonly calls: GroupCalls
  readonly commits: Commits
  readonly memberId: string
  readonly slice: TimeSlice
  readonly warnings: GroupWarnings
  /** The reason of the abort signal that stopped the consumer. */
  stopReason: unknown
  /** True if `run` may handle a partition's messages out of order. */
  isOrderedByKey = false
  readonly #client: ClusterClient
  readonly #subscription: Subscription<K, V>
  readonly #settings: GroupSettings
  readonly #emitter: GroupEmitter
  readonly #heartbeats: Heartbeats
  readonly #assignment: Assignment<K, V>
  readonly #storeProgress: StoreProgress | undefined
  readonly #failures: FailedTransactions
  readonly #inFlight = new Set<Work>()
  /**
   * The partition count of each topic when this member started, by topic id. A partition that was added later and has no committed offset
   * is read from its beginning, regardless of the `start` option.
   *
   * The coordinator normally ensures this, but not in an empty group without offsets for the topic. This copy covers a group's only
   * member that rejoins after its session has expired.
   */
  readonly #partitionCounts = new Map<string, number>()
  readonly #leaving = new AbortController()
  readonly #ended = Promise.withResolvers<void>()
  #style: CommitSetting = 'manual'
  /** Replaces all automatic commits of an effectively-once consumer. */
  #transactional: TransactionalCommits | undefined
  #isPaused = false
  /** The time of the last `isCurrent`. `begin` reuses it, which saves a clock read per record. */
  #checkedMs = 0
  #started: Promise<void> | undefined
  #closing: Promise<void> | undefined
  /** Periodic timers that run from joining until closing. */
  readonly #timers: Timer[] = []

  constructor(client: ClusterClient, subscription: Subscription<K, V>, settings: GroupSettings, emitter: GroupEmitter) {
    this.#client = client
    this.slice = client.slice
    this.warnings = new GroupWarnings(client.warnings, settings.group)
    this.#failures = new FailedTransactions(this.warnings, (error) => this.fail(error))
    this.#subscription = subscription
    this.#settings = settings
    this.#emitter = emitter
    this.#storeProgress = StoreProgress.of(settings, client.slice, (error) =>
      this.#closing === undefined ? this.fail(error) : this.warnings.failedWhileClosing(error),
    )
    this.calls = new GroupCalls(client, settings.group)
    this.reader = new Reader(client, {
      refOf: subscription.refOf,
      settings,
      signal: undefined,
      isTransient: (error) => isAclChange(subscription, error),
      failed: (partition, error) => this.#assignment.onFetchError(partition, error),
      beforeReset: (partition, offset) => this.#assignment.jump(partition, offset),
    })
    const { topics, pattern: topicPattern } = subscription
    const subscriptionFields = { topics: [...topics], topicPattern, clientId: client.clientId, filterHash: settings.filterHash }
    this.#heartbeats = new Heartbeats(client.runtime, this.calls, settings, subscriptionFields, {
      assigned: (partitions) => this.#assignment.add(partitions),
      revoked: (keys) => this.#assignment.revoke(keys),
      lost: (keys, error) => this.#assignment.lose(keys, error),
      idle: (isIdle) => void emitter.emit('idle', { isIdle }).catch((error: unknown) => this.fail(error)),
      paused: (isPaused) => {
        this.reader.hold(isPaused)
        void emitter.emit('paused', { isPaused }).catch((error: unknown) => this.fail(error))
      },
      filterMismatch: () => this.warnings.filterMismatch(),
      waiting: (error) => this.#onWaiting(error),
      unreachable: (error) => this.warnings.cannotJoin(error),
      failed: (error) => this.fail(error),
    })
    this.memberId = this.#heartbeats.memberId
    this.commits = new Commits({
      calls: this.calls,
      runtime: client.runtime,
      memberId: this.memberId,
      instanceId: settings.instanceId,
      fenced: () => this.#heartbeats.sendNow(),
      isRevocation: (error) => isAclChange(subscription, error),
    })
    this.#assignment = new Assignment({
      client,
      calls: this.calls,
      settings,
      emitter,
      warnings: this.warnings,
      reader: this.reader,
      commits: this.commits,
      memberId: this.memberId,
      leaving: this.#leaving.signal,
      isNew: ({ topicId, partition }) => partition >= (this.#partitionCounts.get(topicId.toString('base64url')) ?? 0),
      isNewTopic: ({ topicId }) => subscription.pattern !== '' && !this.#partitionCounts.has(topicId.toString('base64url')),
      isTransient: (error) => isAclChange(subscription, error),
      isPaused: () => this.#isPaused,
      lastCommit: (assigned) => this.#lastCommit(assigned),
      // The output for the earlier records must be committed first, because an offset above it means that it was.
      beforeJump: async (assigned, offset) => this.#transactional?.whenCommitted(assigned, offset) ?? true,
      removed: (assigned) => this.#transactional?.drop(assigned),
      overdue: (assigned) => this.#onRebalanceTimeout(assigned),
      released: (assigned) => this.#heartbeats.release(assigned),
      failed: (error) => this.fail(error),
    })
  }

  /** Resolves when the session has closed, for any reason. */
  get ended(): Promise<void> {
    return this.#ended.promise
  }

  get assigned(): Iterable<PartitionState> {
    return this.#assignment.all
  }

  /** Joins the group. Throws `UNKNOWN_TOPIC` when a topic that is subscribed to by name does not exist. */
  start(style: CommitSetting): Promise<void> {
    this.#started ??= this.#join(style)
    return this.#started
  }

  /** Makes the session commit finished work in transactions. Call it before `start`. */
  commitInTransactions(create: (parts: Omit<TransactionalCommitsParts, 'runner'>) => TransactionalCommits): TransactionalCommits {
    if (this.#transactional !== undefined) throw new TidemarkError('USAGE', '`run` was already called on this consumer')
    const parts = { group: this.calls.group, runtime: this.#client.runtime, commits: this.commits, leaving: this.#leaving.signal }
    this.#transactional = create({ ...parts, warnings: this.warnings, failed: (error) => this.fail(error) })
    return this.#transactional
  }

  /** Returns the next batch of an assigned partition, or undefined after `close`. Throws the error that stopped the reader. */
  async next(options?: ReadOptions): Promise<{ taken: TakenBatch<K, V>; assigned: PartitionState } | undefined> {
    for (;;) {
      const taken = await this.reader.next(() => false, options)
      if (taken === undefined) return undefined
      const assigned = this.#assignment.of(taken.partition)
      if (assigned === undefined || !this.isCurrent(taken)) continue
      const last = taken.batch.messages.findLast((message) => !taken.undecodable.has(message))
      if (last !== undefined) assigned.onMessages(Number(last.offset))
      if (taken.batch.messages.length > 0) return { taken, assigned }
      const work = assigned.plan(taken.nextOffset, taken.leaderEpoch)
      this.begin(work)
      assigned.onEmptyBatch(taken.nextOffset)
      this.finish(work)
    }
  }

  /** Adds `epoch` and `commit` to a message, and makes it valid for `Transaction.ack`. */
  messageOf(work: Work, message: Message<K, V>): GroupMessage<K, V> {
    return this.#deliverable(message, work)
  }

  batchOf(work: Work, batch: MessageBatch<K, V>): GroupBatch<K, V> {
    return this.#deliverable(withJson({ ...batch }), work)
  }

  /** Passes an undecodable record to `onDecodeError` instead of delivering it. */
  async skipUndecodable(work: Work, handleUndecodable: UndecodableHandler): Promise<void> {
    await handleUndecodable()
    work.assigned.skip(work)
  }

  /** Whether work on this batch may still start. */
  isCurrent(taken: TakenBatch<K, V>): boolean {
    this.#checkedMs = this.#client.runtime.clock.monotonic()
    this.#heartbeats.checkSession(this.#checkedMs)
    return this.reader.isCurrent(taken)
  }

  /** Starts the work. Call it directly after `isCurrent`. */
  begin(work: Work): void {
    work.startedMs = this.#checkedMs
    work.state = 'inFlight'
    this.warnings.lastStarted = work
    this.#inFlight.add(work)
    work.assigned.onWorkStart()
  }

  /** Marks the work as finished, unless its signal has aborted: an aborted handler may have stopped halfway. */
  finish(work: Work): void {
    if (work.state === 'over') return
    const { assigned } = work
    if (!assigned.signal.aborted) assigned.finish(work)
    this.abandon(work)
    if (!work.isFinished) return
    if (assigned.fetch !== undefined) assigned.fetch.progressMs = this.#client.runtime.clock.monotonic()
    if (this.#style === 'handled' || (this.#style === 'manual' && assigned.manualLimit > assigned.requested))
      void this.#commitFinished(assigned)
  }

  /** Ends the work without marking it as finished. */
  abandon(work: Work): void {
    if (work.state === 'over') return
    work.state = 'over'
    if (this.#inFlight.delete(work)) work.assigned.onWorkEnd()
  }

  /** Implements `message.commit()` and `batch.commit()`: commits this work and all earlier work of its partition. */
  async commit(work: Work, metadata = ''): Promise<void> {
    const { assigned } = work
    const { watermark } = assigned
    if (this.#settings.isTransactional) throw transactionalUsageError('`commit`')
    checkNotSuperseded(work)
    assigned.manualOffset = Math.max(assigned.manualOffset, work.nextOffset)
    if (!work.isFinished) assigned.finish(work)
    const offset = Math.min(assigned.manualLimit, watermark.low)
    try {
      if (offset > assigned.committed || metadata !== '')
        await this.commits.request(assigned, { offset, leaderEpoch: watermark.leaderEpoch, metadata, mayGoBack: false })
    } finally {
      // End the work only after the commit, because in-flight work prevents the release of the partition.
      this.abandon(work)
    }
  }

  /**
   * Commits work before it is processed, for at-most-once delivery. Returns false if the work must be skipped because the partition was
   * lost or the application called `seek`. If it returns true, the caller must process the work even during `close`, because no other
   * member will receive it.
   */
  async commitAhead(work: Work): Promise<boolean> {
    const { assigned, nextOffset, leaderEpoch } = work
    const isCommitted = await this.commits.requestUntilCommitted(assigned, {
      offset: nextOffset,
      leaderEpoch,
      metadata: '',
      mayGoBack: false,
    })
    return this.mayProcess(work) && isCommitted
  }

  /** Whether work that was committed ahead may still be processed. */
  mayProcess(work: Work): boolean {
    this.#heartbeats.checkSession()
    return !work.assigned.signal.aborted && !work.assigned.hasSeekedSince(work)
  }

  /** Commits an explicit offset, which may be lower than the committed one. Throws `UNKNOWN_PARTITION`. */
  async commitExplicit({ topic, partition, offset }: PositionLike, metadata: string): Promise<void> {
    const assigned = this.#assignment.find({ topic, partition })
    await this.commits.request(assigned, { offset: Number(offset), leaderEpoch: -1, metadata, mayGoBack: true })
  }

  /** Commits all finished work. Rejects with the first error. */
  async commitAll(): Promise<void> {
    const moved = [...this.assigned].filter((assigned) => assigned.offsetToCommit(false) > assigned.committed)
    await Promise.all(
      moved.map((assigned) => {
        const { low, leaderEpoch } = assigned.watermark
        assigned.manualOffset = Math.max(assigned.manualOffset, low)
        return this.commits.request(assigned, { offset: low, leaderEpoch, metadata: '', mayGoBack: false })
      }),
    )
  }

  /**
   * Moves the read position of a partition. If the partition is being released, the seek instead sets the offset at which the next owner
   * starts.
   */
  seek(position: PositionLike): void {
    const offset = toReadOffset(position.offset)
    const releasing = this.#assignment.releasing(position)
    if (releasing === undefined) this.reader.seek(position)
    const assigned = releasing ?? this.#assignment.of(this.reader.find(position))
    assigned?.seek(offset)
  }

  pause(partitions: readonly TopicPartition[] | undefined): void {
    if (partitions === undefined) this.#isPaused = true
    this.reader.pause(this.#withoutReleasing(partitions))
  }

  resume(partitions: readonly TopicPartition[] | undefined): void {
    if (partitions === undefined) this.#isPaused = false
    this.reader.resume(this.#withoutReleasing(partitions))
  }

  /** Calls `listener` with the group's pause state, immediately and on every change. Returns a function that removes the listener. */
  onPauseChange(listener: (isPaused: boolean) => void): () => void {
    listener(this.reader.isHeld)
    return this.#emitter.on('paused', ({ isPaused }) => listener(isPaused))
  }

  /** Whether a handler's error is an effect of its aborted signal or of a shutdown. Its record is then redelivered, and has not failed. */
  isInterrupted(error: unknown, signal: AbortSignal): boolean {
    return signal.aborted || (this.#closing !== undefined && isInterruption(error, this.stopReason))
  }

  fail(error: unknown): void {
    // The application has stopped reading, so it may never receive this error.
    if (this.#closing !== undefined && this.reader.failure === undefined && !isInterruption(error, this.stopReason))
      this.warnings.failedWhileClosing(error)
    this.reader.fail(TidemarkError.from(error))
    void this.close()
  }

  /** Waits up to `closeTimeout` for in-flight work, commits, and leaves the group. */
  close(): Promise<void> {
    this.#closing ??= this.#end()
    return this.#closing
  }

  #onWaiting(error: TidemarkError): void {
    if (!this.#emitter.hasListener('waiting')) this.warnings.cannotJoin(error)
    this.#emitter.emit('waiting', { error }).catch((failure: unknown) => this.fail(failure))
  }

  #onRebalanceTimeout(assigned: PartitionState): void {
    for (const work of this.#inFlight) if (work.assigned === assigned) this.warnings.interrupted(work, 'rebalanceTimeout')
  }

  async #commitWithOptions(work: Work, options: { readonly metadata?: string } = {}): Promise<void> {
    checkKnown(options, { metadata: true }, 'commit')
    return this.commit(work, options.metadata)
  }

  #deliverable<Item extends object>(item: Item, work: Work): Item & Deliverable {
    const delivered = item as Item & { -readonly [Key in keyof Deliverable]: Deliverable[Key] }
    delivered.epoch = work.assigned.epoch
    delivered.commit = (options) => this.#commitWithOptions(work, options)
    delivered[ENLIST] = (enlistments) => this.#enlist(work, enlistments)
    delivered[WORK] = work.assigned.lastDelivered = work
    const { claim } = work.assigned
    if (claim !== undefined) delivered[CLAIMED] = { claim, work, isOrderedByKey: this.isOrderedByKey }
    return delivered
  }

  /** Implements `tx.ack`: commits this work and all earlier work of its partition in the transaction. */
  #enlist(work: Work, enlistments: Enlistments): void {
    const { assigned } = work
    const usage = (why: string): TidemarkError => new TidemarkError('USAGE', `tx.ack of a message ${why}`)
    if (this.#settings.isTransactional) throw transactionalUsageError('`tx.ack` of its messages')
    if (enlistments.client !== this.#client) throw usage('requires a transaction of the client that has consumed it')
    if (this.#settings.delivery === 'at-most-once') throw usage('is not allowed with at-most-once delivery, which commits before handling')
    if (this.#style !== 'manual') throw usage("requires commit: 'manual', because an automatic commit would not wait for the transaction")
    if (this.isOrderedByKey) throw usage("requires ordering: 'partition', because its offset also covers the earlier messages")
    if (assigned.state === 'over') throw notAssignedError(assigned)
    checkNotSuperseded(work)
    enlistments.of(this, () => new AckEnlistment(this.calls.group, this.commits, this.#failures)).acknowledge(work)
  }

  /** Ignores a transaction that has acknowledged only jobs, or messages of other consumers. */
  readonly #onEarlyFailure = (acknowledged: readonly Partial<Deliverable>[]): void => {
    const partitions = new Set(this.assigned)
    const own = acknowledged.flatMap((item) => item[WORK] ?? []).filter(({ assigned }) => partitions.has(assigned))
    if (own.length > 0 || acknowledged.length === 0) this.#failures.onEarlyFailure(own, partitions)
  }

  /** Filters out partitions that are being released. A handler may still pause or resume them, but they are no longer fetched. */
  #withoutReleasing(partitions: readonly TopicPartition[] | undefined): readonly TopicPartition[] | undefined {
    return partitions?.filter((one) => this.#assignment.releasing(one) === undefined)
  }

  async #join(style: CommitSetting): Promise<void> {
    this.#style = style
    try {
      await this.#countPartitions(this.#leaving.signal)
    } catch (error) {
      if (!this.#leaving.signal.aborted) throw error
    }
    if (this.#closing !== undefined) return
    this.#heartbeats.start()
    if (style === 'manual') this.#client.earlyFailureListeners.add(this.#onEarlyFailure)
    const { timers } = this.#client.runtime
    this.#timers.push(timers.every(Math.min(WATCH_EVERY_MS, this.#settings.stallTimeoutMs), () => this.#watch()))
    if (typeof style === 'object') this.#timers.push(timers.every(style.intervalMs, () => this.#commitAllFinished()))
  }

  async #countPartitions(signal: AbortSignal): Promise<void> {
    const { topics, pattern } = this.#subscription
    const count = ({ topicId, partitions }: { readonly topicId: Buffer; readonly partitions: readonly unknown[] }): void =>
      void this.#partitionCounts.set(topicId.toString('base64url'), partitions.length)
    // Force a refresh, because the cached metadata may be stale.
    for (const info of await Promise.all(topics.map((topic) => untilAborted(this.#client.refresh(topic, true), signal)))) count(info)
    if (pattern === '') return
    const all = await this.#client.call('describeTopics', metadataRequest(), { signal })
    for (const topic of all.topics) count(topic)
  }

  /**
   * Commits the finished work of a partition. Never rejects: fencing errors are handled by the heartbeat loop, commits with retriable
   * errors are retried by `#watch`, and other errors fail the session.
   */
  async #commitFinished(assigned: PartitionState): Promise<void> {
    if (this.#transactional !== undefined) return this.#transactional.request(assigned)
    const offset = assigned.offsetToCommit(this.#style === 'manual')
    if (offset <= assigned.requested || assigned.state === 'over') return
    try {
      await this.commits.request(assigned, { offset, leaderEpoch: assigned.watermark.leaderEpoch, metadata: '', mayGoBack: false })
    } catch (caught) {
      const error = TidemarkError.from(caught)
      if (isFencing(error) || this.#leaving.signal.aborted) return
      if (!error.retriable && this.#closing === undefined) this.fail(error)
      else this.warnings.commitFailed([assigned], error)
    }
  }

  #commitAllFinished(): void {
    for (const assigned of this.assigned) void this.#commitFinished(assigned)
    this.commits.allRequested()
  }

  async #lastCommit(assigned: PartitionState): Promise<void> {
    if (this.#transactional !== undefined) await this.#transactional.whenCommitted(assigned, assigned.watermark.low)
    else if (this.#settings.delivery !== 'at-most-once') await this.#commitFinished(assigned)
    await this.commits.settled(assigned)
    await this.#storeProgress?.flush(assigned, this.#style === 'manual')
    await assigned.claim?.checkpoint(assigned.offsetToCommit(false))
  }

  /** The periodic watchdog check. Fails the session if it has stalled. */
  #watch(): void {
    const nowMs = this.#client.runtime.clock.monotonic()
    const health = { nowMs, ...this.#heartbeats.health, commitsFailSinceMs: this.commits.failingSinceMs, inFlight: this.#inFlight }
    const stalled = findStuck(health, this.#settings) ?? this.#uncommitted(nowMs) ?? this.#assignment.stalled() ?? this.reader.stalled()
    if (stalled !== undefined) {
      this.#emitter.emit('stalled', { error: stalled }).catch((error: unknown) => this.warnings.failedWhileClosing(error))
      return this.fail(stalled)
    }
    // Retry failed commits.
    if (this.#style === 'handled' || this.commits.failingSinceMs !== undefined) this.#commitAllFinished()
    this.#saveSkipped()
    void this.#refreshTopics()
  }

  /** Saves the progress over skipped records where no other commit does: after `tx.ack` of the last message, and in an offset store. */
  #saveSkipped(): void {
    const isManual = this.#style === 'manual'
    for (const assigned of this.assigned) {
      if (isManual && assigned.manualLimit > assigned.manualOffset) void this.#commitFinished(assigned)
      void this.#storeProgress?.save(assigned, isManual)
      void assigned.claim?.checkpoint(assigned.offsetToCommit(false))
    }
  }

  #uncommitted(nowMs: number): TidemarkError | undefined {
    if (this.#style === 'manual') return undefined
    const intervalMs = typeof this.#style === 'object' ? this.#style.intervalMs : 0
    return findUncommitted(this.assigned, nowMs, this.#settings.stallTimeoutMs + intervalMs)
  }

  async #refreshTopics(): Promise<void> {
    const topics = new Set([...this.assigned].map(({ topic }) => topic))
    await Promise.allSettled([...topics].map((topic) => this.#client.refresh(topic)))
    this.reader.followLeaders()
  }

  async #end(): Promise<void> {
    const { timers } = this.#client.runtime
    for (const timer of this.#timers) timer.cancel()
    this.reader.close()
    await waitAtMost(timers, this.#settings.closeTimeoutMs, this.#assignment.drained())
    for (const work of this.#inFlight) this.warnings.interrupted(work, 'closeTimeout')
    this.#assignment.abortAll(new TidemarkError('CLOSED', 'the consumer is closed'))
    // Give handlers one event loop turn to react to the abort.
    await nextTurn(timers)
    const pending = new Set([...this.assigned].filter(({ state }) => state !== 'starting'))
    const last = Promise.all([...pending].map((assigned) => this.#lastCommit(assigned).then(() => pending.delete(assigned))))
    await waitAtMost(timers, Math.max(LAST_COMMIT_MS, this.#settings.closeTimeoutMs / 2), last)
    if (pending.size > 0) this.warnings.commitFailed([...pending], 'the consumer closed before the commit was confirmed')
    this.#leaving.abort()
    this.#assignment.clear()
    this.#client.earlyFailureListeners.delete(this.#onEarlyFailure)
    await this.#heartbeats.leave()
    this.#ended.resolve()
  }
}

function checkNotSuperseded(work: Work): void {
  const { assigned } = work
  if (!assigned.isSuperseded(work)) return
  const name = `${assigned.topic}-${assigned.partition}`
  throw new TidemarkError(
    'STALE_MEMBER_EPOCH',
    `cannot commit offset ${work.nextOffset - 1} of ${name}: a seek moved the position back, so the record will be redelivered`,
  )
}

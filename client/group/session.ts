/**
 * A member of a group at work: joins heartbeats, reading, work in hand and commits, and ends them in order.
 *
 * Work is in hand from when the application gets a record or a batch until it says that it is done with it.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { TopicPartition } from '../../protocol/ids.ts'
import type { Timer } from '../../runtime/runtime.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { WATCH_EVERY_MS } from '../consumer/consumer.ts'
import type { MessageBatch, PutAside } from '../consumer/messages.ts'
import type { PartitionFetch } from '../consumer/partition-fetch.ts'
import { toOffset } from '../consumer/positions.ts'
import { Reader, type Taken } from '../consumer/reader.ts'
import { GroupCalls } from '../group-calls.ts'
import { topicsNow } from '../topic-metadata.ts'
import { atMost, untilAborted } from '../../protocol/retry.ts'
import type { Message, PartitionPosition } from '../types.ts'
import { type Assigned, Assignment, type Work } from './assignment.ts'
import { Commits, isFencing } from './commits.ts'
import type { GroupEmitter } from './events.ts'
import { Heartbeats } from './heartbeats.ts'
import type { CommitSetting, GroupSettings } from './settings.ts'
import { isAclChange, type Subscription } from './subscription.ts'
import type { GroupBatch, GroupMessage } from './types.ts'
import { findStuck, findUncommitted } from './watchdog.ts'

/** The last commits get at least this much of the closing time. */
const LAST_COMMIT_MS = 2000

export class GroupSession<K, V> {
  readonly reader: Reader<K, V>
  readonly calls: GroupCalls
  readonly memberId: string
  readonly #client: ClusterClient
  readonly #subscription: Subscription<K, V>
  readonly #settings: GroupSettings
  readonly #emitter: GroupEmitter
  readonly #heartbeats: Heartbeats
  readonly #commits: Commits
  readonly #assignment: Assignment<K, V>
  readonly #inHand = new Set<Work>()
  /**
   * How many partitions each topic had when this member began, by topic id. Nobody can have read partitions that came later, so they are
   * read from their start.
   *
   * The coordinator sees to that while the group has members. When the session of the last member ends, the coordinator forgets how many
   * there were; that member, which may be about to join again, does not.
   */
  readonly #partitionCounts = new Map<string, number>()
  readonly #leaving = new AbortController()
  readonly #ended = Promise.withResolvers<void>()
  #style: CommitSetting = 'manual'
  #isPaused = false
  #started: Promise<void> | undefined
  #closing: Promise<void> | undefined
  /** They run from when the member joins until it closes. */
  readonly #timers: Timer[] = []

  constructor(client: ClusterClient, subscription: Subscription<K, V>, settings: GroupSettings, emitter: GroupEmitter) {
    this.#client = client
    this.#subscription = subscription
    this.#settings = settings
    this.#emitter = emitter
    this.calls = new GroupCalls(client, settings.group)
    this.reader = new Reader(client, {
      refOf: subscription.refOf,
      settings,
      signal: undefined,
      isTransient: (error) => isAclChange(subscription, error),
      failed: (partition, error) => this.#assignment.unreadable(partition, error),
      jumping: (partition, offset) => this.#assignment.jump(partition, offset),
    })
    const subscribed = { topics: [...subscription.topics], topicPattern: subscription.pattern, clientId: client.clientId }
    this.#heartbeats = new Heartbeats(client.runtime, this.calls, settings, subscribed, {
      assigned: (partitions) => this.#assignment.add(partitions),
      revoked: (keys) => this.#assignment.revoke(keys),
      lost: (keys, error) => this.#assignment.lose(keys, error),
      idle: (isIdle) => void emitter.emit('idle', { isIdle }).catch((error: unknown) => this.fail(error)),
      paused: (isPaused) => {
        this.reader.hold(isPaused)
        void emitter.emit('paused', { isPaused }).catch((error: unknown) => this.fail(error))
      },
      waiting: (error) => void emitter.emit('waiting', { error }).catch((failure: unknown) => this.fail(failure)),
      failed: (error) => this.fail(error),
    })
    this.memberId = this.#heartbeats.memberId
    this.#commits = new Commits({
      calls: this.calls,
      runtime: client.runtime,
      memberId: this.memberId,
      instanceId: settings.instanceId,
      fenced: () => this.#heartbeats.kick(),
      isRevocation: (error) => isAclChange(subscription, error),
    })
    this.#assignment = new Assignment({
      client,
      calls: this.calls,
      settings,
      emitter,
      reader: this.reader,
      commits: this.#commits,
      memberId: this.memberId,
      leaving: this.#leaving.signal,
      isNew: ({ topicId, partition }) => partition >= (this.#partitionCounts.get(topicId.toString('base64url')) ?? 0),
      isNewTopic: ({ topicId }) => subscription.pattern !== '' && !this.#partitionCounts.has(topicId.toString('base64url')),
      isTransient: (error) => isAclChange(subscription, error),
      isPaused: () => this.#isPaused,
      lastCommit: (assigned) => this.#lastCommit(assigned),
      released: (assigned) => this.#heartbeats.release(assigned),
      failed: (error) => this.fail(error),
    })
  }

  /** Resolves when the session is closed, whoever closed it. */
  get ended(): Promise<void> {
    return this.#ended.promise
  }

  get assigned(): Iterable<Assigned> {
    return this.#assignment.all
  }

  /** Joins the group. Throws `UNKNOWN_TOPIC` when a topic that is subscribed to by name does not exist. */
  start(style: CommitSetting): Promise<void> {
    this.#started ??= this.#join(style)
    return this.#started
  }

  /** The next batch of a partition that is assigned to this member. Undefined once closed. Throws what ended reading. */
  async next(isWanted?: (partition: PartitionFetch) => boolean): Promise<{ taken: Taken<K, V>; assigned: Assigned } | undefined> {
    for (;;) {
      const taken = await this.reader.next(() => false, isWanted)
      if (taken === undefined) return undefined
      const assigned = this.#assignment.of(taken.partition)
      if (assigned === undefined || !this.isCurrent(taken)) continue
      if (taken.batch.messages.length > 0) return { taken, assigned }
      // All records of the batch were compacted away: it is done at once.
      const work = assigned.plan(taken.nextOffset, taken.leaderEpoch)
      this.begin(work)
      assigned.passOver(work)
      this.finish(work)
    }
  }

  /** The message as a member gets it: with the epoch of its partition, and with its commit. */
  messageOf(work: Work, message: Message<K, V>): GroupMessage<K, V> {
    return Object.assign(message, this.#commitOf(work))
  }

  batchOf(work: Work, batch: MessageBatch<K, V>): GroupBatch<K, V> {
    return { ...batch, ...this.#commitOf(work) }
  }

  /** Gives a record that cannot be decoded to `onDecodeError` instead of the application. */
  async passOver(work: Work, putAside: PutAside): Promise<void> {
    await putAside()
    work.assigned.passOver(work)
  }

  /** Whether work on this batch may still begin. */
  isCurrent(taken: Taken<K, V>): boolean {
    this.#heartbeats.checkSession()
    return this.reader.isCurrent(taken)
  }

  begin(work: Work): void {
    work.beganMs = this.#client.runtime.clock.monotonic()
    work.state = 'inHand'
    this.#inHand.add(work)
    work.assigned.took()
  }

  /** The work is done. It does not count if its signal aborted before: whoever was told to stop may have done half of it. */
  finish(work: Work): void {
    if (work.state === 'over') return
    const { assigned } = work
    if (!assigned.signal.aborted) assigned.finish(work)
    this.abandon(work)
    if (!work.isFinished) return
    if (assigned.fetch !== undefined) assigned.fetch.progressMs = this.#client.runtime.clock.monotonic()
    if (this.#style === 'handled' || (this.#style === 'manual' && assigned.mark > assigned.requested)) void this.#commitFinished(assigned)
  }

  /** The work is not in hand any more, or will never be. */
  abandon(work: Work): void {
    if (work.state === 'over') return
    work.state = 'over'
    if (this.#inHand.delete(work)) work.assigned.putDown()
  }

  /** The application says that this work is done, and all that it got before. */
  async commit(work: Work, metadata = ''): Promise<void> {
    const { assigned } = work
    const { watermark } = assigned
    if (assigned.isSuperseded(work)) {
      const place = `${assigned.topic}-${assigned.partition}`
      throw new TidemarkError('STALE_MEMBER_EPOCH', `${place} was set back to before offset ${work.nextOffset - 1}, which comes again`)
    }
    assigned.mark = Math.max(assigned.mark, work.nextOffset)
    if (!work.isFinished) assigned.finish(work)
    const offset = Math.min(assigned.mark, watermark.low)
    try {
      if (offset > assigned.committed || metadata !== '')
        await this.#commits.request(assigned, { offset, leaderEpoch: watermark.leaderEpoch, metadata, mayGoBack: false })
    } finally {
      // The partition is not released while work on it is in hand. So the commit counted.
      this.abandon(work)
    }
  }

  /**
   * Commits work in hand before it is done. Returns false when the work must not be done: the partition went to another member, or the
   * application chose another position. Otherwise it must be done even while the session closes, because nobody else will do it.
   */
  async commitAhead(work: Work): Promise<boolean> {
    const { assigned, nextOffset, leaderEpoch } = work
    const isCommitted = await this.#commits.insist(assigned, { offset: nextOffset, leaderEpoch, metadata: '', mayGoBack: false })
    this.#heartbeats.checkSession()
    return isCommitted && !assigned.signal.aborted && !assigned.hasMovedSince(work)
  }

  /** Commits an offset that the application chose. Throws `UNKNOWN_PARTITION`. */
  async commitTo({ topic, partition, offset }: PartitionPosition, metadata: string): Promise<void> {
    const assigned = this.#assignment.find({ topic, partition })
    await this.#commits.request(assigned, { offset: Number(offset), leaderEpoch: -1, metadata, mayGoBack: true })
  }

  /** Commits everything that is finished. Rejects with the first refusal. */
  async commitAll(): Promise<void> {
    const moved = [...this.assigned].filter((assigned) => assigned.due(false) > assigned.committed)
    await Promise.all(
      moved.map((assigned) => {
        const { low, leaderEpoch } = assigned.watermark
        assigned.mark = Math.max(assigned.mark, low)
        return this.#commits.request(assigned, { offset: low, leaderEpoch, metadata: '', mayGoBack: false })
      }),
    )
  }

  /** Continues from an offset. For a partition that is being revoked, that is where its next member begins. */
  seek(position: PartitionPosition): void {
    const offset = toOffset(position.offset)
    const going = this.#assignment.releasing(position)
    if (going === undefined) this.reader.seek(position)
    const assigned = going ?? this.#assignment.of(this.reader.find(position))
    assigned?.seek(offset)
  }

  pause(partitions: readonly TopicPartition[] | undefined): void {
    if (partitions === undefined) this.#isPaused = true
    this.reader.pause(this.#stillRead(partitions))
  }

  resume(partitions: readonly TopicPartition[] | undefined): void {
    if (partitions === undefined) this.#isPaused = false
    this.reader.resume(this.#stillRead(partitions))
  }

  /** Calls `listener` with whether the group is paused: now, and whenever that changes. Returns how to stop. */
  followPause(listener: (isPaused: boolean) => void): () => void {
    listener(this.reader.isHeld)
    return this.#emitter.on('paused', ({ isPaused }) => listener(isPaused))
  }

  fail(error: unknown): void {
    this.reader.fail(TidemarkError.from(error))
    void this.close()
  }

  /** Gives work in hand some time to finish, commits, and leaves the group. */
  close(): Promise<void> {
    this.#closing ??= this.#end()
    return this.#closing
  }

  #commitOf(work: Work): Pick<GroupMessage<unknown, unknown>, 'epoch' | 'commit'> {
    return { epoch: work.assigned.epoch, commit: (options = {}) => this.commit(work, options.metadata) }
  }

  /** Without partitions that are being revoked: a handler may still name them, but nothing more of them is read anyway. */
  #stillRead(partitions: readonly TopicPartition[] | undefined): readonly TopicPartition[] | undefined {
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
    const { timers } = this.#client.runtime
    this.#timers.push(timers.every(Math.min(WATCH_EVERY_MS, this.#settings.stallTimeoutMs), () => this.#watch()))
    if (typeof style === 'object') this.#timers.push(timers.every(style.intervalMs, () => this.#commitAllFinished()))
  }

  async #countPartitions(signal: AbortSignal): Promise<void> {
    const { topics, pattern } = this.#subscription
    const count = ({ topicId, partitions }: { readonly topicId: Buffer; readonly partitions: readonly unknown[] }): void =>
      void this.#partitionCounts.set(topicId.toString('base64url'), partitions.length)
    // The client's metadata may be old: it is asked for again.
    for (const info of await Promise.all(topics.map((topic) => untilAborted(this.#client.refresh(topic, true), signal)))) count(info)
    if (pattern === '') return
    const all = await this.#client.call('describeTopics', topicsNow(), { signal })
    for (const topic of all.topics) count(topic)
  }

  /** Never rejects: the coordinator also tells the heartbeats of a refusal, and a commit that did not get through is tried again. */
  async #commitFinished(assigned: Assigned): Promise<void> {
    const offset = assigned.due(this.#style === 'manual')
    if (offset <= assigned.requested || assigned.state === 'over') return
    try {
      await this.#commits.request(assigned, { offset, leaderEpoch: assigned.watermark.leaderEpoch, metadata: '', mayGoBack: false })
    } catch (caught) {
      const error = TidemarkError.from(caught)
      if (!error.retriable && !isFencing(error) && this.#closing === undefined) this.fail(error)
    }
  }

  #commitAllFinished(): void {
    for (const assigned of this.assigned) void this.#commitFinished(assigned)
    this.#commits.allRequested()
  }

  async #lastCommit(assigned: Assigned): Promise<void> {
    if (this.#settings.delivery !== 'at-most-once') await this.#commitFinished(assigned)
    await this.#commits.settled(assigned)
  }

  /** Fails the session when something that has to move does not. */
  #watch(): void {
    const nowMs = this.#client.runtime.clock.monotonic()
    const signs = { nowMs, ...this.#heartbeats.signs, commitsFailSinceMs: this.#commits.failingSinceMs, inHand: this.#inHand }
    const stalled = findStuck(signs, this.#settings) ?? this.#uncommitted(nowMs) ?? this.#assignment.stalled() ?? this.reader.stalled()
    if (stalled !== undefined) {
      this.#emitter.emit('stalled', { error: stalled }).catch(() => {})
      return this.fail(stalled)
    }
    // Commits that did not get through are tried again.
    if (this.#style === 'handled' || this.#commits.failingSinceMs !== undefined) this.#commitAllFinished()
    void this.#refreshTopics()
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
    await atMost(timers, this.#settings.closeTimeoutMs, this.#assignment.handsEmpty())
    this.#assignment.abortAll(new TidemarkError('CLOSED', 'the consumer is closed'))
    // Handlers that heed the signal end in this turn.
    await new Promise<void>((resolve) => timers.nextTurn(resolve))
    const last = Promise.all([...this.assigned].filter(({ state }) => state !== 'starting').map((assigned) => this.#lastCommit(assigned)))
    await atMost(timers, Math.max(LAST_COMMIT_MS, this.#settings.closeTimeoutMs / 2), last)
    this.#leaving.abort()
    this.#assignment.clear()
    await this.#heartbeats.leave()
    this.#ended.resolve()
  }
}

/**
 * The partitions that are assigned to a member, each until it is released.
 *
 * A partition is read from the offset that the group has committed. When it is revoked, it is released once no work on it is in hand and
 * all finished work is committed, or when that takes too long. A partition that returns to the member waits for the work that is still in
 * hand from before: a record is never in hand twice.
 */
import { type ErrorCode, TidemarkError } from '../../protocol/errors.ts'
import type { TopicPartition } from '../../protocol/ids.ts'
import { formatDuration } from '../../protocol/units.ts'
import { createDeferred, type Deferred } from '../../runtime/deferred.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { PartitionFetch } from '../consumer/partition-fetch.ts'
import type { Reader } from '../consumer/reader.ts'
import type { GroupCalls } from '../group-calls.ts'
import { atMost, backoffMs, pause, untilAborted } from '../../protocol/retry.ts'
import { type Commits, isFencing } from './commits.ts'
import type { GroupEmitter } from './events.ts'
import type { GroupSettings } from './settings.ts'
import { type StartingPoint, startingPoints } from './starting-points.ts'
import type { AssignedPartition } from './types.ts'
import { type Piece, Watermark } from './watermark.ts'
import { withAnySignal } from '../../runtime/abort.ts'

/**
 * Shares of the rebalance timeout. After the first, the signal of work in hand aborts. After the second, the partition is released whatever
 * is in hand.
 */
const ABORT_SHARE = 0.8
const DROP_SHARE = 0.9

/**
 * How long partitions look up their starting offsets together, with few requests. After that each does alone, so that one without a leader
 * blocks no others.
 */
const TOGETHER_MS = 2000

/** The topic was deleted, and perhaps created again: the coordinator will take the partition away. */
const GONE: ReadonlySet<ErrorCode> = new Set(['UNKNOWN_TOPIC', 'UNKNOWN_TOPIC_ID', 'UNKNOWN_PARTITION'])

/** `<topic id in URL-safe base64>/<partition>`. */
export type PartitionKey = string

/** A partition as the coordinator assigned it. */
export interface MemberPartition {
  readonly key: PartitionKey
  readonly topic: string
  readonly topicId: Buffer
  readonly partition: number
  /** The member epoch in which it was assigned. */
  readonly epoch: number
}

/** Records of a partition that the application gets together. */
export interface Work extends Piece {
  readonly assigned: Assigned
  /** Seeks in the partition before this work was planned. */
  readonly seekCount: number
  /** When it began, monotonic. Undefined: it has not yet. */
  beganMs: number | undefined
}

export interface AssignmentParts<K, V> {
  readonly client: ClusterClient
  readonly calls: GroupCalls
  readonly settings: GroupSettings
  readonly emitter: GroupEmitter
  readonly reader: Reader<K, V>
  readonly commits: Commits
  readonly memberId: string
  /** Aborted when the member leaves. */
  readonly leaving: AbortSignal
  /** Whether the partition was added to its topic while the member ran. */
  readonly isNew: (assigned: Assigned) => boolean
  /** Whether the member could not see the topic when it started: the topic was created, or access was granted, later. */
  readonly isNewTopic: (assigned: Assigned) => boolean
  /** Accepts errors after which starting a partition is retried although their code is not retriable. */
  readonly isTransient: (error: TidemarkError) => boolean
  readonly isPaused: () => boolean
  /** Commits the finished work of a partition that is about to be released. Never rejects. */
  readonly lastCommit: (assigned: Assigned) => Promise<void>
  readonly released: (assigned: Assigned) => void
  readonly failed: (error: unknown) => void
}

export class Assignment<K, V> {
  readonly #parts: AssignmentParts<K, V>
  readonly #partitions = new Map<PartitionKey, Assigned>()
  readonly #byFetch = new Map<PartitionFetch, Assigned>()
  /** No longer assigned, but with work still in hand. */
  readonly #leftovers = new Map<PartitionKey, Assigned>()

  constructor(parts: AssignmentParts<K, V>) {
    this.#parts = parts
  }

  get all(): Iterable<Assigned> {
    return this.#partitions.values()
  }

  /** Undefined when the partition is no longer assigned. */
  of(fetch: PartitionFetch): Assigned | undefined {
    return this.#byFetch.get(fetch)
  }

  /** A partition that is read, or is being revoked. Throws `UNKNOWN_PARTITION`. */
  find({ topic, partition }: TopicPartition): Assigned {
    const found = this.#partitions.values().find((one) => one.topic === topic && one.partition === partition && one.state !== 'starting')
    if (found === undefined) throw new TidemarkError('UNKNOWN_PARTITION', `${topic}-${partition} is not this member's`)
    return found
  }

  /** A partition that was read and is being revoked. */
  releasing({ topic, partition }: TopicPartition): Assigned | undefined {
    return this.#partitions
      .values()
      .find((one) => one.topic === topic && one.partition === partition && one.state === 'releasing' && one.fetch !== undefined)
  }

  add(partitions: readonly MemberPartition[]): void {
    const free: Assigned[] = []
    for (const partition of partitions) {
      const assigned = new Assigned(partition)
      this.#partitions.set(partition.key, assigned)
      const leftover = this.#leftovers.get(partition.key)
      if (leftover === undefined) free.push(assigned)
      else void leftover.handsEmpty().then(() => this.#start([assigned]))
    }
    void this.#start(free)
  }

  /** These partitions go to other members: releases each as soon as its work allows. */
  revoke(keys: readonly PartitionKey[]): void {
    const going = this.#named(keys)
    const read = going.filter(({ state }) => state === 'reading')
    for (const assigned of going) {
      assigned.state = 'releasing'
      if (assigned.fetch !== undefined) this.#parts.reader.remove(assigned.fetch)
    }
    const told = read.length === 0 ? Promise.resolve() : this.#parts.emitter.emit('revoked', { partitions: read.map(({ place }) => place) })
    told.catch((error: unknown) => this.#parts.failed(error))
    for (const assigned of going) void this.#release(assigned, told)
  }

  /** These partitions are gone already: work in hand does not count any more. */
  lose(keys: readonly PartitionKey[], error: TidemarkError): void {
    const gone = this.#named(keys)
    for (const assigned of gone) {
      assigned.abort(error)
      this.#forget(assigned)
    }
    const partitions = gone.map(({ place }) => place)
    if (gone.length > 0) this.#parts.emitter.emit('lost', { partitions, error }).catch((caught: unknown) => this.#parts.failed(caught))
  }

  unreadable(fetch: PartitionFetch, error: TidemarkError): void {
    // If the coordinator does not take the partition away, the watchdog reports that it stands still.
    fetch.failureCount++
    fetch.isWaiting = true
    if (GONE.has(error.code)) return
    this.#parts.failed(new TidemarkError(error.code, `${fetch.topic}-${fetch.partition}: ${error.message}`, { cause: error }))
  }

  /**
   * Reading jumps to `offset`, because the position was deleted. The offset is committed first: another member must not jump again, over
   * records written in the meantime. Work in hand may stay uncommitted, because its records are deleted. After a seek beyond the end of the
   * log, or back behind the committed offset, nothing is committed.
   */
  async jump(fetch: PartitionFetch, offset: number): Promise<void> {
    const assigned = this.of(fetch)
    assigned?.jump(offset)
    if (assigned === undefined || fetch.fetchOffset > offset || fetch.fetchOffset < assigned.committed) return
    await this.#parts.commits.insist(assigned, { offset, leaderEpoch: -1, metadata: '', mayGoBack: false })
  }

  /** The first partition that could not start for too long, as an error. */
  stalled(): TidemarkError | undefined {
    const { client, settings } = this.#parts
    const beforeMs = client.runtime.clock.monotonic() - settings.stallTimeoutMs
    for (const { state, startingSinceMs, obstacle, topic, partition } of this.all) {
      if (state !== 'starting' || startingSinceMs === undefined || startingSinceMs >= beforeMs) continue
      const limit = formatDuration(settings.stallTimeoutMs)
      const why = obstacle?.message ?? 'no answer from `offsets.load` or the nodes'
      return new TidemarkError('STALLED', `${topic}-${partition} could not be begun for more than ${limit}: ${why}`, { cause: obstacle })
    }
    return undefined
  }

  /** Resolves when no work is in hand. */
  async handsEmpty(): Promise<void> {
    await Promise.all([...this.#partitions.values(), ...this.#leftovers.values()].map((assigned) => assigned.handsEmpty()))
  }

  /** Aborts the signal of all work in hand. */
  abortAll(reason: TidemarkError): void {
    for (const assigned of [...this.#partitions.values(), ...this.#leftovers.values()]) assigned.abort(reason)
  }

  /** Drops all partitions. */
  clear(): void {
    for (const assigned of [...this.#partitions.values()]) this.#forget(assigned)
  }

  async #start(partitions: readonly Assigned[]): Promise<void> {
    const { client, calls, leaving, failed } = this.#parts
    for (let attempt = 1; ; attempt++) {
      const live = partitions.filter(({ state }) => state === 'starting')
      if (live.length === 0 || leaving.aborted) return
      for (const assigned of live) assigned.startingSinceMs ??= client.runtime.clock.monotonic()
      const late = new AbortController()
      const timer = live.length === 1 ? undefined : client.runtime.timers.after(TOGETHER_MS, () => late.abort())
      try {
        const points = await withAnySignal([leaving, late.signal], (signal) =>
          untilAborted(startingPoints(live, { ...this.#parts, signal }), signal),
        )
        timer?.cancel()
        await this.#pin(live, points)
        this.#read(live, points)
        return
      } catch (caught) {
        timer?.cancel()
        const error = late.signal.aborted ? new TidemarkError('REQUEST_TIMED_OUT') : TidemarkError.from(caught)
        if (leaving.aborted) return
        // Either this member or the node that was asked is behind. If it is the node, another one coordinates the group.
        if (isFencing(error)) calls.forget()
        else if (!error.retriable && !GONE.has(error.code) && !this.#parts.isTransient(error)) {
          failed(caught)
          return
        }
        for (const assigned of live) assigned.obstacle = error
        await pause(backoffMs(attempt, client.runtime.random, error.retryAfterMs), client.runtime.timers, leaving).catch(() => {})
        if (live.length === 1 || (isFencing(error) && attempt === 1)) continue
        for (const assigned of live) void this.#start([assigned])
        return
      }
    }
  }

  /** Commits the offset at which a group begins before reading from it: the next member must not begin elsewhere. */
  async #pin(partitions: readonly Assigned[], points: readonly StartingPoint[]): Promise<void> {
    const pinned = partitions.map(async (assigned, index) => {
      const { offset, committed } = points[index] as StartingPoint
      assigned.committed = committed ?? -1
      assigned.requested = assigned.committed
      if (committed !== undefined || assigned.state !== 'starting') return
      await this.#parts.commits.request(assigned, { offset, leaderEpoch: -1, metadata: '', mayGoBack: false })
    })
    await Promise.all(pinned)
  }

  #read(partitions: readonly Assigned[], points: readonly StartingPoint[]): void {
    const { client, reader, emitter, isPaused, failed } = this.#parts
    const begun = partitions.flatMap((assigned, index) => {
      if (assigned.state !== 'starting') return []
      const { offset } = points[index] as StartingPoint
      const fetch = new PartitionFetch(assigned.topic, assigned.partition, offset, client.runtime.clock.monotonic())
      fetch.topicId = assigned.topicId
      fetch.deliveredOffset = offset
      fetch.isPaused = isPaused()
      assigned.startAt(offset)
      assigned.fetch = fetch
      assigned.state = 'reading'
      this.#byFetch.set(fetch, assigned)
      reader.add(fetch)
      return [{ ...assigned.place, offset: BigInt(offset) }]
    })
    if (begun.length > 0) emitter.emit('assigned', { partitions: begun }).catch(failed)
  }

  async #release(assigned: Assigned, told: Promise<void>): Promise<void> {
    const { lastCommit, released } = this.#parts
    await this.#withinTimeout(assigned, async () => {
      await Promise.allSettled([assigned.handsEmpty(), told])
      await lastCommit(assigned)
    })
    if (assigned.state === 'over') return
    this.#forget(assigned)
    released(assigned)
  }

  /**
   * The coordinator removes a member that does not release a partition in time. So the member gives up work on that partition before it
   * would lose all.
   */
  async #withinTimeout(assigned: Assigned, work: () => Promise<void>): Promise<void> {
    const { client, settings } = this.#parts
    const { timers } = client.runtime
    const late = new TidemarkError('STALE_MEMBER_EPOCH', `${assigned.topic}-${assigned.partition} has to go to another member`)
    const aborts = timers.after(settings.rebalanceTimeoutMs * ABORT_SHARE, () => assigned.abort(late))
    await atMost(timers, settings.rebalanceTimeoutMs * DROP_SHARE, work())
    aborts.cancel()
    assigned.abort(late)
  }

  #named(keys: readonly PartitionKey[]): Assigned[] {
    return keys.flatMap((key) => this.#partitions.get(key) ?? [])
  }

  #forget(assigned: Assigned): void {
    const { key, fetch } = assigned
    assigned.state = 'over'
    if (this.#partitions.get(key) === assigned) this.#partitions.delete(key)
    if (fetch !== undefined) {
      this.#parts.reader.remove(fetch)
      this.#byFetch.delete(fetch)
    }
    if (!assigned.isInHand) return
    this.#leftovers.set(key, assigned)
    void assigned.handsEmpty().then(() => {
      if (this.#leftovers.get(key) === assigned) this.#leftovers.delete(key)
    })
  }
}

/** A partition from when it is assigned to this member until nothing of it is in hand any more. */
export class Assigned implements MemberPartition {
  readonly key: PartitionKey
  readonly topic: string
  readonly topicId: Buffer
  readonly partition: number
  readonly epoch: number
  /** `starting`: its offset is being looked up. `releasing`: no new work begins, commits still count. `over`: commits are refused. */
  state: 'starting' | 'reading' | 'releasing' | 'over' = 'starting'
  fetch: PartitionFetch | undefined
  /** Since when its starting offset is being looked up, monotonic, and why that failed last. */
  startingSinceMs: number | undefined
  obstacle: TidemarkError | undefined
  /** At -1 before reading begins: there is nothing to commit. */
  watermark: Watermark = new Watermark(-1)
  /** How far the application said that it is done, where it commits itself. Nothing behind that is committed. */
  mark = -1
  /** The offset that was last asked to be committed, and the one that is known to be. */
  requested = -1
  committed = -1
  /** How far work was done when the application committed an earlier offset. That earlier offset stands until more is done. */
  overruled = -1
  /** The value of `overruled` that belongs to `committed`. */
  #committedOverruled = -1
  /** Seeks so far, and the offset of the last one. */
  #seekCount = 0
  #soughtOffset = -1
  /** The end of the furthest work that is finished, whatever is unfinished before it. */
  #doneOffset = -1
  /** The committed offset when the watchdog last found it in order, and when that was, monotonic. */
  inOrder: { readonly committed: number; readonly atMs: number } = { committed: -1, atMs: 0 }
  readonly #abort = new AbortController()
  #inHandCount = 0
  #handsEmpty: Deferred<void> | undefined

  constructor({ key, topic, topicId, partition, epoch }: MemberPartition) {
    this.key = key
    this.topic = topic
    this.topicId = topicId
    this.partition = partition
    this.epoch = epoch
  }

  /** Aborts when the results of work in hand do not count any more. */
  get signal(): AbortSignal {
    return this.#abort.signal
  }

  get place(): AssignedPartition {
    return { topic: this.topic, partition: this.partition, epoch: this.epoch }
  }

  abort(reason: unknown): void {
    this.#abort.abort(reason)
  }

  /** Reading begins at `offset`. */
  startAt(offset: number): void {
    this.watermark = new Watermark(offset)
  }

  /** The application continues from `offset`. */
  seek(offset: number): void {
    this.watermark.seek(offset)
    this.#seekCount++
    this.#soughtOffset = offset
    this.#doneOffset = -1
    // Skipping records does not say that they are done.
    this.mark = Math.min(this.mark, offset)
    this.overruled = -1
    this.#committedOverruled = -1
  }

  /** Reading continues from `offset`, because the log does not have the offset where it was. */
  jump(offset: number): void {
    if (this.#soughtOffset > offset) this.seek(offset)
  }

  /** Whether the application has seeked since this work was planned. */
  hasMovedSince({ seekCount }: Work): boolean {
    return seekCount !== this.#seekCount
  }

  /** Whether the application has gone back since, to before the end of this work: its records come again. */
  isSuperseded(work: Work): boolean {
    return this.hasMovedSince(work) && work.nextOffset > this.#soughtOffset
  }

  /** The application asks for an offset of its choice to be committed. */
  overrule(offset: number): void {
    const { low } = this.watermark
    this.requested = offset
    this.overruled = offset < low ? low : -1
  }

  /** The offset is committed. `overruled`: its value when that was asked for. */
  accepted(offset: number, mayGoBack: boolean, overruled: number): void {
    this.committed = mayGoBack ? offset : Math.max(this.committed, offset)
    this.#committedOverruled = overruled
  }

  /** The commit failed: what was committed before it stands. */
  refused(): void {
    this.requested = this.committed
    this.overruled = this.#committedOverruled
  }

  /** The offset to commit without being asked; -1: none. */
  due(isManual: boolean): number {
    const { low } = this.watermark
    const offset = isManual ? Math.min(this.mark, low) : low
    // After a seek beyond the end of the log no member could begin there.
    if (offset === this.#soughtOffset && offset > (this.fetch?.highWatermark ?? offset)) return -1
    return offset > this.overruled ? offset : -1
  }

  /** The application does not get this work. It counts as committed by the application if everything before it is. */
  passOver(work: Work): void {
    const { first, low } = this.watermark
    if (first === work && Math.max(this.mark, this.committed) >= low) this.mark = work.nextOffset
  }

  finish(work: Work): void {
    this.watermark.finish(work)
    if (!this.isSuperseded(work)) this.#doneOffset = Math.max(this.#doneOffset, work.nextOffset)
  }

  /** Whether finished work is not committed although no unfinished work before it explains that. */
  get isOwed(): boolean {
    const { first } = this.watermark
    const isExplained = first !== undefined && first.state !== 'over'
    return this.#doneOffset > Math.max(this.committed, this.overruled) && !isExplained
  }

  plan(nextOffset: number, leaderEpoch: number): Work {
    const work: Work = {
      assigned: this,
      seekCount: this.#seekCount,
      nextOffset,
      leaderEpoch,
      isFinished: false,
      state: 'planned',
      beganMs: undefined,
    }
    this.watermark.add(work)
    return work
  }

  took(): void {
    this.#inHandCount++
  }

  putDown(): void {
    if (--this.#inHandCount > 0) return
    this.#handsEmpty?.resolve()
    this.#handsEmpty = undefined
  }

  get isInHand(): boolean {
    return this.#inHandCount > 0
  }

  /** Resolves when no work on it is in hand. */
  handsEmpty(): Promise<void> {
    if (this.#inHandCount === 0) return Promise.resolve()
    this.#handsEmpty ??= createDeferred<void>()
    return this.#handsEmpty.promise
  }
}

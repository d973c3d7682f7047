/**
 * Runs one route on one node. Each *round* reads from the source partitions that the node leads, and commits the copies and the new
 * positions in one transaction. After a failed round the positions are loaded again, so the outcome of that round need not be known.
 */
import type { TopicMetadata } from '../../controller/metadata/image.ts'
import type { StoredRoute } from '../../controller/metadata/routes.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { backoffMs, sleep, waitAtMost } from '../../protocol/retry.ts'
import { allOf } from '../../runtime/concurrently.ts'
import { nextTurn } from '../../runtime/turns.ts'
import { accessOfOwner } from '../access/owner-access.ts'
import type { RequestContext } from '../access/request-context.ts'
import { ReadLease } from '../limits/read-memory.ts'
import type { Partition } from '../partitions/partition.ts'
import { WINDOW_BYTES } from '../records/decode-records.ts'
import { DecodingFilter } from '../records/decoding-filter.ts'
import { nodeContext } from '../records/node-context.ts'
import { requireLeaderPartition } from '../records/read-batches.ts'
import { TopicWriter } from '../records/topic-writer.ts'
import type { ProducerEpoch } from '../transactions/markers.ts'
import { type TransactionStep, writeAtomically, writeStep } from '../transactions/operations/atomic-write.ts'
import { CopiedKeys } from './copied-keys.ts'
import { packCopies } from './copy-batches.ts'
import type { Cursor, Round } from './cursor.ts'
import { loadCursors } from './load-cursors.ts'
import { PartitionErrors } from './partition-errors.ts'
import { blockedReason } from './permissions.ts'
import { encodePosition, type Position, type RouteCounts } from './position.ts'
import { commitPositions, PURPOSE } from './position-store.ts'
import type { RouteServices } from './services.ts'
import { deletesUnmatchedKeys } from './table-rules.ts'
import { targetRoom } from './target-room.ts'

/** A round shrinks to this size after failures, so that it eventually fits the owner's quota and the target's memory budgets. */
const ROUND_BYTES_MIN = 16 * 1024

/** The rounds that overlap, before the copier checks again which partitions it leads. */
const STEP_ROUNDS_MAX = 8

/** The minimum interval between commits of positions that have advanced without a copy. */
const COMMIT_INTERVAL_MS = 250

const BACKOFF_MAX_MS = 1000

/** An idle copier is woken by new records and metadata changes. It also checks its partitions at this interval. */
const IDLE_MS = 30_000

export class Copier {
  readonly route: StoredRoute
  readonly errors: PartitionErrors
  /** Resolves after `stop`, when the last transaction has ended. */
  readonly finished: Promise<void>
  readonly #broker: RouteServices
  readonly #onCommitted: (counts: RouteCounts) => void
  readonly #filter: DecodingFilter
  readonly #stopped = new AbortController()
  /** The context of the route's owner, in which the copies are written. */
  readonly #context: RequestContext
  /** The cursors by partition, in the order in which they are read. */
  readonly #cursors = new Map<number, Cursor>()
  /** The numbers of the source partitions that this node leads. */
  #led: readonly number[] = []
  #copiedKeys: CopiedKeys | undefined
  /** False if the target may have copies that `#copiedKeys` does not know, because positions were loaded. */
  #areKeysCurrent = false
  #roundBytes = WINDOW_BYTES
  #committedAtMs = Number.NEGATIVE_INFINITY
  #woken = Promise.withResolvers<void>()

  constructor(broker: RouteServices, route: StoredRoute, onCommitted: (counts: RouteCounts) => void) {
    this.route = route
    this.errors = new PartitionErrors(broker.runtime, route.name, broker.router.failoverMs)
    this.#broker = broker
    this.#onCommitted = onCommitted
    const owner = { kind: 'route', group: route.name, topic: route.source } as const
    const onUndecodable = broker.counters.undecodable.counterOf(owner)
    this.#context = nodeContext(broker, PURPOSE, { access: accessOfOwner(broker.guard, route), signal: this.#stopped.signal })
    this.#filter = new DecodingFilter(broker, route.filter, { access: this.#context.access, onUndecodable })
    this.finished = this.#run()
  }

  /** Notifies the copier that its topics or its owner's permissions may have changed. */
  wake(): void {
    this.errors.endBackoffs()
    this.#woken.resolve()
  }

  /** Stops copying. A transaction in progress is aborted unless its commit has begun. */
  stop(): void {
    this.#stopped.abort()
    this.wake()
  }

  /** The main loop. Never rejects. */
  async #run(): Promise<void> {
    const { timers, random } = this.#broker.runtime
    const { signal } = this.#stopped
    for (let failures = 0; !signal.aborted;) {
      try {
        this.#woken = Promise.withResolvers()
        await this.#step()
        failures = 0
      } catch (caught) {
        const error = TidemarkError.from(caught)
        this.#cursors.clear()
        this.#roundBytes = Math.max(ROUND_BYTES_MIN, this.#roundBytes / 2)
        // The next round is a new transaction, so even an error that is not retriable may not recur.
        if (!signal.aborted) for (const partition of this.#led) this.errors.add(partition, error, true)
        await sleep(backoffMs(++failures, random, 0, BACKOFF_MAX_MS), timers, signal).catch(() => {})
      }
    }
  }

  /** Runs the next rounds, or waits until there may be work. */
  async #step(): Promise<void> {
    const { view, guard, quotas, runtime } = this.#broker
    const source = view.image.topics.get(this.route.source)
    if (source === undefined || blockedReason(guard, view.image, this.route) !== undefined) {
      this.errors.retain([])
      return this.#wait(IDLE_MS, [])
    }
    const throttleMs = quotas.waitMs('producer_byte_rate', this.#context)
    if (throttleMs > 0) return this.#wait(throttleMs, [])
    const unloaded = this.#reviewPartitions(source)
    if (unloaded.length > 0) {
      await this.#broker.transactions.enable()
      for (const cursor of await loadCursors(this.#broker, this.route, source.topicId, unloaded))
        this.#cursors.set(cursor.partition.partition, cursor)
      this.#areKeysCurrent = false
      return
    }
    const ready = [...this.#cursors.values()].filter(({ partition }) => this.errors.startAttempt(partition.partition))
    const hasUnread = ready.some((cursor) => cursor.hasUnread)
    if (hasUnread) await this.#copy(source, ready)
    const commitInMs = this.#moved().length === 0 ? IDLE_MS : this.#committedAtMs + COMMIT_INTERVAL_MS - runtime.clock.monotonic()
    if (commitInMs <= 0) await this.#commit(source, undefined)
    for (const { partition } of ready) this.errors.finishAttempt(partition.partition)
    if (hasUnread || commitInMs <= 0) return
    await this.#wait(Math.min(commitInMs, this.errors.nextRetryInMs), ready)
  }

  /** Drops the cursors that a leader change has invalidated, and returns the partitions that need a new one. */
  #reviewPartitions({ name: topic, topicId, partitions }: TopicMetadata): Partition[] {
    const { nodeId } = this.#broker.config
    this.#led = partitions.flatMap(({ leader }, number) => (leader === nodeId ? [number] : []))
    this.errors.retain(this.#led)
    for (const [number, { partition, leaderEpoch }] of this.#cursors)
      if (partition.isRetired || !partition.isLeader || partition.leaderEpoch !== leaderEpoch || partition.topicId !== topicId)
        this.#cursors.delete(number)
    return this.#led.flatMap((partition) => {
      if (this.#cursors.has(partition) || !this.errors.startAttempt(partition)) return []
      try {
        return [requireLeaderPartition(this.#broker, { topic, topicId, partition })]
      } catch (error) {
        this.errors.add(partition, TidemarkError.from(error))
        return []
      }
    })
  }

  /** Returns the keys in the target, if the route deletes those that no longer match. */
  async #loadCopiedKeys(): Promise<CopiedKeys | undefined> {
    const { image } = this.#broker.view
    const target = deletesUnmatchedKeys(image, this.route) ? image.topics.get(this.route.target) : undefined
    if (this.#copiedKeys?.targetId !== target?.topicId || this.#copiedKeys?.isRebuildDue === true) {
      this.#copiedKeys = target && new CopiedKeys(this.#broker, this.route.source, target.topicId)
      this.#areKeysCurrent = false
    }
    if (target !== undefined && !this.#areKeysCurrent) await this.#copiedKeys?.catchUp(target, this.#stopped.signal)
    this.#areKeysCurrent = true
    return this.#copiedKeys
  }

  async #copy(source: TopicMetadata, cursors: readonly Cursor[]): Promise<void> {
    const unread = cursors.filter(({ hasUnread }) => hasUnread)
    let round: Round | undefined = await this.#read(unread, await this.#loadCopiedKeys())
    for (let count = 1; round !== undefined; count++) round = await this.#finish(source, round, count < STEP_ROUNDS_MAX ? cursors : [])
  }

  async #read(cursors: readonly Cursor[], copiedKeys?: CopiedKeys): Promise<Round> {
    const broker = this.#broker
    const { route } = this
    const writer = await TopicWriter.open(this.#context, broker, route.target, () => Promise.resolve([]))
    const round: Round = {
      route,
      filter: this.#filter,
      copiedKeys,
      writer,
      reserveRoom: await targetRoom(broker, broker.view.image.topics.get(route.target)),
      targetPartitionCount: broker.view.image.topics.get(route.target)?.partitions.length ?? 1,
      nowMs: broker.time.atMost(),
      lease: new ReadLease(broker.readMemory),
      copies: [],
      remainingBytes: this.#roundBytes,
      isCompressed: false,
    }
    await this.#fill(round, cursors)
    return round
  }

  /**
   * Commits a round. If some of `ahead` have more records, it reads the next round meanwhile and returns it. The positions then include
   * that round's copies, so the caller must finish it before anything else commits them.
   */
  async #finish(source: TopicMetadata, round: Round, ahead: readonly Cursor[]): Promise<Round | undefined> {
    const broker = this.#broker
    let next: Round | undefined
    try {
      // A record may have been committed just after a permission was revoked or the route was changed.
      if (this.#stopped.signal.aborted || blockedReason(broker.guard, broker.view.image, this.route) !== undefined) this.#cursors.clear()
      else if (round.copies.length === 0) await round.lease.waitForRoom(this.#stopped.signal)
      else {
        const unread = this.#mayReadAhead(round) ? ahead.filter(({ hasUnread }) => hasUnread) : []
        await allOf([this.#commit(source, round), ...(unread.length === 0 ? [] : [this.#read(unread).then((read) => (next = read))])])
      }
      return next
    } catch (error) {
      next?.lease.resize(0)
      throw error
    } finally {
      round.lease.resize(0)
    }
  }

  /** False if the next round depends on the outcome of this one, or may have to wait. */
  #mayReadAhead({ copiedKeys, reserveRoom }: Round): boolean {
    const hasQuota = this.#broker.quotas.isLimited('producer_byte_rate', this.#context)
    return copiedKeys === undefined && reserveRoom === undefined && !hasQuota && !Number.isFinite(this.errors.nextRetryInMs)
  }

  /** Reads from the cursors in turn, until they have no more records or the round is full. */
  async #fill(round: Round, cursors: readonly Cursor[]): Promise<void> {
    const { timers } = this.#broker.runtime
    const queue = [...cursors]
    for (const cursor of queue) {
      if (round.remainingBytes <= 0) return
      const { partition } = cursor.partition
      // Move the cursor to the end, so that the next round begins with the partitions that this one has not reached.
      this.#cursors.delete(partition)
      this.#cursors.set(partition, cursor)
      try {
        if (!(await cursor.read(round))) return
        if (cursor.hasUnread) queue.push(cursor)
      } catch (caught) {
        const error = TidemarkError.from(caught)
        // A cursor that has used up the target's room is not failing. Those that got none go first in the next round.
        if (error.code === 'BACKLOG_FULL' && cursor.position.copied > cursor.committed.copied) return
        this.errors.add(partition, error)
      }
      await nextTurn(timers)
    }
  }

  #moved(): Cursor[] {
    return [...this.#cursors.values()].filter(({ position, committed }) => position !== committed)
  }

  /** Commits the positions that have moved. They need a transaction only if there are copies. */
  async #commit({ topicId }: TopicMetadata, round: Round | undefined): Promise<void> {
    const broker = this.#broker
    const { name, routeId } = this.route
    // The next round may advance the cursors during the commit.
    const moved = this.#moved().map((cursor) => ({ cursor, position: cursor.position }))
    const partitions = moved.map(({ cursor, position }) => ({
      partition: cursor.partition.partition,
      expectedOffset: cursor.committed.offset,
      ...encodePosition(this.route, position),
    }))
    const commit = (transaction?: ProducerEpoch) => commitPositions(broker, { name, routeId, topicId, partitions, transaction })
    if (round === undefined) await commit()
    else {
      const pack = (batch: Buffer) => packCopies(batch, round.writer.config, round.isCompressed)
      const write = writeStep(broker, new Map([[round.writer, round.copies]]), () => {}, pack)
      const step: TransactionStep = (transaction) => {
        transaction.include({ kind: 'group', group: name })
        return [commit(transaction.producer), ...write(transaction)]
      }
      await writeAtomically(this.#context, broker, [step], { forRoute: true })
      this.#roundBytes = Math.min(WINDOW_BYTES, this.#roundBytes * 2)
    }
    this.#committedAtMs = broker.runtime.clock.monotonic()
    for (const { cursor, position } of moved) this.#acknowledge(cursor, position)
  }

  #acknowledge(cursor: Cursor, position: Position): void {
    const { committed, partition } = cursor
    const lost = position.lost - committed.lost
    cursor.committed = position
    this.#onCommitted({ copied: position.copied - committed.copied, filtered: position.filtered - committed.filtered, lost })
    if (lost > 0) this.#broker.runtime.log.warn('route.records-lost', { route: this.route.name, partition: partition.name, count: lost })
  }

  /** Waits for `wake` or for a change in one of the cursors' partitions, but at most `ms`. */
  async #wait(ms: number, cursors: readonly Cursor[]): Promise<void> {
    const wake = (): void => this.#woken.resolve()
    const watcher = { bytesCommitted: wake, wake }
    for (const { partition } of cursors) partition.parked.add(watcher)
    await waitAtMost(this.#broker.runtime.timers, Math.ceil(ms), this.#woken.promise)
    for (const { partition } of cursors) partition.parked.delete(watcher)
  }
}

/**
 * The state of one group's queue on one partition: its progress, and the lease, delivery count and backoff of each unfinished job. Pure.
 *
 * ```
 * ready ──leased──> leased ──acknowledged──────────────> done
 *   ^                 │ released, retried, lease expired
 *   └─────────────────┤
 *                     └──out of attempts, rejected──> dead ──dead-lettered──> done
 * ```
 * Offsets are grouped into blocks. Each block is one record of the state log, and is rewritten whenever one of its jobs changes. A block
 * without unfinished jobs is deleted, so the size of the state depends on the unfinished jobs and not on the length of the partition.
 */
import type {
  QueueAdvanceLease,
  QueueKeyBacklog,
  QueueKeying,
  QueuePendingLetters,
  QueuePermitHolding,
  QueueRecheck,
  QueueReview,
} from '../../../protocol/gen/tidemark/v1/queue_records.ts'
import type { JobError } from '../../../protocol/jobs/job-states.ts'
import type { ProducerEpoch } from '../../transactions/markers.ts'
import { isExchangeWorker } from '../exchange-workers.ts'
import { errorBytesOf } from './job-errors.ts'
import { stackBytesOf } from './job-stacks.ts'
import { expiryOf, isBlocked, isOptionRecord, type OptionRecord, OptionState, type StoredOptions } from './option-state.ts'
import { KeyTurns, keySelector } from '../limits/key-turns.ts'
import { BLOCK_BYTES, ENTRY_BYTES, ERROR_MEMORY_FACTOR, JOB, JOB_PART_BYTES, QUEUE_BYTES } from './queue-memory.ts'
import { rankOf } from './ranks.ts'
import { type ResultRecord, ResultState } from '../results/result-state.ts'
import { TimeQueue } from './time-queue.ts'

/**
 * The number of consecutive offsets whose jobs are stored together in one state record, called a block. Jobs that a worker leases and
 * settles together usually fall into one or two blocks.
 */
export const BLOCK_OFFSETS = 64

/** Identifies the queue of a group on one partition. */
export interface QueueId {
  readonly group: string
  readonly topicId: string
  readonly partition: number
}

/** An unfinished record of the partition. */
export interface Job {
  /**
   * The job's state. `dead` means that it is waiting to be dead-lettered. `finished` marks a record that was completed or cancelled
   * before the scan reached it (at or beyond `nextOffset`, or in a key backlog), and must not become a job.
   */
  readonly state: 'ready' | 'leased' | 'dead' | 'finished'
  /** The delivery count. */
  readonly attempts: number
  /**
   * A time in milliseconds since 1970, or 0 if none applies. For a ready job it is the end of the retry backoff, for a leased job the lease
   * expiry, and for a dead job the time of its final failure.
   */
  readonly timeMs: number
  /** The hash of the record key, or 0 if the job is not ordered by key. Only the oldest unfinished job of each key is delivered. */
  readonly key: number
  /**
   * The lease holder. A ready job keeps it while it can be settled late (see `late-settlements.ts`), and a dead job if it is an SQS client.
   * Otherwise empty.
   */
  readonly worker: string
  /** The duration of the lease or, for a ready job, of its last backoff. 0 if there is none or it is unknown. */
  readonly leaseMs: number
  /** The number of failed attempts after which the job is dead-lettered. */
  readonly attemptsMax: number
  /** The failure reason of a dead job, or of a ready job whose last attempt can still be settled late. */
  readonly reason: string
  /** See `job-stacks.ts`. */
  readonly stack?: string | undefined
  /**
   * How many of the job's leases expired while the worker may also have been running other jobs. These expiries do not count as failed
   * attempts: see `attempts.ts`.
   */
  readonly excusedCount: number
  /** True if the job is suspected of crashing workers, and is therefore delivered alone. */
  readonly isSuspect: boolean
  /**
   * How an expiry of the current lease is treated. `shared`: the worker may be running other jobs, so this job is not blamed. `pending`:
   * the worker has not started this suspected job yet, so the job is just released, unless it `isReserved`. `alone`: the worker runs only
   * this job, so the expiry counts as a failed attempt. For a ready job with a `worker`, it is how the end of that lease was treated.
   */
  readonly isolation: 'shared' | 'pending' | 'alone'
  /** The transaction in which the worker has acknowledged this leased job. The lease cannot end before it does: see `pending-acks.ts`. */
  readonly transaction?: ProducerEpoch | undefined
  /** True if this leased job was cancelled. It is finished by whatever ends its lease. */
  readonly isCancelled?: true
  /** Set if the job was moved to the back of the queue: see `sqs-rules.ts`. It is not stored, because the next lease sets it again. */
  readonly rank?: number
  /** Set if the job has a key and was tracked with `ordering: 'latest'`. */
  readonly latest?: LatestKey | undefined
  /** Set if the job's record has options: see `option-state.ts`. */
  readonly options?: StoredOptions | undefined
  /** The errors of recent attempts: see `job-errors.ts`. */
  readonly errors?: readonly JobError[] | undefined
}

/** See `../limits/latest.ts`. */
export interface LatestKey {
  /** A collision-resistant hash of the record key. */
  readonly digest: string
  /** The offset of the oldest job that this job has superseded, directly or indirectly, or else its own offset. */
  readonly firstOffset: number
  /** The offset that determines the job's place in the order of delivery. */
  readonly rank: number
  /** For a redriven record, its offset minus the offset of its original. Otherwise 0. */
  readonly redriveDistance: number
}

/** How a queue uses the keys of its jobs: see `../limits/keying.ts`. */
export type Keying = Readonly<QueueKeying>

/** The progress of a recheck: see `../limits/keying.ts`. */
export type Recheck = Readonly<QueueRecheck>

/** The offsets that remain to be searched: see `../limits/review.ts`. */
export type Review = Readonly<QueueReview>

/** See `../limits/shared-state.ts`. */
export interface SharedState {
  readonly filter: readonly string[]
  /** The end of the last time slot that was reserved under the rate limit, in milliseconds since 1970. */
  readonly nextStartMs: number
  /** The time between job starts in that slot. */
  readonly intervalMs: number
  /** How far `nextStartMs` was in the future when it was stored. Undefined in the state of earlier versions. */
  readonly reservedMs?: number | undefined
  readonly holdings: readonly PermitHolding[]
  /** See `../limits/pause.ts`. `untilMs` is in milliseconds since 1970. */
  readonly pause?: { readonly untilMs: number; readonly durationMs: number } | undefined
}

/** The permits of one partition: see `../limits/concurrency/permit-pool.ts`. */
export type PermitHolding = Readonly<QueuePermitHolding>

/** The jobs that are acknowledged in one transaction whose outcome has not arrived. */
export interface PendingAcks extends ProducerEpoch {
  readonly offsets: Set<number>
}

export function transactionKey({ producerId, epoch }: ProducerEpoch): string {
  return `${producerId} ${epoch}`
}

export const NO_LEASE = {
  state: 'ready',
  timeMs: 0,
  worker: '',
  leaseMs: 0,
  reason: '',
  isolation: 'shared',
} as const satisfies Partial<Job>

export const NEW_JOB: Job = {
  ...NO_LEASE,
  attempts: 0,
  key: 0,
  attemptsMax: 0,
  excusedCount: 0,
  isSuspect: false,
  latest: undefined,
  options: undefined,
  errors: undefined,
}

export const FINISHED_JOB: Job = { ...NEW_JOB, state: 'finished' }

export function isUnfinished(job: Job | undefined): job is Job & { readonly state: Exclude<Job['state'], 'finished'> } {
  return job !== undefined && job.state !== 'finished'
}

export function isMarker(job: Job | undefined): boolean {
  return job?.state === 'finished'
}

/**
 * Whether a node has leased the job ahead of its AMQP or STOMP clients, and has not reported yet whether it has delivered it. Any settlement
 * is such a report.
 */
export function isReserved(job: Job | undefined): boolean {
  return job?.isolation === 'pending' && isExchangeWorker(job.worker)
}

/**
 * The jobs of one key that are counted but not tracked individually: every record with that key from `offset` up to the queue's
 * `nextOffset`. See `intake.ts`.
 */
export type KeyBacklog = Readonly<QueueKeyBacklog>

/**
 * Lifetime counters of a queue. Every finished job is counted once, as completed, dead-lettered, expired, compacted, purged, filtered,
 * superseded, cancelled, a duplicate or overdue. The times are in milliseconds since 1970, or 0 if the event has never occurred.
 */
export type QueueTotals = Readonly<typeof NO_TOTALS>

export const NO_TOTALS = {
  completed: 0,
  deadLettered: 0,
  expired: 0,
  compacted: 0,
  purged: 0,
  filtered: 0,
  superseded: 0,
  cancelled: 0,
  duplicates: 0,
  /** The overdue jobs that were dropped. The others are dead-lettered. */
  overdue: 0,
  /** The number of failed attempts. One job can be counted several times. */
  failed: 0,
  lastCompletedMs: 0,
  lastDeadLetterMs: 0,
  lastExpiredMs: 0,
}

/**
 * The jobs of `BLOCK_OFFSETS` consecutive offsets, indexed by relative offset. An undefined entry means that the job is finished or, at
 * `nextOffset` and beyond, that the record has not been scanned yet.
 */
export type Block = readonly (Job | undefined)[]

export interface QueueProgress {
  /** All records below this offset are finished. */
  readonly startOffset: number
  /**
   * The first offset that has not been scanned for jobs. A job can be at or beyond this offset only if it was admitted ahead, or if the
   * partition has lost its record and its worker has not been notified yet.
   */
  readonly nextOffset: number
  /** The epoch of the partition leader that reported `nextOffset`. Undefined if unknown, as in the state of earlier versions. */
  readonly leaderEpoch?: number | undefined
  /**
   * The result of the last round (batch of worker requests) that changed the state. It is kept to answer a retry if the response was lost.
   */
  readonly round?: Round | undefined
  /** How many partitions the topic had when the queue was created. Undefined: unknown. */
  readonly initialPartitionCount?: number | undefined
  /** Whether the worker that created the queue requested to start at the latest offset. Undefined: unknown. */
  readonly fromEnd?: boolean | undefined
  /** True if the queue was created only by adding or cancelling jobs. Its first worker still chooses its start position and its filter. */
  readonly isProvisional?: boolean | undefined
  /** True once a worker other than a webhook has requested jobs. See `../webhook-queues.ts`. */
  readonly hasWorkers?: boolean | undefined
  /** True if the last request for jobs was subject to `limits.concurrency`. */
  readonly hasConcurrencyLimit?: boolean | undefined
  /**
   * Opaque data from the caller of `finishJobs`, such as a redrive journal. It describes a write that was started and must be completed
   * after a failover.
   */
  readonly intent?: Buffer | undefined
  readonly totals: QueueTotals
  readonly backlogs: readonly KeyBacklog[]
  readonly keying?: Keying | undefined
  readonly recheck?: Recheck | undefined
  readonly review?: Review | undefined
  /** How many failed jobs have been retried. Other queues watch it: see `../retries/failed-dependents.ts`. */
  readonly retryCount?: number | undefined
  /** See `../dead-letters/writer.ts`. It is removed as soon as one of its jobs is no longer dead. */
  readonly pendingLetters?: QueuePendingLetters | undefined
  /** See `advance-lease.ts`. */
  readonly advanceLease?: QueueAdvanceLease | undefined
  /** How often an operator has ended the pauses of all keys. */
  readonly resumeCount?: number | undefined
  /** The offset after the last job that was admitted ahead (see `intake.ts`). Undefined unless it is beyond `nextOffset`. */
  readonly aheadOffset?: number | undefined
  /** Set only in `SHARED_PARTITION`. */
  readonly shared?: SharedState | undefined
}

/** The stored result of a round (a batch of worker requests). The response to a retry is rebuilt from it. */
export interface Round {
  /** The idempotency key that the partition leader chose. */
  readonly id: number
  /** One entry per worker call, in order. */
  readonly answers: readonly RoundAnswer[]
}

export interface RoundAnswer {
  /** The indexes of the settlements that had no effect. */
  readonly lost: readonly number[]
  /** The entries of `lost` that only a pending transactional acknowledgement has prevented. */
  readonly blocked?: readonly number[]
  /** The leased offsets. */
  readonly leased: readonly number[]
}

export type QueueRecord = QueueId &
  (
    | { readonly kind: 'progress'; readonly value: QueueProgress | null }
    | { readonly kind: 'block'; readonly block: number; readonly value: Block | null }
    | ResultRecord
    | OptionRecord
  )

export interface QueueCounts {
  readonly ready: number
  /** The number of jobs that are waiting for a retry backoff to end. */
  readonly delayed: number
  readonly leased: number
  readonly dead: number
}

export class QueueState {
  readonly queueId: QueueId
  readonly results = new ResultState()
  readonly options = new OptionState()
  #progress: QueueProgress | undefined
  readonly #blocks = new Map<number, Block>()
  /** `#ready` orders the deliverable jobs by rank. `#timed` orders leased and delayed jobs by their expiry time. */
  readonly #ready = new TimeQueue()
  readonly #timed = new TimeQueue()
  /** The numbers of the blocks with `finished` markers, by their first offset. */
  readonly #markedBlocks = new TimeQueue()
  /** The offsets of the unfinished jobs of each key, oldest first. */
  readonly #offsetsByKey = new Map<number, number[]>()
  #offsetsByDigest: Map<string, readonly number[]> | undefined
  /** Replaces `#ready` while keys take turns. */
  #turns: KeyTurns | undefined
  readonly #dead = new Set<number>()
  /** The attempt number of each lease that `restartLeases` has restarted, by offset. */
  #restartedAttempts: Map<number, number> | undefined
  #pendingAcks: Map<string, PendingAcks> | undefined
  #readyCount = 0
  #delayedCount = 0
  #leasedCount = 0
  #reservedCount = 0
  #jobBytes = 0
  #stackBytes = 0
  #errorBytes = 0
  #lastRank = 0

  constructor(queueId: QueueId) {
    this.queueId = queueId
  }

  get isGone(): boolean {
    return this.#progress === undefined && !this.options.isShared
  }

  /** The queue's offsets and totals. Undefined if the queue does not exist yet. */
  get progress(): QueueProgress | undefined {
    return this.#progress
  }

  get counts(): QueueCounts {
    return { ready: this.#readyCount, delayed: this.#delayedCount, leased: this.#leasedCount, dead: this.#dead.size }
  }

  /** How many of the leased jobs are reserved. */
  get reservedCount(): number {
    return this.#reservedCount
  }

  /** The number of unfinished jobs that are tracked individually, which excludes the jobs in key backlogs. */
  get trackedCount(): number {
    return this.#readyCount + this.#delayedCount + this.#leasedCount + this.#dead.size
  }

  get memoryBytes(): number {
    const ownBytes = QUEUE_BYTES + this.#blocks.size * BLOCK_BYTES + (this.#progress?.backlogs.length ?? 0) * ENTRY_BYTES
    return ownBytes + this.#jobBytes + this.#errorBytes * ERROR_MEMORY_FACTOR + this.options.memoryBytes + this.results.memoryBytes
  }

  get stackBytes(): number {
    return this.#stackBytes
  }

  /** The stored size of the jobs' errors. */
  get errorBytes(): number {
    return this.#errorBytes
  }

  /** The highest `Job.rank` so far, or 0. */
  get lastRank(): number {
    return this.#lastRank
  }

  get blockCount(): number {
    return this.#blocks.size
  }

  trackedCountOf(key: number): number {
    return this.#offsetsByKey.get(key)?.length ?? 0
  }

  /**
   * Whether the record at `offset`, if the log has one, still has to be processed. A record that is only counted in a key backlog is
   * reported as finished.
   */
  isUnfinished(offset: number): boolean {
    const job = this.job(offset)
    return job === undefined ? offset >= (this.#progress?.nextOffset ?? 0) : isUnfinished(job)
  }

  /** Offsets of dead jobs that have not been copied to the dead-letter topic yet. */
  get dead(): ReadonlySet<number> {
    return this.#dead
  }

  /** The open transactions that have acknowledged jobs, by `transactionKey`. Undefined if there are none. */
  get pendingAcks(): ReadonlyMap<string, PendingAcks> | undefined {
    return this.#pendingAcks
  }

  /** When the next lease, backoff, hold or job expires, in milliseconds since 1970. Undefined if there is none. */
  get nextTimeMs(): number | undefined {
    const timedMs = this.#timed.first((offset, timeMs) => this.#waitsUntil(offset, timeMs))?.order
    const expiryMs = this.options.expiring.first((offset, timeMs) => expiryOf(this.job(offset)) === timeMs)?.order
    const nextMs = Math.min(timedMs ?? Infinity, expiryMs ?? Infinity, this.options.keyHolds.nextEndMs ?? Infinity)
    return nextMs === Infinity ? undefined : nextMs
  }

  /** Returns the job at `offset`, or undefined if it is finished, in a key backlog, or not scanned yet. */
  job(offset: number): Job | undefined {
    return this.#blocks.get(blockOf(offset))?.[offset % BLOCK_OFFSETS]
  }

  /** The offsets of the unfinished jobs with this key hash, oldest first. */
  offsetsOfKey(key: number): readonly number[] {
    return this.#offsetsByKey.get(key) ?? []
  }

  /** The offsets of the unfinished jobs with this key digest, in any order. */
  offsetsOfDigest(digest: string): readonly number[] {
    return this.#offsetsByDigest?.get(digest) ?? []
  }

  /** Undefined unless keys take turns. */
  get turns(): KeyTurns | undefined {
    return this.#turns
  }

  /** Whether only the oldest unfinished job of each key is deliverable. */
  get isOrderedByKey(): boolean {
    return (this.#progress?.keying?.perKey ?? 0) === 0
  }

  /** How many more jobs of the key `limits.perKey` allows to lease. */
  freeLeasesOf(key: number): number {
    if (key === 0 || this.isOrderedByKey) return Number.POSITIVE_INFINITY
    return (this.#progress?.keying?.perKey ?? 0) - (this.#turns?.leasedCountOf(key) ?? 0)
  }

  /** How many jobs of the key may start now if it has this hold. */
  startsOf(key: number, nowMs: number, hold = this.options.keyHolds.all.get(key)): number {
    return Math.min(this.freeLeasesOf(key), this.options.keyHolds.startsOf(key, hold, nowMs))
  }

  block(number: number): Block {
    return this.#blocks.get(number) ?? EMPTY_BLOCK
  }

  /** The numbers of the blocks that contain jobs. */
  blockNumbers(): Iterable<number> {
    return this.#blocks.keys()
  }

  apply(record: QueueRecord): void {
    if (record.kind === 'progress') this.#setProgress(record.value ?? undefined)
    else if (record.kind === 'block') this.#setBlock(record.block, record.value ?? EMPTY_BLOCK)
    else if (isOptionRecord(record)) this.options.apply(record)
    else this.results.apply(record)
    if (record.kind === 'key-hold') this.#turns?.resume(record.key)
  }

  /**
   * Returns the offsets of the next `max` deliverable jobs. With ordering by key, only the oldest job of each key is deliverable. This call
   * does not lease the jobs: they stay available until a state record changes them.
   */
  available(max: number, nowMs: number): number[] {
    if (this.#turns !== undefined)
      return this.#turns.next(
        max,
        keySelector((key) => this.startsOf(key, nowMs)),
      )
    const offsets: number[] = []
    this.#ready.take(
      () => offsets.length < max,
      (offset, rank) => (this.#isDeliverable(offset, rank) && offsets.push(offset) > 0 ? 'keep' : 'forget'),
    )
    return offsets
  }

  /** Returns the offsets of the `finished` markers below `upTo`, or of about `max` if there are more. */
  markersBelow(upTo: number, max: number): number[] {
    const offsets: number[] = []
    this.#markedBlocks.take(
      (firstOffset) => firstOffset < upTo && offsets.length < max,
      (number, firstOffset) => {
        const block = this.block(number)
        for (const [index, job] of block.entries()) if (isMarker(job) && firstOffset + index < upTo) offsets.push(firstOffset + index)
        return block.some(isMarker) ? 'keep' : 'forget'
      },
    )
    return offsets
  }

  /** Returns the offsets of at most `max` jobs whose lease or backoff has expired at `nowMs`. */
  due(nowMs: number, max: number): number[] {
    const offsets = new Set<number>()
    this.#timed.take(
      (timeMs) => timeMs <= nowMs && offsets.size < max,
      (offset, timeMs) => {
        if (!this.#waitsUntil(offset, timeMs)) return 'forget'
        offsets.add(offset)
        return 'keep'
      },
    )
    return [...offsets]
  }

  /**
   * Restarts all leases after a coordinator failover, because node clocks differ and workers could not extend their leases while the queue
   * had no coordinator. A backoff restarts only if more than its whole duration remains, because this coordinator's clock is behind.
   */
  restartLeases(nowMs: number): void {
    this.options.keyHolds.restart(nowMs)
    const advance = this.#progress?.advanceLease
    if (advance?.isVoid === false) (this.#restartedAttempts ??= new Map()).set(advance.offset, 1)
    const restarts = (job: Job | undefined): job is Job =>
      job?.state === 'leased' || (job?.state === 'ready' && job.leaseMs > 0 && job.timeMs > nowMs + job.leaseMs)
    for (const [number, block] of this.#blocks) {
      if (!block.some(restarts)) continue
      for (const [at, job] of block.entries())
        if (job?.state === 'leased') (this.#restartedAttempts ??= new Map()).set(number * BLOCK_OFFSETS + at, job.attempts)
      this.#setBlock(
        number,
        block.map((job) => (restarts(job) ? { ...job, timeMs: nowMs + job.leaseMs } : job)),
      )
    }
  }

  /** Whether the job's lease began before a coordinator failover, during which its worker may have been unable to extend or settle it. */
  isRestartedLease(offset: number, { attempts }: Job): boolean {
    return this.#restartedAttempts?.get(offset) === attempts
  }

  /**
   * Whether an entry of `#timed` is still valid, meaning that the job's lease or backoff still ends at `timeMs`. The state is checked too,
   * because a job that becomes dead exactly at its lease expiry keeps the same `timeMs`.
   */
  #waitsUntil(offset: number, timeMs: number): boolean {
    const job = this.job(offset)
    return job?.timeMs === timeMs && job.state !== 'dead' && job.transaction === undefined
  }

  /** Whether an entry of `#ready` is still valid. If not, a later change offers the job again. */
  #isDeliverable(offset: number, rank: number): boolean {
    const job = this.job(offset)
    if (job?.state !== 'ready' || job.timeMs > 0 || isBlocked(job) || rank !== rankOf(offset, job)) return false
    if (this.#progress?.review !== undefined && mayBeOutdated(job)) return false
    return job.key === 0 || !this.isOrderedByKey || this.#offsetsByKey.get(job.key)?.[0] === offset
  }

  #setProgress(progress: QueueProgress | undefined): void {
    const before = this.#progress
    this.#progress = progress
    const { perKey = 0, isFair, keyIntervalMs = 0 } = progress?.keying ?? {}
    const hasOtherHolds = this.options.keyHolds.configure(keyIntervalMs, progress?.resumeCount ?? 0)
    const isReviewed = before?.review !== undefined && progress?.review === undefined
    if (perKey === (before?.keying?.perKey ?? 0) && isFair === before?.keying?.isFair && !hasOtherHolds && !isReviewed) return
    // A limit has changed or a review has ended, so any ready job may be deliverable now.
    const isInLane = (offset: number, rank: number, key: number): boolean =>
      this.job(offset)?.key === key && this.#isDeliverable(offset, rank)
    this.#turns = perKey > 0 || isFair === true ? new KeyTurns(isInLane) : undefined
    for (const [number, block] of this.#blocks)
      for (const [index, job] of block.entries()) {
        this.#turns?.changed(undefined, job)
        if (job?.state === 'ready') this.#offer(number * BLOCK_OFFSETS + index, job)
      }
  }

  /** Makes `available` consider the job. */
  #offer(offset: number, job = this.job(offset)): void {
    if (this.#turns === undefined) this.#ready.add(offset, rankOf(offset, job))
    else this.#turns.offer(job?.key ?? 0, offset, rankOf(offset, job))
  }

  #setBlock(number: number, block: Block): void {
    const before = this.#blocks.get(number) ?? EMPTY_BLOCK
    const hadDead = this.#dead.size > 0
    const isEmpty = block.every((job) => job === undefined)
    if (isEmpty) this.#blocks.delete(number)
    else this.#blocks.set(number, block)
    let [hasOtherErrors, hasNewMarker] = [false, false]
    for (let index = 0; index < BLOCK_OFFSETS; index++) {
      const previous = before[index]
      const after = block[index]
      if (previous === after) continue
      this.#changed(number * BLOCK_OFFSETS + index, previous, after)
      hasOtherErrors ||= previous?.errors !== after?.errors
      hasNewMarker ||= isMarker(after)
    }
    if (hasNewMarker && !before.some(isMarker)) this.#markedBlocks.add(number, number * BLOCK_OFFSETS)
    if (hasOtherErrors) this.#errorBytes += errorBytesOf(block) - errorBytesOf(before)
    if (hadDead || this.#dead.size > 0) this.#stackBytes += stackBytesOf(block) - stackBytesOf(before)
  }

  #changed(offset: number, previous: Job | undefined, after: Job | undefined): void {
    if (previous !== undefined) this.#count(previous, -1)
    if (after !== undefined) this.#count(after, 1)
    this.#reservedCount += Number(isReserved(after)) - Number(isReserved(previous))
    if (after?.state === 'dead') this.#dead.add(offset)
    else this.#dead.delete(offset)
    if (previous?.options !== undefined || after?.options !== undefined) this.options.changed(offset, previous, after)
    this.#turns?.changed(previous, after)
    const oldKey = orderingKeyOf(previous)
    const key = orderingKeyOf(after)
    if (oldKey !== key && oldKey !== 0) this.#removeFromKey(oldKey, offset)
    if (oldKey !== key && key !== 0) this.#addToKey(key, offset)
    if (key !== 0 && after?.state === 'leased' && this.isOrderedByKey) this.#keepTurn(key, offset)
    if (previous?.latest?.digest !== after?.latest?.digest) this.#moveDigest(offset, previous?.latest?.digest, after?.latest?.digest)
    if (previous?.transaction !== after?.transaction) this.#movePendingAck(offset, previous?.transaction, after?.transaction)
    if (after === undefined || after.transaction !== undefined) return
    if (after.rank !== undefined) this.#lastRank = Math.max(this.#lastRank, after.rank)
    if (after.state !== 'dead' && after.timeMs > 0) this.#timed.add(offset, after.timeMs)
    if (after.state === 'ready' && after.timeMs === 0) this.#offer(offset, after)
  }

  #moveDigest(offset: number, from: string | undefined, to: string | undefined): void {
    this.#offsetsByDigest ??= new Map()
    if (from !== undefined) {
      const others = this.offsetsOfDigest(from).filter((other) => other !== offset)
      if (others.length === 0) this.#offsetsByDigest.delete(from)
      else this.#offsetsByDigest.set(from, others)
    }
    if (to !== undefined) this.#offsetsByDigest.set(to, [...this.offsetsOfDigest(to), offset])
  }

  #movePendingAck(offset: number, from: ProducerEpoch | undefined, to: ProducerEpoch | undefined): void {
    const all = this.#pendingAcks ?? new Map<string, PendingAcks>()
    if (from !== undefined) {
      const { offsets } = all.get(transactionKey(from)) as PendingAcks
      offsets.delete(offset)
      if (offsets.size === 0) all.delete(transactionKey(from))
    }
    if (to !== undefined) {
      const acks = all.get(transactionKey(to)) ?? { producerId: to.producerId, epoch: to.epoch, offsets: new Set() }
      acks.offsets.add(offset)
      all.set(transactionKey(to), acks)
    }
    this.#pendingAcks = all.size === 0 ? undefined : all
  }

  #count({ state, timeMs, reason, stack, key, latest, options }: Job, by: number): void {
    if (state === 'finished') return
    const partCount = Number(key !== 0) + Number(latest !== undefined) + Number(options !== undefined)
    this.#jobBytes += by * (JOB.bytes + partCount * JOB_PART_BYTES + reason.length + (stack?.length ?? 0))
    if (state === 'leased') this.#leasedCount += by
    else if (state === 'ready' && timeMs === 0) this.#readyCount += by
    else if (state === 'ready') this.#delayedCount += by
  }

  #addToKey(key: number, offset: number): void {
    const offsets = this.#offsetsByKey.get(key) ?? []
    this.#offsetsByKey.set(key, offsets)
    // Search from the end, because jobs are added in offset order except when the state log is replayed.
    const at = offsets.findLastIndex((other) => other < offset)
    // A job whose dependencies have completed can be older than the running job of its key, but must wait for it.
    const waits = at < 0 && this.job(offset)?.options !== undefined && this.job(offsets[0] ?? offset)?.state === 'leased'
    offsets.splice(waits ? 1 : at + 1, 0, offset)
  }

  /** Moves a leased job ahead of the dependent jobs that it has overtaken. A replay of the state log can add those first. */
  #keepTurn(key: number, offset: number): void {
    const offsets = this.#offsetsByKey.get(key) as number[]
    if (offsets[0] === offset || this.job(offsets[0] as number)?.options === undefined) return
    offsets.unshift(...offsets.splice(offsets.indexOf(offset), 1))
  }

  /** Removes a job from its key's list. If it was the key's oldest job, the next one becomes deliverable. */
  #removeFromKey(key: number, offset: number): void {
    const offsets = this.#offsetsByKey.get(key) ?? []
    const at = offsets.indexOf(offset)
    if (at >= 0) offsets.splice(at, 1)
    const [next] = offsets
    if (next === undefined) this.#offsetsByKey.delete(key)
    else if (at === 0 && this.isOrderedByKey) this.#offer(next)
  }
}

/**
 * The key by which the job is ordered. A job has no place in that order until its dependencies have completed. Otherwise it could block a
 * job on which it indirectly depends.
 */
export function orderingKeyOf(job: Job | undefined): number {
  return job === undefined || (job.options !== undefined && job.options.blockedSinceMs > 0) ? 0 : job.key
}

/** Whether the job was redriven or retried under `ordering: 'latest'`, so that a newer job of its key may have finished already. */
export function mayBeOutdated(job: Job | undefined): boolean {
  return job?.latest !== undefined && (job.latest.redriveDistance > 0 || job.options?.firstAttempt !== undefined)
}

export function blockOf(offset: number): number {
  return Math.floor(offset / BLOCK_OFFSETS)
}

const EMPTY_BLOCK: Block = Object.freeze(Array.from<undefined>({ length: BLOCK_OFFSETS }))

/** A copy-on-write view of a queue's state while one decision changes it. `records` returns the changes to write. Pure. */
import { errorsAfter, QUEUE_ERROR_BYTES_MAX } from './job-errors.ts'
import type { KeyHold } from '../limits/key-holds.ts'
import { keySelector } from '../limits/key-turns.ts'
import { isAhead, isBlocked } from './option-state.ts'
import { copyProgress, isSameProgress, type Mutable, progressAt } from './progress.ts'
import {
  type Block,
  BLOCK_OFFSETS,
  blockOf,
  FINISHED_JOB,
  isUnfinished,
  type Job,
  type KeyBacklog,
  mayBeOutdated,
  orderingKeyOf,
  type QueueProgress,
  type QueueRecord,
  type QueueState,
  type QueueTotals,
} from './queue-state.ts'
import { priorityOf, rankOf } from './ranks.ts'
import { type JobOutcome, NO_LOCATION } from '../results/result-state.ts'

/** The maximum number of obsolete markers that one decision removes. */
const MARKERS_MAX = 10_000

/** The initial position of a queue. Used only if the queue does not exist yet, or is provisional and gets its first round. */
export interface QueueOrigin {
  readonly offset: number
  readonly partitionCount?: number | undefined
  readonly fromEnd?: boolean | undefined
  readonly isProvisional?: boolean | undefined
}

export class Draft {
  readonly #state: QueueState
  readonly #blocks = new Map<number, (Job | undefined)[]>()
  /** Offsets that became ready in this draft. */
  readonly #fresh = new Set<number>()
  /** For each key hash, the net number of unfinished jobs that this draft has added. Negative if it has removed jobs. */
  readonly #keyChanges = new Map<number, number>()
  /** For each key digest, the offsets at which this draft has set a job. */
  #digestChanges: Map<string, number[]> | undefined
  readonly #epoch: number | undefined
  readonly #progress: Mutable<QueueProgress>
  #trackedCount: number
  readonly #outcomes: JobOutcome[] = []
  #takenCancellations: string[] | undefined
  #holds: Map<number, KeyHold | null> | undefined
  /** The time of a decision that admits jobs, in milliseconds since 1970. */
  nowMs = 0
  /** See `RoundRequest`. */
  endOffset: number | undefined
  /** The highest `Job.rank` so far, or 0. */
  lastRank: number
  /** Whether a job may have a priority. */
  hasPriorities: boolean
  /** Whether the queue stores the outcomes of failed and superseded jobs. Once true, it stays true. */
  keepsResults: boolean
  /** False while the node's state memory is full. */
  keepsErrors = true
  /** See `RoundResponse`. */
  hasSkippedJobs: true | undefined
  readonly totals: Mutable<QueueTotals>
  /** The backlog of each key that has more jobs than the queue tracks individually, by key hash. See `intake.ts`. */
  readonly backlogs: Map<number, KeyBacklog>

  /** `epoch` is the leader epoch of the partition leader that scanned the new records, if any. */
  constructor(state: QueueState, origin: QueueOrigin = { offset: 0 }, epoch?: number) {
    const { progress } = state
    this.#state = state
    this.#epoch = epoch
    this.#progress = copyProgress(progress ?? progressAt(origin.offset))
    if (progress === undefined || (progress.isProvisional === true && epoch !== undefined)) {
      const { offset, partitionCount: initialPartitionCount, fromEnd, isProvisional } = origin
      const position = { startOffset: offset, nextOffset: offset, leaderEpoch: epoch }
      this.#progress = copyProgress({ ...this.#progress, ...position, initialPartitionCount, fromEnd, isProvisional })
    }
    this.#trackedCount = state.trackedCount
    this.lastRank = state.lastRank
    this.hasPriorities = state.options.prioritizedCount > 0
    this.keepsResults = state.results.location !== undefined
    this.totals = { ...this.#progress.totals }
    this.backlogs = new Map(progress?.backlogs.map((backlog) => [backlog.key, backlog]))
  }

  /** The fields of the progress that a decision may assign. */
  get progress(): Mutable<Omit<QueueProgress, 'startOffset' | 'nextOffset' | 'leaderEpoch' | 'totals' | 'backlogs'>> {
    return this.#progress
  }

  get startOffset(): number {
    return this.#progress.startOffset
  }

  get nextOffset(): number {
    return this.#progress.nextOffset
  }

  /** The epoch of the leader that reported the records below `nextOffset`. */
  get leaderEpoch(): number | undefined {
    return this.#progress.leaderEpoch
  }

  /** The number of unfinished jobs that are tracked individually, which excludes the jobs in key backlogs. */
  get trackedCount(): number {
    return this.#trackedCount
  }

  trackedCountOf(key: number): number {
    return this.#state.trackedCountOf(key) + (this.#keyChanges.get(key) ?? 0)
  }

  /** The size of the stack traces before this decision. */
  get stackBytes(): number {
    return this.#state.stackBytes
  }

  /** An upper bound on the number of blocks after this decision. */
  get blockCountMax(): number {
    return this.#state.blockCount + this.#blocks.size
  }

  get changedBlockCount(): number {
    return this.#blocks.size
  }

  /** The offsets of the unfinished jobs with this key digest, oldest first. Omits jobs whose records are lost. */
  offsetsOfDigest(digest: string): number[] {
    const offsets = new Set([...this.#state.offsetsOfDigest(digest), ...(this.#digestChanges?.get(digest) ?? [])])
    return [...offsets].filter((offset) => this.job(offset)?.latest?.digest === digest && !this.isLost(offset)).sort((a, b) => a - b)
  }

  /** The key digests of the jobs that this draft has set. */
  changedDigests(): string[] {
    return [...(this.#digestChanges?.keys() ?? [])]
  }

  job(offset: number): Job | undefined {
    return this.#block(blockOf(offset))[offset % BLOCK_OFFSETS]
  }

  /** A job that was admitted ahead leaves a marker until the scan has passed its record. */
  set(offset: number, job: Job | undefined): void {
    const needsMarker = job === undefined && isAhead(this.job(offset)) && offset >= this.#unreadOffset
    this.#put(offset, needsMarker ? FINISHED_JOB : job)
  }

  /** Removes a job or a marker whose record no scan will find. */
  discard(offset: number): void {
    this.#put(offset, undefined)
  }

  holdOf(key: number): KeyHold | undefined {
    const hold = this.#holds?.get(key)
    return hold === undefined ? this.#state.options.keyHolds.all.get(key) : (hold ?? undefined)
  }

  setHold(key: number, hold: KeyHold | null): void {
    ;(this.#holds ??= new Map()).set(key, hold)
  }

  /** Whether a key may be paused. */
  get hasPauses(): boolean {
    const isPaused = (hold: KeyHold | null): boolean => hold !== null && hold.pausedUntilMs > 0
    return this.#holds?.values().some(isPaused) === true || this.#state.options.keyHolds.pausedCount(this.nowMs) > 0
  }

  #put(offset: number, job: Job | undefined): void {
    const number = blockOf(offset)
    let block = this.#blocks.get(number)
    if (block === undefined) {
      block = this.#state.block(number).slice()
      this.#blocks.set(number, block)
    }
    const before = block[offset % BLOCK_OFFSETS]
    block[offset % BLOCK_OFFSETS] = job
    this.#trackedCount += Number(isUnfinished(job)) - Number(isUnfinished(before))
    // The letter of a later failure at this offset must not be discarded as a duplicate of the pending batch.
    if (before?.state === 'dead' && job?.state !== 'dead' && this.#progress.pendingLetters?.offsets.includes(offset))
      this.#progress.pendingLetters = undefined
    if (orderingKeyOf(before) !== orderingKeyOf(job)) {
      this.#countKey(orderingKeyOf(before), -1)
      this.#countKey(orderingKeyOf(job), 1)
    }
    if (isAvailable(job)) this.#fresh.add(offset)
    else this.#fresh.delete(offset)
    if (job?.rank !== undefined) this.lastRank = Math.max(this.lastRank, job.rank)
    this.hasPriorities ||= priorityOf(job) > 0
    if (job?.latest !== undefined) this.#addDigest(job.latest.digest, offset)
  }

  /** Adds the reason of a failed attempt to the errors of a job that will be delivered again. */
  addError(offset: number, reason: string, failedMs: number): void {
    const job = this.job(offset)
    if (job?.state !== 'ready') return
    const freeBytes = this.keepsErrors ? QUEUE_ERROR_BYTES_MAX - this.#state.errorBytes : 0
    const errors = errorsAfter(job, { attempt: job.attempts, failedMs, reason }, this.#block(blockOf(offset)), freeBytes)
    this.set(offset, { ...job, errors })
  }

  /** Lets this decision lease a job that the state holds back for a review. */
  offer(offset: number): void {
    const job = this.job(offset)
    if (mayBeOutdated(job) && isAvailable(job)) this.#fresh.add(offset)
  }

  /** Tracks a job again that had finished. */
  revive(offset: number, job: Job): void {
    this.set(offset, job)
    this.#progress.startOffset = Math.min(this.#progress.startOffset, offset)
    this.#progress.retryCount = (this.#progress.retryCount ?? 0) + 1
  }

  /** Removes a job, and counts it in the total of its outcome. */
  finish(offset: number, outcome: 'superseded'): void {
    const attempts = this.job(offset)?.attempts ?? 0
    if (this.keepsResults) this.addOutcome({ offset, state: outcome, attempts, finishedMs: 0, result: null, reason: '' })
    this.set(offset, undefined)
    this.totals[outcome]++
  }

  /** Stores how a job has ended, in the same batch as the other changes. */
  addOutcome(outcome: JobOutcome): void {
    this.keepsResults = true
    const token = 'token' in outcome ? undefined : (this.job(outcome.offset) ?? this.#state.job(outcome.offset))?.options?.token
    this.#outcomes.push(token ? { ...outcome, token } : outcome)
  }

  /** Removes the cancellation that was stored for a token, and returns its time. Undefined if there is none. */
  takeCancellation(token: string): number | undefined {
    const cancelledMs = this.#state.options.cancelled.get(token)
    if (cancelledMs !== undefined) (this.#takenCancellations ??= []).push(token)
    return cancelledMs
  }

  /** Iterates over the jobs in a range of offsets, in offset order. The caller may change jobs during the iteration. */
  *jobs(from = 0, upTo = Number.POSITIVE_INFINITY): Generator<readonly [offset: number, job: Job]> {
    for (const number of this.#blockNumbers(from, upTo))
      for (const [index, job] of this.#block(number).entries()) {
        const offset = number * BLOCK_OFFSETS + index
        if (job !== undefined && offset >= from && offset < upTo) yield [offset, job]
      }
  }

  /** Whether the partition has lost the record of this leased job (see `truncate`). */
  isLost(offset: number): boolean {
    return offset >= this.#progress.nextOffset && !isAhead(this.job(offset))
  }

  /** Marks all offsets below `offset` as scanned. */
  advanceTo(offset: number): void {
    this.#progress.nextOffset = offset
    this.#progress.leaderEpoch = this.#epoch
    this.#progress.isProvisional = undefined
  }

  /**
   * Truncates the queue state after a partition failover. The new leader, of `epoch`, has the previously scanned records only below
   * `offset`; any later records in its log are new.
   *
   * A leased job whose record was lost is kept until its worker settles it or the lease expires. A new record at the same offset gets a
   * higher attempt number, so that a settlement for the lost record does not apply to it.
   */
  truncate(offset: number, epoch: number): void {
    this.#progress.leaderEpoch = epoch
    const { nextOffset, aheadOffset = nextOffset } = this.#progress
    if (offset >= Math.max(nextOffset, aheadOffset)) return
    for (const [at, job] of this.jobs(offset)) {
      if (job.state !== 'leased') this.discard(at)
      else if (job.options?.isAhead === true) this.set(at, { ...job, options: { ...job.options, isAhead: false } })
    }
    this.#progress.aheadOffset &&= Math.min(aheadOffset, offset)
    if (offset >= nextOffset) return
    for (const backlog of this.backlogs.values()) if (backlog.offset >= offset) this.backlogs.delete(backlog.key)
    this.#progress.nextOffset = offset
    this.#progress.startOffset = Math.min(this.#progress.startOffset, offset, this.#progress.recheck?.offset ?? offset)
  }

  /** The offsets of the next `max` jobs that can be leased: in the order of their turns in a fair queue, and otherwise ascending. */
  available(max: number): number[] {
    const state = this.#state
    const known = state.available(max, this.nowMs).filter((offset) => isAvailable(this.job(offset)))
    const keys = new Set<number>()
    const fresh = [...this.#fresh].sort((a, b) => a - b).filter((offset) => !state.isOrderedByKey || this.#isOldest(offset, keys))
    let offsets = [...new Set([...known, ...fresh])].sort((a, b) => a - b)
    if (this.#progress.keying === undefined && this.lastRank === 0 && !this.hasPriorities) return offsets.slice(0, max)
    if (this.#progress.review !== undefined) offsets = offsets.filter((offset) => !mayBeOutdated(this.job(offset)))
    if (state.turns === undefined) offsets.sort((a, b) => rankOf(a, this.job(a)) - rankOf(b, this.job(b)))
    else {
      const keyAt = (offset: number): number => this.job(offset)?.key ?? 0
      const mayStart = keySelector((key) => state.startsOf(key, this.nowMs, this.holdOf(key)))
      const jobs = offsets.map((offset) => ({ offset, key: keyAt(offset), rank: rankOf(offset, this.job(offset)) }))
      offsets = state.turns.sort(jobs).filter((offset) => mayStart(keyAt(offset)))
    }
    // A worker starts the jobs of a response in its order, which could put many of one key before the turns of the others.
    return this.#progress.keying?.isFair === true ? offsets.slice(0, max) : offsets.slice(0, max).sort((a, b) => a - b)
  }

  records(): QueueRecord[] {
    const { queueId, results } = this.#state
    const records = this.#jobRecords()
    if (this.keepsResults && results.location === undefined) records.push({ kind: 'results', ...queueId, value: NO_LOCATION })
    if (this.#outcomes.length > 0) records.push({ kind: 'outcomes', ...queueId, slot: results.freeSlot, value: this.#outcomes })
    for (const [key, value] of this.#holds ?? []) records.push({ kind: 'key-hold', ...queueId, key, value })
    for (const token of this.#takenCancellations ?? []) records.push({ kind: 'cancelled-token', ...queueId, token, value: null })
    return records
  }

  /** No scan returns below this offset. */
  get #unreadOffset(): number {
    return this.backlogs.values().reduce((lowest, { offset }) => Math.min(lowest, offset), this.#progress.nextOffset)
  }

  #jobRecords(): QueueRecord[] {
    const { queueId, progress } = this.#state
    const backlogs = [...this.backlogs.values()]
    const scannedUpTo = this.#unreadOffset
    // Markers are no longer needed there. Their records may have been skipped or deleted.
    for (const offset of this.#state.markersBelow(scannedUpTo, MARKERS_MAX))
      if (this.job(offset)?.state === 'finished') this.set(offset, undefined)
    const value = copyProgress(this.#progress)
    value.startOffset = this.#firstJob(scannedUpTo)
    if (value.aheadOffset !== undefined && value.aheadOffset <= value.nextOffset) value.aheadOffset = undefined
    value.totals = this.totals
    value.backlogs = backlogs
    const isSame = progress !== undefined && isSameProgress(progress, value)
    if (this.#blocks.size === 0 && isSame) return []
    const blocks = [...this.#blocks].map(
      ([block, jobs]): QueueRecord => ({ kind: 'block', ...queueId, block, value: jobs.some((job) => job !== undefined) ? jobs : null }),
    )
    return isSame && value.round === progress.round ? blocks : [...blocks, { kind: 'progress', ...queueId, value }]
  }

  #block(number: number): Block {
    return this.#blocks.get(number) ?? this.#state.block(number)
  }

  /**
   * The numbers of the blocks that may have jobs in an offset range, in ascending order. The cost is bounded by the size of the range or by
   * the number of stored blocks, whichever is smaller.
   */
  #blockNumbers(from: number, upTo: number): number[] {
    const [first, last] = [blockOf(from), blockOf(upTo - 1)]
    if (last - first < this.#state.blockCount) return Array.from({ length: Math.max(0, last - first + 1) }, (_, at) => first + at)
    const all = new Set([...this.#state.blockNumbers(), ...this.#blocks.keys()])
    return [...all].filter((number) => number >= first && number <= last).sort((a, b) => a - b)
  }

  /** The offset of the oldest tracked job, or `limit` if there is none below it. */
  #firstJob(limit: number): number {
    // Check the nearby offsets first, because the start offset usually moves little or not at all.
    const near = Math.min(limit, this.#progress.startOffset + BLOCK_OFFSETS)
    for (let offset = this.#progress.startOffset; offset < near; offset++) if (this.job(offset) !== undefined) return offset
    const [first] = this.jobs(near, limit)
    return first?.[0] ?? limit
  }

  #addDigest(digest: string, offset: number): void {
    this.#digestChanges ??= new Map()
    const others = this.#digestChanges.get(digest)?.filter((other) => other !== offset && this.job(other) !== undefined) ?? []
    this.#digestChanges.set(digest, [...others, offset])
  }

  #countKey(key: number, by: number): void {
    if (key !== 0) this.#keyChanges.set(key, (this.#keyChanges.get(key) ?? 0) + by)
  }

  /**
   * Whether the job is the oldest unfinished one with its key. Call it in offset order: `keys` accumulates the keys of the jobs checked so
   * far. If a job's predecessor was finished in this draft, the job becomes available only after the draft is applied. With
   * `ordering: 'latest'` it is available at once, because the next draft could supersede it in turn.
   */
  #isOldest(offset: number, keys: Set<number>): boolean {
    const key = this.job(offset)?.key ?? 0
    if (key === 0) return true
    const known = this.#state.offsetsOfKey(key)
    const oldest = this.#progress.keying?.isLatest === true ? known.find((other) => this.job(other) !== undefined) : known[0]
    if (oldest !== undefined) return oldest === offset
    const isFirst = !keys.has(key)
    keys.add(key)
    return isFirst
  }
}

function isAvailable(job: Job | undefined): boolean {
  return job?.state === 'ready' && job.timeMs === 0 && !isBlocked(job)
}

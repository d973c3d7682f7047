/**
 * The workers of one group at one partition, on the node that leads it.
 *
 * They are served in rounds. A round takes all calls that have come by now, reads what comes next in the log, has the coordinator of the
 * queue decide about all of them at once, and sends the records of what was handed out. So a hundred workers cost one commit, and not a
 * hundred. Who gets nothing waits for the next round: when records are committed, when a job comes back, when a lease or a pause ends. While
 * the group is paused everybody waits as if there were no jobs, and rounds only settle.
 */
import type { RecordView } from '../../protocol/batch-reader.ts'
import { TidemarkError, withOutcome } from '../../protocol/errors.ts'
import { murmur2 } from '../../protocol/partitioner.ts'
import type { Clock, Log, Random, Timer, Timers } from '../../runtime/runtime.ts'
import type { Deadline, Deadlines } from '../limits/deadlines.ts'
import type { Partition } from '../partitions/partition.ts'
import type { ParkedFetch, Purgatory } from '../partitions/purgatory.ts'
import type { ReadMemory } from '../limits/read-memory.ts'
import { BatchReader, packBatches } from './batch-reader.ts'
import type { Decided, WorkerResponse } from './coordinator.ts'
import type { ScannedRange } from './intake.ts'
import { type Found, RecordReader } from './record-reader.ts'
import { MIXED_ORDERING_WINDOW_MS } from './warnings.ts'
import type { LeaderInfo, Settlement, LeaseRequest, WorkerCall, WorkRequest } from './work.ts'

/** How many settlements one round takes on, and how many jobs. The last call may exceed it. */
const ROUND_MAX = 2000

/** Where order matters, many records may come after one of their key that is not done: so many are looked at to find others. */
const ORDERED_AHEAD = 1000

/** How long workers wait while nobody answers for the queue, as after the loss of a node. */
const PATIENCE_MS = 10_000

/** A round gets one of so many ids: hardly ever that of the round before, whichever node asked for that. */
const ROUND_IDS = 2 ** 48

/** After a refusal that does not say when to come back. */
const RETRY_MS = 50

/** The coordinator did not say what it has decided, if anything. Another one or the same soon will. */
const UNANSWERED: ReadonlySet<string> = new Set([
  'NOT_COORDINATOR',
  'COORDINATOR_NOT_AVAILABLE',
  'COORDINATOR_LOAD_IN_PROGRESS',
  'NOT_ENOUGH_REPLICAS_AFTER_APPEND',
  'REQUEST_TIMED_OUT',
  'SHUTTING_DOWN',
  'UNAVAILABLE',
])

export interface JobRequest extends WorkerCall {
  /** One job may always be larger. */
  readonly maxBytes: number
  /** Until when (monotonic) it waits for jobs. */
  readonly deadlineMs: number
  readonly isOrdered: boolean
  /** The first worker of a group leaves out what was written before. */
  readonly fromEnd: boolean
  /** The worker is stopping: its requests that wait for jobs end first, or they would get the jobs that it releases. */
  readonly isLeaving?: boolean
  /** The worker wants the batches of the log, and picks its records itself. */
  readonly takesBatches?: boolean
  /** It also takes more than it wants where that is the rest of a batch, which would be sent again otherwise. */
  readonly takesRest?: boolean
  /** Throws when the worker may not have the jobs, or not any more. */
  readonly check: () => void
}

export interface TakenJob {
  readonly attempt: number
  readonly leaseMs: number
  readonly record: RecordView
  /** It may be what crashes its workers, and is the only job in the answer: see `attempts.ts`. */
  readonly isSuspect: boolean
  /** A retry would dead-letter the job. Undefined: unknown. */
  readonly isLast?: boolean | undefined
}

export interface JobAnswer {
  readonly jobs: readonly TakenJob[]
  /** For who takes batches, instead of jobs: what is its own in them. */
  readonly leased?: WorkerResponse['leased']
  readonly batches?: readonly Buffer[]
  /** Of the records. */
  readonly bytes: number
  /** Settlements that came too late. */
  readonly lost: readonly Settlement[]
  /** How long the worker has waited for it. Leases run from now on. */
  readonly waitedMs: number
  /** A problem with the configuration of the workers. */
  readonly warning?: string | undefined
}

export type Answered = (answer: JobAnswer | TidemarkError) => void

export interface PartitionQueueParts {
  readonly partition: Partition
  readonly clock: Clock
  readonly timers: Timers
  readonly random: Random
  readonly purgatory: Purgatory
  readonly deadlines: Deadlines
  readonly readMemory: ReadMemory
  /** Nobody gets jobs until `setPaused` says otherwise. */
  readonly isPaused: boolean
  /** Asks the coordinator of the queue, whichever node that is. */
  readonly decide: (request: WorkRequest) => Promise<Decided>
  /** Whether the queue is new and its partition was added after the group began. */
  readonly isAddedLater: () => Promise<boolean>
  /** The warning for workers that disagree on ordering. */
  readonly mixedOrdering: string
  readonly log: Pick<Log, 'warn'>
}

/** A worker that waits. */
class Call implements Deadline {
  readonly request: JobRequest
  readonly sinceMs: number
  readonly #answered: Answered
  readonly #expired: () => void
  isOver = false
  /** The coordinator has decided about it, and knew what the partition has. */
  isTried = false
  /** How often it was sent to the coordinator without being refused. If at all, its settlements may have taken effect. */
  sentCount = 0

  constructor(request: JobRequest, sinceMs: number, answered: Answered, expired: () => void) {
    this.request = request
    this.sinceMs = sinceMs
    this.#answered = answered
    this.#expired = expired
  }

  get atMs(): number {
    return this.request.deadlineMs
  }

  expired(): void {
    this.#expired()
  }

  answer(answer: JobAnswer | TidemarkError): void {
    if (this.isOver) return
    this.isOver = true
    const mayBeApplied = this.sentCount > 0 && changesQueue(this.request)
    this.#answered(mayBeApplied && TidemarkError.is(answer) ? withOutcome(answer, 'indeterminate') : answer)
  }
}

const NOTHING: JobAnswer = { jobs: [], bytes: 0, lost: [], waitedMs: 0 }
const NO_JOBS: LeaseRequest = { max: 0, leaseMs: 0, attemptsMax: 0 }

export class PartitionQueue {
  readonly #parts: PartitionQueueParts
  readonly #reader: RecordReader
  /** For the backlogs of keys, which are behind the records that `reader` keeps. */
  readonly #rescanner: RecordReader
  readonly #batches: BatchReader
  /** In the order in which they came. */
  #calls: Call[] = []
  /** In which the node leads the partition. */
  #leaderEpoch = -1
  /** What the coordinator said last in this epoch. Undefined: nothing yet. */
  #known: Decided | undefined
  /** When (monotonic) that is out of date. */
  #changeAtMs = Number.POSITIVE_INFINITY
  /** Records were there, and none of them was taken in: too many are unfinished. */
  #isAtLimit = false
  /** The last round has leased jobs and had no read memory for any of them. */
  #isShortOfMemory = false
  #recordBytes = 0
  /** When (monotonic) a worker last asked for jobs with and without ordering by key. */
  readonly #askedMs = { ordered: Number.NEGATIVE_INFINITY, unordered: Number.NEGATIVE_INFINITY }
  #isAtWork = false
  #isPaused: boolean
  #isClosed = false
  #keepsRecords = true
  #parked: ParkedFetch | undefined
  #timer: Timer | undefined
  /** When (monotonic) somebody last asked. */
  usedMs: number

  constructor(parts: PartitionQueueParts) {
    this.#parts = parts
    this.#isPaused = parts.isPaused
    this.#reader = new RecordReader(parts.partition, parts.readMemory)
    this.#rescanner = new RecordReader(parts.partition, parts.readMemory)
    this.#batches = new BatchReader(parts.partition, parts.readMemory)
    this.usedMs = parts.clock.monotonic()
  }

  get waitingCount(): number {
    return this.#calls.length
  }

  /** Calls `answered` once, unless the caller gives up before. */
  ask(request: JobRequest, answered: Answered): { cancel(): void } {
    const { clock, deadlines } = this.#parts
    this.usedMs = clock.monotonic()
    if (request.wanted.max > 0) this.#noteOrdering(request)
    if (request.isLeaving === true)
      for (const other of this.#calls) if (other.request.worker === request.worker && !changesQueue(other.request)) other.answer(NOTHING)
    const call = new Call(request, this.usedMs, answered, () => this.#expire(call))
    this.#calls.push(call)
    // Settlements must not wait for memory: their leases might expire.
    if (changesQueue(request)) this.#stopWaitingForMemory()
    if (request.deadlineMs > this.usedMs) deadlines.add(call)
    void this.#work()
    return {
      cancel: () => {
        call.isOver = true
        if (!this.#isAtWork) this.#sweep()
      },
    }
  }

  /** The worker does not get these jobs: others do. */
  giveBack(worker: string, jobs: readonly { readonly offset: number; readonly attempt: number }[]): void {
    if (jobs.length === 0) return
    const settlements = jobs.map(({ offset, attempt }): Settlement => ({ offset, attempt, outcome: { kind: 'return' } }))
    this.#settle(worker, settlements)
  }

  /** Whether the group is paused. Who has waited for the end of that is served at once. */
  setPaused(isPaused: boolean): void {
    if (isPaused === this.#isPaused) return
    this.#isPaused = isPaused
    void this.#work()
  }

  /** Makes the next round ask the coordinator where the queue stands. */
  refresh(): void {
    this.#leaderEpoch = -1
    void this.#work()
  }

  close(reason: TidemarkError): void {
    this.#isClosed = true
    this.#dismiss(reason)
    this.#stopWaitingForMemory()
    this.dropRecords()
  }

  /** The queue is no longer used. Frees the records that it has read ahead, at the latest when its rounds end. */
  dropRecords(): void {
    this.#keepsRecords = false
    if (!this.#isAtWork) this.#releaseMemory()
  }

  #stopWaitingForMemory(): void {
    this.#reader.stopWaiting()
    this.#rescanner.stopWaiting()
  }

  #releaseMemory(): void {
    for (const reader of [this.#reader, this.#rescanner]) {
      if (this.#keepsRecords) reader.idle()
      else reader.close()
    }
  }

  /** A round waits for memory only while no call settles anything. */
  get #mayWaitForMemory(): boolean {
    return !this.#isClosed && !this.#calls.some(({ isOver, request }) => !isOver && changesQueue(request))
  }

  #noteOrdering({ isOrdered }: JobRequest): void {
    const wasMixed = this.#hasMixedOrdering
    this.#askedMs[isOrdered ? 'ordered' : 'unordered'] = this.usedMs
    if (!wasMixed && this.#hasMixedOrdering) this.#parts.log.warn('queue.ordering-mismatch', { hint: this.#parts.mixedOrdering })
  }

  get #hasMixedOrdering(): boolean {
    return this.#parts.clock.monotonic() - Math.min(this.#askedMs.ordered, this.#askedMs.unordered) < MIXED_ORDERING_WINDOW_MS
  }

  #dismiss(reason: TidemarkError): void {
    for (const call of this.#calls) call.answer(reason)
    this.#sweep()
  }

  #settle(worker: string, settlements: readonly Settlement[]): void {
    const call = { worker, settlements, wanted: NO_JOBS }
    this.ask({ ...call, maxBytes: 0, deadlineMs: 0, isOrdered: false, fromEnd: false, check: () => {} }, (answer) => {
      if (!TidemarkError.is(answer)) return
      // Another node has begun to lead the partition, and does not know of these jobs. The coordinator does.
      const request = { calls: [call], seen: { from: 0, upTo: 0, jobs: [] }, logStartOffset: 0 }
      // What cannot be given back at all comes back by itself when the lease ends.
      this.#parts.decide(request).catch(() => {})
    })
  }

  #expire(call: Call): void {
    // A round that is under way may have something for it.
    if (this.#isAtWork) return
    call.answer(NOTHING)
    this.#sweep()
  }

  async #work(): Promise<void> {
    if (this.#isAtWork) return
    this.#isAtWork = true
    this.#stopWaiting()
    try {
      while (this.#isDue()) {
        await this.#round()
        // Others have their turn, and calls that come meanwhile share the next round.
        await new Promise<void>((resolve) => this.#parts.timers.nextTurn(resolve))
      }
    } finally {
      this.#isAtWork = false
    }
    if (!this.#keepsRecords) this.#releaseMemory()
    this.#sweep()
    this.#wait()
  }

  /** Forgets calls that are over. */
  #sweep(): void {
    const nowMs = this.#parts.clock.monotonic()
    for (const call of this.#calls) {
      const isLate = call.atMs <= nowMs && !changesQueue(call.request)
      if (isLate && (call.isTried || !this.#isDue())) call.answer(NOTHING)
      if (call.isOver) this.#parts.deadlines.remove(call)
    }
    this.#calls = this.#calls.filter(({ isOver }) => !isOver)
    if (this.#calls.length === 0 && !this.#isAtWork) this.#stopWaiting()
  }

  #isDue(): boolean {
    const mayGet = this.mayHaveJobs
    return this.#calls.some(({ isOver, request }) => !isOver && (changesQueue(request) || (mayGet && request.wanted.max > 0)))
  }

  /** False: who asks has to wait. */
  get mayHaveJobs(): boolean {
    const { partition, clock } = this.#parts
    // A new group begins where the records end now, or it would miss what is written while it is paused.
    if (this.#known === undefined || partition.leaderEpoch !== this.#leaderEpoch) return true
    if (this.#isPaused) return false
    if (!this.#isHeard) return true
    if (this.#known.hasMore || clock.monotonic() >= this.#changeAtMs) return true
    if (this.#known.isFull) return false
    return this.#known.rescanOffset !== undefined || (!this.#isAtLimit && this.#known.nextOffset < partition.highWatermark)
  }

  /** The coordinator has taken note that this node leads the partition, and what is left of it. Only then it hands out jobs. */
  get #isHeard(): boolean {
    const epoch = this.#known?.leaderEpoch
    return this.#known !== undefined && (epoch === undefined || epoch === this.#leaderEpoch)
  }

  /** Under another leader meanwhile, the log may have lost what was read from it. */
  #beginEpoch(leaderEpoch: number): void {
    this.#leaderEpoch = leaderEpoch
    this.#known = undefined
    this.#reader.close()
    this.#rescanner.close()
  }

  async #round(): Promise<void> {
    const { partition } = this.#parts
    if (partition.leaderEpoch !== this.#leaderEpoch) this.#beginEpoch(partition.leaderEpoch)
    const calls = this.#next()
    if (calls.length === 0) return
    try {
      const leader = this.#asLeader()
      partition.checkLeadership(leader.epoch)
      partition.checkWatermarkKnown()
      const isFirst = !this.#isHeard
      const rescanned = await this.#rescan()
      const seen = await this.#look(calls)
      // What was read may be of another epoch otherwise.
      partition.checkLeadership(leader.epoch)
      const { decided, askedMs } = await this.#decide(calls, {
        calls: calls.map(({ request }) => ({ ...request, wanted: this.#withRest(request, calls, seen) })),
        seen,
        rescanned,
        fromEnd: calls.some(({ request }) => request.fromEnd),
        hasMixedOrdering: this.#hasMixedOrdering,
        logStartOffset: partition.log.logStartOffset,
        leader,
        round: Math.floor(this.#parts.random.float() * ROUND_IDS),
      })
      this.#learn(decided, seen)
      // The first round only finds out where the work has come to.
      if (!isFirst) for (const call of calls) call.isTried = true
      await this.#deliver(calls, decided.answers, askedMs)
    } catch (error) {
      const known = TidemarkError.from(error)
      for (const call of calls) call.answer(known)
    }
    this.#releaseMemory()
    this.#sweep()
  }

  /**
   * Asks the very same until there is an answer. What was handed out by a decision that nobody heard of would else be with workers that do not
   * know, until their leases end. Who has left meanwhile gives back what comes. `askedMs`: when it was asked that has answered.
   */
  async #decide(calls: readonly Call[], request: WorkRequest): Promise<{ readonly decided: Decided; readonly askedMs: number }> {
    const { decide, clock, timers } = this.#parts
    let untilMs: number | undefined
    for (;;) {
      const askedMs = clock.monotonic()
      for (const call of calls) call.sentCount++
      try {
        return { decided: await decide(request), askedMs }
      } catch (caught) {
        const error = TidemarkError.from(caught)
        if (error.outcome === 'failed') for (const call of calls) call.sentCount--
        // A node that does not answer at all has used up some time already.
        untilMs ??= clock.monotonic() + PATIENCE_MS
        if (!UNANSWERED.has(error.code) || clock.monotonic() > untilMs || this.#isClosed) throw error
        this.#heldUp(error)
        await new Promise<void>((resolve) => void timers.after(error.retryAfterMs ?? RETRY_MS, resolve))
      }
    }
  }

  /** Nobody answers for the queue. Workers wait for a while, unless another node leads the partition by now. */
  #heldUp(error: TidemarkError): void {
    const nowMs = this.#parts.clock.monotonic()
    try {
      this.#parts.partition.checkLeadership(undefined)
      for (const call of this.#calls) if (nowMs - call.sinceMs > PATIENCE_MS) call.answer(error)
      this.#sweep()
    } catch (notLeader) {
      this.#dismiss(TidemarkError.from(notLeader))
    }
  }

  #asLeader(): LeaderInfo {
    const before = this.#known?.leaderEpoch
    if (before === undefined || this.#isHeard) return { epoch: this.#leaderEpoch }
    return { epoch: this.#leaderEpoch, inherited: { epoch: before, upTo: this.#parts.partition.log.epochEnd(before).endOffset } }
  }

  /** The calls of the next round. Those that settle something do not queue behind those that only wait for jobs. */
  #next(): Call[] {
    // A round that settles cannot wait for memory. It would lease the same jobs and release them again, without end.
    const mayGet = this.mayHaveJobs && (!this.#isShortOfMemory || this.#mayWaitForMemory)
    let [settledCount, wantedCount] = [0, 0]
    const calls: Call[] = []
    for (const call of this.#calls) {
      const { settlements, wanted } = call.request
      const isWaiting = !changesQueue(call.request)
      if (isWaiting ? !mayGet || wantedCount >= ROUND_MAX : settledCount >= ROUND_MAX) continue
      if (!this.#isAllowed(call)) continue
      settledCount += settlements.length
      wantedCount += wanted.max
      calls.push(call)
    }
    return calls
  }

  /** Answers a worker that has lost its rights. */
  #isAllowed(call: Call): boolean {
    if (call.isOver) return false
    try {
      call.request.check()
      return true
    } catch (error) {
      call.answer(TidemarkError.from(error))
      return false
    }
  }

  /** Reads as much ahead as the calls want and the coordinator does not have. */
  async #look(calls: readonly Call[]): Promise<ScannedRange> {
    const { partition } = this.#parts
    if (this.#known === undefined) {
      // Where the work has come to is not known yet. If it has not begun, it begins here.
      const start = calls.some(({ request }) => request.fromEnd) ? partition.highWatermark : partition.log.logStartOffset
      // Every record of a partition that was added later is a job, even one that retention has deleted: it counts as expired.
      const from = start > 0 && (await this.#parts.isAddedLater()) ? 0 : start
      return { from, upTo: from, jobs: [] }
    }
    const { nextOffset, hasMore, isFull, readyCount, hasBacklogs } = this.#known
    const from = Math.max(nextOffset, partition.log.logStartOffset)
    const isOrdered = hasBacklogs || this.#hasMixedOrdering || calls.some(({ request }) => request.isOrdered)
    const wantedCount = calls.reduce((sum, { request }) => sum + this.#wantedOf(request).max, 0)
    const missingCount = hasMore
      ? wantedCount - readyCount
      : isOrdered && wantedCount > 0
        ? Math.max(ORDERED_AHEAD, wantedCount)
        : wantedCount
    if (missingCount <= 0 || isFull) return { from, upTo: from, jobs: [] }
    if (!isOrdered && calls.every(({ request }) => request.takesBatches === true || request.wanted.max === 0)) {
      const { upTo, offsets } = await this.#batches.ahead(from, missingCount)
      return { from, upTo, jobs: offsets.map((offset) => ({ offset, key: 0 })) }
    }
    const { upTo, records } = await this.#reader.ahead(from, missingCount, this.#mayWaitForMemory)
    return { from, upTo, jobs: records.map(({ offset, key }) => ({ offset, key: isOrdered ? hashOf(key) : 0 })) }
  }

  /** Reads the records that the coordinator needs for the backlog of a key. */
  async #rescan(): Promise<ScannedRange | undefined> {
    const offset = this.#known?.rescanOffset
    if (offset === undefined || !this.#isHeard) return undefined
    const start = Math.max(offset, this.#parts.partition.log.logStartOffset)
    const { from, upTo, records } = await this.#rescanner.ahead(start, ORDERED_AHEAD, this.#mayWaitForMemory)
    // The other reader may have to wait for this memory.
    this.#rescanner.idle()
    return { from, upTo, jobs: records.map((record) => ({ offset: record.offset, key: hashOf(record.key) })) }
  }

  /** Not many more jobs than the worker has room for, by the size of those before. None while the group is paused. */
  #wantedOf({ wanted, maxBytes }: JobRequest): LeaseRequest {
    if (this.#isPaused) return { ...wanted, max: 0 }
    const fitting = this.#recordBytes === 0 ? wanted.max : Math.ceil(maxBytes / this.#recordBytes)
    return fitting < wanted.max ? { ...wanted, max: Math.max(1, fitting) } : wanted
  }

  /** What was looked at for nobody else ends with a batch. */
  #withRest(request: JobRequest, { length }: readonly Call[], { jobs }: ScannedRange): LeaseRequest {
    const wanted = this.#wantedOf(request)
    const isAlone = length === 1 && request.takesRest === true && wanted.max > 0
    return isAlone ? { ...wanted, max: Math.max(wanted.max, jobs.length) } : wanted
  }

  #learn(decided: Decided, seen: ScannedRange): void {
    // A leader that was not heard before may have looked too far on.
    this.#isAtLimit = this.#isHeard && seen.jobs.length > 0 && decided.nextOffset <= seen.from
    this.#known = decided
    this.#changeAtMs = this.#parts.clock.monotonic() + (decided.nextChangeMs ?? Number.POSITIVE_INFINITY)
  }

  /** `askedMs`: when the coordinator was asked. No lease began before that. */
  async #deliver(calls: readonly Call[], answers: readonly WorkerResponse[], askedMs: number): Promise<void> {
    const offsetsFor = (takesBatches: boolean): number[] =>
      calls
        .flatMap(({ request }, at) => ((request.takesBatches ?? false) === takesBatches ? (answers[at]?.leased ?? []) : []))
        .map(({ offset }) => offset)
        .sort((a, b) => a - b)
    let found: Found
    let batches: readonly Buffer[]
    try {
      const [single, ofBatches] = [offsetsFor(false), offsetsFor(true)]
      this.#checkReached(Math.max(single.at(-1) ?? -1, ofBatches.at(-1) ?? -1))
      const maxBytes = calls.reduce((sum, { request }) => sum + request.maxBytes, 0)
      found = await this.#reader.at(single, maxBytes, this.#mayWaitForMemory)
      this.#isShortOfMemory = found.records.size === 0 && Number.isFinite(found.upTo)
      batches = ofBatches.length === 0 ? [] : await this.#batches.at(ofBatches)
    } catch (error) {
      calls.forEach(({ request }, at) => this.giveBack(request.worker, answers[at]?.leased ?? []))
      throw error
    }
    const nowMs = this.#parts.clock.monotonic()
    const warning = this.#hasMixedOrdering ? this.#parts.mixedOrdering : undefined
    calls.forEach((call, at) => {
      const { leased, lost } = answers[at] as WorkerResponse
      const { worker, settlements, wanted, maxBytes } = call.request
      if (call.isOver) {
        this.giveBack(worker, leased)
        return
      }
      const { tooMany, gone, ...packed } = call.request.takesBatches
        ? packBatches(leased, batches, maxBytes)
        : pack(leased, found, maxBytes, nowMs - askedMs)
      const count = packed.jobs.length + (packed.leased?.length ?? 0)
      this.giveBack(worker, tooMany)
      if (gone.length > 0) this.#settle(worker, gone)
      if (count > 0) this.#recordBytes = packed.bytes / count
      if (count > 0 || settlements.length > 0 || wanted.max === 0)
        call.answer({ ...packed, lost: lost.map((place) => settlements[place] as Settlement), waitedMs: nowMs - call.sinceMs, warning })
    })
  }

  /**
   * Jobs may come back that another leader has taken in. Records that this node does not have yet, or never will because it leads no more, must
   * not look as though they were deleted.
   */
  #checkReached(offset: number): void {
    const { partition } = this.#parts
    if (offset < partition.highWatermark) return
    const what = `record ${offset} of ${partition.name} is a job, and this node has only those below ${partition.highWatermark}`
    throw new TidemarkError('OFFSET_NOT_AVAILABLE', what, { retryAfterMs: 100 })
  }

  #wait(): void {
    if (this.#calls.length === 0) return
    const { partition, purgatory, clock, timers } = this.#parts
    try {
      // Nothing was parked during the round, so a deletion or a failover in that time has woken nobody.
      partition.checkLeadership(undefined)
      const deadlineMs = Math.max(...this.#calls.map(({ atMs }) => atMs))
      // No record ends the wait of a paused group, but the loss of the partition or of a right does.
      this.#parked = purgatory.park([partition], this.#isPaused ? Number.POSITIVE_INFINITY : 1, deadlineMs, () => {
        this.#parked = undefined
        this.#woken()
      })
      const waitMs = this.#changeAtMs - clock.monotonic()
      if (Number.isFinite(waitMs) && !this.#isPaused) this.#timer = timers.after(Math.max(1, waitMs), () => this.#woken())
    } catch (error) {
      this.#dismiss(TidemarkError.from(error))
    }
  }

  #stopWaiting(): void {
    if (this.#parked !== undefined) this.#parts.purgatory.remove(this.#parked)
    this.#parked = undefined
    this.#timer?.cancel()
    this.#timer = undefined
  }

  /** Something is there to be read, or the node does not lead the partition any more, or somebody has lost a right. */
  #woken(): void {
    try {
      this.#parts.partition.checkLeadership(undefined)
      for (const call of this.#calls) this.#isAllowed(call)
      void this.#work()
    } catch (error) {
      this.#dismiss(TidemarkError.from(error))
    }
  }
}

/** False: it only waits for jobs. */
export function changesQueue({ settlements, retryNow }: WorkerCall): boolean {
  return settlements.length > 0 || retryNow === true
}

export interface Packed extends Omit<JobAnswer, 'lost' | 'waitedMs'> {
  /** They do not fit into the answer, or into the read memory of the node. */
  readonly tooMany: WorkerResponse['leased']
  /** Their records were deleted meanwhile. */
  readonly gone: readonly Settlement[]
}

/** `spentMs`: of the leases. */
function pack(leased: WorkerResponse['leased'], { records, upTo }: Found, maxBytes: number, spentMs: number): Packed {
  const jobs: TakenJob[] = []
  const gone: Settlement[] = []
  let bytes = 0
  for (const [at, { offset, attempt, leaseMs, isSuspect, isLast }] of leased.entries()) {
    const record = records.get(offset)
    if (record === undefined && offset >= upTo) return { jobs, bytes, tooMany: leased.slice(at), gone }
    if (record === undefined) {
      gone.push({ offset, attempt, outcome: { kind: 'gone' } })
      continue
    }
    const recordBytes = bytesOf(record)
    if (jobs.length > 0 && bytes + recordBytes > maxBytes) return { jobs, bytes, tooMany: leased.slice(at), gone }
    bytes += recordBytes
    jobs.push({ attempt, leaseMs: Math.max(0, Math.floor(leaseMs - spentMs)), record, isSuspect, isLast })
  }
  return { jobs, bytes, tooMany: [], gone }
}

/** With what the message around it takes. */
function bytesOf({ key, value, headers }: RecordView): number {
  const headerBytes = headers.reduce((sum, [name, data]) => sum + name.length * 3 + (data?.length ?? 0) + 10, 0)
  return 50 + (key?.length ?? 0) + (value?.length ?? 0) + headerBytes
}

/** 0 stands for a record without a key, which comes after none. */
function hashOf(key: Buffer | null): number {
  return key === null ? 0 : murmur2(key) || 1
}

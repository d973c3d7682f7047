/**
 * How far one group has come with the records of one partition, which its workers take as jobs: who has which, how often each was handed
 * out, which wait to be tried again. Pure.
 *
 * ```
 * ready ──leased──> leased ──acknowledged──────────────> done
 *   ^                 │ given back, tried again, lease over
 *   └─────────────────┤
 *                     └──handed out too often, rejected──> dead ──set aside──> done
 * ```
 * The offsets of a partition fall into blocks. A block is a record of the log, and is written whole when something in it changes. Blocks in
 * which everything is done are forgotten: what is kept follows from what is unfinished, not from how long the partition is.
 */
import { TimeQueue } from './time-queue.ts'

/** Offsets in a block. What workers take and settle together lies in one or two of them. */
export const BLOCK_OFFSETS = 64

/** Where the work is: a group and a partition of a topic. */
export interface QueuePlace {
  readonly group: string
  readonly topicId: string
  readonly partition: number
}

/** An unfinished record of the partition. */
export interface Job {
  /** `finished` marks a record at or beyond `nextOffset` that must not become a job: see `finishJobs`. */
  readonly state: 'ready' | 'leased' | 'dead' | 'finished'
  /** How often it was handed out. */
  readonly attempts: number
  /** Ready: not before. Leased: until then. Dead: since. In milliseconds since 1970; 0: no such time. */
  readonly timeMs: number
  /** Of two jobs with the same key only the older is handed out. 0: order does not matter. */
  readonly key: number
  /** Who has it; empty: nobody. */
  readonly worker: string
  /** For how long; 0: nobody has it. */
  readonly leaseMs: number
  /** It is dead when it was handed out so often in vain. */
  readonly attemptsMax: number
  /** Why it is dead. */
  readonly reason: string
  /** Leases that expired while the worker may have had other jobs: see `attempts.ts`. */
  readonly excusedCount: number
  /** The job may be what crashes its workers, so it is delivered alone. */
  readonly isSuspect: boolean
  /** Of the current lease. `pending`: the worker has not started the suspect yet. `alone`: an expiry counts against the job. */
  readonly isolation: 'shared' | 'pending' | 'alone'
}

export const NO_LEASE = {
  state: 'ready',
  timeMs: 0,
  worker: '',
  leaseMs: 0,
  reason: '',
  isolation: 'shared',
} as const satisfies Partial<Job>

export const NEW_JOB: Job = { ...NO_LEASE, attempts: 0, key: 0, attemptsMax: 0, excusedCount: 0, isSuspect: false }

export const FINISHED_JOB: Job = { ...NEW_JOB, state: 'finished' }

export function isUnfinished(job: Job | undefined): job is Job & { readonly state: Exclude<Job['state'], 'finished'> } {
  return job !== undefined && job.state !== 'finished'
}

/** The untracked jobs of one key: every record with that key from `offset` up to `nextOffset`. See `intake.ts`. */
export interface KeyBacklog {
  readonly key: number
  readonly offset: number
  readonly count: number
  /** The start of the log has passed `offset`, so `count` may include expired jobs. */
  readonly isTrimmed: boolean
}

/** Every finished job is counted once, as completed, dead-lettered, expired, compacted or purged. Times: ms since 1970, 0 for never. */
export interface QueueTotals {
  readonly completed: number
  readonly deadLettered: number
  readonly expired: number
  readonly compacted: number
  readonly purged: number
  /** Attempts, not jobs. */
  readonly failed: number
  readonly lastCompletedMs: number
  readonly lastDeadLetterMs: number
  readonly lastExpiredMs: number
}

export const NO_TOTALS: QueueTotals = {
  completed: 0,
  deadLettered: 0,
  expired: 0,
  compacted: 0,
  purged: 0,
  failed: 0,
  lastCompletedMs: 0,
  lastDeadLetterMs: 0,
  lastExpiredMs: 0,
}

/** The jobs of a block by their place in it. Undefined: done. Beyond `nextOffset`: not looked at. */
export type Block = readonly (Job | undefined)[]

export interface QueueProgress {
  /** Every record below is done. */
  readonly startOffset: number
  /**
   * No record from here on was handed out or looked at. Beyond it are only jobs whose records the partition has lost, and whose workers do not
   * know yet.
   */
  readonly nextOffset: number
  /** Of the leader of the partition that told of `nextOffset`. Undefined: unknown, as of earlier versions. */
  readonly leaderEpoch?: number | undefined
  /** The last one that changed something, in case that its answer was lost. */
  readonly round?: Round | undefined
  /** How many partitions the topic had when the queue was created. Undefined: unknown. */
  readonly initialPartitionCount?: number | undefined
  /** Whether the worker that created the queue asked to start at the latest offset. Undefined: unknown. */
  readonly fromEnd?: boolean | undefined
  /** A write that the caller of `finishJobs` has begun and must complete after a failover. Opaque to the queue. */
  readonly intent?: Buffer | undefined
  readonly totals: QueueTotals
  readonly backlogs: readonly KeyBacklog[]
}

/** A decision for all workers that asked at the same time. */
export interface Round {
  /** Chosen by who asked. */
  readonly id: number
  /** One for each worker, in order: which of its settlements came too late, by their place, and which offsets it was given. */
  readonly answers: readonly { readonly lost: readonly number[]; readonly leased: readonly number[] }[]
}

export type QueueRecord = QueuePlace &
  (
    | { readonly kind: 'progress'; readonly value: QueueProgress | null }
    | { readonly kind: 'block'; readonly block: number; readonly value: Block | null }
  )

export interface QueueCounts {
  readonly ready: number
  /** Ready, and not to be tried again yet. */
  readonly delayed: number
  readonly leased: number
  readonly dead: number
}

export class QueueState {
  readonly place: QueuePlace
  #progress: QueueProgress | undefined
  readonly #blocks = new Map<number, Block>()
  /** Jobs that can be handed out, the oldest first; and those whose time has to come. */
  readonly #ready = new TimeQueue()
  readonly #timed = new TimeQueue()
  /** Unfinished jobs with a key, the oldest first. */
  readonly #ofKey = new Map<number, number[]>()
  readonly #dead = new Set<number>()
  #readyCount = 0
  #delayedCount = 0
  #leasedCount = 0

  constructor(place: QueuePlace) {
    this.place = place
  }

  get isGone(): boolean {
    return this.#progress === undefined
  }

  /** Undefined: nobody has taken a job yet. */
  get progress(): QueueProgress | undefined {
    return this.#progress
  }

  get counts(): QueueCounts {
    return { ready: this.#readyCount, delayed: this.#delayedCount, leased: this.#leasedCount, dead: this.#dead.size }
  }

  /** Unfinished jobs that have an entry in a block, which excludes the backlogs of keys. */
  get trackedCount(): number {
    return this.#readyCount + this.#delayedCount + this.#leasedCount + this.#dead.size
  }

  get blockCount(): number {
    return this.#blocks.size
  }

  trackedCountOf(key: number): number {
    return this.#ofKey.get(key)?.length ?? 0
  }

  /** Whether the record, if the log has one at that offset, still has to be processed. Does not consider the backlogs of keys. */
  isUnfinished(offset: number): boolean {
    const job = this.job(offset)
    return job === undefined ? offset >= (this.#progress?.nextOffset ?? 0) : isUnfinished(job)
  }

  /** Offsets of jobs that were given up and not set aside yet. */
  get dead(): ReadonlySet<number> {
    return this.#dead
  }

  /** When the next job has to be looked at (milliseconds since 1970): a lease runs out, or a pause is over. Undefined: none. */
  get nextTimeMs(): number | undefined {
    return this.#timed.first((offset, timeMs) => this.#waitsUntil(offset, timeMs))?.order
  }

  /** Undefined: done, or not looked at. */
  job(offset: number): Job | undefined {
    return this.#blocks.get(blockOf(offset))?.[offset % BLOCK_OFFSETS]
  }

  /** The oldest unfinished job with the key. */
  oldestOfKey(key: number): number | undefined {
    return this.#ofKey.get(key)?.[0]
  }

  block(number: number): Block {
    return this.#blocks.get(number) ?? NOTHING
  }

  /** Of blocks with something unfinished. */
  blockNumbers(): Iterable<number> {
    return this.#blocks.keys()
  }

  apply(record: QueueRecord): void {
    if (record.kind === 'progress') this.#progress = record.value ?? undefined
    else this.#setBlock(record.block, record.value ?? NOTHING)
  }

  /**
   * Offsets of jobs that can be handed out, the oldest first, at most `max`. Each is the oldest of its key. They stay where they are until a
   * record says otherwise.
   */
  available(max: number): number[] {
    const offsets: number[] = []
    this.#ready.take(
      () => offsets.length < max,
      (offset) => {
        const job = this.job(offset)
        if (job?.state !== 'ready' || job.timeMs > 0) return 'forget'
        if (job.key !== 0 && this.#ofKey.get(job.key)?.[0] !== offset) return 'forget'
        offsets.push(offset)
        return 'keep'
      },
    )
    return offsets
  }

  /** Offsets of jobs whose lease or pause is over at `nowMs`, at most `max`. */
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
   * Another node keeps the queue from now on. Clocks of nodes differ, and workers could not be heard while nobody kept it: so all leases run
   * anew.
   */
  takenOver(nowMs: number): void {
    for (const [number, block] of this.#blocks)
      if (block.some((job) => job?.state === 'leased'))
        this.#setBlock(
          number,
          block.map((job) => (job?.state === 'leased' ? { ...job, timeMs: nowMs + job.leaseMs } : job)),
        )
  }

  /** A job that dies at the very moment at which its lease expires keeps that time. */
  #waitsUntil(offset: number, timeMs: number): boolean {
    const job = this.job(offset)
    return job?.timeMs === timeMs && job.state !== 'dead'
  }

  #setBlock(number: number, block: Block): void {
    const before = this.#blocks.get(number) ?? NOTHING
    const isEmpty = block.every((job) => job === undefined)
    if (isEmpty) this.#blocks.delete(number)
    else this.#blocks.set(number, block)
    for (let place = 0; place < BLOCK_OFFSETS; place++) {
      const was = before[place]
      const is = block[place]
      if (was !== is) this.#changed(number * BLOCK_OFFSETS + place, was, is)
    }
  }

  #changed(offset: number, was: Job | undefined, is: Job | undefined): void {
    if (was !== undefined) this.#count(was, -1)
    if (is !== undefined) this.#count(is, 1)
    if (is?.state === 'dead') this.#dead.add(offset)
    else this.#dead.delete(offset)
    const oldKey = was?.key ?? 0
    const key = is?.key ?? 0
    if (oldKey !== key && oldKey !== 0) this.#removeFromKey(oldKey, offset)
    if (oldKey !== key && key !== 0) this.#addToKey(key, offset)
    if (is === undefined) return
    if (is.state !== 'dead' && is.timeMs > 0) this.#timed.add(offset, is.timeMs)
    if (is.state === 'ready' && is.timeMs === 0) this.#ready.add(offset, offset)
  }

  #count({ state, timeMs }: Job, by: number): void {
    if (state === 'leased') this.#leasedCount += by
    else if (state === 'ready' && timeMs === 0) this.#readyCount += by
    else if (state === 'ready') this.#delayedCount += by
  }

  #addToKey(key: number, offset: number): void {
    const offsets = this.#ofKey.get(key) ?? []
    this.#ofKey.set(key, offsets)
    // Jobs come in order, save when a log is read again.
    const at = offsets.findLastIndex((other) => other < offset)
    offsets.splice(at + 1, 0, offset)
  }

  /** The next of the same key can be handed out now. */
  #removeFromKey(key: number, offset: number): void {
    const offsets = this.#ofKey.get(key) ?? []
    const at = offsets.indexOf(offset)
    if (at >= 0) offsets.splice(at, 1)
    const [next] = offsets
    if (next === undefined) this.#ofKey.delete(key)
    else if (at === 0) this.#ready.add(next, next)
  }
}

export function blockOf(offset: number): number {
  return Math.floor(offset / BLOCK_OFFSETS)
}

const NOTHING: Block = Object.freeze(Array.from<undefined>({ length: BLOCK_OFFSETS }))

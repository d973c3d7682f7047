/** The coordinator's in-memory view of a queue's individual jobs: their last progress reports, and the requests that wait for them. */
import type { FetchWatcher, ParkingPlace } from '../../partitions/purgatory.ts'
import type { WorkerResult } from '../state/decide-round.ts'
import { BLOCK_OFFSETS, blockOf, type QueueRecord, type QueueState } from '../state/queue-state.ts'
import type { WorkerCall } from '../state/round.ts'

/** A request that waits for one of the jobs from `first` to `last` to finish. */
export interface JobWaiter extends ParkingPlace {
  readonly first: number
  readonly last: number
  readonly isSatisfied: () => boolean
}

interface Report {
  readonly attempt: number
  readonly progress: string
}

export class JobWatch {
  readonly #state: QueueState
  /**
   * The last report of each leased job, by block and offset. Reports are not replicated: after a failover, a worker sends its report again
   * with the next lease extension.
   */
  readonly #reports = new Map<number, Map<number, Report>>()
  readonly waiters = new Set<JobWaiter>()
  /** The waiters whose jobs the current change may have finished. */
  readonly #affected = new Set<JobWaiter>()
  /** The highest end offset of the partition that is known. Another leader can have a shorter log. */
  knownEnd = { leaderEpoch: 0, offset: 0 }
  /** True once the queue's shard has closed, so that no change will follow. */
  isClosed = false

  constructor(state: QueueState) {
    this.#state = state
  }

  progressOf(offset: number): string {
    return this.#reports.get(blockOf(offset))?.get(offset)?.progress ?? ''
  }

  /** Stores the progress reports among the settlements that a round has accepted. */
  report(calls: readonly WorkerCall[], results: readonly WorkerResult[]): void {
    for (const [at, { settlements }] of calls.entries())
      for (const [index, { offset, outcome }] of settlements.entries()) {
        if (!('progress' in outcome) || outcome.progress === undefined || results[at]?.errors[index] !== undefined) continue
        const job = this.#state.job(offset)
        if (job?.state !== 'leased') continue
        const reports = this.#reports.get(blockOf(offset)) ?? new Map<number, Report>()
        this.#reports.set(blockOf(offset), reports.set(offset, { attempt: job.attempts, progress: outcome.progress }))
      }
  }

  /** Call before the record is applied to the state. */
  willApply(record: QueueRecord): void {
    if (record.kind === 'block') {
      this.#dropReports(record)
      this.#affect(record.block * BLOCK_OFFSETS, (record.block + 1) * BLOCK_OFFSETS)
    } else if (record.kind === 'progress') {
      const before = this.#state.progress
      // Jobs can finish without a block changing: when a scan skips them, or when a key's backlog is discarded.
      const from = before === undefined || before.backlogs.length > 0 ? 0 : before.nextOffset
      this.#affect(from, record.value?.nextOffset ?? 0)
    }
  }

  /** Call after all records of a change are applied. */
  changed(): void {
    if (this.#state.isGone) this.#affect(0, Number.POSITIVE_INFINITY)
    for (const waiter of this.#affected) if (this.#state.isGone || waiter.isSatisfied()) wake(waiter.parked)
    this.#affected.clear()
  }

  close(): void {
    this.isClosed = true
    for (const waiter of [...this.waiters]) wake(waiter.parked)
  }

  #affect(from: number, upTo: number): void {
    if (from < upTo) for (const waiter of this.waiters) if (waiter.first < upTo && waiter.last >= from) this.#affected.add(waiter)
  }

  #dropReports({ block, value }: QueueRecord & { readonly kind: 'block' }): void {
    const reports = this.#reports.get(block)
    if (reports === undefined) return
    for (const [offset, { attempt }] of reports) {
      const job = value?.[offset % BLOCK_OFFSETS]
      if (job?.state !== 'leased' || job.attempts !== attempt) reports.delete(offset)
    }
    if (reports.size === 0) this.#reports.delete(block)
  }
}

function wake(parked: ReadonlySet<FetchWatcher>): void {
  for (const watcher of [...parked]) watcher.wake()
}

/**
 * Lets urgent jobs overtake the records that a queue has not read. The log knows where they are (`log/priority-spans.ts`). The leader reads
 * those ranges, highest priority first, and the coordinator tracks their jobs *ahead* of its position (`../state/intake.ts`).
 */
import { type PrioritySpan, PrioritySpans } from '../../../log/priority-spans.ts'
import type { Clock } from '../../../runtime/runtime.ts'
import type { Partition } from '../../partitions/partition.ts'
import type { ScannedJob } from '../state/intake.ts'
import { priorityOf } from '../state/ranks.ts'
import type { QueueStatus, UrgentJobs } from '../state/round.ts'
import type { Scan } from './job-reader.ts'

/** One round reads ahead until it has this many jobs, or has read this many records or ranges. */
const JOBS_MAX = 1000
const RECORDS_MAX = 10_000
const READS_MAX = 100

/** If urgent jobs cannot be admitted, the others are delivered for this long before the next attempt. */
const STALL_MS = 1000

export interface UrgentScan extends UrgentJobs {
  /** The spans that remain once the coordinator has admitted the jobs. */
  readonly remaining: PrioritySpans
}

export class PriorityScans {
  readonly #partition: Partition
  readonly #clock: Clock
  /** The ranges that may have jobs with a priority which the queue has not admitted. */
  #spans = new PrioritySpans()
  /** The log's spans have been copied up to this offset. */
  #copiedUpTo = 0
  #stalledUntilMs = 0

  constructor(partition: Partition, clock: Clock) {
    this.#partition = partition
    this.#clock = clock
  }

  /** Call when the log or the position of the queue may have changed. */
  reset(): void {
    this.#spans = new PrioritySpans()
    this.#copiedUpTo = 0
  }

  /** The highest priority that an unread record may have. 0 while urgent jobs cannot be admitted. */
  highest(nextOffset = 0): number {
    const { log, records, stableOffset } = this.#partition
    if (log.prioritySpans.all.length === 0 || this.#clock.monotonic() < this.#stalledUntilMs) return 0
    const from = Math.max(nextOffset, records.logStartOffset)
    for (const span of log.prioritySpans.between(Math.max(from, this.#copiedUpTo), stableOffset)) this.#spans.add(span)
    this.#copiedUpTo = Math.max(this.#copiedUpTo, stableOffset)
    if ((this.#spans.all[0]?.baseOffset ?? from) < from) this.#spans.keep(from, Number.POSITIVE_INFINITY)
    return highestOf(this.#spans.all)
  }

  /**
   * Reads the most urgent jobs beyond `scannedUpTo`, the end of the round's own scan, unless that scan or the queue has some of their
   * priority. Returns undefined if they cannot be read now.
   */
  async scan(
    { nextPriority = 0 }: QueueStatus,
    scannedUpTo: number,
    read: (from: number, endOffset: number) => Promise<Scan>,
  ): Promise<UrgentScan | undefined> {
    const priority = highestOf(this.#spans.all)
    const isKnown = nextPriority >= priority || highestOf(this.#spans.between(0, scannedUpTo)) === priority
    const jobs: ScannedJob[] = []
    const remaining = new PrioritySpans()
    let [recordCount, readCount] = [0, 0]
    const hasRoom = (): boolean => !isKnown && jobs.length < JOBS_MAX && recordCount < RECORDS_MAX && readCount < READS_MAX
    for (const span of this.#spans.between(scannedUpTo, Number.POSITIVE_INFINITY)) {
      let from = span.baseOffset
      for (; span.priority === priority && from < span.endOffset && hasRoom(); readCount++) {
        const range = await read(from, span.endOffset)
        if (range.blocked !== undefined || range.upTo === from) return this.stall()
        const { urgent = [], others = [] } = Object.groupBy(range.jobs, (job) => (priorityOf(job) >= priority ? 'urgent' : 'others'))
        const rest = others.reduce((highest, job) => Math.max(highest, priorityOf(job)), 0)
        if (rest > 0) remaining.add({ baseOffset: from, endOffset: range.upTo, priority: rest })
        jobs.push(...urgent)
        recordCount += range.upTo - from
        from = range.upTo
      }
      if (from < span.endOffset) remaining.add({ ...span, baseOffset: from })
    }
    return { jobs, priorityMin: highestOf(remaining.all), remaining }
  }

  /** The scan of a round that does not know the position of the queue yet. It only keeps less urgent jobs from being leased. */
  unread(): UrgentScan {
    return { jobs: [], priorityMin: highestOf(this.#spans.all), remaining: this.#spans }
  }

  /** Call with the coordinator's response to a round that had this scan. */
  complete({ remaining }: UrgentScan, hasAdmittedUrgent: boolean): void {
    if (hasAdmittedUrgent) this.#spans = remaining
    else if (remaining !== this.#spans) this.stall()
  }

  stall(): undefined {
    this.#stalledUntilMs = this.#clock.monotonic() + STALL_MS
  }
}

function highestOf(spans: readonly PrioritySpan[]): number {
  return spans.reduce((highest, { priority }) => Math.max(highest, priority), 0)
}

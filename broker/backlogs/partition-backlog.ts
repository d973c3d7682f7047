/**
 * The backlog of one partition in one leader epoch: the last measurement, plus every offset that was appended since. An old measurement
 * therefore overestimates the backlog.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { GroupBacklog as GroupBacklogMessage } from '../../protocol/gen/tidemark/v1/backlogs.ts'
import { countOffsets } from '../../protocol/records/offset-gaps.ts'
import type { Clock } from '../../runtime/runtime.ts'
import type { Partition } from '../partitions/partition.ts'
import type { BacklogWriter } from '../records/backlog-check.ts'
import type { OffsetLookups } from '../records/offset-lookups.ts'
import { DrainRate } from './drain-rate.ts'
import type { Progress, TopicProgress } from './progress.ts'
import { UnreadRecords } from './unread-records.ts'

/** The range of the retry-after time, and its value while the drain rate is unknown. */
const RETRY_MIN_MS = 10
const RETRY_MAX_MS = 60_000
const RETRY_UNKNOWN_MS = 1000

/** A full partition is stalled if its slowest group has finished nothing for this long. */
const STALLED_MS = 30_000

/** How long an open transaction may keep a partition full before one more transaction is admitted. */
const DEADLOCK_MS = 3000

const NOT_STARTED: Progress = { nextOffset: 0, unfinished: 0 }

export type GroupBacklog = Readonly<GroupBacklogMessage>

interface Measurement {
  readonly records: number
  readonly blocked: number
  readonly rate: DrainRate
  /** The rate of a consumer group is in offsets, which include transaction markers. This converts it to records. */
  readonly recordsPerUnit: number
}

export class PartitionBacklog {
  readonly partition: Partition
  readonly #leaderEpoch: number
  readonly #clock: Clock
  /** The slowest group first. */
  #groups = new Map<string, Measurement>()
  /** By group. The key is undefined while the topic has none. */
  readonly #unread = new Map<string | undefined, UnreadRecords>()
  /** The largest backlog below `offset`, which was the last stable offset. */
  #measured: { readonly records: number; readonly offset: number } | undefined
  #logEnd = { offset: -1, sinceMs: 0 }

  constructor(partition: Partition, clock: Clock) {
    this.partition = partition
    this.#leaderEpoch = partition.leaderEpoch
    this.#clock = clock
  }

  get isCurrent(): boolean {
    const { isLeader, isRetired, leaderEpoch } = this.partition
    return isLeader && !isRetired && leaderEpoch === this.#leaderEpoch && Number.isFinite(this.limit)
  }

  get isMeasured(): boolean {
    return this.#measured !== undefined
  }

  get limit(): number {
    return this.partition.config.backlogMaxRecords
  }

  get records(): number {
    return (this.#measured?.records ?? 0) + this.#appendedCount
  }

  /** The slowest group first. */
  get groups(): GroupBacklog[] {
    return Array.from(this.#groups, ([group, measured]) => {
      const records = measured.records + this.#appendedCount
      const drainRate = measured.rate.perSecond * measured.recordsPerUnit
      const expectedWaitMs = records === 0 ? 0 : drainRate > 0 ? Math.ceil((1000 * records) / drainRate) : undefined
      return { group, records, drainRate, expectedWaitMs }
    })
  }

  get isStalled(): boolean {
    const [slowest] = this.#groups.values()
    return slowest !== undefined && slowest.rate.stalledMs >= STALLED_MS && this.records >= this.limit
  }

  async measure(progress: TopicProgress, lookups: OffsetLookups): Promise<void> {
    const { partition, stableOffset, isWatermarkKnown } = this.partition
    if (!isWatermarkKnown) return
    const groups: [string, Measurement][] = []
    for (const [group, partitions] of progress) {
      const { nextOffset, unfinished, blocked = 0, finished, finishedAhead = 0 } = partitions.get(partition) ?? NOT_STARTED
      const unread = await this.#countRecords(group, nextOffset, stableOffset, lookups)
      // A queue still tracks deleted jobs until the next retention check.
      const records = Math.min(unfinished + Math.max(0, unread - finishedAhead), this.#countOffsets(0, stableOffset))
      const rate = this.#groups.get(group)?.rate ?? new DrainRate()
      rate.observe(finished ?? countOffsets(this.partition.gaps, 0, nextOffset), records > 0, this.#clock.monotonic())
      const recordsPerUnit =
        finished === undefined && unread > 0 ? unread / Math.max(unread, this.#countOffsets(nextOffset, stableOffset)) : 1
      groups.push([group, { records, blocked, rate, recordsPerUnit }])
    }
    groups.sort(([, a], [, b]) => b.records - a.records)
    this.#measured = {
      records: groups[0]?.[1].records ?? (await this.#countRecords(undefined, 0, stableOffset, lookups)),
      offset: stableOffset,
    }
    this.#groups = new Map(groups)
    for (const group of this.#unread.keys())
      if (group === undefined ? groups.length > 0 : !this.#groups.has(group)) this.#unread.delete(group)
    const offset = this.partition.log.logEndOffset
    if (offset !== this.#logEnd.offset) this.#logEnd = { offset, sinceMs: this.#clock.monotonic() }
  }

  /** Returns `BACKLOG_FULL` if the partition has no room. The message names no group, because a producer may not describe groups. */
  refusal(writer: BacklogWriter): TidemarkError | undefined {
    const { records, limit } = this
    if (records < limit || (writer === 'transaction' && this.#mayBeDeadlocked)) return undefined
    // Blocked jobs may be waiting for the delayed job that the node is delivering.
    if (writer === 'node' && this.#isFullOfBlockedJobs) return undefined
    const [slowest] = this.groups
    const drainMs = slowest?.drainRate ? Math.ceil((1000 * (records - limit + 1)) / slowest.drainRate) : RETRY_UNKNOWN_MS
    const retryAfterMs = Math.min(RETRY_MAX_MS, Math.max(RETRY_MIN_MS, drainMs))
    return new TidemarkError('BACKLOG_FULL', `${this.partition.name} ${this.summary}`, { retryAfterMs, outcome: 'failed' })
  }

  /** Completes a sentence whose subject is the partition. */
  get summary(): string {
    const size = `has a backlog of ${this.records} records, and backlog.max.records is ${this.limit}`
    if (this.#groups.size === 0) return `${size}; all records count, because the topic has no queue and no backlog.groups`
    if (!this.isStalled) return size
    if (this.#isFullOfBlockedJobs) return `${size}; it is not draining, because its jobs are waiting for their dependencies`
    return `${size}; it is not draining: its consumers are stopped or failing, or are deadlocked because they write to this topic themselves`
  }

  /**
   * Whether the partition is full only because of an idle open transaction. That transaction may be waiting for another partition, which
   * the caller's transaction keeps full in the same way.
   */
  get #mayBeDeadlocked(): boolean {
    const { transactions, logEndOffset } = this.partition.log
    const measured = this.#measured
    if (measured === undefined || measured.offset !== transactions?.oldestOpen?.firstOffset || measured.records >= this.limit) return false
    return logEndOffset === this.#logEnd.offset && this.#clock.monotonic() - this.#logEnd.sinceMs >= DEADLOCK_MS
  }

  get #isFullOfBlockedJobs(): boolean {
    const room = this.limit - this.#appendedCount
    return this.#groups.size > 0 && this.#groups.values().every(({ records, blocked }) => records - blocked < room)
  }

  get #appendedCount(): number {
    return this.#countOffsets(this.#measured?.offset ?? 0, this.partition.log.logEndOffset)
  }

  #countOffsets(from: number, upTo: number): number {
    return countOffsets(this.partition.gaps, Math.max(from, this.partition.records.logStartOffset), upTo)
  }

  /** Excludes markers and aborted records, which a consumer may never commit past. */
  async #countRecords(group: string | undefined, from: number, endOffset: number, lookups: OffsetLookups): Promise<number> {
    if (this.partition.log.transactions === undefined) return this.#countOffsets(from, endOffset)
    return this.#unread.getOrInsertComputed(group, () => new UnreadRecords()).count(this.partition, from, endOffset, this.limit, lookups)
  }
}

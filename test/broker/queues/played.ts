/** Drives the queue state of one partition as the partition leader would. Every state record is encoded and decoded again. */
import { DEFAULT_LEASE_RULES } from '../../../broker/queues/state/attempts.ts'
import { decideRound, type WorkerResult } from '../../../broker/queues/state/decide-round.ts'
import { finishDead } from '../../../broker/queues/state/finish-jobs.ts'
import { rescanOffset, type ScannedRange } from '../../../broker/queues/state/intake.ts'
import { decodeRecord, encodeRecord } from '../../../broker/queues/state/queue-records.ts'
import { type Job, NO_TOTALS, type QueueRecord, QueueState } from '../../../broker/queues/state/queue-state.ts'
import type { RoundPolicy, RoundRequest, Settlement } from '../../../broker/queues/state/round.ts'

const PLACE = { group: 'mailers', topicId: 'AAAAAAAAAAAAAAAAAAAAAA', partition: 0 }

export class Played {
  state = new QueueState(PLACE)
  nowMs = 1000
  count: number
  logStartOffset = 0
  /** The number of records that the leader reads ahead. If undefined, the leader reads as many records as the worker requests. */
  scanCount: number | undefined
  readonly compacted = new Set<number>()
  rules = DEFAULT_LEASE_RULES
  policy: RoundPolicy | undefined
  /** Whether a record matches the queue's filter. */
  matches: (offset: number) => boolean = () => true
  redriveDistances: readonly number[] = []
  digestOf: (offset: number) => string | undefined = () => undefined
  readonly limits = { leasesMax: 1000, unfinishedMax: 100_000, isCompacted: true, partitionCount: 1 }
  readonly wanted = { leaseMs: 30, attemptsMax: 3, reportsStart: false }
  /** The content of the queue state topic after compaction: the latest record of each key. */
  readonly log = new Map<string, QueueRecord>()
  readonly #keyOf: (offset: number) => number

  constructor(count: number, keyOf: (offset: number) => number = () => 0) {
    this.count = count
    this.#keyOf = keyOf
  }

  get totals() {
    return this.state.progress?.totals ?? NO_TOTALS
  }

  write(records: readonly QueueRecord[]): void {
    for (const record of records) {
      const { key, value } = encodeRecord(record)
      this.log.set(key.toString('hex'), record)
      this.state.apply(decodeRecord(key, value))
    }
  }

  /** Simulates a failover by rebuilding the queue state from the written records. */
  reload(): void {
    this.state = new QueueState(PLACE)
    for (const record of this.log.values()) this.state.apply(record)
  }

  /** Marks the dead jobs as copied to the dead-letter topic, and returns their offsets. */
  bury(): number[] {
    const jobs = [...this.state.dead].map((offset) => ({ offset, ...(this.state.job(offset) as Job), fate: 'deadLettered' as const }))
    this.write(finishDead(this.state, jobs, this.nowMs))
    return jobs.map(({ offset }) => offset)
  }

  work(worker: string, max: number, settlements: readonly Settlement[] = [], changes: Partial<RoundRequest> = {}): WorkerResult {
    const count = this.scanCount ?? max
    const rescan = rescanOffset(this.state, this.limits.unfinishedMax)
    const request = {
      calls: [{ worker, settlements, wanted: { ...this.wanted, max } }],
      scanned: this.#scan(this.state.progress?.nextOffset ?? 0, count),
      rescanned: rescan === undefined ? undefined : this.#scan(rescan, count),
      logStartOffset: this.logStartOffset,
      policy: this.policy?.ordering === 'latest' ? { ...this.policy, scanTarget: this.count } : this.policy,
      ...changes,
    }
    const { records, results } = decideRound(this.state, request, { nowMs: this.nowMs, rules: this.rules, ...this.limits })
    this.write(records)
    return results[0] as WorkerResult
  }

  #scan(offset: number, count: number): ScannedRange {
    const from = Math.max(offset, this.logStartOffset)
    const upTo = Math.min(this.count, from + count)
    const offsets = Array.from({ length: upTo - from }, (_, at) => from + at).filter((one) => !this.compacted.has(one))
    const jobs = offsets
      .filter(this.matches)
      .map((one) => ({ offset: one, key: this.#keyOf(one), digest: this.digestOf(one), redriveDistance: this.redriveDistances[one] }))
    return { from, upTo, jobs, filtered: offsets.flatMap((one) => (this.matches(one) ? [] : [one, one + 1])) }
  }
}

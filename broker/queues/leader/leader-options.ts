/**
 * The partition leader's part of job options. Before a round, it checks the workers' permissions for the scanned records, and finds the
 * duplicates among them. If that is not possible yet, it cuts the scan short, so that settlements and earlier jobs are not delayed.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { ClaimIdsRequest, ClaimIdsResponse } from '../../../protocol/gen/tidemark/v1/queue_coordinator.ts'
import { DESCRIBED_JOBS_MAX } from '../../../protocol/jobs/job-results.ts'
import type { Clock, Log } from '../../../runtime/runtime.ts'
import type { ClusterTime } from '../../membership/cluster-time.ts'
import type { Access } from '../../access/access.ts'
import type { Sent } from '../../records/method.ts'
import type { ScannedJob, ScannedRange } from '../state/intake.ts'
import type { QueueContext, Scan } from './job-reader.ts'
import type { JobRequest } from './job-request.ts'
import type { QueueStatus } from '../state/round.ts'

/** How soon a scan that was cut short is repeated. */
const STALL_MS = 250

/** The maximum number of records that a scan reads ahead because the last one found jobs that cannot run. */
const AHEAD_RECORDS_MAX = 1000

const DENIED = 'a worker may not read one of its dependencies'

export type ClaimCall = Pick<ClaimIdsRequest, 'leaderEpoch' | 'claims' | 'forgetFrom' | 'hasCustomIds'>

export interface LeaderOptionsParts extends QueueContext {
  readonly time: Pick<ClusterTime, 'now'>
  readonly claim: (call: ClaimCall) => Promise<Sent<ClaimIdsResponse>>
  /** Returns those of the offsets whose jobs have finished. */
  readonly finishedAmong: (offsets: readonly number[]) => Promise<readonly number[]>
}

interface Epoch {
  readonly leaderEpoch: number
  /** Where the scans of this epoch began. The records of earlier claims may be lost from there on. Cleared once those are removed. */
  forgetFrom: number | undefined
  isForgetting: boolean
}

export class LeaderOptions {
  readonly #parts: LeaderOptionsParts
  readonly #clock: Clock
  readonly #log: Pick<Log, 'warn'>
  #epoch: Epoch | undefined
  #stall: { readonly untilMs: number; readonly isDedupeFull: boolean } | undefined
  /** How many records the next scan should read at least. */
  aheadCount = 0

  constructor(parts: LeaderOptionsParts, clock: Clock, log: Pick<Log, 'warn'>) {
    this.#parts = parts
    this.#clock = clock
    this.#log = log
  }

  /** Until when (monotonic) no further record can be admitted. Undefined unless the last scan was cut short. */
  get stalledUntilMs(): number | undefined {
    return this.#stall?.untilMs
  }

  get isDedupeFull(): true | undefined {
    return this.#stall?.isDedupeFull || undefined
  }

  reset(): void {
    this.#epoch = undefined
  }

  /** Call with each response of a coordinator that has accepted this leader. */
  accepted(leaderEpoch: number, { nextOffset, aheadOffset = nextOffset }: QueueStatus): void {
    const epoch = (this.#epoch ??= { leaderEpoch, forgetFrom: aheadOffset, isForgetting: false })
    if (epoch.forgetFrom === undefined || epoch.isForgetting) return
    epoch.isForgetting = true
    this.#claim([]).catch(() => (epoch.isForgetting = false))
  }

  /** Whether `prepare` is needed for this scan. */
  concerns({ jobs, from, upTo }: ScannedRange): boolean {
    if (jobs.some(({ options }) => options !== undefined)) return true
    if (upTo > from) this.aheadCount = 0
    this.#stall = undefined
    return false
  }

  /** Returns the part of the scan that can be admitted, with its duplicates marked. */
  async prepare(range: ScannedRange, requests: readonly JobRequest[]): Promise<ScannedRange> {
    const jobs = [...range.jobs]
    const firstIndex = jobs.findIndex(({ options }) => options !== undefined)
    // The position of the queue can still change until the coordinator has accepted this leader.
    if (this.#epoch === undefined || this.#clock.monotonic() < (this.#stall?.untilMs ?? 0)) return cut(range, jobs, firstIndex)
    try {
      const count = await this.#markDuplicates(jobs, await this.#markDuplicates(jobs, jobs.length, false), true)
      const nowMs = this.#parts.time.now()
      this.aheadCount = Math.min(AHEAD_RECORDS_MAX, 2 * jobs.filter((job) => !isRunnable(job, nowMs)).length)
      this.#stall = count < jobs.length ? { untilMs: this.#clock.monotonic() + STALL_MS, isDedupeFull: true } : undefined
      return cut(range, jobs, count)
    } catch (caught) {
      const error = TidemarkError.from(caught)
      // Workers report an error that needs an operator, but their settlements must still be applied.
      if (!error.retriable && requests.every(({ settlements }) => settlements.length === 0)) throw error
      if (this.#stall === undefined) this.#log.warn('queue.options-delayed', { ...this.#parts.name, error: error.message })
      this.#stall = { untilMs: this.#clock.monotonic() + STALL_MS, isDedupeFull: false }
      return cut(range, jobs, firstIndex)
    }
  }

  /**
   * Stops the scan at the first unfinished job that depends on a queue which one of the workers may not read, because its start would reveal
   * how that queue's jobs have ended. Throws if a worker may not make the cluster store outcomes.
   */
  async authorize(range: Scan, requests: readonly JobRequest[]): Promise<Scan> {
    const workers = [...new Set(requests.map(({ access }) => access))].filter((access) => access !== undefined)
    if (range.jobs.some(({ options }) => options?.token || options?.claim))
      for (const access of workers) access.checkCompanion('results', this.#parts.name)
    const denied = range.jobs.filter((job) => missingPermission(job, workers) !== undefined).map(({ offset }) => offset)
    if (denied.length === 0) return range
    // If the lookup fails, the next scan repeats it.
    const finished = new Set(await this.#parts.finishedAmong(denied.slice(0, DESCRIBED_JOBS_MAX)).catch(() => []))
    // A reset may have revived such a job since the lookup, and it must not run then.
    const jobs = range.jobs.map((job) =>
      finished.has(job.offset) && job.options ? { ...job, options: { ...job.options, problem: DENIED } } : job,
    )
    const offset = denied.find((one) => !finished.has(one))
    if (offset === undefined) return { ...range, jobs }
    const index = jobs.findIndex((job) => job.offset === offset)
    const problem = `the job at offset ${offset} is waiting and delays the rest of its partition, because ${DENIED}`
    return {
      ...cut(range, jobs, index),
      // The health warning does not name the other queue, because its readers may not be allowed to describe it.
      blocked: new TidemarkError('TOPIC_AUTHORIZATION_FAILED', `${problem}; grant the permissions or cancel the job`),
      warning: `${problem}: ${missingPermission(jobs[index] as ScannedJob, workers)}`,
    }
  }

  /** Claims one kind of ids for the first `max` jobs. Returns the number of jobs that can be admitted. */
  async #markDuplicates(jobs: ScannedJob[], max: number, hasCustomIds: boolean): Promise<number> {
    const isClaiming = ({ options }: ScannedJob): boolean => options?.claim !== undefined && options.hasCustomId === hasCustomIds
    const claiming = [...jobs.keys()].filter((at) => at < max && isClaiming(jobs[at] as ScannedJob))
    if (claiming.length === 0) return max
    const claims = claiming.map((at) => jobs[at]?.options?.claim as Buffer)
    const { count, duplicates } = await this.#claim(claims, hasCustomIds || undefined)
    for (const { index, ...duplicateOf } of duplicates) {
      const { options, ...job } = jobs[claiming[index] as number] as ScannedJob
      jobs[claiming[index] as number] = { ...job, options: options && { ...options, duplicateOf } }
    }
    return claiming[count] ?? max
  }

  async #claim(claims: readonly Buffer[], hasCustomIds?: true): Promise<Sent<ClaimIdsResponse>> {
    const epoch = this.#epoch as Epoch
    const { leaderEpoch, forgetFrom } = epoch
    const result = await this.#parts.claim({ leaderEpoch, forgetFrom, hasCustomIds, claims: Buffer.concat(claims) })
    epoch.forgetFrom = undefined
    return result
  }
}

export function mayReadQueue(access: Access, { topic, group }: LeaderOptionsParts['name']): boolean {
  return access.allows('read', 'topic', topic) && access.allows('describe', 'group', group)
}

function missingPermission({ options }: ScannedJob, workers: readonly Access[]): string | undefined {
  for (const queue of options?.dependencyQueues ?? []) {
    const worker = workers.find((access) => !mayReadQueue(access, queue))
    if (worker !== undefined) return `${worker.principal} needs read on topic ${queue.topic} and describe on group ${queue.group}`
  }
  return undefined
}

function isRunnable({ options }: ScannedJob, nowMs: number): boolean {
  if (options === undefined) return true
  const { hasDependencies, duplicateOf, problem, expiresMs } = options
  return !hasDependencies && duplicateOf === undefined && problem === undefined && (expiresMs === 0 || expiresMs > nowMs)
}

function cut(range: ScannedRange, jobs: readonly ScannedJob[], count: number): ScannedRange {
  return { ...range, jobs: jobs.slice(0, count), upTo: jobs[count]?.offset ?? range.upTo }
}

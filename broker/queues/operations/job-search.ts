/**
 * Serves one request of a worker that does not know the partition leaders, by leasing jobs from whichever partitions of the topic have
 * some.
 *
 * A lease starts on the leader, before the worker receives the response. A slow or unresponsive leader must therefore not delay jobs that
 * other partitions have already returned. The response reports the lease time that remains.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import { memoryOf } from '../../../protocol/records/record-scanner.ts'
import { waitAtMost } from '../../../protocol/retry.ts'
import { routineAbort } from '../../../runtime/abort.ts'
import type { Runtime, Timer } from '../../../runtime/runtime.ts'
import type { DeliveredJob, JobResponse } from '../leader/job-request.ts'

/** If a partition has not responded within this time, the search continues with the next one. */
const SLOW_MS = 250

/**
 * How long leased jobs may be held back while other partitions are searched: at most `HOLD_MAX_MS`, and at most the fraction `HOLD_SHARE`
 * of their lease.
 */
const HOLD_MAX_MS = 1000
const HOLD_SHARE = 0.1

/** The search ends once the collected jobs use this much memory. */
const HELD_BYTES_MAX = 8 * 1024 * 1024

export interface ReceivedJob extends DeliveredJob {
  readonly partition: number
  /** The worker id that holds the lease. */
  readonly worker: string
  /** The warning of the response that contained the job. */
  readonly warning?: string | undefined
}

export interface JobSource {
  /**
   * Requests jobs from the partition's leader. If `retry` is true, the request is retried during a failover. `sentMs` is the monotonic time
   * at which the successful attempt was sent, and `worker` the id that it used.
   */
  lease(
    partition: number,
    request: LeaseAttempt,
  ): Promise<{ readonly response: JobResponse; readonly sentMs: number; readonly worker: string }>
  /** Releases jobs that will not be delivered to the worker. Never rejects. */
  release(jobs: readonly ReceivedJob[]): Promise<void>
}

export interface LeaseAttempt {
  readonly max: number
  /** The deadline (monotonic) of the long poll. */
  readonly untilMs: number
  readonly retry: boolean
  /** Aborts when the search is over. */
  readonly signal: AbortSignal
}

interface HeldJob extends ReceivedJob {
  /** The earliest time (monotonic) at which the lease can expire. */
  readonly expiresMs: number
}

export class JobSearch {
  readonly #runtime: Pick<Runtime, 'clock' | 'timers'>
  readonly #source: JobSource
  readonly #max: number
  readonly #keepsExpired: boolean
  readonly #held: HeldJob[] = []
  readonly #over = new AbortController()
  readonly #ended = Promise.withResolvers<void>()
  #holdTimer: Timer | undefined
  #error: TidemarkError | undefined
  /** The number of long polls in progress. */
  #pollCount = 0

  /** With `keepsExpired`, jobs are delivered even if their leases expire during the search, because the attempt counts in any case. */
  constructor(runtime: Pick<Runtime, 'clock' | 'timers'>, source: JobSource, max: number, keepsExpired = false) {
    this.#keepsExpired = keepsExpired
    this.#runtime = runtime
    this.#source = source
    this.#max = max
  }

  get isOver(): boolean {
    return this.#over.signal.aborted
  }

  /**
   * Requests jobs from each partition without long-polling, and ends the search if any were found. Resolves with the partitions that failed
   * with a retriable error.
   */
  async sweep(partitions: readonly number[]): Promise<readonly number[]> {
    const failed: number[] = []
    const requests: Promise<void>[] = []
    for (const partition of partitions) {
      if (this.isOver) break
      const request = this.#lease(partition, 0, false).catch((error: TidemarkError) =>
        error.retriable ? void failed.push(partition) : this.#fail(error),
      )
      requests.push(request)
      await waitAtMost(this.#runtime.timers, SLOW_MS, Promise.race([request, this.#ended.promise]))
    }
    await Promise.race([Promise.all(requests), this.#ended.promise])
    if (this.#held.length > 0) this.end()
    return failed
  }

  /**
   * Long-polls one partition for jobs. Polls of several partitions run concurrently, and the search ends when one of them returns jobs or
   * fails, or when all have timed out.
   */
  async poll(partition: number, untilMs: number): Promise<void> {
    this.#pollCount++
    try {
      do await this.#lease(partition, untilMs, true)
      while (!this.isOver && this.#held.length === 0 && this.#runtime.clock.monotonic() < untilMs)
    } catch (error) {
      this.#fail(TidemarkError.from(error))
    }
    if (--this.#pollCount === 0 || this.#held.length > 0) this.end()
  }

  /** Ends the search. Jobs that arrive afterwards are released. */
  end(): void {
    if (this.isOver) return
    this.#holdTimer?.cancel()
    this.#over.abort(routineAbort())
    this.#ended.resolve()
  }

  /**
   * Resolves when the search has ended, with the collected jobs whose leases have not expired. If the search failed, rejects only if it
   * collected no jobs.
   */
  async result(): Promise<readonly ReceivedJob[]> {
    await this.#ended.promise
    const nowMs = this.#runtime.clock.monotonic()
    if (this.#held.length === 0 && this.#error !== undefined) throw this.#error
    return this.#releaseExpired(this.#held, nowMs).map((job) => ({ ...job, leaseMs: Math.max(0, Math.floor(job.expiresMs - nowMs)) }))
  }

  async #lease(partition: number, untilMs: number, retry: boolean): Promise<void> {
    // Request at least two jobs, unless the worker wants only one. After a request for a single job, the coordinator assumes that the
    // worker runs nothing else, and blames that job if its lease expires.
    const max = Math.max(this.#max - this.#held.length, Math.min(this.#max, this.#keepsExpired ? 1 : 2))
    const { response, sentMs, worker } = await this.#source.lease(partition, { max, untilMs, retry, signal: this.#over.signal })
    const nowMs = this.#runtime.clock.monotonic()
    const live = this.#releaseExpired(
      response.jobs.map((job) => ({
        ...job,
        partition,
        worker,
        warning: response.warning,
        expiresMs: sentMs + response.waitedMs + job.leaseMs,
      })),
      nowMs,
    )
    // A job that is suspected of crashing workers must be delivered alone, so release the jobs collected so far.
    const isSuspect = !this.isOver && live[0]?.isSuspect === true
    if (isSuspect) this.#release(this.#held.splice(0))
    const kept = live.slice(0, this.isOver ? 0 : this.#max - this.#held.length)
    this.#release(live.slice(kept.length))
    const [first] = kept
    if (first === undefined) return
    this.#held.push(...kept)
    if (isSuspect || first.expiresMs <= nowMs || this.#held.length >= this.#max || memoryOfJobs(this.#held) >= HELD_BYTES_MAX) this.end()
    else this.#holdTimer ??= this.#runtime.timers.after(Math.min(HOLD_MAX_MS, (first.expiresMs - nowMs) * HOLD_SHARE), () => this.end())
  }

  /** Returns the jobs that can still be delivered. Releases the others, so that the queue does not suspect them of crashing the worker. */
  #releaseExpired(jobs: readonly HeldJob[], nowMs: number): readonly HeldJob[] {
    if (this.#keepsExpired) return jobs
    const { live = [], expired = [] } = Object.groupBy(jobs, ({ expiresMs }) => (expiresMs - nowMs >= 1 ? 'live' : 'expired'))
    this.#release(expired)
    return live
  }

  #release(jobs: readonly HeldJob[]): void {
    if (jobs.length > 0) void this.#source.release(jobs)
  }

  #fail(error: TidemarkError): void {
    if (!this.isOver) this.#error = error
    this.end()
  }
}

export function memoryOfJobs(jobs: readonly Pick<DeliveredJob, 'record'>[]): number {
  return jobs.reduce((sum, { record }) => sum + memoryOf(record), 0)
}

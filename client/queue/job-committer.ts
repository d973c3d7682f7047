/**
 * Commits the output of finished handlers together with their acknowledgements, for `delivery: 'effectively-once'`.
 *
 * One transaction runs at a time, and takes all jobs that have finished meanwhile. If it fails, the worker still holds the leases, so the
 * output is sent again from memory. That is safe even if the outcome is unknown: had the transaction committed, the leases would have ended.
 */
import { type ErrorCode, TidemarkError } from '../../protocol/errors.ts'
import { backoffMs, sleep } from '../../protocol/retry.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import { nextTurn } from '../../runtime/turns.ts'
import type { TransactionBuffer } from '../transactions/buffer.ts'
import type { TransactionRunner } from '../transactions/runner.ts'
import { isTransientFailure, TOPIC_CODES } from '../transactions/transient-errors.ts'
import { AckEnlistment } from './ack-enlistment.ts'
import type { Lease } from './lease.ts'
import type { QueueName } from './types.ts'
import type { Worker } from './worker.ts'

/** No further handler starts while this many jobs, or this much output, is waiting for the next transaction. */
const WAITING_JOBS_MAX = 1000
const WAITING_BYTES_MAX = 16 * 1024 * 1024

/** Errors that every transaction would get. They stop the worker, which would otherwise dead-letter one job after another. */
const FATAL_CODES: ReadonlySet<ErrorCode> = new Set(['CLOSED', 'UNAUTHENTICATED', 'UNSUPPORTED', 'UPGRADE_REQUIRED'])

/** A job whose handler has returned. The callbacks must not throw. */
export interface FinishedJob {
  readonly lease: Lease
  readonly output: TransactionBuffer
  /** Reports an error that leaves nothing to settle: the lease has ended, or the transaction will be sent again. */
  readonly report: (error: TidemarkError) => void
  /** Fails the job's attempt, because the cluster refuses its output. */
  readonly fail: (error: TidemarkError) => void
}

export interface JobCommitterParts {
  readonly runtime: Pick<Runtime, 'timers' | 'random'>
  readonly runner: TransactionRunner
  readonly worker: Worker
  readonly queue: QueueName
  readonly onFatalError: (error: TidemarkError) => void
}

export class JobCommitter {
  readonly #parts: JobCommitterParts
  readonly #closed = new AbortController()
  #waiting: FinishedJob[] = []
  #waitingBytes = 0
  /** Resolves when a transaction has taken the waiting jobs. */
  #taken: PromiseWithResolvers<void> | undefined
  #running: Promise<void> | undefined

  constructor(parts: JobCommitterParts) {
    this.#parts = parts
  }

  createBuffer(): TransactionBuffer {
    return this.#parts.runner.createBuffer()
  }

  /** Adds a job to the next transaction. Resolves when there is room for another one. */
  async add(job: FinishedJob): Promise<void> {
    this.#waiting.push(job)
    this.#waitingBytes += job.output.sizeBytes
    this.#running ??= this.#run()
    if (this.#waiting.length < WAITING_JOBS_MAX && this.#waitingBytes < WAITING_BYTES_MAX) return
    this.#taken ??= Promise.withResolvers<void>()
    await this.#taken.promise
  }

  /** Resolves when every job that was added has been committed or has failed. */
  async idle(): Promise<void> {
    await this.#running
  }

  /** Aborts the running transaction and drops the waiting jobs. They are redelivered when their leases expire. */
  close(): void {
    this.#closed.abort()
  }

  async #run(): Promise<void> {
    while (this.#waiting.length > 0) {
      // Let the handlers that finish in this event loop turn share the transaction.
      await nextTurn(this.#parts.runtime.timers)
      const jobs = this.#waiting
      this.#waiting = []
      this.#waitingBytes = 0
      this.#taken?.resolve()
      this.#taken = undefined
      await this.#commit(jobs)
      // Spans that are still open belong to jobs that were dropped.
      for (const { lease } of jobs) if (lease.operation?.isEnded === false) lease.operation.fail(lease.endError?.() ?? droppedError())
    }
    this.#running = undefined
  }

  /** Commits the jobs whose leases are still held. Never rejects. */
  async #commit(finished: readonly FinishedJob[]): Promise<void> {
    const { runtime, onFatalError } = this.#parts
    const { signal } = this.#closed
    let jobs = finished
    for (let failureCount = 1; !signal.aborted; failureCount++) {
      jobs = jobs.filter(isStillLeased)
      const error = jobs.length === 0 ? undefined : await this.#attempt(jobs)
      if (error === undefined) for (const { lease } of jobs) lease.operation?.succeed()
      if (error === undefined || signal.aborted) return
      if (jobs.some(({ lease }) => lease.endError !== undefined)) continue
      if (FATAL_CODES.has(error.code)) {
        this.close()
        return onFatalError(error)
      }
      if (error.outcome !== 'indeterminate' && !isTransientFailure(error)) return this.#isolate(jobs, error)
      for (const { report } of jobs) report(error)
      await sleep(backoffMs(failureCount, runtime.random, error.retryAfterMs), runtime.timers, signal).catch(() => {})
    }
  }

  /** Runs one transaction, and returns its error. */
  #attempt(jobs: readonly FinishedJob[]): Promise<TidemarkError | undefined> {
    const { runner, worker, queue } = this.#parts
    const acks = new AckEnlistment(worker, queue)
    for (const { lease } of jobs) acks.leases.add(lease)
    const outputs = jobs.map(({ output }) => output)
    return runner.commit(outputs, [acks], { signal: this.#closed.signal }).then(
      () => undefined,
      (error: unknown) => TidemarkError.from(error),
    )
  }

  /** Splits the jobs until it has found those whose output is refused, and commits the others. */
  async #isolate(jobs: readonly FinishedJob[], error: TidemarkError): Promise<void> {
    const parts = TOPIC_CODES.has(error.code) ? byOutputTopics(jobs) : halves(jobs)
    if (parts.length > 1) for (const part of parts) await this.#commit(part)
    else
      for (const { lease, fail } of jobs) {
        lease.operation?.fail(error)
        fail(error)
      }
  }
}

function droppedError(): TidemarkError {
  return new TidemarkError('CLOSED', 'the worker stopped before the transaction of the job committed')
}

function byOutputTopics(jobs: readonly FinishedJob[]): FinishedJob[][] {
  return [...Map.groupBy(jobs, ({ output }) => [...output.records.keys()].sort().join()).values()]
}

function halves(jobs: readonly FinishedJob[]): (readonly FinishedJob[])[] {
  const half = jobs.length >> 1
  return half === 0 ? [jobs] : [jobs.slice(0, half), jobs.slice(half)]
}

/** Reports the loss and returns false if the job's lease has ended. */
function isStillLeased({ lease, report }: FinishedJob): boolean {
  if (lease.endError === undefined) return true
  const error = lease.endError()
  if (error.code !== 'JOB_CANCELLED') report(error)
  return false
}

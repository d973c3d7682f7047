/** The warnings of a queue worker. */
import { TidemarkError } from '../../protocol/errors.ts'
import { summaryOf } from '../reason.ts'
import type { WarningCode, Warnings } from '../warnings.ts'
import type { Lease } from './lease.ts'
import type { QueueName } from './types.ts'

export class QueueWarnings {
  readonly #warnings: Warnings
  readonly #queue: QueueName

  constructor(warnings: Warnings, queue: QueueName) {
    this.#warnings = warnings
    this.#queue = queue
  }

  conflictingSettings(message: string): void {
    this.#warn('TIDEMARK_QUEUE_SETTINGS', message)
  }

  failed(lease: Lease, error: unknown): void {
    if (TidemarkError.is(error) && error.code === 'INVALID_RECORD_STATE') this.#warn('TIDEMARK_LEASE_LOST', error.message)
    else this.#warn('TIDEMARK_JOB_FAILED', `attempt ${lease.attempt} of ${jobName(this.#queue, lease)} failed: ${summaryOf(error)}`)
  }

  keyUnblocked(lease: Lease): void {
    const problem = `the handler of ${jobName(this.#queue, lease)} is still running one lease period after its timeout`
    this.#warn('TIDEMARK_HANDLER_HUNG', `${problem}, and no longer blocks other jobs`)
  }

  unfinished(lease: Lease, isReleased: boolean): void {
    const effect = isReleased ? 'it is released without using an attempt' : 'it is redelivered when its lease expires'
    this.#warn('TIDEMARK_WORK_INTERRUPTED', `the worker closed before ${jobName(this.#queue, lease)} had finished; ${effect}`)
  }

  cannotStart(error: TidemarkError): void {
    this.#warn('TIDEMARK_RETRYING', `cannot start yet, and keeps trying: ${summaryOf(error)}`)
  }

  schemaMissing(error: unknown): void {
    this.#warn('TIDEMARK_RETRYING', `lacks a schema for a job, and releases the job without using an attempt: ${summaryOf(error)}`)
  }

  stalled(problem: string): void {
    this.#warn('TIDEMARK_RETRYING', problem)
  }

  unloadable(error: unknown): void {
    this.#warn('TIDEMARK_RETRYING', `waits for its handler module: ${summaryOf(error)}`)
  }

  unreachable(partition: number, error: TidemarkError): void {
    this.#warn('TIDEMARK_RETRYING', `cannot lease or settle jobs of partition ${partition}, and keeps trying: ${summaryOf(error)}`)
  }

  #warn(code: WarningCode, problem: string): void {
    this.#warnings.warn(code, `queue ${this.#queue.topic} of group ${this.#queue.group}`, problem)
  }
}

export function jobName({ topic }: QueueName, { partition, record }: Lease): string {
  return `the job ${topic}-${partition} at offset ${record.offset}`
}

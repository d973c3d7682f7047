/** Implements `Queue.status`, `Queue.result` and `Queue.cancel`. */
import { type ErrorCode, TidemarkError } from '../../protocol/errors.ts'
import { JobState, type JobStatus as JobStatusMessage } from '../../protocol/gen/tidemark/v1/jobs.ts'
import { JOB_STATE_NAMES, type JobStateName } from '../../protocol/job-states.ts'
import { type Duration, parseDuration } from '../../protocol/units.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { checkKnown, type KnownOptions } from '../known-options.ts'
import { decodeField } from '../serialization.ts'
import type { Codec } from '../topic.ts'
import { type JobPolls, jobPollsOf } from './job-polls.ts'
import type { QueueName } from './types.ts'

/** Identifies a job. The receipt of `send` and a delivered job both have these fields. */
export interface JobId {
  readonly topic?: string
  readonly partition: number
  readonly offset: bigint | number
}

/** The status of a job. */
export interface JobStatus<Result = Buffer> {
  /**
   * `delayed`: waiting for a retry. `failed`: dead-lettered. `expired`: finished, but retention has deleted the outcome. `finished`: done
   * without a recorded outcome, because its worker stores no results or the queue has skipped it.
   */
  readonly state: Exclude<JobStateName, 'unknown'>
  /** How many times the job has been delivered. */
  readonly attempts: number
  /** The last progress that the worker of a running job has reported. */
  readonly progress: unknown
  /** The result of a completed job. Undefined in other states, and if the handler returned nothing. */
  readonly result: Result | undefined
  /** Why a job has failed or has no outcome. Empty in other states. */
  readonly reason: string
  /** When the job finished, in milliseconds since 1970. Undefined if it has not finished or has no outcome. */
  readonly finishedAt: number | undefined
}

/** The options of `result`. */
export interface ResultOptions {
  /** How long to wait for the job to finish. The job is not affected when it passes. Default: no limit. */
  readonly timeout?: Duration
  /** Called when the job's progress has changed. If it throws, `result` rejects with that error. */
  readonly onProgress?: (progress: unknown) => void
  /** Stops waiting. It does not cancel the job. */
  readonly signal?: AbortSignal
}

const KNOWN_RESULT: KnownOptions<ResultOptions> = { timeout: true, onProgress: true, signal: true }

const NO_RESULT: Partial<Record<JobStateName, readonly [code: ErrorCode, summary: string]>> = {
  failed: ['JOB_FAILED', 'has failed'],
  cancelled: ['JOB_CANCELLED', 'was cancelled'],
  expired: ['RESULT_EXPIRED', 'has no result any more'],
  finished: ['RESULT_NOT_RECORDED', 'has no result'],
}

export class JobClient<Result> {
  readonly #client: ClusterClient
  readonly #queue: QueueName
  readonly #codec: Codec<Result, never>

  constructor(client: ClusterClient, queue: QueueName, codec: Codec<Result, never>) {
    this.#client = client
    this.#queue = queue
    this.#codec = codec
  }

  async status(job: JobId, signal: AbortSignal | undefined): Promise<JobStatus<Result>> {
    const { partition, offset } = this.#check(job)
    const request = { ...this.#queue, partition, offsets: [offset], maxWaitMs: 0, finishedOnly: false }
    const [status] = (await this.#client.call('describeJobs', request, { signal })).jobs
    return this.#decode(job, status as JobStatusMessage)
  }

  async result(job: JobId, options: ResultOptions): Promise<Result> {
    checkKnown(options, KNOWN_RESULT, 'result')
    const { partition, offset } = this.#check(job)
    const { timeout, onProgress, signal } = options
    const timeoutMs = timeout === undefined ? undefined : parseDuration(timeout, 'timeout')
    const polls: JobPolls = jobPollsOf(this.#client, { ...this.#queue, partition })
    const { state, result, reason } = await this.#decode(job, await polls.finished(offset, { timeoutMs, onProgress, signal }))
    const [code, summary] = NO_RESULT[state] ?? []
    if (code === undefined) return result as Result
    throw new TidemarkError(code, `${this.#nameOf(job)} ${summary}${reason === '' ? '' : `: ${reason}`}`)
  }

  async cancel(job: JobId, signal: AbortSignal | undefined): Promise<boolean> {
    const response = await this.#client.call('cancelJob', { ...this.#queue, ...this.#check(job) }, { signal })
    return response.job?.state === JobState.CANCELLED
  }

  async #decode(
    job: JobId,
    { offset, state: number, attempts, progress, result, reason, finishedMs }: JobStatusMessage,
  ): Promise<JobStatus<Result>> {
    const state = JOB_STATE_NAMES[number] ?? 'finished'
    if (state === 'unknown') throw new TidemarkError('UNKNOWN_JOB', `${this.#nameOf(job)} does not exist: the partition ends before it`)
    const decoded = result && (await decodeField(this.#codec, result, this.#queue.topic, job.partition, offset, 'result'))
    return {
      state,
      attempts,
      progress: progress === '' ? undefined : JSON.parse(progress),
      result: decoded as Result | undefined,
      reason,
      finishedAt: finishedMs || undefined,
    }
  }

  #check(job: JobId): { readonly partition: number; readonly offset: number } {
    const { topic = this.#queue.topic, partition, offset: given } = job ?? {}
    const offset = typeof given === 'bigint' ? Number(given) : given
    if (offset === -1)
      throw new TidemarkError(
        'USAGE',
        "this receipt has no offset, so it identifies no job: the record is delayed, or was sent with acks: 'none'",
      )
    if (![partition, offset].every((number) => Number.isSafeInteger(number) && number >= 0) || partition >= 2 ** 31)
      throw new TidemarkError('USAGE', 'a job is identified by the receipt of send, or by { partition, offset } with whole numbers')
    if (topic !== this.#queue.topic)
      throw new TidemarkError('USAGE', `the receipt is for topic ${topic}, but the queue reads ${this.#queue.topic}`)
    return { partition, offset }
  }

  #nameOf({ partition, offset }: JobId): string {
    return `the job ${this.#queue.topic}-${partition} at offset ${offset}`
  }
}

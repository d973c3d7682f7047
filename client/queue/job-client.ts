/** Implements the methods of `Queue` that are about one job. */
import { TidemarkError } from '../../protocol/errors.ts'
import { JobState, type JobStatus as JobStatusMessage } from '../../protocol/gen/tidemark/v1/jobs.ts'
import { parseCustomId, qualifiedId, queueRefOf } from '../../protocol/jobs/custom-ids.ts'
import { parseJobId } from '../../protocol/jobs/job-ids.ts'
import { isFinalState, JOB_STATE_NAMES, type JobStateName, missingResultError, reasonWithCause } from '../../protocol/jobs/job-states.ts'
import { followJob } from '../../protocol/journals/output.ts'
import { type Duration, parseDuration } from '../../protocol/text/units.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { checkOutputOptions, itemOf, type OutputItem, type OutputOptions } from '../journals/output-items.ts'
import { checkCall, checkKnown, type KnownOptions } from '../known-options.ts'
import { decodeField } from '../serialization.ts'
import type { Codec } from '../topic.ts'
import { parseJson } from '../plain-json.ts'
import { jobPollsOf, selectJobs } from './job-polls.ts'
import { outputCallsOf } from './output-calls.ts'
import type { QueueName } from './types.ts'
import { withJson } from '../json-form.ts'
import { exactInteger } from '../consumer/positions.ts'

/** Identifies a job. The receipt of `send` and a delivered job both have these fields. */
export interface JobId {
  readonly topic?: string
  readonly partition: number
  readonly offset: bigint | number
}

/** A failed attempt of a job. */
export interface FailedAttempt {
  /** The `attempt` of the job that the handler received. */
  readonly attempt: number
  /** When the attempt failed, in milliseconds since 1970. */
  readonly failedAt: number
  /** The error message, up to 512 bytes. */
  readonly reason: string
}

/** The status of a job. */
export interface JobStatus<Result = Buffer> {
  /**
   * `delayed`: waiting for its due time or a retry. `failed`: dead-lettered. `superseded`: replaced by a newer job of its key.
   * `expired`: finished, but retention has deleted the outcome. `finished`: done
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
  /** When the backoff of a job that awaits a retry ends, in milliseconds since 1970. */
  readonly nextAttemptAt?: number
  /** The last failed attempts of an unfinished job, oldest first. The queue keeps up to three. */
  readonly errors?: readonly FailedAttempt[]
  /** The stack trace of a failed job, up to 4 KiB, if its worker has sent one. */
  readonly stack?: string
  /** The id of the direct or indirect dependency whose failure has caused this one. Retrying that job resumes this one. */
  readonly causedBy?: string
  /** When the job finished, in milliseconds since 1970. Undefined if it has not finished or has no outcome. */
  readonly finishedAt: number | undefined
  /** Present if no worker of the group has requested a job from the topic, so that the group name may be mistyped. */
  readonly warning?: string
  /** The ids of the dependencies for which the job is still waiting, if there are any. */
  readonly waitingFor?: readonly string[]
  /** The job that the other fields describe: the first job with a duplicate's `dedupe` value, or the copy that a redrive has written. */
  readonly duplicateOf?: JobId
}

/** The options of `result`. */
export interface ResultOptions {
  /** How long to wait for the job to finish. The job is not affected when it passes. Default: no limit. */
  readonly timeout?: Duration
  /** Called when the job's progress has changed. If it throws, `result` rejects with that error. */
  readonly onProgress?: (progress: unknown) => void
  /** Called if no worker of the group has requested a job from the topic. Default: a process warning. */
  readonly onWarning?: (message: string) => void
  /** Stops waiting. It does not cancel the job. */
  readonly signal?: AbortSignal
}

/** The options of `cancel`. */
export interface CancelJobOptions extends Pick<ResultOptions, 'onWarning' | 'signal'> {
  /** If the job is cancelled or has failed, also frees its `dedupe` value, so that another job can replace it. */
  readonly freeDedupe?: boolean
}

const KNOWN_RESULT: KnownOptions<ResultOptions> = { timeout: true, onProgress: true, onWarning: true, signal: true }
const KNOWN_CANCEL: KnownOptions<CancelJobOptions> = { onWarning: true, signal: true, freeDedupe: true }

/** How long a handler first waits for a dependency's result before it checks whether that job was retried. */
const DEPENDENCY_WAIT_MS = 5000

export class JobClient<Result> {
  readonly #client: ClusterClient
  readonly #queue: QueueName
  readonly #codec: Codec<Result, never>
  readonly #expectsResults: boolean

  constructor(client: ClusterClient, queue: QueueName, codec: Codec<Result, never>, expectsResults: boolean) {
    this.#expectsResults = expectsResults
    this.#client = client
    this.#queue = queue
    this.#codec = codec
  }

  async status(job: JobId | string, options: Pick<ResultOptions, 'signal'>): Promise<JobStatus<Result>> {
    checkCall(options, 'queue.status')
    const { signal } = options
    const { partition, offset, id } = this.#check(job)
    const request = { ...this.#queue, partition, ...selectJobs([id ?? offset]), maxWaitMs: 0, finishedOnly: false, listsDependencies: true }
    const [status] = (await this.#client.call('describeJobs', request, { signal })).jobs as [JobStatusMessage]
    return withJson(await this.#decode(partition, status, id))
  }

  async result(job: JobId | string, options: ResultOptions): Promise<Result> {
    checkKnown(options, KNOWN_RESULT, 'result')
    const { partition, offset, id } = this.#check(job)
    const { timeout, onProgress, signal } = options
    const timeoutMs = timeout === undefined ? undefined : parseDuration(timeout, 'timeout')
    const waitOptions = { timeoutMs, onProgress, signal, onWarning: (message: string) => this.#warn(message, options) }
    const polled = parseCustomId(id) === undefined ? id : await this.#generatedIdOf(id as string, signal)
    const queue = { ...this.#queue, partition: polled === undefined ? partition : parseJobId(polled).partition }
    const decoded = await this.#decode(queue.partition, await jobPollsOf(this.#client, queue).finished(polled ?? offset, waitOptions), id)
    // A job with an id is recorded as completed even if its worker reports no results.
    const state = this.#expectsResults && decoded.state === 'completed' && decoded.reason !== '' ? 'finished' : decoded.state
    const error = missingResultError(id ?? { ...this.#queue, partition, offset }, { state, reason: decoded.reason })
    if (error !== undefined) throw error
    return decoded.result as Result
  }

  /**
   * The result of a dependency that may have failed. Rejects if it was retried and stays unfinished, because it may need the caller's key or
   * worker. That takes two lookups, since a deposed coordinator can report a completed job as running.
   */
  async resultUnlessRetried(id: string): Promise<Result> {
    for (let timeout = DEPENDENCY_WAIT_MS, unfinishedCount = 0; unfinishedCount < 2; timeout *= 2) {
      try {
        return await this.result(id, { timeout })
      } catch (error) {
        if (TidemarkError.from(error).code !== 'REQUEST_TIMED_OUT') throw error
      }
      // The next wait reports an error that persists.
      const status = await this.status(id, {}).catch(() => undefined)
      if (status !== undefined && !isFinalState(status.state)) unfinishedCount++
    }
    throw new TidemarkError('JOB_FAILED', `the job ${id} has failed, and its retry has not finished yet`)
  }

  async cancel(job: JobId | string, options: CancelJobOptions): Promise<boolean> {
    checkKnown(options, KNOWN_CANCEL, 'queue.cancel')
    const { signal, freeDedupe } = options
    const response = await this.#client.call('cancelJob', { ...this.#queue, ...this.#check(job), freeDedupe }, { signal })
    if (response.job?.warning !== undefined) this.#warn(response.job.warning, options)
    return response.job?.state === JobState.CANCELLED
  }

  async retry(job: JobId | string, options: Pick<ResultOptions, 'signal'>): Promise<boolean> {
    checkCall(options, 'retry')
    // The request names the failure, so that repeating it cannot retry a later one.
    const { state, finishedAt: failedMs } = await this.status(job, options)
    if (state === 'failed') await this.#client.call('retryJob', { ...this.#queue, ...this.#check(job), failedMs }, options)
    return state === 'failed'
  }

  async runNow(job: JobId | string, options: Pick<ResultOptions, 'signal'>): Promise<boolean> {
    checkCall(options, 'runNow')
    return (await this.#client.call('runJobNow', { ...this.#queue, ...this.#check(job) }, options)).applied
  }

  async *output(job: JobId | string, options: OutputOptions): AsyncGenerator<OutputItem<Result>, void, undefined> {
    checkOutputOptions(options)
    const { signal } = options
    const checked = this.#check(job)
    const id = parseCustomId(checked.id) === undefined ? checked.id : await this.#generatedIdOf(checked.id as string, signal)
    const queue = { ...this.#queue, partition: id === undefined ? checked.partition : parseJobId(id).partition }
    const key = id ?? checked.offset
    const followed = (message: JobStatusMessage) => ({
      ...{ message, state: JOB_STATE_NAMES[message.state] ?? 'finished', reason: message.reason, attempts: message.attempts },
      ...(message.duplicateOf ?? { partition: queue.partition, offset: message.offset }),
    })
    const request = { ...queue, ...selectJobs([key]), maxWaitMs: 0, finishedOnly: false }
    const onWarning = (message: string): void => this.#warn(message, {})
    const waiting = { timeoutMs: undefined, onProgress: undefined, onWarning }
    const pages = followJob(
      {
        ...{ name: checked.id ?? { ...queue, offset: checked.offset }, timers: this.#client.runtime.timers, signal },
        status: async () => followed((await this.#client.call('describeJobs', request, { signal })).jobs[0] as JobStatusMessage),
        finished: (own) =>
          jobPollsOf(this.#client, queue)
            .finished(key, { ...waiting, signal: own })
            .then(followed),
        read: (place, from, own) => outputCallsOf(this.#client, this.#queue).read(place, from, own ?? signal, own !== undefined),
      },
      options.from,
    )
    for await (const events of pages)
      for (const event of events) {
        if (event.type !== 'end') yield itemOf(event)
        else {
          const { state, reason, result } = await this.#decode(queue.partition, event.outcome.message, checked.id)
          yield withJson({ id: event.id, type: 'end', state, reason, result })
        }
      }
  }

  /** Decodes the result of a job, which was read in another way. */
  async decodeResult(result: Buffer | undefined): Promise<Result | undefined> {
    return result && ((await decodeField(this.#codec, result, this.#client, this.#queue.topic, 0, { offset: 0 }, 'result')) as Result)
  }

  /** Waits are shared by partition, which a custom id does not name. */
  async #generatedIdOf(id: string, signal: AbortSignal | undefined): Promise<string> {
    const request = { ...this.#queue, partition: 0, ...selectJobs([id]), maxWaitMs: 0, finishedOnly: false, omitsResults: true }
    const [status] = (await this.#client.call('describeJobs', request, { signal })).jobs as [JobStatusMessage]
    await this.#decode(0, status, id)
    return status.id as string
  }

  #warn(message: string, { onWarning }: CancelJobOptions): void {
    const { topic, group } = this.#queue
    if (onWarning === undefined) this.#client.warnings.warn('TIDEMARK_UNKNOWN_GROUP', `queue ${topic} of group ${group}`, message)
    else onWarning(message)
  }

  async #decode(partition: number, job: JobStatusMessage, id: string | undefined): Promise<JobStatus<Result>> {
    const { offset, attempts, progress, result, stack, cause, finishedMs, warning, waitingFor, duplicateOf } = job
    const [state, reason] = [JOB_STATE_NAMES[job.state] ?? 'finished', reasonWithCause(job)]
    if (state === 'unknown') throw missingResultError(id ?? { ...this.#queue, partition, offset }, { state, reason }) as TidemarkError
    const decoded = result && (await decodeField(this.#codec, result, this.#client, this.#queue.topic, partition, { offset }, 'result'))
    return {
      state,
      attempts,
      progress: progress === '' ? undefined : parseJson(progress),
      result: decoded as Result | undefined,
      reason,
      finishedAt: finishedMs || undefined,
      ...retryFieldsOf(job),
      ...(stack !== undefined && { stack }),
      ...(cause && { causedBy: cause.id }),
      ...(warning !== undefined && { warning }),
      ...(waitingFor && { waitingFor: waitingFor.ids }),
      ...(duplicateOf && { duplicateOf }),
    }
  }

  /** Whether the id names a job of this queue. */
  owns(id: string): boolean {
    const { topic, group } = queueRefOf(id)
    return topic === this.#queue.topic && group === this.#queue.group
  }

  #check(job: JobId | string): { readonly partition: number; readonly offset: number; readonly id?: string } {
    if (typeof job === 'string') {
      const id = qualifiedId(this.#queue, job)
      if (this.owns(id)) return { partition: queueRefOf(id).partition ?? 0, offset: 0, id }
      throw new TidemarkError('USAGE', `the job ${job} is not in the queue of group ${this.#queue.group} on topic ${this.#queue.topic}`)
    }
    const { topic = this.#queue.topic, partition, offset: given } = job ?? {}
    const offset = exactInteger(given)
    if (offset === -1)
      throw new TidemarkError(
        'USAGE',
        "this receipt has no offset, so it identifies no job: the record is delayed, or was sent with acks: 'none'",
      )
    if (![partition, offset].every((number) => Number.isSafeInteger(number) && number >= 0) || partition >= 2 ** 31)
      throw new TidemarkError(
        'USAGE',
        'a job is identified by the id from add, by the receipt of send, or by { partition, offset } with whole numbers',
      )
    if (topic !== this.#queue.topic)
      throw new TidemarkError('USAGE', `the receipt is for topic ${topic}, but the queue reads ${this.#queue.topic}`)
    return { partition, offset }
  }
}

/** The fields that explain why and when a job is retried. */
export function retryFieldsOf({ nextAttemptMs, errors }: JobStatusMessage): Pick<JobStatus, 'nextAttemptAt' | 'errors'> {
  return {
    ...(nextAttemptMs !== undefined && { nextAttemptAt: nextAttemptMs }),
    ...(errors && { errors: errors.errors.map(({ attempt, failedMs, reason }) => ({ attempt, failedAt: failedMs, reason })) }),
  }
}

/** The job client of each `Queue`, through which a job reads the results of its dependencies. */
export const JOB_CLIENTS: WeakMap<object, JobClient<unknown>> = new WeakMap()

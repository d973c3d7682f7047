/** Waits for the jobs of one queue partition to finish. All waits of a connection share a few long polls. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { DescribeJobsRequest, JobStatus } from '../../protocol/gen/tidemark/v1/jobs.ts'
import { orderOfJob, parseJobId } from '../../protocol/jobs/job-ids.ts'
import { isFinalState, JOB_STATE_NAMES, nameOfJob } from '../../protocol/jobs/job-states.ts'
import { cancelled } from '../../protocol/retry.ts'
import { SharedPolls } from '../../protocol/jobs/shared-polls.ts'
import { formatDuration } from '../../protocol/text/units.ts'
import { isError } from '../../runtime/identity.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { STREAMED_WAIT_MS_MAX } from '../../protocol/grpc/call-stream.ts'
import { parseJson } from '../plain-json.ts'
import type { QueueName } from './types.ts'

const MAX_WAIT_MS = 20_000

/** The duration of a poll for jobs whose progress is wanted. A response has the current progress. */
const PROGRESS_WAIT_MS = 250

/** The extra time allowed for a poll's response. It covers a failover, for which the node waits. */
const RESPONSE_GRACE_MS = 15_000

/** If a wait lasts this long, or half of its timeout, the client checks whether the group has workers. */
const GROUP_CHECK_MS = 3000

type QueuePartition = QueueName & { readonly partition: number }

export interface WaitOptions {
  readonly timeoutMs: number | undefined
  readonly onProgress: ((progress: unknown) => void) | undefined
  readonly onWarning: (message: string) => void
  readonly signal: AbortSignal | undefined
}

/** A job's id or its offset. */
export type JobKey = string | number

interface Wait {
  readonly job: JobKey
  readonly order: number
  readonly onProgress: WaitOptions['onProgress']
  /** The last progress that `onProgress` has received, as JSON text. */
  progress: string
  /** The monotonic time at which the wait began. */
  readonly sinceMs: number
  readonly end: (outcome: { readonly status: JobStatus } | { readonly error: Error }) => void
}

const POLLS = new WeakMap<ClusterClient, Map<string, JobPolls>>()

/** The polls of a queue partition. An instance is dropped when its last wait has ended. */
export function jobPollsOf(client: ClusterClient, queue: QueuePartition): JobPolls {
  let all = POLLS.get(client)
  if (all === undefined) POLLS.set(client, (all = new Map()))
  const key = `${queue.topic} ${queue.partition} ${queue.group}`
  const known = all.get(key)
  if (known !== undefined) return known
  const polls: JobPolls = new JobPolls(client, queue, () => all.get(key) === polls && all.delete(key))
  all.set(key, polls)
  return polls
}

export class JobPolls {
  readonly #client: ClusterClient
  readonly #queue: QueuePartition
  readonly #polls: SharedPolls<Wait>
  /** The node's warning about the group. Concurrent waits share one request for it, but a node checks ids and offsets differently. */
  readonly #groupWarnings = new Map<string, Promise<string | undefined>>()

  constructor(client: ClusterClient, queue: QueuePartition, onIdle: () => void) {
    this.#client = client
    this.#queue = queue
    this.#polls = new SharedPolls(client.runtime.timers, (waits, signal) => this.#poll(waits, signal), onIdle)
  }

  /** Resolves with the job's status once that is final, or shows that the job does not exist. */
  finished(job: JobKey, { timeoutMs, onProgress, onWarning, signal }: WaitOptions): Promise<JobStatus> {
    return new Promise((resolve, reject) => {
      const onAbort = (): void => wait.end({ error: cancelled(signal as AbortSignal) })
      const timer =
        timeoutMs === undefined
          ? undefined
          : this.#client.runtime.timers.after(timeoutMs, () => wait.end({ error: this.#timedOut(job, timeoutMs) }))
      let isEnded = false
      const groupCheck = this.#client.runtime.timers.after(Math.min(GROUP_CHECK_MS, (timeoutMs ?? Number.POSITIVE_INFINITY) / 2), () => {
        this.#checkGroup(job)
          .then((warning) => warning === undefined || isEnded || onWarning(warning))
          .catch((error: unknown) => wait.end({ error: isError(error) ? error : TidemarkError.from(error) }))
      })
      const end: Wait['end'] = (outcome) => {
        isEnded = true
        groupCheck.cancel()
        timer?.cancel()
        signal?.removeEventListener('abort', onAbort)
        this.#polls.remove(wait)
        if ('status' in outcome) resolve(outcome.status)
        else reject(outcome.error)
      }
      const order = typeof job === 'number' ? job : orderOfJob(parseJobId(job))
      const wait: Wait = { job, order, onProgress, progress: '', sinceMs: this.#client.runtime.clock.monotonic(), end }
      this.#polls.add(wait)
      if (signal?.aborted) onAbort()
      else signal?.addEventListener('abort', onAbort, { once: true })
    })
  }

  /** Rejects only if the group is mistyped. */
  #checkGroup(key: JobKey): Promise<string | undefined> {
    const request = { ...this.#queue, ...selectJobs([key]), maxWaitMs: 0, finishedOnly: false }
    const check = async (kind: string): Promise<string | undefined> => {
      const response = await this.#client.call('describeJobs', request).catch(TidemarkError.from)
      if (TidemarkError.is(response) && response.code !== 'GROUP_ID_NOT_FOUND') return undefined
      // A worker may start at any time, so only the absence of a problem stays valid.
      if (TidemarkError.is(response) || response.jobs[0]?.warning !== undefined) this.#groupWarnings.delete(kind)
      if (TidemarkError.is(response)) throw response
      return response.jobs[0]?.warning
    }
    return this.#groupWarnings.getOrInsertComputed(typeof key, check)
  }

  #timedOut(job: JobKey, timeoutMs: number): TidemarkError {
    const name = nameOfJob(typeof job === 'string' ? job : { ...this.#queue, offset: job })
    return new TidemarkError('REQUEST_TIMED_OUT', `the job ${name} has not finished within ${formatDuration(timeoutMs)}`)
  }

  async #poll(waits: readonly Wait[], signal: AbortSignal): Promise<(wait: Wait) => void> {
    const wantsProgress = waits.some(({ onProgress }) => onProgress !== undefined)
    // A short poll is much cheaper than a long one, and enough for a quick job.
    const recentMs = this.#client.runtime.clock.monotonic() - STREAMED_WAIT_MS_MAX / 2
    const maxWaitMs = wantsProgress
      ? PROGRESS_WAIT_MS
      : waits.some(({ sinceMs }) => sinceMs > recentMs)
        ? STREAMED_WAIT_MS_MAX
        : MAX_WAIT_MS
    const request = { ...this.#queue, ...selectJobs(waits.map(({ job }) => job)), maxWaitMs, finishedOnly: !wantsProgress }
    const timeoutMs = maxWaitMs + RESPONSE_GRACE_MS
    try {
      const { jobs } = await this.#client.call('describeJobs', request, {
        timeoutMs,
        attemptTimeoutMs: timeoutMs,
        isRepeatable: true,
        signal,
      })
      const byKey = new Map(jobs.map((job) => [job.id ?? job.offset, job]))
      return (wait) => deliver(wait, byKey.get(wait.job))
    } catch (caught) {
      const error = TidemarkError.from(caught)
      // An outage does not end a wait, because the job survives it.
      return (wait) => error.retriable || wait.end({ error })
    }
  }
}

/** The fields of a `DescribeJobs` request that select these jobs. */
export function selectJobs(jobs: readonly JobKey[]): Pick<DescribeJobsRequest, 'offsets' | 'byId'> {
  const ids = jobs.filter((job) => typeof job === 'string')
  return { offsets: jobs.filter((job) => typeof job === 'number'), byId: ids.length === 0 ? undefined : { ids } }
}

function deliver(wait: Wait, status: JobStatus | undefined): void {
  if (status === undefined) return
  const state = JOB_STATE_NAMES[status.state] ?? 'finished'
  if (state === 'unknown' || isFinalState(state)) return wait.end({ status })
  if (status.progress === '' || status.progress === wait.progress) return
  wait.progress = status.progress
  try {
    wait.onProgress?.(parseJson(status.progress))
  } catch (error) {
    wait.end({ error: isError(error) ? error : TidemarkError.from(error) })
  }
}

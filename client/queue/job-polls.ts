/**
 * Waits for the jobs of one queue partition to finish. All waits of a connection share a few long polls, each for many jobs.
 *
 * A poll returns as soon as one of its jobs has finished. The jobs are therefore sorted by offset, so that mainly the poll with the oldest
 * jobs is repeated.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import type { JobStatus } from '../../protocol/gen/tidemark/v1/jobs.ts'
import { DESCRIBED_JOBS_MAX } from '../../protocol/job-results.ts'
import { isFinalState, JOB_STATE_NAMES } from '../../protocol/job-states.ts'
import { cancelled } from '../../protocol/retry.ts'
import { formatDuration } from '../../protocol/units.ts'
import { isError } from '../../runtime/identity.ts'
import type { ClusterClient } from '../cluster-client.ts'
import { STREAMED_WAIT_MS_MAX } from '../transport/call-stream.ts'
import type { QueueName } from './types.ts'

const MAX_WAIT_MS = 20_000

/** The duration of a poll for jobs whose progress is wanted. A response has the current progress. */
const PROGRESS_WAIT_MS = 250

/** The extra time allowed for a poll's response. It covers a failover, for which the node waits. */
const RESPONSE_GRACE_MS = 15_000

/** If this many polls have room for more jobs, they are replaced by fuller ones. */
const PARTIAL_POLLS_MAX = 8

/** If a wait lasts this long, or half of its timeout, the client checks whether the group has workers. */
const GROUP_CHECK_MS = 3000

type QueuePartition = QueueName & { readonly partition: number }

export interface WaitOptions {
  readonly timeoutMs: number | undefined
  readonly onProgress: ((progress: unknown) => void) | undefined
  readonly onWarning: (message: string) => void
  readonly signal: AbortSignal | undefined
}

interface Wait {
  readonly offset: number
  readonly onProgress: WaitOptions['onProgress']
  /** The last progress that `onProgress` has received, as JSON text. */
  progress: string
  poll: Poll | undefined
  /** The monotonic time at which the wait began. */
  readonly sinceMs: number
  readonly end: (outcome: { readonly status: JobStatus } | { readonly error: Error }) => void
}

interface Poll {
  readonly waits: Set<Wait>
  readonly abort: AbortController
}

const POLLS = new WeakMap<ClusterClient, Map<string, JobPolls>>()

/** The polls of a queue partition. An instance is dropped when its last wait has ended. */
export function jobPollsOf(client: ClusterClient, queue: QueuePartition): JobPolls {
  const all = POLLS.get(client) ?? new Map<string, JobPolls>()
  POLLS.set(client, all)
  const key = `${queue.topic} ${queue.partition} ${queue.group}`
  const polls = all.get(key) ?? new JobPolls(client, queue, () => all.get(key) === polls && all.delete(key))
  all.set(key, polls)
  return polls
}

export class JobPolls {
  readonly #client: ClusterClient
  readonly #queue: QueuePartition
  readonly #onIdle: () => void
  readonly #unpolled = new Set<Wait>()
  readonly #polls = new Set<Poll>()
  #isScheduled = false
  /** The node's warning about the group. Concurrent waits share one request for it. */
  #groupWarning: Promise<string | undefined> | undefined

  constructor(client: ClusterClient, queue: QueuePartition, onIdle: () => void) {
    this.#client = client
    this.#queue = queue
    this.#onIdle = onIdle
  }

  /** Resolves with the job's status once that is final, or shows that the job does not exist. */
  finished(offset: number, { timeoutMs, onProgress, onWarning, signal }: WaitOptions): Promise<JobStatus> {
    return new Promise((resolve, reject) => {
      const onAbort = (): void => wait.end({ error: cancelled(signal as AbortSignal) })
      const timer =
        timeoutMs === undefined
          ? undefined
          : this.#client.runtime.timers.after(timeoutMs, () => wait.end({ error: this.#timedOut(offset, timeoutMs) }))
      let isEnded = false
      const groupCheck = this.#client.runtime.timers.after(Math.min(GROUP_CHECK_MS, (timeoutMs ?? Number.POSITIVE_INFINITY) / 2), () => {
        this.#checkGroup(offset)
          .then((warning) => warning === undefined || isEnded || onWarning(warning))
          .catch((error: unknown) => wait.end({ error: isError(error) ? error : TidemarkError.from(error) }))
      })
      const end: Wait['end'] = (outcome) => {
        isEnded = true
        groupCheck.cancel()
        timer?.cancel()
        signal?.removeEventListener('abort', onAbort)
        this.#remove(wait)
        if ('status' in outcome) resolve(outcome.status)
        else reject(outcome.error)
      }
      const wait: Wait = { offset, onProgress, progress: '', poll: undefined, sinceMs: this.#client.runtime.clock.monotonic(), end }
      this.#unpolled.add(wait)
      this.#schedule()
      if (signal?.aborted) onAbort()
      else signal?.addEventListener('abort', onAbort, { once: true })
    })
  }

  /** Never rejects. */
  #checkGroup(offset: number): Promise<string | undefined> {
    const request = { ...this.#queue, offsets: [offset], maxWaitMs: 0, finishedOnly: false }
    this.#groupWarning ??= this.#client.call('describeJobs', request).then(
      ({ jobs: [job] }) => {
        // A worker may start at any time, so only the absence of a warning stays valid.
        if (job?.warning !== undefined) this.#groupWarning = undefined
        return job?.warning
      },
      () => undefined,
    )
    return this.#groupWarning
  }

  #timedOut(offset: number, timeoutMs: number): TidemarkError {
    const { topic, partition } = this.#queue
    return new TidemarkError(
      'REQUEST_TIMED_OUT',
      `the job ${topic}-${partition} at offset ${offset} has not finished within ${formatDuration(timeoutMs)}`,
    )
  }

  #remove(wait: Wait): void {
    const { poll } = wait
    this.#unpolled.delete(wait)
    poll?.waits.delete(wait)
    if (poll?.waits.size === 0) this.#retire(poll)
  }

  /** Ends a poll, and schedules another one for its remaining waits. */
  #retire(poll: Poll): void {
    if (this.#polls.delete(poll)) poll.abort.abort()
    for (const wait of poll.waits) {
      wait.poll = undefined
      this.#unpolled.add(wait)
    }
    poll.waits.clear()
    this.#schedule()
  }

  #schedule(): void {
    if (this.#isScheduled) return
    this.#isScheduled = true
    this.#client.runtime.timers.nextTurn(() => {
      const partial = [...this.#polls].filter(({ waits }) => waits.size < DESCRIBED_JOBS_MAX / 2)
      if (this.#unpolled.size > 0 && partial.length >= PARTIAL_POLLS_MAX) for (const poll of partial) this.#retire(poll)
      const waits = [...this.#unpolled].sort((a, b) => a.offset - b.offset)
      this.#unpolled.clear()
      this.#isScheduled = false
      for (let at = 0; at < waits.length; at += DESCRIBED_JOBS_MAX) void this.#poll(waits.slice(at, at + DESCRIBED_JOBS_MAX))
      if (this.#polls.size === 0) this.#onIdle()
    })
  }

  /** Never rejects. */
  async #poll(waits: readonly Wait[]): Promise<void> {
    const poll: Poll = { waits: new Set(waits), abort: new AbortController() }
    const { signal } = poll.abort
    for (const wait of waits) wait.poll = poll
    this.#polls.add(poll)
    const wantsProgress = waits.some(({ onProgress }) => onProgress !== undefined)
    // A short poll is much cheaper than a long one, and enough for a quick job.
    const recentMs = this.#client.runtime.clock.monotonic() - STREAMED_WAIT_MS_MAX / 2
    const maxWaitMs = wantsProgress
      ? PROGRESS_WAIT_MS
      : waits.some(({ sinceMs }) => sinceMs > recentMs)
        ? STREAMED_WAIT_MS_MAX
        : MAX_WAIT_MS
    const request = { ...this.#queue, offsets: waits.map(({ offset }) => offset), maxWaitMs, finishedOnly: !wantsProgress }
    const timeoutMs = maxWaitMs + RESPONSE_GRACE_MS
    try {
      const { jobs } = await this.#client.call('describeJobs', request, { timeoutMs, attemptTimeoutMs: timeoutMs, signal })
      // The call is over, so `#retire` has nothing to abort.
      this.#polls.delete(poll)
      const byOffset = new Map(jobs.map((job) => [job.offset, job]))
      for (const wait of [...poll.waits]) deliver(wait, byOffset.get(wait.offset))
    } catch (caught) {
      const error = TidemarkError.from(caught)
      // An outage does not end a wait, because the job survives it.
      if (!error.retriable) for (const wait of [...poll.waits]) wait.end({ error })
    }
    this.#retire(poll)
  }
}

function deliver(wait: Wait, status: JobStatus | undefined): void {
  if (status === undefined) return
  const state = JOB_STATE_NAMES[status.state] ?? 'finished'
  if (state === 'unknown' || isFinalState(state)) return wait.end({ status })
  if (status.progress === '' || status.progress === wait.progress) return
  wait.progress = status.progress
  try {
    wait.onProgress?.(JSON.parse(status.progress))
  } catch (error) {
    wait.end({ error: isError(error) ? error : TidemarkError.from(error) })
  }
}

/** The observations of a run of the jobs workload. The times are virtual. */
import type { QueueSummary } from '../../../../broker/queues/coordinator/queue-summary.ts'
import { type JobStatus, type Tidemark, topic } from '../../../../client/index.ts'
import type { JobPlan } from './plan.ts'

/** One call of `add`. */
export interface Submission {
  /** Also the value of its record. */
  readonly name: string
  readonly plan: JobPlan
  readonly after: readonly Submission[]
  readonly addedMs: number
  readonly expiresAtMs: number
  readonly dueMs: number
  readonly runs: Run[]
  write: 'unknown' | 'acknowledged' | 'failed'
  id?: string
  /** The id that the messages of its dependents have. It differs from `id` only if that is a custom one. */
  generatedId?: string
  /** The result or the error code under its custom id at the end of the run. */
  textOfId?: string | undefined
  /** The response to `cancel`. */
  cancellation?: boolean | 'unknown'
  /** The result or the error code from a call of `result` that began right after `add`, or after `retry`. */
  awaited?: { readonly text: string; readonly atMs: number }
  record?: { readonly partition: number; readonly offset: number; readonly timestamp: number }
  /** The first rejection by a handler. */
  rejection?: { readonly partition: number; readonly offset: number; readonly atMs: number }
  /** When the first call of `retry` began, and when the last one had succeeded. */
  retry?: { readonly startMs: number; endMs: number }
  /** Whether it has an unresolved dead letter at the end of the run. */
  hasLetter?: boolean
  /** The status at the end of the run. */
  status?: JobStatus<string>
}

export interface Run {
  readonly attempt: number
  readonly id: string | undefined
  readonly startMs: number
  /** When the handler returned, its signal aborted, or its process was killed. */
  endMs: number
  /** The results or the error code from `resultsOf`, by topic. */
  readonly inputs: Map<string, string>
  result?: string
  isRateLimited?: true
}

export interface JobsOutcome {
  readonly submissions: Map<string, Submission>
  /** The partitions of each queue at the end of the run, by topic. */
  readonly summaries: Map<string, readonly QueueSummary[]>
  /** How many jobs each queue has retried or resumed, by topic. */
  readonly retryCounts: Map<string, number>
}

export const LEASE_MS = 2000

/** The pause of `RateLimited`. It exceeds the time for which other workers can start the jobs that they have prefetched. */
export const PAUSE_MS = 2 * LEASE_MS

const ERROR_CODES: Readonly<Record<string, string>> = { failed: 'JOB_FAILED', cancelled: 'JOB_CANCELLED' }

/** The result or the error code that `result` must give. Undefined if the job has no outcome. */
export function textOf({ status }: Pick<Submission, 'status'>): string | undefined {
  return status?.state === 'completed' ? status.result : ERROR_CODES[status?.state ?? '']
}

export function textTopic(name: string) {
  return topic(name, { key: 'string', value: 'string' })
}

export function openQueue(tm: Tidemark, name: string) {
  return tm.queue(textTopic(name), { group: 'g', results: 'string' })
}

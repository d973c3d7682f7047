/** Job results: their size limits, and the name and record format of a queue's results topic. */
import { companionTopics } from './companion-topics.ts'
import { TidemarkError } from '../errors.ts'

export const RESULT_BYTES_MAX = 1024 * 1024

/** The maximum size of all results in one request of a worker. */
export const REQUEST_RESULT_BYTES_MAX = 2 * RESULT_BYTES_MAX

/** The maximum size of a progress report, as JSON text. */
export const PROGRESS_BYTES_MAX = 4096

/** The maximum number of jobs in one `DescribeJobs` request. */
export const DESCRIBED_JOBS_MAX = 1000

/** The headers of a record in a results topic. All values are text. */
export const RESULT_HEADERS = {
  /** `completed`, `failed`, `cancelled`, `superseded` or `duplicate`. */
  state: 'tidemark-job-state',
  attempts: 'tidemark-job-attempts',
  /** When the job finished, in milliseconds since 1970. 0 for a superseded job. */
  finished: 'tidemark-job-finished',
  /** Why the job has no result. For a duplicate, `PARTITION-OFFSET` of the first job. */
  reason: 'tidemark-job-reason',
  /** The token in the job's id, if it has an id. */
  token: 'tidemark-job-token',
  stack: 'tidemark-job-stack',
  /** See `QueueOutcome.retry_info`. */
  retryInfo: 'tidemark-job-retry-info',
} as const

const STACK_BYTES_MAX = 4096
const STACK_CUT = '\n    ... (truncated)'

/** Limits a stack trace to `STACK_BYTES_MAX`, and marks the cut. */
export function boundedStack(stack: string): string {
  const bytes = Buffer.from(stack.slice(0, STACK_BYTES_MAX + 1).replaceAll('\0', ' '))
  // A split character decodes to a replacement character, which can be two bytes longer.
  return bytes.length <= STACK_BYTES_MAX ? bytes.toString() : bytes.toString('utf8', 0, STACK_BYTES_MAX - STACK_CUT.length - 2) + STACK_CUT
}

/** The candidate names of a queue's results topic, normally `<topic>.<group>.results`. The first one that exists is used. */
export function resultsTopics(topic: string, group: string): string[] {
  return companionTopics(topic, group, 'results')
}

/** Throws `RESULT_TOO_LARGE` if a result has more than `RESULT_BYTES_MAX` bytes. */
export function checkResultSize(result: Buffer | null | undefined): void {
  checkSize('result', result?.length ?? 0, RESULT_BYTES_MAX)
}

/** Throws `RESULT_TOO_LARGE` if the JSON text of a progress report has more than `PROGRESS_BYTES_MAX` bytes. */
export function checkProgressSize(progress: string): void {
  checkSize('progress report', Buffer.byteLength(progress), PROGRESS_BYTES_MAX)
}

function checkSize(subject: string, bytes: number, bytesMax: number): void {
  if (bytes > bytesMax)
    throw new TidemarkError('RESULT_TOO_LARGE', `the ${subject} has ${bytes} bytes, at most ${bytesMax} are allowed`, { outcome: 'failed' })
}

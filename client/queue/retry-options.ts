/** The retry policy of jobs and steps. */
import type { Duration } from '../../protocol/text/units.ts'

/** The retry policy. Durations are milliseconds or strings such as `'10s'`. */
export interface RetryOptions {
  /**
   * How many attempts may fail before the job is dead-lettered. If a worker crashes while it holds several jobs, so that the cause is
   * unclear, the crash does not count as a failed attempt. Default 5.
   */
  readonly attempts?: number
  /** The delay before the first retry. It doubles with each attempt. Default 10 s. */
  readonly backoff?: Duration
  /** The maximum backoff. Default 1 h. */
  readonly backoffMax?: Duration
}

/**
 * Divides `shutdown_timeout` among the steps of a shutdown that wait for clients, other nodes or the archive. On an isolated node they all
 * time out, and their sum must leave time to flush the logs before the process is forced to exit.
 */
import type { Clock } from '../../runtime/runtime.ts'

/** The fraction of the timeout that is reserved for flushing and closing the logs, which takes seconds on an overloaded machine. */
const FLUSH_FRACTION = 0.25

/** The fraction of the remaining time that one step may use, so that the later steps get some too. */
const STEP_FRACTION = 2 / 3

/** Starts the budget. The returned function shortens the grace period of the next step to fit it. */
export function startShutdownBudget(clock: Clock, timeoutMs: number): (graceMs: number) => number {
  const deadlineMs = clock.monotonic() + timeoutMs * (1 - FLUSH_FRACTION)
  return (graceMs) => Math.min(graceMs, Math.max(0, Math.floor((deadlineMs - clock.monotonic()) * STEP_FRACTION)))
}

/**
 * Divides `shutdown_timeout` among the steps of a shutdown that wait for clients, other nodes or the archive. On an isolated node they all
 * time out, and their sum must leave time to flush the logs before the process is forced to exit.
 */
import type { Runtime } from '../../runtime/runtime.ts'

/** The fraction of the timeout that is reserved for flushing and closing the logs: at least, and at most on an overloaded machine. */
const FLUSH_FRACTION_MIN = 0.25
const FLUSH_FRACTION_MAX = 0.5

/** Roughly how many turns of the event loop it takes to close the node. The reserve grows by the longest event loop delay for each. */
const FLUSH_TURNS = 10

const DELAY_SAMPLE_MS = 100

/** The fraction of the remaining time that one step may use, so that the later steps get some too. */
const STEP_FRACTION = 2 / 3

/** Runs `steps` with a function that shortens the grace period of the next step to fit the budget. */
export async function withShutdownBudget(
  { clock, timers }: Pick<Runtime, 'clock' | 'timers'>,
  timeoutMs: number,
  steps: (fit: (graceMs: number) => number) => Promise<void>,
): Promise<void> {
  const startedMs = clock.monotonic()
  let sampledMs = startedMs
  let longestDelayMs = 0
  const sample = (): void => {
    const nowMs = clock.monotonic()
    longestDelayMs = Math.max(longestDelayMs, nowMs - sampledMs - DELAY_SAMPLE_MS)
    sampledMs = nowMs
  }
  const sampler = timers.every(DELAY_SAMPLE_MS, sample)
  try {
    await steps((graceMs) => {
      sample()
      const reserveMs = Math.min(timeoutMs * FLUSH_FRACTION_MIN + FLUSH_TURNS * longestDelayMs, timeoutMs * FLUSH_FRACTION_MAX)
      const remainingMs = startedMs + timeoutMs - reserveMs - clock.monotonic()
      return Math.min(graceMs, Math.max(0, Math.floor(remainingMs * STEP_FRACTION)))
    })
  } finally {
    sampler.cancel()
  }
}

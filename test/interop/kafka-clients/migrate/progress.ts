/** Logs the steps of the migration, and waits for their results. */
import { setTimeout as sleep } from 'node:timers/promises'

const TIMEOUT_MS = 240_000
const POLL_MS = 1000

export function log(step: string): void {
  console.log(`${(performance.now() / 1000).toFixed(0).padStart(4)} s  ${step}`)
}

/** Repeats `attempt` until it succeeds. Rejects with its last error after a timeout. */
export async function eventually<Result>(attempt: () => Promise<Result>, pollsPerLogLine = 15): Promise<Result> {
  const deadlineMs = performance.now() + TIMEOUT_MS
  for (let polls = 1; ; polls++) {
    try {
      return await attempt()
    } catch (error) {
      if (performance.now() > deadlineMs) throw error
      if (polls % pollsPerLogLine === 0) log(`Still waiting: ${String(error).slice(0, 1000)}`)
    }
    await sleep(POLL_MS)
  }
}

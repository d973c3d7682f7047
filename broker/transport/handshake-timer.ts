/** The timeout of a handshake. It excludes most of the time for which the node is stalled, because the client is then waiting for the node. */
import type { Timer, Timers } from '../../runtime/runtime.ts'

/** A stall of any length uses up one step. */
const STEP_COUNT = 10

export function startHandshakeTimer(timers: Timers, timeoutMs: number, onTimeout: () => void): Timer {
  const wait = (stepCount: number): Timer =>
    timers.after(timeoutMs / STEP_COUNT, () => {
      if (stepCount === 1) onTimeout()
      else timer = wait(stepCount - 1)
    })
  let timer = wait(STEP_COUNT)
  return { cancel: () => timer.cancel() }
}

/** Ctrl-C and SIGTERM, for commands that have to end in order. */
import { EXIT } from './exit-codes.ts'

/**
 * One request to end may come as two signals, to the process and to its group: `timeout` sends them, and so do terminals with a program
 * between. Signals within this time count as one.
 */
const SAME_REQUEST_MS = 200

/** Calls `stop` at the first Ctrl-C or SIGTERM. A later one ends the process at once. */
export function onInterrupt(stop: () => void): void {
  let sinceMs: number | undefined
  const interrupt = (): void => {
    if (sinceMs === undefined) {
      sinceMs = performance.now()
      stop()
    } else if (performance.now() - sinceMs > SAME_REQUEST_MS) process.exit(EXIT.interrupted)
  }
  process.on('SIGINT', interrupt)
  process.on('SIGTERM', interrupt)
}

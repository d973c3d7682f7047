/** SIGINT and SIGTERM handling for commands that need a graceful shutdown. */
import { EXIT } from './exit-codes.ts'

/**
 * Signals within this window count as one. A single interrupt can be delivered twice, to the process and to its process group, for example
 * by `timeout` or by a wrapper program in a terminal.
 */
const DUPLICATE_SIGNAL_WINDOW_MS = 200

/** Calls `stop` on the first SIGINT or SIGTERM. A later signal exits immediately. */
export function onInterrupt(stop: () => void): void {
  let sinceMs: number | undefined
  const interrupt = (): void => {
    if (sinceMs === undefined) {
      sinceMs = performance.now()
      stop()
    } else if (performance.now() - sinceMs > DUPLICATE_SIGNAL_WINDOW_MS) process.exit(EXIT.interrupted)
  }
  process.on('SIGINT', interrupt)
  process.on('SIGTERM', interrupt)
}

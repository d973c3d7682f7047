/**
 * A log for what strangers cause: a thousand connections that say nothing are one line, not a thousand.
 *
 * The first line of a cause is written at once. Those within the next minute are counted, and the first one after it says how many they
 * were. A cause is an event, and where it has a `reason` that too, save its numbers.
 */
import type { Clock, Log } from '../../runtime/runtime.ts'

const QUIET_MS = 60_000

/** Reasons may hold what a client sent. */
const CAUSES_MAX = 1000

export function quietLog(log: Log, clock: Clock): Log {
  const causes = new Map<string, { readonly saidMs: number; leftOutCount: number }>()
  const at =
    (level: keyof Log): Log[typeof level] =>
    (event, fields = {}) => {
      const cause = `${event} ${String(fields.reason).replaceAll(/\d+/g, '')}`
      const nowMs = clock.monotonic()
      const last = causes.get(cause)
      if (last !== undefined && nowMs - last.saidMs < QUIET_MS) {
        last.leftOutCount++
        return
      }
      if (causes.size >= CAUSES_MAX) causes.clear()
      causes.set(cause, { saidMs: nowMs, leftOutCount: 0 })
      const leftOutCount = last?.leftOutCount ?? 0
      log[level](event, leftOutCount === 0 ? fields : { ...fields, leftOutCount })
    }
  return { debug: log.debug, info: at('info'), warn: at('warn'), error: at('error') }
}

/**
 * A rate-limited log for events that any peer can trigger, so that a thousand idle connections produce one line.
 *
 * The first event of each kind is logged immediately. Repeats within the next minute are counted, and the first event after that reports
 * the count. Two events are of the same kind if they have the same name and, ignoring digits, the same `reason`.
 */
import type { Clock, Log } from '../../runtime/runtime.ts'

const QUIET_MS = 60_000

/** Maximum number of distinct kinds of event that are tracked. It bounds memory, because an event's `reason` can contain client input. */
const CAUSES_MAX = 1000

export function quietLog(log: Log, clock: Clock): Log {
  const causes = new Map<string, { readonly loggedMs: number; leftOutCount: number }>()
  const at =
    (level: keyof Log): Log[typeof level] =>
    (event, fields = {}) => {
      const cause = `${event} ${String(fields.reason).replaceAll(/\d+/g, '')}`
      const nowMs = clock.monotonic()
      const last = causes.get(cause)
      if (last !== undefined && nowMs - last.loggedMs < QUIET_MS) {
        last.leftOutCount++
        return
      }
      if (causes.size >= CAUSES_MAX) causes.clear()
      causes.set(cause, { loggedMs: nowMs, leftOutCount: 0 })
      const leftOutCount = last?.leftOutCount ?? 0
      log[level](event, leftOutCount === 0 ? fields : { ...fields, leftOutCount })
    }
  return { debug: log.debug, info: at('info'), warn: at('warn'), error: at('error') }
}

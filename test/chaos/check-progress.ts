/** Checks liveness: writes resume after the faults are healed, and every consumer reads every record in the end. */
import type { Anomaly } from './anomalies.ts'
import { endOf } from './check-order.ts'
import { Followers } from './followers.ts'
import type { Entry } from './history.ts'
import type { Sends } from './sends.ts'

/** Runs all liveness checks. Each partition must accept a write within `stallMs` after the faults are healed. */
export function checkProgress(history: readonly Entry[], sends: Sends, stallMs: number): Anomaly[] {
  return [...checkWhole(history), ...checkHealing(history, sends, stallMs), ...checkDrained(history)]
}

function checkWhole(history: readonly Entry[]): Anomaly[] {
  return history.flatMap((entry): Anomaly[] =>
    entry.op === 'not whole' ? [{ kind: 'stall', what: `not whole again in time: ${entry.what}` }] : [],
  )
}

/** Checks that each partition accepts a write within `stallMs` after faults are healed, unless the next fault starts sooner. */
function checkHealing(history: readonly Entry[], sends: Sends, stallMs: number): Anomaly[] {
  const anomalies: Anomaly[] = []
  const acknowledged = Map.groupBy(
    sends.all.filter(({ outcome }) => outcome === 'ok'),
    ({ at }) => at?.[0] ?? -1,
  )
  const marks = history.filter(({ op }) => op === 'period' || op === 'heal' || op === 'drained')
  for (const [index, { op, t }] of marks.entries()) {
    const untilMs = marks[index + 1]?.t ?? t
    if (op !== 'heal' || untilMs - t < stallMs) continue
    for (const [partition, list] of acknowledged)
      if (!list.some(({ endedMs }) => endedMs >= t && endedMs <= t + stallMs))
        anomalies.push({
          kind: 'stall',
          what: `nothing was written to partition ${partition} within ${stallMs} ms of ${Math.round(t)}, when all was well again`,
        })
  }
  return anomalies
}

/** Checks that every group, and every reader that was still running at the end of the run, read every partition to its end. */
export function checkDrained(history: readonly Entry[]): Anomaly[] {
  const drainedMs = history.find(({ op }) => op === 'drained')?.t
  if (drainedMs === undefined) return []
  const ends = new Map<number, number>()
  const followers = new Followers()
  for (const entry of history) {
    followers.take(entry)
    if (entry.op === 'final') ends.set(entry.partition, Math.max(endOf(entry.records), ends.get(entry.partition) ?? 0))
  }
  return [...followers.all]
    .filter(({ isGroup, stoppedMs = 0 }) => isGroup || stoppedMs > drainedMs)
    .flatMap(({ name, ends: reached }) =>
      [...ends].flatMap(([partition, end]): Anomaly[] =>
        (reached.get(partition) ?? 0) >= end
          ? []
          : [
              {
                kind: 'stall',
                what: `${name} has read partition ${partition} up to ${reached.get(partition) ?? 0}, and it ends at ${end}`,
              },
            ],
      ),
    )
}

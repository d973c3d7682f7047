/** Checks delayed records and the runs of the schedule. Arrival times come from the wall clock of a consumer, which no fault changes. */
import type { Anomaly } from '../anomalies.ts'
import { checkProducers } from '../check-order.ts'
import { checkRecords } from '../check-records.ts'
import type { Entry } from '../history.ts'
import { type Send, sendsOf } from '../sends.ts'
import { sumOf, type WorkloadResult } from './counts.ts'
import { SCHEDULE_PERIOD_MS } from './topics.ts'

/** A delayed record is delivered exactly once, in order and not before it is due, unless it is cancelled. */
export function checkDelays(history: readonly Entry[]): WorkloadResult {
  const cancellations = cancellationsOf(history)
  const all = sendsOf(history).all.map((send): Send => {
    const cancellation = cancellations.get(send.value)
    if (cancellation === 'cancelled') return { ...send, outcome: 'fail', error: 'a cancellation' }
    return cancellation === 'unknown' ? { ...send, outcome: 'info' } : send
  })
  const sends = { all, byValue: new Map(all.map((send) => [send.value, send])) }
  const records = checkRecords(history, sends)
  const arrivals = arrivalsOf(history)
  const early = history.flatMap((entry) =>
    entry.op === 'send' && entry.type === 'invoke' ? checkArrival(entry.value, entry.dueMs ?? 0, arrivals.get(entry.value)) : [],
  )
  return {
    anomalies: [...records.anomalies, ...checkProducers(sends), ...early],
    counts: {
      'records delivered': records.finalCount,
      'arrival times checked': arrivals.size,
      cancelled: sumOf([...cancellations.values()], (cancellation) => cancellation === 'cancelled'),
    },
  }
}

/**
 * Each run is written once, in order, for a time that matches the cron expression, and not before that time. One run replaces all that were
 * missed, so the next run is the first one after some moment at which the previous run had not arrived yet.
 */
export function checkSchedule(history: readonly Entry[]): WorkloadResult {
  const runs = history.flatMap((entry) => (entry.op === 'final' ? entry.records.map(([, runMs]) => Number(runMs)) : []))
  const arrivals = arrivalsOf(history)
  const anomalies = runs.flatMap((runMs, index): Anomaly[] => {
    const previousMs = runs[index - 1] ?? 0
    const latestMs = (arrivals.get(String(previousMs)) ?? Number.POSITIVE_INFINITY) + SCHEDULE_PERIOD_MS
    const what = `the run of ${runMs} follows the run of ${previousMs}`
    if (runMs === previousMs) return [{ kind: 'duplicate', what }]
    if (runMs < previousMs || runMs % SCHEDULE_PERIOD_MS !== 0 || runMs > latestMs) return [{ kind: 'wrong-run', what }]
    return checkArrival(`the run of ${runMs}`, runMs, arrivals.get(String(runMs)))
  })
  const written = new Set(runs.map(String))
  for (const run of arrivals.keys())
    if (!written.has(run)) anomalies.push({ kind: 'lost-write', what: `the run of ${run} was read, and is not in the final read` })
  return { anomalies, counts: { runs: runs.length, 'arrival times checked': arrivals.size } }
}

/** The outcome of each attempted cancellation, by its target. */
export function cancellationsOf(history: readonly Entry[]): ReadonlyMap<string, 'cancelled' | 'too late' | 'unknown'> {
  return new Map(
    history
      .filter((entry) => entry.op === 'cancel')
      .map((entry) => [entry.target, entry.type === 'invoke' ? 'unknown' : entry.isCancelled ? 'cancelled' : 'too late']),
  )
}

/** The time at which each value was first received. */
function arrivalsOf(history: readonly Entry[]): ReadonlyMap<string, number> {
  const arrivals = new Map<string, number>()
  for (const entry of history)
    if (entry.op === 'poll' && entry.wallMs !== undefined)
      for (const [, value] of entry.records) if (!arrivals.has(value)) arrivals.set(value, entry.wallMs)
  return arrivals
}

function checkArrival(name: string, dueMs: number, arrivedMs = dueMs): Anomaly[] {
  return arrivedMs < dueMs ? [{ kind: 'early-delivery', what: `${name} arrived ${dueMs - arrivedMs} ms before it was due` }] : []
}

/** Checks that each confirmed AMQP message is stored once and in order, and leaves its queue only as a consumer has requested. */
import type { Anomaly } from '../anomalies.ts'
import type { Entry } from '../history.ts'
import { sumOf, type WorkloadResult } from './counts.ts'

export function checkAmqp(history: readonly Entry[]): WorkloadResult {
  const confirmed = new Set(history.flatMap((entry) => (entry.op === 'confirmed' ? entry.value : [])))
  const deliveries = history.filter((entry) => entry.op === 'consumed')
  const byValue = Map.groupBy(deliveries, ({ value }) => value)
  const final = history.find((entry) => entry.op === 'enqueued')
  const [stored, deadLetters] = [new Set(final?.messages), new Set(final?.deadLetters)]
  const anomalies = checkLog(final?.messages ?? [], confirmed)
  for (const value of final === undefined ? [] : confirmed) {
    const isSettled = byValue.get(value)?.some(({ action }) => action === 'ack' || (action === 'reject' && deadLetters.has(value)))
    if (!stored.has(value)) anomalies.push({ kind: 'lost-write', what: `${value} was confirmed, but is not stored` })
    else if (isSettled !== true) anomalies.push({ kind: 'lost-job', what: `${value} was neither acknowledged nor dead-lettered` })
  }
  // A paused consumer can record the first delivery after a later one.
  for (const [value, own] of byValue)
    if (sumOf(own, ({ isRedelivered }) => !isRedelivered) > 1)
      anomalies.push({ kind: 'unmarked-redelivery', what: `${value} had several deliveries without the flag` })
  const redeliveries = sumOf(deliveries, ({ isRedelivered }) => isRedelivered)
  return { anomalies, counts: { 'messages confirmed': confirmed.size, redeliveries, 'dead letters': deadLetters.size } }
}

/** A message without a confirmation may be stored late. */
function checkLog(values: readonly string[], confirmed: ReadonlySet<string>): Anomaly[] {
  const anomalies: Anomaly[] = []
  const [seen, last] = [new Set<string>(), new Map<string, number>()]
  for (const value of values) {
    const [channel = '', number] = value.split(':')
    if (seen.has(value)) anomalies.push({ kind: 'duplicate', what: `${value} is stored twice` })
    else if (confirmed.has(value)) {
      if (Number(number) < (last.get(channel) ?? 0))
        anomalies.push({ kind: 'int-nonmonotonic-send', what: `${value} is stored after a later message of its channel` })
      last.set(channel, Number(number))
    }
    seen.add(value)
  }
  return anomalies
}

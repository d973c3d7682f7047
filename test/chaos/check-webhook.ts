/**
 * Checks that a webhook delivers every record in the log at least once, and that the first deliveries of a key are in offset order. Order
 * is per partition, because a key can move to another partition when the topic grows.
 */
import type { Anomaly } from './anomalies.ts'
import type { Entry } from './history.ts'

export function checkWebhook(history: readonly Entry[]): Anomaly[] {
  if (!history.some((entry) => entry.op === 'start' && entry.role === 'receiver')) return []
  const anomalies: Anomaly[] = []
  const delivered = new Set<string>()
  /** The highest offset delivered, by partition and key. */
  const highest = new Map<string, number>()
  for (const entry of history) {
    if (entry.op === 'final')
      for (const [offset, value] of entry.records)
        if (!delivered.has(`${entry.partition}@${offset}`))
          anomalies.push({ kind: 'lost-delivery', what: `${value} at ${entry.partition}@${offset} never reached the receiver` })
    if (entry.op !== 'webhook' || delivered.has(entry.at.join('@'))) continue
    const [partition, offset] = entry.at
    delivered.add(entry.at.join('@'))
    const before = highest.get(`${partition} ${entry.key}`) ?? -1
    if (offset > before) highest.set(`${partition} ${entry.key}`, offset)
    else
      anomalies.push({ kind: 'reordered-delivery', what: `key ${entry.key}: ${partition}@${offset} first arrived after offset ${before}` })
  }
  return anomalies
}

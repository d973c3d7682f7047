/** A histogram in the Prometheus text format. */
import { LATENCY_BUCKETS_MS, type LatencyHistogram } from '../../limits/counters.ts'

/** The lines without the head. `label` is one, such as `api="Fetch"`, or none. */
export function histogramLines(name: string, { counts, count, sumMs }: LatencyHistogram, label = ''): string[] {
  const before = label === '' ? '' : `${label},`
  const only = label === '' ? '' : `{${label}}`
  let cumulated = 0
  const buckets = LATENCY_BUCKETS_MS.map((boundMs, bucket) => {
    cumulated += counts[bucket] ?? 0
    return `${name}_bucket{${before}le="${boundMs / 1000}"} ${cumulated}`
  })
  return [...buckets, `${name}_bucket{${before}le="+Inf"} ${count}`, `${name}_sum${only} ${sumMs / 1000}`, `${name}_count${only} ${count}`]
}

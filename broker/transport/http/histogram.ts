/**
 * A histogram in the Prometheus text format.
 *
 * This does not use `prom-client`: its histogram accepts only single observations, not bucket counts, so it would have to be loaded at
 * startup and called for every request.
 */
import { LATENCY_BUCKETS_MS, type LatencyHistogram } from '../../limits/counters.ts'

/** Renders the sample lines of a histogram, without HELP and TYPE. `label` is a single label such as `api="Fetch"`, or empty. */
export function histogramLines(name: string, { counts, count, sumMs }: LatencyHistogram, label = ''): string[] {
  const labelPrefix = label === '' ? '' : `${label},`
  const labelSet = label === '' ? '' : `{${label}}`
  let cumulative = 0
  const buckets = LATENCY_BUCKETS_MS.map((boundMs, bucket) => {
    cumulative += counts[bucket] ?? 0
    return `${name}_bucket{${labelPrefix}le="${boundMs / 1000}"} ${cumulative}`
  })
  return [
    ...buckets,
    `${name}_bucket{${labelPrefix}le="+Inf"} ${count}`,
    `${name}_sum${labelSet} ${sumMs / 1000}`,
    `${name}_count${labelSet} ${count}`,
  ]
}

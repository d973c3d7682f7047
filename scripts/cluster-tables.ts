/** Generates the table and the charts of the cluster comparison, from the results of `bench/peers/cluster.ts`. */
import { median } from './bench/harness.ts'
import { barsOf, percentilesOf } from './bench/plot.ts'
import { type Machine, markdown, show, textOfRange } from './bench/report.ts'

const SUBJECTS = {
  fsync: { label: 'tidemark, default (`fsync`)', color: '#0b5fa5' },
  replicated: { label: 'tidemark, `replicated`', color: '#7db7e8' },
  kafka: { label: 'Kafka, default (no fsync)', color: '#8a8f98' },
} as const

/** The metrics in display order. Those with a `chart` title also appear in the chart. */
const METRICS = {
  throughput: { label: 'Throughput, 48 partitions', unit: 'MB/s', chart: 'Throughput, 48 partitions (higher is better)' },
  cpuMicros: { label: 'CPU time of the three nodes per record, at that throughput', unit: 'µs' },
  p50: { label: 'End-to-end latency at 2,000 records/s, 48 partitions, p50', unit: 'ms', chart: 'End-to-end latency, 48 partitions, p50' },
  p99: { label: 'The same, p99', unit: 'ms', chart: 'End-to-end latency, 48 partitions, p99' },
  manyP99: { label: 'The same with 480 partitions, p99', unit: 'ms', chart: 'End-to-end latency, 480 partitions, p99' },
  nodeStall: { label: 'Longest write stall after `kill -9` of a node', unit: 'ms', chart: 'Write stall after a node crashes' },
  controllerStall: { label: 'The same if it is the active controller', unit: 'ms', chart: 'Write stall after the controller crashes' },
  peakMib: { label: 'Peak resident memory of a node', unit: 'MiB' },
} as const

/** The percentiles of the latency chart. */
export const LATENCY_RANKS: readonly number[] = [50, 75, 90, 95, 98, 99, 99.5, 99.9]

export type ClusterSubject = keyof typeof SUBJECTS
export type ClusterMetric = keyof typeof METRICS

/** The value of each round. */
export type ClusterResults = Partial<Record<ClusterMetric, Partial<Record<ClusterSubject, readonly number[]>>>>

export interface ClusterReport extends Machine {
  readonly kafkaVersion: string
  /** How long each cluster was loaded before its performance levelled off. */
  readonly warmUpSeconds: Partial<Record<ClusterSubject, number>>
  readonly results: ClusterResults
  /** The latency in ms at each of `LATENCY_RANKS`, over all rounds with 48 partitions. */
  readonly percentiles: Partial<Record<ClusterSubject, readonly number[]>>
}

const subjects = Object.keys(SUBJECTS) as ClusterSubject[]
const metrics = Object.keys(METRICS) as ClusterMetric[]
const series = subjects.map((subject) => ({ ...SUBJECTS[subject], label: SUBJECTS[subject].label.replaceAll('`', '') }))

export function clusterTable({ results }: ClusterReport): string {
  const rows = metrics.flatMap((metric) => {
    const values = results[metric]
    if (values?.kafka === undefined) return []
    const baseline = median(values.kafka)
    const cells = subjects.map((subject) => {
      const rounds = values[subject]
      if (rounds === undefined) return '–'
      const range = rounds.length > 1 ? textOfRange([Math.min(...rounds), Math.max(...rounds)]) : ''
      return `${show(median(rounds))}${range}${subject === 'kafka' ? '' : `, **${(median(rounds) / baseline).toFixed(2)}×**`}`
    })
    return [[METRICS[metric].label, METRICS[metric].unit, ...cells]]
  })
  return markdown(['Benchmark', 'Unit', ...subjects.map((subject) => SUBJECTS[subject].label)], rows)
}

export function clusterChart({ results }: ClusterReport): string {
  const panels = metrics.flatMap((metric) => {
    const described = METRICS[metric]
    if (!('chart' in described)) return []
    const values = subjects.map((subject) => results[metric]?.[subject]).map((rounds) => rounds && median(rounds))
    return [{ title: described.chart, unit: described.unit, values }]
  })
  return barsOf(series, panels)
}

export function latencyChart({ percentiles }: ClusterReport): string {
  const lines = subjects.map((subject) => percentiles[subject] ?? [])
  return percentilesOf('End-to-end latency at 2,000 records/s over 48 partitions (lower is better)', series, LATENCY_RANKS, lines)
}

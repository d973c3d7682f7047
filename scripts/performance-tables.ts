/** Generates the tables of docs/performance.md from the runs that `--publish` stores in docs/benchmarks/. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { median, type Result } from './bench/harness.ts'
import { type Machine, markdown, type Report, readReport, show, textOfRange } from './bench/report.ts'
import { type ClusterReport, clusterTable } from './cluster-tables.ts'

const BENCHMARKS = join(import.meta.dirname, '../docs/benchmarks')

interface NodeRow {
  /** The name of the result in nodes.json. */
  readonly name: string
  readonly label: string
  /** Describes the baseline. Omitted if the result has a budget instead of a measured baseline. */
  readonly baseline?: string
}

/** The results of nodes.json that docs/performance.md shows. Those that peers.json measures too are shown only from there. */
const NODE_ROWS: readonly NodeRow[] = [
  {
    name: 'send with keys, replicated, 100 B records, 12 partitions',
    label: '`send` with keys, 100 B records, 12 partitions, no fsync',
    baseline: '`enqueue` of the same records',
  },
  {
    name: 'CPU time of a send to 3 nodes beside 2000 idle partitions',
    label: 'CPU time of three nodes per send, beside 2,000 idle partitions',
    baseline: 'without them',
  },
  { name: 'consume, files on the disk, 1 KiB records', label: 'Consume throughput, from disk', baseline: 'file reads' },
  {
    name: 'end to end at 1,000 records/s of 1 KiB, p50',
    label: 'End-to-end latency at 1,000 records/s, p50',
    baseline: 'fsync + gRPC round trip at the same rate',
  },
  {
    name: 'end to end at 1,000 records/s of 1 KiB, p99',
    label: 'End-to-end latency at 1,000 records/s, p99',
    baseline: 'fsync + gRPC round trip at the same rate',
  },
  { name: 'transaction in two partitions, p50', label: 'Transaction latency, two partitions, p50', baseline: 'one send' },
  { name: 'transaction in one batch, p50', label: 'Transaction latency, one batch, p50', baseline: 'one send' },
  { name: 'transactions in two partitions, 50 callers', label: 'Transaction throughput, two partitions, 50 callers' },
  { name: 'effectively-once run', label: 'Consumer group with `effectively-once` delivery', baseline: 'at-least-once with awaited sends' },
  {
    name: 'ready after kill -9, 1024 MiB',
    label: 'Restart after `kill -9`, 1 GiB of data',
    baseline: 'restart after a clean shutdown',
  },
  { name: 'clean restart with 10,000 partitions', label: 'Restart with 10,000 partitions' },
]

export function nodeTable(): string {
  const report = readReport(join(BENCHMARKS, 'nodes.json'))
  const rows = NODE_ROWS.map((row) => {
    const { ours, baseline, unit, code } = resultOf(report, row)
    const comparison =
      row.baseline === undefined ? ['–', '–'] : [`${show(baseline)} ${unit} (${row.baseline})`, (ours / baseline).toFixed(2)]
    return [`${row.label}${code === undefined ? '' : ` (commit \`${code}\`)`}`, `${show(ours)} ${unit}`, ...comparison]
  })
  return `${runOf(report)}\n\n${markdown(['Benchmark', 'tidemark', 'Baseline', 'tidemark ÷ baseline'], rows)}`
}

/** The measurements of one benchmark (`row`) for one server and client (`column`). */
export interface PeerFigure {
  readonly row: string
  readonly column: string
  readonly rounds: number[]
  /** The server's CPU seconds per GB in each round. Empty unless the row measures throughput. */
  readonly cpuPerGb: number[]
}

/** The results of `bench/peers/main.ts`. */
export interface PeerReport extends Machine {
  readonly servers: readonly { readonly column: string; readonly version: string; readonly syncing?: string | undefined }[]
  readonly figures: readonly PeerFigure[]
}

/** The rows of peers.json in display order, with their labels and units. */
const PEER_ROWS = [
  ['write 1 KiB, synced, batches of 64 KiB', 'Produce with fsync, 1 KiB records, 64 KiB batches', 'MB/s'],
  ['write 1 KiB, synced, batches of 1024 KiB', 'Produce with fsync, 1 KiB records, 1 MiB batches', 'MB/s'],
  ['write 100 B, synced, batches of 64 KiB', 'Produce with fsync, 100 B records, 64 KiB batches', 'MB/s'],
  ['write 100 B, synced, batches of 1024 KiB', 'Produce with fsync, 100 B records, 1 MiB batches', 'MB/s'],
  ['write 1 KiB, as shipped, batches of 64 KiB', 'Produce without fsync, 1 KiB records, 64 KiB batches', 'MB/s'],
  ['write 1 KiB, as shipped, batches of 1024 KiB', 'Produce without fsync, 1 KiB records, 1 MiB batches', 'MB/s'],
  ['write 100 B, as shipped, batches of 64 KiB', 'Produce without fsync, 100 B records, 64 KiB batches', 'MB/s'],
  ['write 100 B, as shipped, batches of 1024 KiB', 'Produce without fsync, 100 B records, 1 MiB batches', 'MB/s'],
  ['read 1 KiB', 'Consume, 1 KiB records', 'MB/s'],
  ['read 100 B', 'Consume, 100 B records', 'MB/s'],
  ['one synced record of 1 KiB, ms', 'Produce latency with fsync, one 1 KiB record, p50', 'ms'],
  ['from its start to the first record, ms', 'Start-up to first record', 'ms'],
  ['memory when idle, MiB', 'Idle resident memory', 'MiB'],
] as const

/** The server and the client of each column of peers.json. */
const PEER_COLUMNS: Readonly<Record<string, readonly [server: string, client: string]>> = {
  tidemark: ['tidemark', 'own client'],
  "tidemark, Kafka's client": ['tidemark', 'Kafka Java client'],
  'Apache Kafka': ['Apache Kafka', 'Kafka Java client'],
  'NATS JetStream': ['NATS JetStream', 'Node.js client'],
  'Redis Streams, redis-benchmark': ['Redis Streams', 'redis-benchmark'],
  'Redis Streams, node-redis': ['Redis Streams', 'node-redis'],
}

/** Two tables of medians, the results and the server's CPU time, with a column for each combination of server and client. */
export function peerTable({ servers, figures }: PeerReport, ranges?: 'with ranges'): string {
  const unlabelled = figures.find(({ row }) => !PEER_ROWS.some(([name]) => name === row))
  if (unlabelled !== undefined) throw new Error(`the benchmark "${unlabelled.row}" has no label: add it to PEER_ROWS`)
  const headings = servers.map(({ column, version }) => {
    const labels = PEER_COLUMNS[column]
    return labels === undefined ? `${column} ${version}` : `${labels[0]} ${version} (${labels[1]})`
  })
  const cells = (row: string, series: 'rounds' | 'cpuPerGb'): string[] =>
    servers.map(({ column }) => cellOf(figures.find((one) => one.row === row && one.column === column)?.[series] ?? [], ranges))
  const results = PEER_ROWS.map(([row, label, unit]) => [label, unit, ...cells(row, 'rounds')])
  const cpuTimes = PEER_ROWS.filter(([, , unit]) => unit === 'MB/s').map(([row, label]) => [label, 's/GB', ...cells(row, 'cpuPerGb')])
  return [
    markdown(['Benchmark', 'Unit', ...headings], results),
    'Server CPU time in the same runs, in seconds per GB of record values (lower is better):',
    markdown(['Benchmark', 'Unit', ...headings], cpuTimes),
  ].join('\n\n')
}

function cellOf(values: readonly number[], ranges: 'with ranges' | undefined): string {
  if (values.length === 0) return '–'
  return `${show(median(values))}${ranges === undefined ? '' : textOfRange([Math.min(...values), Math.max(...values)])}`
}

export function publishedPeers(): string {
  const report = readPeers()
  return `${runOf(report)}\n\n${peerTable(report)}`
}

/** The results of `bench/peers/queues.ts`. */
export interface QueueReport extends Machine {
  readonly jobs: number
  readonly figures: readonly {
    readonly column: string
    readonly version: string
    readonly syncing?: string | undefined
    /** The throughput in each round. */
    readonly jobsPerSecond: readonly number[]
    /** The server's CPU time per job in each round. */
    readonly cpuMicros: readonly number[]
  }[]
}

export function queueTable({ figures }: QueueReport, ranges?: 'with ranges'): string {
  // Only tidemark has no server-wide setting: its durability is set per topic.
  const rows = figures.map(({ column, version, syncing = 'durability=fsync', jobsPerSecond, cpuMicros }) => [
    `${column} ${version}`,
    syncing,
    `${cellOf(jobsPerSecond, ranges)} jobs/s`,
    `${show(median(cpuMicros))} µs`,
  ])
  return markdown(['Server', 'fsync enabled by', 'Throughput (100 workers, 200 B jobs)', 'Server CPU time per job'], rows)
}

export function publishedQueues(file: 'queues.json' | 'job-results.json'): string {
  const report = JSON.parse(readFileSync(join(BENCHMARKS, file), 'utf8')) as QueueReport
  return `${runOf(report)}${loadWarning(report)}\n\n${queueTable(report)}`
}

export function publishedComparison(file: 'broadcast.json' | 'single-jobs.json'): string {
  const report = readReport(join(BENCHMARKS, file))
  return `${runOf(report)}${loadWarning(report)}\n\n${ratioTable(report.results)}`
}

/** The results of tables, job result lookups, filters and routes, from nodes.json. */
export function publishedApplications(): string {
  return publishedRatios(/^(table:|job result lookup|route,)|filter, 1% matching$/)
}

export function publishedArchive(): string {
  return publishedRatios(/^archive:/)
}

function publishedRatios(names: RegExp): string {
  const report = readReport(join(BENCHMARKS, 'nodes.json'))
  const results = report.results.filter(({ name }) => names.test(name))
  const commits = new Set(results.map(({ code = report.code }) => `\`${code}\``))
  return `Commit ${[...commits].join(', ')}, on one node.\n\n${ratioTable(results)}`
}

function ratioTable(results: readonly Result[]): string {
  const rows = results.map(({ name, ours, baseline, unit, against }) => [
    `${name.charAt(0).toUpperCase()}${name.slice(1)}`,
    `${show(ours)} ${unit}`,
    `${show(baseline)} ${unit} (${against})`,
    (ours / baseline).toFixed(2),
  ])
  return markdown(['Benchmark', 'tidemark', 'Baseline', 'tidemark ÷ baseline'], rows)
}

export function readCluster(): ClusterReport {
  return JSON.parse(readFileSync(join(BENCHMARKS, 'cluster.json'), 'utf8')) as ClusterReport
}

export function publishedCluster(): string {
  const report = readCluster()
  return `${runOf(report)} Apache Kafka ${report.kafkaVersion}.\n\n${clusterTable(report)}`
}

function readPeers(): PeerReport {
  return JSON.parse(readFileSync(join(BENCHMARKS, 'peers.json'), 'utf8')) as PeerReport
}

function resultOf({ results }: Report, { name }: NodeRow): Result {
  const result = results.find((one) => one.name === name)
  if (result === undefined) throw new Error(`docs/benchmarks/nodes.json has no "${name}": publish a whole run`)
  return result
}

function loadWarning({ load, cores }: Machine): string {
  return load.before > cores ? ' The machine was under other load, so the results are only comparable with each other.' : ''
}

/** Describes the commit, date and hardware of a run. */
function runOf({ code, at, node, cores, processor }: Machine): string {
  return `Commit \`${code}\`, ${at.slice(0, 10)}, Node ${node.slice(1)}, ${cores} cores of ${processor}.`
}

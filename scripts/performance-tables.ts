/** Generates the tables of docs/reference/performance.md from the runs that `bench/publish.ts` stores in docs/benchmarks/. */
import { median } from './bench/harness.ts'
import {
  isPublished,
  type Machine,
  markdown,
  PAGE_REPORTS,
  type PageReport,
  type Report,
  readPublished,
  show,
  textOfRange,
} from './bench/report.ts'
import { type ClusterReport, clusterTable } from './cluster-tables.ts'

/** The results of nodes.json that the page shows as features. */
const FEATURES = [
  /^transaction in/,
  /^effectively-once/,
  /^send with keys.*partitions$/,
  /^table:/,
  /^consume with.*filter, 1% matching$/,
  /^route, 1000/,
]

const RATIO_BLOCKS: readonly PageReport[] = ['single-jobs', 'sqs', 'celery', 'amqp', 'amqp-cluster', 'broadcast']

/** The generated blocks of docs/reference/performance.md, by name. */
export function performanceBlocks(): Record<string, string> {
  const cluster = readCluster()
  const minutes = (subject: 'kafka' | 'fsync'): number => (cluster.warmUpSeconds[subject] ?? 0) / 60
  const warmUp = `Apache Kafka ${cluster.kafkaVersion} was warmed up for ${minutes('kafka')} minutes, and tidemark for ${minutes('fsync')}.`
  return {
    run: runOf(PAGE_REPORTS.filter(isPublished).map(readPublished).filter(isOfMainRun)),
    cluster: `${clusterTable(cluster)}\n\n${warmUp}`,
    peers: block('peers', peerTable(readPublished('peers') as PeerReport)),
    queues: block('queues', queueTable(readPublished('queues') as QueueReport)),
    'job-results': block('job-results', queueTable(readPublished('job-results') as QueueReport)),
    ...Object.fromEntries(
      RATIO_BLOCKS.map((name) => [name, isPublished(name) ? block(name, ratioTable(name)) : 'No results are published.']),
    ),
    features: block('nodes', ratioTable('nodes', FEATURES)),
    archive: block('nodes', ratioTable('nodes', [/^archive: durable/, /^archive: consume/, /^archive: restore/])),
  }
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

/** The medians, with a column for each combination of server and client. With ranges, a table of the server's CPU time follows. */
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
  const table = markdown(['Benchmark', 'Unit', ...headings], results)
  if (ranges === undefined) return table
  const cpuTimes = PEER_ROWS.filter(([, , unit]) => unit === 'MB/s').map(([row, label]) => [label, 's/GB', ...cells(row, 'cpuPerGb')])
  return [
    table,
    'Server CPU time in the same runs, in seconds per GB of record values (lower is better):',
    markdown(['Benchmark', 'Unit', ...headings], cpuTimes),
  ].join('\n\n')
}

function cellOf(values: readonly number[], ranges: 'with ranges' | undefined): string {
  if (values.length === 0) return '–'
  return `${show(median(values))}${ranges === undefined ? '' : textOfRange([Math.min(...values), Math.max(...values)])}`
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

function block(report: PageReport, table: string): string {
  const run = readPublished(report)
  return loadWarning(report) + table + (isOfMainRun(run) ? '' : `\n\n${originOf(run)}`)
}

/** A table that was published separately states its own commit and hardware. */
function isOfMainRun(report: Machine): boolean {
  return report.code === readCluster().code
}

function originOf({ code, at, node, cores, processor }: Machine): string {
  return `Commit \`${code}\`, ${at.slice(0, 10)}, Node ${node.slice(1)}, ${cores} cores of ${processor}.`
}

function ratioTable(report: PageReport, patterns: readonly RegExp[] = [/./]): string {
  const published = (readPublished(report) as Report).results
  const results = patterns.flatMap((pattern) => {
    const matching = published.filter(({ name }) => pattern.test(name))
    if (matching.length === 0) throw new Error(`docs/benchmarks/${report}.json has no result that matches ${pattern}: publish a whole run`)
    return matching
  })
  const rows = results.map(({ name, ours, baseline, unit, against }) => [
    `${name.charAt(0).toUpperCase()}${name.slice(1)}`,
    `${show(ours)} ${unit}`,
    `${show(baseline)} ${unit} (${against})`,
    (ours / baseline).toFixed(2),
  ])
  return markdown(['Benchmark', 'tidemark', 'Baseline', 'tidemark ÷ baseline'], rows)
}

export function readCluster(): ClusterReport {
  return readPublished('cluster') as ClusterReport
}

function loadWarning(report: PageReport): string {
  const { load, cores } = readPublished(report)
  return load.before > cores ? 'The machine was under other load, so the results are only comparable with each other.\n\n' : ''
}

/** Describes the commit, date and hardware of the reports. */
function runOf(reports: readonly Machine[]): string {
  const runs = reports.map(originOf)
  const steal = reports.flatMap(({ stealPercent }) => stealPercent ?? [])
  if (steal.some((percent) => percent > 0))
    runs.push(`The hypervisor took ${Math.min(...steal)} to ${Math.max(...steal)} % of the CPU time (steal time), depending on the table.`)
  return [...new Set(runs)].join('\n')
}

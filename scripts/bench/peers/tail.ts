/**
 * Attributes the slowest 1 % of the records in the latency workload of `cluster.ts` to their causes.
 *
 *   node scripts/run.mjs scripts/bench/peers/tail.ts [--seconds 600] [--partitions 48] [--durability fsync]
 *
 * README.md describes the installation and the method.
 */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { countOf, flagsOf, refuse } from '../../flags.ts'
import { buildPackage, inDirectory, MIB, percentile } from '../harness.ts'
import { markdown, show, watchSteal } from '../report.ts'
import { JavaCluster, type Span } from './java-cluster.ts'
import { JavaProgram, kafka } from './kafka.ts'
import type { Cause, Delay } from './tail-probe.ts'
import { tidemarkNodes } from './tidemark.ts'

const RATE = 2000
const WARM_SECONDS = 30
/** With 48 partitions, each one rolls and deletes a segment about every three minutes. */
const SEGMENT_BYTES = 8 * MIB
/** Overlapping delays count towards the first of these causes, because a paused event loop also prolongs the file operations. */
const CAUSES: readonly Cause[] = [
  'full garbage collection',
  'minor garbage collection',
  'event loop busy or paused',
  'event loop waits for a core',
  'journal write',
  'journal fsync',
  'other write',
  'other fsync',
]

const { values } = flagsOf({
  options: {
    seconds: { type: 'string', default: '600' },
    partitions: { type: 'string', default: '48' },
    durability: { type: 'string', default: 'fsync' },
  },
})
const seconds = countOf('seconds', values.seconds, 1)
const partitions = countOf('partitions', values.partitions, 1)
if (kafka.version() === undefined) refuse("Kafka's Java client is not installed; see scripts/bench/peers/README.md")
buildPackage()
const stealPercent = watchSteal()
print(await inDirectory(trace))
console.log(`steal time: ${stealPercent()} %`)
process.exit()

interface Trace {
  readonly records: readonly Span[]
  readonly delays: readonly Delay[]
}

async function trace(directory: string): Promise<Trace> {
  const file = join(directory, 'delays')
  const environment = [`TAIL_PROBE_FILE=${file}`, `NODE_OPTIONS=--import=${import.meta.resolve('./tail-probe.ts')}`]
  const directories = [1, 2, 3].map((nodeId) => join(directory, `node-${nodeId}`))
  const cluster = await JavaCluster.start(await tidemarkNodes(directories, { environment }), new JavaProgram('ClusterLoad.java'))
  try {
    const settings = [`durability=${values.durability}`, `segment.bytes=${SEGMENT_BYTES}`, `retention.bytes=${SEGMENT_BYTES / 8}`]
    await cluster.createTopic('tail', partitions, settings)
    await cluster.load('tail', RATE, WARM_SECONDS)
    await cluster.load('tail', RATE, seconds)
    // The probes write once a second.
    await sleep(1500)
    const lines = readFileSync(file, 'utf8').split('\n').slice(0, -1)
    return { records: await cluster.samples('tail'), delays: lines.map((line) => JSON.parse(line) as Delay) }
  } finally {
    await cluster.stop()
  }
}

function print({ records, delays }: Trace): void {
  const latencies = records.map(durationOf).sort((a, b) => a - b)
  console.log([50, 90, 99, 99.9, 100].map((rank) => `p${rank} ${show(percentile(latencies, rank))} ms`).join(', '))
  const firstMs = records[0]?.startMs ?? 0
  const byCause = Map.groupBy(
    delays.filter(({ startMs }) => startMs >= firstMs),
    ({ cause }) => cause,
  )
  const causeAt = new Map<number, Cause>()
  for (const cause of CAUSES.toReversed()) for (const ms of byCause.get(cause)?.flatMap(millisecondsOf) ?? []) causeAt.set(ms, cause)
  const slowest = records.filter((record) => durationOf(record) >= percentile(latencies, 99))
  const waits = slowest.flatMap(millisecondsOf).map((ms) => causeAt.get(ms))
  const shareOf = (cause: Cause | undefined): string => `${show((100 * waits.filter((one) => one === cause).length) / waits.length)} %`
  const rows = CAUSES.map((cause) => {
    const durations = byCause.get(cause)?.map(durationOf) ?? []
    return [cause, shareOf(cause), String(durations.length), show(durations.reduce((a, b) => Math.max(a, b), 0))]
  })
  rows.push(['none of these', shareOf(undefined), '', ''])
  console.log(markdown(['cause', 'share of the time of the slowest 1 %', 'delays', 'longest, ms'], rows))
  const bySecond = Map.groupBy(slowest, ({ startMs }) => Math.floor((startMs - firstMs) / 1000))
  const worst = [...bySecond].sort(([, a], [, b]) => b.length - a.length).slice(0, 10)
  console.log(`of ${slowest.length} slowest records: ${worst.map(([second, { length }]) => `${length} in second ${second}`).join(', ')}`)
}

function durationOf({ startMs, endMs }: Span): number {
  return endMs - startMs
}

function millisecondsOf(span: Span): number[] {
  return Array.from({ length: Math.round(durationOf(span)) }, (_, at) => Math.round(span.startMs) + at)
}

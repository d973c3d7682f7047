/**
 * Compares this checkout with another one, which must be built, in the workload of `cluster.ts`.
 *
 *   node scripts/run.mjs scripts/bench/peers/against.ts ../before [--rounds 5]
 *
 * Each round starts a new cluster from each checkout. Only one runs at a time, because the checkpoints and garbage collections of an idle
 * cluster would add to the other's p99.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { countOf, flagsOf, refuse } from '../../flags.ts'
import { root, runTool } from '../../tools.ts'
import { inDirectory, median } from '../harness.ts'
import { markdown, show, textOfRange } from '../report.ts'
import { JavaCluster } from './java-cluster.ts'
import { JavaProgram, kafka } from './kafka.ts'
import { turns } from './peer.ts'
import { tidemarkNodes } from './tidemark.ts'

const PARTITIONS = 48
const FULL_SPEED = 0
const RATE = 2000
const SECONDS = 5
const WARM_STEPS = 3
const STEPS = 4

const { values, positionals } = flagsOf({ options: { rounds: { type: 'string', default: '5' } }, allowPositionals: true })
const rounds = countOf('rounds', values.rounds, 1)
const other = positionals[0] ?? refuse('name the directory of the other checkout')
if (!existsSync(join(other, 'dist'))) refuse(`${other} has no build; run "npm run build" there`)
if (kafka.version() === undefined) refuse("Kafka's Java client is not installed; see scripts/bench/peers/README.md")
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => process.exit(130))
if (!runTool('scripts/build.ts')) throw new Error('the package cannot be built')

const client = new JavaProgram('ClusterLoad.java')
const subjects = [other, root].map((checkout) => ({ checkout, results: [] as Result[] }))
for (let round = 0; round < rounds; round++)
  for (const { checkout, results } of turns(subjects, round))
    results.push(...(await inDirectory((directory) => measure(checkout, directory))))
const cells = (metric: keyof Result): string[] => subjects.map(({ results }) => summaryOf(results.map((result) => result[metric])))
const rows = [
  ['throughput, MB/s', ...cells('mbs')],
  ['p50, ms', ...cells('p50')],
  ['p99, ms', ...cells('p99')],
  ['peak memory of a node, MiB', ...cells('peakMib')],
]
console.log(markdown(['median (range)', 'there', 'here'], rows))
process.exit()

type Result = Record<'mbs' | 'p50' | 'p99' | 'peakMib', number>

async function measure(checkout: string, directory: string): Promise<Result[]> {
  const directories = [1, 2, 3].map((nodeId) => join(directory, `node-${nodeId}`))
  const cluster = await JavaCluster.start(await tidemarkNodes(directories, [], checkout), client)
  const results: Result[] = []
  try {
    await cluster.createTopic('t', PARTITIONS, [])
    for (let step = 0; step < WARM_STEPS + STEPS; step++) {
      const { mbs } = await cluster.load('t', FULL_SPEED, SECONDS)
      const { p50, p99 } = await cluster.load('t', RATE, SECONDS)
      results.push({ mbs, p50, p99, peakMib: cluster.peakMib })
    }
  } finally {
    await cluster.stop()
  }
  return results.slice(WARM_STEPS)
}

function summaryOf(all: readonly number[]): string {
  return show(median(all)) + textOfRange([Math.min(...all), Math.max(...all)])
}

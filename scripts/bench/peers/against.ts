/**
 * Compares this checkout with another one, which must be built, in the workload of `cluster.ts`.
 *
 *   node scripts/run.mjs scripts/bench/peers/against.ts ../before [--rounds 5]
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
const WARM_ROUNDS = 3

const { values, positionals } = flagsOf({ options: { rounds: { type: 'string', default: '5' } }, allowPositionals: true })
const rounds = countOf('rounds', values.rounds, 1)
const other = positionals[0] ?? refuse('name the directory of the other checkout')
if (!existsSync(join(other, 'dist'))) refuse(`${other} has no build; run "npm run build" there`)
if (kafka.version() === undefined) refuse("Kafka's Java client is not installed; see scripts/bench/peers/README.md")
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => process.exit(130))
if (!runTool('scripts/build.ts')) throw new Error('the package cannot be built')

const client = new JavaProgram('ClusterLoad.java')
await inDirectory(async (directory) => {
  const subjects = [await start(other, join(directory, 'there')), await start(root, join(directory, 'here'))]
  for (let round = 0; round < WARM_ROUNDS + rounds; round++) {
    for (const { cluster, results } of turns(subjects, round)) {
      const { mbs } = await cluster.load('t', FULL_SPEED, SECONDS)
      const { p50, p99 } = await cluster.load('t', RATE, SECONDS)
      if (round >= WARM_ROUNDS) results.push({ mbs, p50, p99 })
    }
  }
  const cells = (metric: Metric): string[] => subjects.map(({ results }) => summaryOf(results.map((result) => result[metric])))
  const rows = [
    ['throughput, MB/s', ...cells('mbs')],
    ['p50, ms', ...cells('p50')],
    ['p99, ms', ...cells('p99')],
    ['peak memory of a node, MiB', ...subjects.map(({ cluster }) => show(cluster.peakMib))],
  ]
  console.log(markdown(['median (range)', 'there', 'here'], rows))
  await Promise.all(subjects.map(({ cluster }) => cluster.stop()))
})
process.exit()

type Metric = 'mbs' | 'p50' | 'p99'

async function start(checkout: string, prefix: string): Promise<{ cluster: JavaCluster; results: Record<Metric, number>[] }> {
  const directories = [1, 2, 3].map((nodeId) => `${prefix}-${nodeId}`)
  const cluster = await JavaCluster.start(await tidemarkNodes(directories, [], checkout), client)
  await cluster.createTopic('t', PARTITIONS, [])
  return { cluster, results: [] }
}

function summaryOf(all: readonly number[]): string {
  return show(median(all)) + textOfRange([Math.min(...all), Math.max(...all)])
}

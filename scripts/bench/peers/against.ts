/**
 * Compares this checkout with another one, which must be built, in the workload of `cluster.ts`.
 *
 *   node scripts/run.mjs scripts/bench/peers/against.ts ../before [--rounds 5] [--seconds 5] [--no-build]
 *
 * Each round starts a new cluster from each checkout. Only one runs at a time, because the checkpoints and garbage collections of an idle
 * cluster would add to the other's p99. The bursts come last, because a virtual disk can stall for 100 ms or more after one, whichever
 * program wrote it. Set `TMPDIR` to a RAM disk of 8 GB to exclude those stalls.
 *
 * Each cluster is loaded for 23 times `--seconds`, so `--rounds 2 --seconds 2` takes about five minutes. That is too short to
 * compare a p99, which varies tenfold between two-second steps.
 */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { countOf, flagsOf, refuse } from '../../flags.ts'
import { root } from '../../tools.ts'
import { buildPackage, inDirectory } from '../harness.ts'
import { markdown, summaryOf } from '../report.ts'
import { JavaCluster } from './java-cluster.ts'
import { JavaProgram, kafka } from './kafka.ts'
import { turns } from './peer.ts'
import { tidemarkNodes } from './tidemark.ts'

const PARTITIONS = 48
const MANY_PARTITIONS = 480
const FULL_SPEED = 0
const RATE = 2000
const WARM_STEPS = 5
const CLIENT_WARM_SECONDS = 25
const STEPS = 4

const { values, positionals } = flagsOf({
  options: { rounds: { type: 'string', default: '5' }, seconds: { type: 'string', default: '5' }, 'no-build': { type: 'boolean' } },
  allowPositionals: true,
})
const rounds = countOf('rounds', values.rounds, 1)
const seconds = countOf('seconds', values.seconds, 1)
const other = positionals[0] ?? refuse('name the directory of the other checkout')
if (!existsSync(join(other, 'dist'))) refuse(`${other} has no build; run "npm run build" there`)
if (kafka.version() === undefined) refuse("Kafka's Java client is not installed; see scripts/bench/peers/README.md")
if (values['no-build'] !== true) buildPackage()

const client = new JavaProgram('ClusterLoad.java')
// Otherwise the first cluster would share the cores with the client's JIT compiler.
await withCluster(other, async (cluster) => {
  await cluster.createTopic('warm-up', PARTITIONS, [])
  await cluster.load('warm-up', FULL_SPEED, CLIENT_WARM_SECONDS)
  await cluster.load('warm-up', RATE, seconds)
  await cluster.deleteTopic('warm-up')
})
const subjects = [other, root].map((checkout) => ({ checkout, results: new Map<string, number[]>() }))
for (let round = 0; round < rounds; round++)
  for (const { checkout, results } of turns(subjects, round))
    await withCluster(checkout, (cluster) => measure(cluster, (name, value) => results.set(name, [...(results.get(name) ?? []), value])))
const names = [...(subjects[0]?.results.keys() ?? [])]
const rows = names.map((name) => [name, ...subjects.map(({ results }) => summaryOf(results.get(name) ?? []))])
console.log(markdown(['median (range)', 'there', 'here'], rows))
process.exit()

function withCluster(checkout: string, work: (cluster: JavaCluster) => Promise<void>): Promise<void> {
  return inDirectory(async (directory) => {
    const directories = [1, 2, 3].map((nodeId) => join(directory, `node-${nodeId}`))
    const cluster = await JavaCluster.start(await tidemarkNodes(directories, {}, checkout), client)
    try {
      await work(cluster)
    } finally {
      await cluster.stop()
    }
  })
}

async function measure(cluster: JavaCluster, record: (name: string, value: number) => void): Promise<void> {
  const measureLatency = async (topic: string, name: string): Promise<void> => {
    const { p50, p99 } = await cluster.load(topic, RATE, seconds)
    record(`${name}, p50, ms`, p50)
    record(`${name}, p99, ms`, p99)
  }
  await cluster.createTopic('few', PARTITIONS, [])
  await cluster.load('few', RATE, WARM_STEPS * seconds)
  for (let step = 0; step < STEPS; step++) await measureLatency('few', 'steady')
  await cluster.createTopic('many', MANY_PARTITIONS, [])
  await cluster.load('many', RATE, seconds)
  for (let step = 0; step < STEPS; step++) await measureLatency('many', `${MANY_PARTITIONS} partitions`)
  await cluster.deleteTopic('many')
  await cluster.load('few', FULL_SPEED, seconds)
  for (let step = 0; step < STEPS; step++) {
    record('throughput, MB/s', (await cluster.load('few', FULL_SPEED, seconds)).mbs)
    await measureLatency('few', 'after a burst')
  }
  record('peak memory of a node, MiB', cluster.peakMib)
  // This closes the clients, which would otherwise keep reconnecting during the next cluster's measurements.
  await cluster.deleteTopic('few')
}

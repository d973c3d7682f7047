/**
 * Compares only the throughput of the clusters of `cluster.ts`: uncompressed, with JSON values and lz4, and with TLS and SCRAM.
 *
 *   node scripts/run.mjs scripts/bench/peers/cluster-throughput.ts [uncompressed] [lz4] [tls] [--warm-seconds-max 600] [--rounds 5]
 *     [--seconds 5] [--no-build]
 *
 * `--warm-seconds-max` limits the warm-up of each system in each workload. Detecting that a system has levelled off takes at least 16 rounds
 * of `--seconds`. A ratio is unreliable unless both have.
 */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { countOf, flagsOf, knownOf, refuse } from '../../flags.ts'
import { buildPackage, inDirectory } from '../harness.ts'
import { jsonValues } from '../json-values.ts'
import { beginReport, markdown, summaryOf } from '../report.ts'
import { hasLevelledOff } from '../warm-up.ts'
import { prepareSecurity } from './cluster-security.ts'
import { JavaCluster, type LoadResult } from './java-cluster.ts'
import { JavaProgram, kafka, kafkaNodes } from './kafka.ts'
import { turns } from './peer.ts'
import { tidemarkNodes } from './tidemark.ts'

const WORKLOADS = ['uncompressed', 'lz4', 'tls']
const PARTITIONS = 48
const FULL_SPEED = 0
const JSON_VALUES = 10_000
/** The warm-up replaces its topic after this many rounds, to limit disk usage. */
const ROUNDS_PER_TOPIC = 8

interface System {
  readonly name: string
  readonly cluster: JavaCluster
}

const { values, positionals } = flagsOf({
  options: {
    'warm-seconds-max': { type: 'string', default: '600' },
    rounds: { type: 'string', default: '5' },
    seconds: { type: 'string', default: '5' },
    'no-build': { type: 'boolean' },
  },
  allowPositionals: true,
})
const selected = positionals.length > 0 ? knownOf('workload', positionals, WORKLOADS) : WORKLOADS
const warmSecondsMax = countOf('warm-seconds-max', values['warm-seconds-max'])
const rounds = countOf('rounds', values.rounds, 1)
const seconds = countOf('seconds', values.seconds, 1)
const kafkaVersion = kafka.version() ?? refuse('Apache Kafka is not installed; see scripts/bench/peers/README.md')
if (values['no-build'] !== true) buildPackage()

console.log(`${beginReport().heading}\nApache Kafka: ${kafkaVersion}`)
const client = new JavaProgram('ClusterLoad.java')
for (const isSecured of [false, true]) {
  const workloads = selected.filter((workload) => (workload === 'tls') === isSecured)
  if (workloads.length > 0) await inDirectory((directory) => compareClusters(directory, workloads, isSecured))
}
process.exit()

/** The workloads share the clusters, and are all warmed up before the first is measured, so that each benefits from the others' warm-up. */
async function compareClusters(directory: string, workloads: readonly string[], isSecured: boolean): Promise<void> {
  const security = isSecured ? prepareSecurity(directory) : undefined
  const directoriesOf = (name: string): string[] => [1, 2, 3].map((nodeId) => join(directory, `${name}-${nodeId}`))
  const ours = await JavaCluster.start(await tidemarkNodes(directoriesOf('tidemark'), security?.tidemark), client)
  const theirs = await JavaCluster.start(await kafkaNodes(directoriesOf('kafka'), security?.kafka), client)
  const systems = [
    { name: 'tidemark', cluster: ours },
    { name: 'Kafka', cluster: theirs },
  ]
  const [propertiesFile, valuesFile] = [join(directory, 'client.properties'), join(directory, 'values')]
  writeFileSync(valuesFile, jsonValues(JSON_VALUES).join('\n'))
  const configure = async (workload: string): Promise<void> => {
    writeFileSync(propertiesFile, workload === 'lz4' ? 'compression.type=lz4' : (security?.client ?? ''))
    await client.run('configure', propertiesFile, ...(workload === 'lz4' ? [valuesFile] : []))
  }
  try {
    const runs = workloads.map((workload) => ({ workload, warmUps: [] as string[] }))
    for (const { workload, warmUps } of runs.toReversed()) {
      await configure(workload)
      for (const system of systems) warmUps.push(await warmUpSystem(system, workload))
    }
    for (const { workload, warmUps } of runs) {
      await configure(workload)
      console.log(`\n${await measure(systems, workload, warmUps)}`)
    }
  } finally {
    await Promise.all([ours.stop(), theirs.stop()])
  }
}

/** Returns a description of the outcome. */
async function warmUpSystem({ name, cluster }: System, workload: string): Promise<string> {
  const startedMs = performance.now()
  const elapsedSeconds = (): number => Math.floor((performance.now() - startedMs) / 1000)
  const scores: number[][] = []
  const isDone = (): boolean => hasLevelledOff(scores) || elapsedSeconds() >= warmSecondsMax
  while (!isDone()) {
    const topic = `${workload}-warm-up-${scores.length}`
    await cluster.createTopic(topic, PARTITIONS, [])
    for (let round = 0; round < ROUNDS_PER_TOPIC && !isDone(); round++) {
      const { mbs, cpuMicros } = await cluster.load(topic, FULL_SPEED, seconds)
      console.error(`warm-up ${workload} ${name} ${mbs.toFixed(1)} MB/s, ${cpuMicros.toFixed(1)} µs of CPU time per record`)
      scores.push([mbs, 1 / cpuMicros])
    }
    await cluster.deleteTopic(topic)
  }
  return `${hasLevelledOff(scores) ? 'yes' : 'NO'}, after ${scores.length} rounds in ${elapsedSeconds()} s`
}

/** Returns the table of results. The ratios are those of each round, relative to the last system. */
async function measure(systems: readonly System[], workload: string, warmUps: readonly string[]): Promise<string> {
  const subjects = systems.map((system) => ({ ...system, results: [] as LoadResult[] }))
  for (const { cluster } of subjects) {
    await cluster.createTopic(workload, PARTITIONS, [])
    await cluster.load(workload, FULL_SPEED, seconds)
  }
  for (let round = 0; round < rounds; round++)
    for (const { cluster, results } of turns(subjects, round)) results.push(await cluster.load(workload, FULL_SPEED, seconds))
  for (const { cluster } of subjects) await cluster.deleteTopic(workload)
  const rows = subjects.map(({ name, results }, at) => [
    name,
    summaryOf(results.map(({ mbs }) => mbs)),
    summaryOf(results.map(({ mbs }, round) => mbs / (subjects.at(-1)?.results[round]?.mbs ?? Number.NaN))),
    summaryOf(results.map(({ cpuMicros }) => cpuMicros)),
    warmUps[at] ?? '',
  ])
  return markdown([`${workload}, median (range)`, 'MB/s', '÷ Kafka', 'CPU time per record, µs', 'levelled off'], rows)
}

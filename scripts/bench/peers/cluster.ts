/**
 * Compares three-node clusters of tidemark and Apache Kafka in one run, with the same Java producer and consumer.
 *
 *   node scripts/run.mjs scripts/bench/peers/cluster.ts [--rounds 5] [--seconds 5] [--no-warm-up] [--no-failover] [--publish]
 *
 * README.md describes the installation and the method.
 */
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { type ClusterMetric, type ClusterResults, type ClusterSubject, clusterTable, LATENCY_RANKS } from '../../cluster-tables.ts'
import { countOf, flagsOf, refuse } from '../../flags.ts'
import { buildPackage, inDirectory, percentile } from '../harness.ts'
import { beginReport, publish } from '../report.ts'
import { warmUp } from '../warm-up.ts'
import { JavaCluster } from './java-cluster.ts'
import { JavaProgram, kafka, kafkaNodes } from './kafka.ts'
import { turns } from './peer.ts'
import { tidemarkNodes } from './tidemark.ts'

const PARTITIONS = 48
const MANY_PARTITIONS = 480
const FULL_SPEED = 0
const RATE = 2000
const WARM_STEP_SECONDS = 10
/** A warm-up round is long, so that a slow improvement is larger than the noise. */
const WARM_ROUND = { fullSpeedSeconds: 15, rateSeconds: 15 }
const WARM_ROUNDS_MAX = 60
const FAILOVER = { rate: 500, seconds: 4, killAfterMs: 1500 }

interface Subject {
  readonly name: ClusterSubject
  readonly cluster: JavaCluster
  readonly topicSettings: readonly string[]
}

const { values } = flagsOf({
  options: {
    rounds: { type: 'string', default: '5' },
    seconds: { type: 'string', default: '5' },
    'no-warm-up': { type: 'boolean' },
    'no-failover': { type: 'boolean' },
    publish: { type: 'boolean' },
  },
})
const rounds = countOf('rounds', values.rounds, 1)
const seconds = countOf('seconds', values.seconds, 1)
const kafkaVersion = kafka.version() ?? refuse('Apache Kafka is not installed; see scripts/bench/peers/README.md')
if (values.publish === true && (values['no-failover'] === true || values['no-warm-up'] === true || rounds < 5))
  refuse('only a whole run of five rounds or more, after a warm-up, can be published')

buildPackage()
const report = beginReport()
console.log(`${report.heading}\nApache Kafka: ${kafkaVersion}`)
const results: ClusterResults = {}
const warmUpSeconds: Partial<Record<ClusterSubject, number>> = {}
const percentiles: Partial<Record<ClusterSubject, number[]>> = {}
await inDirectory(measureAll)
const found = report.finish({ kafkaVersion, warmUpSeconds, results, percentiles })
console.log(`\n${clusterTable(found)}`)
if (values.publish === true) publish('cluster', found)
process.exit()

async function measureAll(directory: string): Promise<void> {
  const client = new JavaProgram('ClusterLoad.java')
  const directoriesOf = (name: string): string[] => [1, 2, 3].map((nodeId) => join(directory, `${name}-${nodeId}`))
  const theirs = await JavaCluster.start(await kafkaNodes(directoriesOf('kafka')), client)
  const ours = await JavaCluster.start(await tidemarkNodes(directoriesOf('tidemark')), client)
  const defaults: readonly Subject[] = [
    { name: 'kafka', cluster: theirs, topicSettings: [] },
    { name: 'fsync', cluster: ours, topicSettings: [] },
  ]
  const subjects: readonly Subject[] = [...defaults, { name: 'replicated', cluster: ours, topicSettings: ['durability=replicated'] }]
  try {
    // Kafka is warmed up last, so that it is not idle for minutes before the measurement.
    if (values['no-warm-up'] !== true) for (const subject of defaults.toReversed()) await warmUpCluster(subject)
    await withTopics(subjects, PARTITIONS, (topicOf) => measureFewPartitions(subjects, topicOf))
    await withTopics(subjects, MANY_PARTITIONS, (topicOf) => measureManyPartitions(subjects, topicOf))
    for (const subject of defaults) record('peakMib', subject, subject.cluster.peakMib)
    if (values['no-failover'] === true) return
    await inRounds(defaults, async (subject, round) => {
      record('nodeStall', subject, await stallAfterKill(subject, `node-${round}`, (controller) => (controller % 3) + 1))
      record('controllerStall', subject, await stallAfterKill(subject, `controller-${round}`, (controller) => controller))
    })
  } finally {
    client.close()
    await Promise.all([theirs.stop(), ours.stop()])
  }
}

type TopicOf = (subject: Subject) => string

async function withTopics(subjects: readonly Subject[], partitions: number, work: (topicOf: TopicOf) => Promise<void>): Promise<void> {
  const topicOf: TopicOf = ({ name }) => `${name}-${partitions}`
  for (const subject of subjects) await subject.cluster.createTopic(topicOf(subject), partitions, subject.topicSettings)
  await work(topicOf)
  for (const subject of subjects) await subject.cluster.deleteTopic(topicOf(subject))
}

/** Loads a cluster until neither its throughput nor its CPU time per record improves. Each round has its own topic, to limit disk usage. */
async function warmUpCluster({ name, cluster }: Subject): Promise<void> {
  const { fullSpeedSeconds, rateSeconds } = WARM_ROUND
  const count = await warmUp(name, WARM_ROUNDS_MAX, async (round) => {
    const topic = `${name}-warm-up-${round}`
    await cluster.createTopic(topic, PARTITIONS, [])
    const steady = await cluster.load(topic, RATE, rateSeconds)
    const { mbs } = await cluster.load(topic, FULL_SPEED, fullSpeedSeconds)
    await cluster.deleteTopic(topic)
    console.error(`warm-up ${name} ${mbs.toFixed(1)} MB/s; at ${RATE} records/s, ${steady.cpuMicros.toFixed(0)} µs of CPU time per record`)
    return [mbs, 1 / steady.cpuMicros]
  })
  warmUpSeconds[name] = count * (fullSpeedSeconds + rateSeconds)
}

async function measureFewPartitions(subjects: readonly Subject[], topicOf: TopicOf): Promise<void> {
  for (const subject of subjects) await subject.cluster.load(topicOf(subject), FULL_SPEED, WARM_STEP_SECONDS)
  const latencies = new Map(subjects.map(({ name }) => [name, [] as number[]]))
  await inRounds(subjects, async (subject) => {
    const { mbs, cpuMicros } = await subject.cluster.load(topicOf(subject), FULL_SPEED, seconds)
    record('throughput', subject, mbs)
    record('cpuMicros', subject, cpuMicros)
    const { p50, p99 } = await subject.cluster.load(topicOf(subject), RATE, seconds)
    record('p50', subject, p50)
    record('p99', subject, p99)
    for (const { startMs, endMs } of await subject.cluster.samples(topicOf(subject))) latencies.get(subject.name)?.push(endMs - startMs)
  })
  for (const [name, all] of latencies) {
    all.sort((a, b) => a - b)
    percentiles[name] = LATENCY_RANKS.map((rank) => percentile(all, rank))
  }
}

async function measureManyPartitions(subjects: readonly Subject[], topicOf: TopicOf): Promise<void> {
  for (const subject of subjects) await subject.cluster.load(topicOf(subject), RATE, WARM_STEP_SECONDS)
  await inRounds(subjects, async (subject) => record('manyP99', subject, (await subject.cluster.load(topicOf(subject), RATE, seconds)).p99))
}

/** Kills a node under load, and returns the longest time in ms that a record waited for its acknowledgement. */
async function stallAfterKill({ cluster }: Subject, topic: string, victimOf: (controller: number) => number): Promise<number> {
  // A new topic has leaders on all three nodes, also after a restart.
  await cluster.createTopic(topic, PARTITIONS, [])
  const victim = victimOf(await cluster.activeController())
  const [{ longestAckMs }] = await Promise.all([
    cluster.load(topic, FAILOVER.rate, FAILOVER.seconds),
    sleep(FAILOVER.killAfterMs).then(() => cluster.kill(victim)),
  ])
  await cluster.deleteTopic(topic)
  await cluster.restart(victim)
  return longestAckMs
}

async function inRounds(subjects: readonly Subject[], measure: (subject: Subject, round: number) => Promise<void>): Promise<void> {
  for (let round = 0; round < rounds; round++) for (const subject of turns(subjects, round)) await measure(subject, round)
}

function record(metric: ClusterMetric, { name }: Subject, value: number): void {
  const ofMetric = (results[metric] ??= {})
  ofMetric[name] = [...(ofMetric[name] ?? []), value]
  console.error(`${metric} ${name} ${value.toFixed(1)}`)
}

/**
 * Compares a mirror with MirrorMaker 2. Both copy the same topic from one Kafka broker to one node. README.md describes the method.
 *
 *   node scripts/run.mjs scripts/bench/peers/mirror.ts [--compression lz4] [--size 1024] [--quick]
 *
 * `--quick` shortens the warm-up and the measurements, and only shows that the benchmark works.
 */
import { execFileSync } from 'node:child_process'
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import kafkajs from 'kafkajs'
import { connect } from '../../../client/index.ts'
import { countOf, flagsOf, knownOf, refuse } from '../../flags.ts'
import { buildPackage, median, percentile } from '../harness.ts'
import { markdown, show, textOfRange } from '../report.ts'
import { warmUp } from '../warm-up.ts'
import { valuesOf } from '../workload.ts'
import { JavaProgram, kafka } from './kafka.ts'
import { type Copier, MIRROR_MAKER_LIBRARIES, startMirror, startMirrorMaker } from './mirror-copiers.ts'
import { type Peer, type ServerProcess, turns } from './peer.ts'
import { tidemark } from './tidemark.ts'

const { values: flags } = flagsOf({
  options: {
    compression: { type: 'string', default: 'none' },
    size: { type: 'string', default: '1024' },
    quick: { type: 'boolean', default: false },
  },
})
knownOf('compression', [flags.compression], ['none', 'gzip', 'snappy', 'lz4', 'zstd'])
const RECORD_BYTES = countOf('size', flags.size, 1)
const TOPIC = 'load'
const PARTITIONS = 8
const IDLE_TOPICS = 100
const IDLE_PARTITIONS_PER_TOPIC = 20
const WARM_MB = 100
const WARM_ROUNDS_MAX = 60
const [ROUNDS, BACKLOG_MB, SECONDS] = flags.quick ? [1, 400, 4] : [3, 800, 10]
const COPY_TIMEOUT_MS = 180_000
const RATE = 'catch-up rate, MB/s'
const CPU = 'CPU time of the copier and the node, s/GB'

if (kafka.version() === undefined || !existsSync(MIRROR_MAKER_LIBRARIES))
  refuse('Kafka or MirrorMaker is not installed; see scripts/bench/peers/README.md')
buildPackage()
const directory = mkdtempSync(join(tmpdir(), 'tidemark-mirror-'))
const payloads = join(directory, 'values')
writeFileSync(payloads, valuesOf(RECORD_BYTES).join('\n'))
const [source, target] = await Promise.all([start(kafka), start(tidemark)])
// Exit handlers run in order, so the servers are killed first.
process.once('exit', () => rmSync(directory, { recursive: true, force: true, maxRetries: 10 }))
const tools = new JavaProgram('KafkaTools.java')
const tm = await connect(target.address)
const sourceAdmin = new kafkajs.Kafka({ brokers: [source.address], logLevel: kafkajs.logLevel.NOTHING, retry: { retries: 20 } }).admin()
let written = 0

await createTopics([TOPIC], PARTITIONS)
await produce(1000)
const mirrorMaker = startMirrorMaker(directory, source.address, target.address, TOPIC, flags.compression)
const mirror = await startMirror(tm, source.address, TOPIC)
const copiers = [mirrorMaker, mirror]
const results = new Map<string, Map<Copier, number[]>>()
for (const copier of copiers) await catchUp(copier)

if (flags.quick) await measureRound(0, 2 * WARM_MB)
else await warmUp(mirrorMaker.name, WARM_ROUNDS_MAX, (round) => measureRound(round, WARM_MB))
results.clear()
for (let round = 0; round < ROUNDS; round++) await measureRound(round, BACKLOG_MB)
for (const copier of copiers) await measureDelay(copier)
printResults()
await measureIdle()
process.exit()

async function start(peer: Peer): Promise<{ address: string; server: ServerProcess }> {
  const launch = await peer.prepare(mkdtempSync(join(directory, 'server-')), false)
  const server = launch.start()
  await server.untilListening(launch.port)
  return { address: `127.0.0.1:${launch.port}`, server }
}

async function createTopics(names: readonly string[], numPartitions: number): Promise<void> {
  const configEntries = [{ name: 'message.timestamp.type', value: 'LogAppendTime' }]
  await sourceAdmin.connect()
  await sourceAdmin.createTopics({
    waitForLeaders: false,
    timeout: 30_000,
    topics: names.map((topic) => ({ topic, numPartitions, configEntries })),
  })
  // An idle kafkajs connection runs a timer every millisecond.
  await sourceAdmin.disconnect()
}

/** Writes to Kafka, by default at full speed. Returns the achieved rate in MB/s. */
async function produce(count: number, perSecond = -1): Promise<number> {
  const load = ['--topic', TOPIC, '--num-records', count, '--throughput', perSecond, '--payload-file', payloads]
  const properties = ['--command-property', 'batch.size=131072', `compression.type=${flags.compression}`]
  const output = await tools.run('produce', '--bootstrap-server', source.address, ...load, ...properties)
  written += count
  return (Number(/ records sent, ([\d.]+) records\/sec.*$/.exec(output)?.[1]) * RECORD_BYTES) / 1e6
}

function recordsIn(megabytes: number): number {
  return Math.round((megabytes * 1e6) / RECORD_BYTES)
}

function record(name: string, copier: Copier, value: number): void {
  results.set(name, (results.get(name) ?? new Map<Copier, number[]>()).set(copier, [...resultsOf(name, copier), value]))
}

function resultsOf(name: string, copier: Copier): number[] {
  return results.get(name)?.get(copier) ?? []
}

async function untilCopied(copier: Copier): Promise<void> {
  for (const signal = AbortSignal.timeout(COPY_TIMEOUT_MS); ; await sleep(20, undefined, { signal })) {
    copier.process?.checkAlive()
    // The copy does not exist at first.
    const offsets = await tm.admin.offsets(copier.topic).catch(() => [])
    if (offsets.reduce((sum, { highWatermark }) => sum + Number(highWatermark), 0) >= written) return
  }
}

async function catchUp(copier: Copier): Promise<void> {
  await copier.resume()
  await untilCopied(copier)
  await copier.pause()
}

/** Returns the duration of `work`, and the CPU time of each process during it, in seconds. */
async function costOf(copier: Copier, work: () => Promise<unknown>): Promise<Record<'seconds' | 'own' | 'node' | 'broker', number>> {
  const read = () => [performance.now() / 1000, ...[copier.process, target.server, source.server].map((one) => one?.processorSeconds ?? 0)]
  const before = read()
  await work()
  const [seconds = 0, own = 0, node = 0, broker = 0] = read().map((value, at) => value - (before[at] ?? 0))
  return { seconds, own, node, broker }
}

/** Writes a backlog, which the copiers then copy in turn. Returns MirrorMaker's rate, as the score for the warm-up. */
async function measureRound(round: number, megabytes: number): Promise<number[]> {
  await produce(recordsIn(megabytes))
  for (const copier of turns(copiers, round)) {
    execFileSync('sync', ['--file-system', directory])
    const { seconds, own, node, broker } = await costOf(copier, () => catchUp(copier))
    record(RATE, copier, megabytes / seconds)
    record(CPU, copier, ((own + node) * 1000) / megabytes)
    record('CPU time of the node alone, s/GB', copier, (node * 1000) / megabytes)
    record('CPU time of Kafka, s/GB', copier, (broker * 1000) / megabytes)
  }
  console.error(`${megabytes} MB: ${copiers.map((one) => `${one.name} ${show(resultsOf(RATE, one).at(-1) ?? 0)} MB/s`).join(', ')}`)
  return resultsOf(RATE, mirrorMaker).slice(-1)
}

/** Measures the time from Kafka's append until a consumer of one partition of the copy receives the record. */
async function measureDelay(copier: Copier): Promise<void> {
  const rate = median(resultsOf(RATE, copier)) / 2
  const endOffset = async (): Promise<bigint> => (await tm.admin.offsets(copier.topic))[0]?.highWatermark ?? 0n
  await copier.resume()
  await untilCopied(copier)
  execFileSync('sync', ['--file-system', directory])
  const [first, delays] = [await endOffset(), [] as number[]]
  const consumer = tm.consumer(copier.topic, { partitions: [0], start: { offset: () => first } })
  const consume = async (): Promise<void> => {
    for await (const { messages } of consumer.batches()) for (const { timestamp } of messages) delays.push(Date.now() - timestamp)
  }
  const consumed = consume()
  record('half of the catch-up rate, MB/s', copier, rate)
  record('rate that the producer achieved, MB/s', copier, await produce(recordsIn(rate * SECONDS), recordsIn(rate)))
  await untilCopied(copier)
  while (delays.length < (await endOffset()) - first) await sleep(20)
  await Promise.all([consumer.close(), consumed, copier.pause()])
  delays.sort((a, b) => a - b)
  for (const rank of [50, 99]) record(`delay at that rate, p${rank}, ms`, copier, percentile(delays, rank))
}

function printResults(): void {
  const rows = [...results.keys()].map((name) => {
    const [theirs, ours] = [resultsOf(name, mirrorMaker), resultsOf(name, mirror)]
    const cells = [theirs, ours].map((all) => show(median(all)) + (all.length > 1 ? textOfRange([Math.min(...all), Math.max(...all)]) : ''))
    return [name, ...cells, [RATE, CPU].includes(name) ? show(median(ours) / median(theirs)) : '']
  })
  console.log(markdown([`${RECORD_BYTES} B, compression ${flags.compression}`, mirrorMaker.name, mirror.name, 'ratio'], rows))
}

async function measureIdle(): Promise<void> {
  const count = IDLE_TOPICS * IDLE_PARTITIONS_PER_TOPIC
  await createTopics(
    Array.from({ length: IDLE_TOPICS }, (_, at) => `${TOPIC}-idle-${at}`),
    IDLE_PARTITIONS_PER_TOPIC,
  )
  await mirror.resume()
  for (const signal = AbortSignal.timeout(COPY_TIMEOUT_MS); ; await sleep(1000, undefined, { signal })) {
    const { partitions, lag } = await tm.admin.mirrors.describe(TOPIC)
    if (partitions.length === count + PARTITIONS && lag === 0) break
  }
  const row = async (name: string, work: () => Promise<unknown>): Promise<string[]> => {
    const { seconds, node, broker } = await costOf(mirror, work)
    return [name, ...[node, broker].map((used) => show((100 * used) / seconds))]
  }
  const [trickle, wait] = [() => produce(100 * SECONDS, 100), () => sleep(SECONDS * 1000)]
  await trickle()
  const rows = [await row('100 records/s', trickle), await row('idle', wait)]
  await mirror.pause()
  rows.push(await row('paused', wait))
  console.log(`\n${markdown([`${count} more partitions`, 'node, % of a core', 'Kafka, % of a core'], rows)}`)
}

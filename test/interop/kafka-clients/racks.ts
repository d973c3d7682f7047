/**
 * Measures reading from the nearest replica with Java, librdkafka and the tidemark client, on three nodes in three racks.
 *
 *   node scripts/run.mjs test/interop/kafka-clients/racks.ts [--rounds 3] [--durability fsync]
 *
 * Each client alternately reads a new topic without and with a rack. The latency is from `send` to delivery, and covers only the partitions
 * whose leader is in another rack. Finally the rack loses its replicas, and the consumer must continue on the leaders.
 *
 * A program in `racks/` prints the partition, offset and latency of each record. The key is the send time on Linux's monotonic clock.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect, type Tidemark } from '../../../client/index.ts'
import { countOf, flagsOf } from '../../../scripts/flags.ts'
import { ClusterProcess } from '../../support/cluster-process.ts'
import { CLIENTS } from './clients.ts'
import type { KafkaClient } from './contract.ts'
import { installed } from './install.ts'
import { Program } from './program.ts'

const PARTITIONS = 3
const WARM_UP_RECORDS = 300
const RECORDS = 900
const INTERVAL_MS = 5
const LOCAL_SHARE_MIN = 0.95
const LATENCY_RATIO_MAX = 2

const { values: flags } = flagsOf({
  options: { rounds: { type: 'string', default: '3' }, durability: { type: 'string', default: 'fsync' } },
})
const rounds = countOf('rounds', flags.rounds, 1)

interface Sample {
  readonly latenciesMs: readonly number[]
  /** The fraction of all fetched bytes, including the warm-up, that node 1 served. */
  readonly localShare: number
}

/** The command that runs `file` instead of the client's usual program. */
async function commandOf(name: string, file: string): Promise<string[]> {
  const client = CLIENTS.find((one) => one.name === name) as KafkaClient
  return client.program(await installed(client)).with(-1, join(import.meta.dirname, 'racks', file))
}

/** Sends records at a steady rate. Throws unless the consumer has then printed every record of the topic once and in order. */
async function deliver(tm: Tidemark, topic: string, consumer: Program, count: number): Promise<void> {
  const total = consumer.lines.length + count
  const producer = tm.producer()
  const sends = []
  for (let at = 0; at < count; at++) {
    sends.push(producer.send(topic, { partition: at % PARTITIONS, key: `${process.hrtime.bigint()}`, value: 'x'.repeat(1000) }))
    await sleep(INTERVAL_MS)
  }
  await Promise.all([...sends, consumer.printed(total)])
  await producer.close()
  if (consumer.lines.length !== total) throw new Error(`${topic}: read ${consumer.lines.length} of ${total} records: ${consumer.errors}`)
  for (const lines of Map.groupBy(consumer.lines, (line) => line.split(' ')[0]).values())
    if (lines.some((line, at) => Number(line.split(' ')[1]) !== at)) throw new Error(`${topic}: a record was skipped or repeated`)
}

async function measure(tm: Tidemark, command: readonly string[], topic: string, rack: string, testsFallback = false): Promise<Sample> {
  const fetchedBytes = (): Promise<number[]> => Promise.all(cluster.nodes.map((node) => node.metric('tidemark_fetch_bytes_total')))
  await tm.admin.createTopic(topic, { partitions: PARTITIONS, replicas: 3, configs: { durability: flags.durability } })
  const { partitions } = await tm.admin.describeTopic(topic)
  const before = await fetchedBytes()
  const consumer = new Program(command, cluster.addresses.join(), topic, rack)
  try {
    await deliver(tm, topic, consumer, WARM_UP_RECORDS)
    await deliver(tm, topic, consumer, RECORDS)
    const bytes = (await fetchedBytes()).map((after, at) => after - (before[at] ?? 0))
    const latenciesMs = consumer.lines.slice(WARM_UP_RECORDS).flatMap((line) => {
      const [partition = 0, , nanoseconds = 0] = line.split(' ').map(Number)
      return partitions[partition]?.leader === 1 ? [] : nanoseconds / 1e6
    })
    if (testsFallback) {
      const moves = partitions.map(({ partition }) => tm.admin.cluster.reassign(topic, partition, [2, 3]))
      await Promise.all([...moves, deliver(tm, topic, consumer, WARM_UP_RECORDS)])
      const slowestNs = Math.max(...consumer.lines.slice(-WARM_UP_RECORDS).map((line) => Number(line.split(' ')[2])))
      console.log(`${topic}: the return to the leaders delayed records by at most ${Math.round(slowestNs / 1e6)} ms`)
    }
    return { latenciesMs, localShare: (bytes[0] ?? 0) / bytes.reduce((sum, one) => sum + one) }
  } finally {
    consumer.stop()
  }
}

function p50(samples: readonly Sample[]): number {
  const sorted = samples.flatMap(({ latenciesMs }) => latenciesMs).sort((a, b) => a - b)
  return sorted[sorted.length >> 1] ?? Number.NaN
}

async function compare(tm: Tidemark, name: string, command: readonly string[]): Promise<void> {
  const leader: Sample[] = []
  const nearest: Sample[] = []
  for (let round = 1; round <= rounds; round++) {
    leader.push(await measure(tm, command, `${name}-leader-${round}`, ''))
    nearest.push(await measure(tm, command, `${name}-nearest-${round}`, 'rack-1', round === rounds))
  }
  const share = Math.min(...nearest.map(({ localShare }) => localShare))
  const ratio = p50(nearest) / p50(leader)
  const latency = `p50 ${p50(nearest).toFixed(2)} ms from followers, ${p50(leader).toFixed(2)} ms from leaders, ratio ${ratio.toFixed(2)}`
  console.log(`${name}: ${(100 * share).toFixed(1)} % of bytes from its rack in the worst round; ${latency}`)
  if (!(share >= LOCAL_SHARE_MIN && ratio <= LATENCY_RATIO_MAX)) process.exitCode = 1
}

const commands = {
  java: await commandOf('java', 'Tail.java'),
  librdkafka: await commandOf('confluent-kafka', 'tail.py'),
  tidemark: [process.execPath, join(import.meta.dirname, 'racks/tail.ts')],
}
const directory = mkdtempSync(join(tmpdir(), 'tidemark-racks-'))
const cluster = await ClusterProcess.prepare(directory, Array<string>(3).fill('127.0.0.1'), {})
try {
  for (const [at, node] of cluster.nodes.entries()) node.environment = { ...node.environment, TIDEMARK_RACK: `rack-${at + 1}` }
  await Promise.all(cluster.nodes.map((node) => node.start()))
  const tm = await connect(cluster.addresses)
  // Warm up the nodes, which would otherwise slow down the first baseline.
  await measure(tm, commands.tidemark, 'warm-up', 'rack-1')
  for (const [name, command] of Object.entries(commands)) await compare(tm, name, command)
  await tm.close()
} finally {
  await cluster.stop('SIGKILL')
  rmSync(directory, { recursive: true, force: true })
}

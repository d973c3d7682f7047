/**
 * Compares the CPU time per record of three tidemark nodes with that of three minimal Node.js programs (`minimal-node.ts`).
 *
 *   node scripts/run.mjs scripts/bench/peers/overhead.ts [--rounds 15] [--warm-rounds 8] [--partitions 48] [--batch-records 15] [--no-build]
 *
 * One client sends both the same produce requests. The defaults match Kafka's Java producer at full speed in `cluster.ts`: idempotent batches
 * of 16 KiB, one for each partition of the leader, with five requests in flight. There is no consumer.
 */
import { execFileSync } from 'node:child_process'
import { statSync } from 'node:fs'
import { join } from 'node:path'
import { INIT_PRODUCER_ID, PRODUCE } from '../../../broker/transport/kafka/schemas/data.ts'
import { METADATA } from '../../../broker/transport/kafka/schemas/metadata.ts'
import { connect } from '../../../client/index.ts'
import { BatchBuilder } from '../../../protocol/records/batch-builder.ts'
import { freePort } from '../../../test/support/node-process.ts'
import { RawClient } from '../../../test/support/raw-kafka-client.ts'
import { countOf, flagsOf } from '../../flags.ts'
import { buildPackage, inDirectory, timed } from '../harness.ts'
import { markdown, summaryOf } from '../report.ts'
import { batched, type Launch, ServerProcess, turns } from './peer.ts'
import { tidemarkNodes, untilReady } from './tidemark.ts'

const TOPIC = 'overhead'
const NODE_IDS = [1, 2, 3]
const RECORD_BYTES = 1024
const ROUND_RECORDS = 150_000
const IN_FLIGHT = 5
/** The last version without tagged fields, which the minimal node does not write. */
const PRODUCE_VERSION = 8

interface Workload {
  readonly producerId: number
  /** For each node, the partitions that it leads. */
  readonly partitions: readonly (readonly number[])[]
}

interface Subject {
  readonly name: string
  readonly nodes: readonly { readonly server: ServerProcess; readonly client: RawClient; sequence: number }[]
  readonly rounds: { readonly cpuMicros: number; readonly mbs: number }[]
}

const { values } = flagsOf({
  options: {
    rounds: { type: 'string', default: '15' },
    'warm-rounds': { type: 'string', default: '8' },
    partitions: { type: 'string', default: '48' },
    'batch-records': { type: 'string', default: '15' },
    'no-build': { type: 'boolean' },
  },
})
const warmRounds = countOf('warm-rounds', values['warm-rounds'])
const allRounds = warmRounds + countOf('rounds', values.rounds, 1)
const partitionCount = countOf('partitions', values.partitions, NODE_IDS.length)
const batchRecords = countOf('batch-records', values['batch-records'], 1)
const requestsPerNode = Math.ceil(ROUND_RECORDS / partitionCount / batchRecords)
const roundRecords = requestsPerNode * partitionCount * batchRecords
const builder = new BatchBuilder()
for (let at = 0; at < batchRecords; at++)
  builder.append(Buffer.from(`key-${at}`), crypto.getRandomValues(Buffer.alloc(RECORD_BYTES)), Date.now())

if (values['no-build'] !== true) buildPackage()
await inDirectory(compare)
process.exit()

async function compare(directory: string): Promise<void> {
  const pathsOf = (name: string): string[] => NODE_IDS.map((nodeId) => join(directory, `${name}-${nodeId}`))
  const launches = await tidemarkNodes(pathsOf('tidemark'))
  const ours = await startNodes('tidemark', launches)
  const minimal = await startNodes('minimal program', await minimalNodes(pathsOf('minimal')))
  const subjects = [ours, minimal]
  try {
    for (const { port } of launches) await untilReady(port)
    const workload = await createWorkload((launches[0] as Launch).port)
    for (let round = 0; round < allRounds; round++) for (const subject of turns(subjects, round)) await measure(subject, workload)
  } finally {
    await Promise.all(subjects.flatMap(({ nodes }) => nodes.map(({ server }) => server.stop('SIGKILL'))))
  }
  for (const path of pathsOf('minimal'))
    if (statSync(path).size < allRounds * roundRecords * RECORD_BYTES) throw new Error(`${path} lacks acknowledged records`)
  const summary = (all: readonly number[]): string => summaryOf(all.slice(warmRounds))
  // The minimal program's rounds alternate between two levels of CPU time, so a median of ratios would jump between them.
  const total = (rounds: Subject['rounds']): number => rounds.slice(warmRounds).reduce((sum, { cpuMicros }) => sum + cpuMicros, 0)
  const rows = subjects.map(({ name, rounds }) => [
    name,
    summary(rounds.map(({ mbs }) => mbs)),
    summary(rounds.map(({ cpuMicros }) => cpuMicros)),
    (total(rounds) / total(minimal.rounds)).toFixed(2),
  ])
  console.log(markdown(['median (range)', 'MB/s', 'CPU time per record, µs', 'total CPU time ÷ minimal program'], rows))
}

async function minimalNodes(files: readonly string[]): Promise<Launch[]> {
  const program = join(import.meta.dirname, 'minimal-node.ts')
  const replicaPorts = await Promise.all(files.map(() => freePort()))
  return Promise.all(
    files.map(async (file, at) => {
      const port = await freePort()
      return { port, start: () => new ServerProcess(process.execPath, program, file, ...[port, ...turns(replicaPorts, at)].map(String)) }
    }),
  )
}

async function startNodes(name: string, launches: readonly Launch[]): Promise<Subject> {
  const nodes = launches.map(async ({ port, start }) => {
    const server = start()
    await server.untilListening(port)
    return { server, client: await RawClient.connect(port), sequence: 0 }
  })
  return { name, nodes: await Promise.all(nodes), rounds: [] }
}

async function createWorkload(port: number): Promise<Workload> {
  const tm = await connect(`127.0.0.1:${port}`)
  await tm.admin.createTopic(TOPIC, { partitions: partitionCount, replicas: NODE_IDS.length })
  // Unlike the raw client, the library retries until every partition is open.
  const producer = tm.producer()
  await Promise.all(Array.from({ length: partitionCount }, (_, partition) => producer.send(TOPIC, { partition, value: 'first' })))
  await tm.close()
  using client = await RawClient.connect(port)
  const { producerId } = await client.ask(INIT_PRODUCER_ID, 0, { transactionalId: null, transactionTimeoutMs: 0 })
  if (producerId < 0) throw new Error('the cluster returned no producer id')
  const { topics } = await client.ask(METADATA, 1, { topics: null })
  const all = topics.flatMap(({ name, partitions }) => (name === TOPIC ? partitions : []))
  const ledBy = (nodeId: number): number[] => all.flatMap(({ leaderId, partitionIndex }) => (leaderId === nodeId ? partitionIndex : []))
  return { producerId, partitions: NODE_IDS.map(ledBy) }
}

async function measure({ name, nodes, rounds }: Subject, { producerId, partitions }: Workload): Promise<void> {
  const produce = async (node: Subject['nodes'][number], indexes: readonly number[] = []): Promise<void> => {
    const records = [builder.buildSync('none', { id: producerId, epoch: 0, baseSequence: node.sequence })]
    node.sequence += batchRecords
    const topicData = [{ name: TOPIC, partitionData: indexes.map((index) => ({ index, records })) }]
    const { responses } = await node.client.ask(PRODUCE, PRODUCE_VERSION, { transactionalId: null, acks: -1, timeoutMs: 30_000, topicData })
    const failed = responses[0]?.partitionResponses.find(({ errorCode }) => errorCode !== 0)
    if (failed !== undefined) throw new Error(`${name} rejected a batch: ${failed.errorMessage}`)
  }
  const cpuSeconds = (): number => nodes.reduce((sum, { server }) => sum + server.processorSeconds, 0)
  const before = cpuSeconds()
  const ms = await timed(() =>
    Promise.all(nodes.map((node, at) => batched(requestsPerNode, 1, IN_FLIGHT, () => produce(node, partitions[at])))),
  )
  execFileSync('sync')
  const cpuMicros = ((cpuSeconds() - before) * 1e6) / roundRecords
  rounds.push({ cpuMicros, mbs: (roundRecords * RECORD_BYTES) / ms / 1000 })
  console.error(`${name}: ${cpuMicros.toFixed(1)} µs per record`)
}

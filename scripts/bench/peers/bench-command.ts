/**
 * Compares `tidemark bench` against tidemark with Kafka's performance tools against Apache Kafka, on one node and one partition.
 *
 *   node scripts/run.mjs scripts/bench/peers/bench-command.ts [--rounds 5] [--warm-rounds 3] [--records 2500000] [--size 100] [--fsync]
 *
 * README.md describes the installation and the method.
 */
import { execFile, execFileSync } from 'node:child_process'
import { mkdtempSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { countOf, flagsOf, refuse } from '../../flags.ts'
import { root } from '../../tools.ts'
import { buildPackage, inDirectory, median } from '../harness.ts'
import { beginReport } from '../report.ts'
import { KafkaTools, kafka } from './kafka.ts'
import { type Client, type Peer, type ServerProcess, turns } from './peer.ts'
import { durabilityOf, tidemark } from './tidemark.ts'

const OPERATIONS = ['produce', 'consume'] as const
type Operation = (typeof OPERATIONS)[number]

type Tool = Pick<Client, 'createTopic' | 'deleteTopic' | Operation>

interface Subject {
  readonly server: ServerProcess
  readonly tool: Tool
  /** The throughput in MB/s of each round, including the warm-up rounds. */
  readonly rates: Record<Operation, number[]>
}

const { values } = flagsOf({
  options: {
    rounds: { type: 'string', default: '5' },
    'warm-rounds': { type: 'string', default: '3' },
    records: { type: 'string', default: '2500000' },
    size: { type: 'string', default: '100' },
    fsync: { type: 'boolean', default: false },
  },
})
const rounds = countOf('rounds', values.rounds, 1)
const warmRounds = countOf('warm-rounds', values['warm-rounds'])
/** The batch size is the default of `tidemark bench`. */
const load = { recordCount: countOf('records', values.records, 1), recordBytes: countOf('size', values.size, 1), batchBytes: 256 * 1024 }
if (kafka.version() === undefined) refuse('Apache Kafka is not installed; see scripts/bench/peers/README.md')

buildPackage()
const report = beginReport()
console.log(`${report.heading}\nApache Kafka: ${kafka.version()}`)
console.log(`${load.recordCount} records of ${load.recordBytes} bytes, ${values.fsync ? 'with' : 'without'} fsync`)
print(...(await inDirectory(measureAll)))
const { before, after } = report.finish({}).load
console.log(`\nload ${before.toFixed(1)} before, ${after.toFixed(1)} after`)
process.exit()

async function measureAll(directory: string): Promise<[ours: Subject, theirs: Subject]> {
  const tools = new KafkaTools(directory)
  const subjects: Subject[] = []
  const start = async (peer: Peer, toolFor: (port: number) => Tool): Promise<Subject> => {
    const { port, start } = await peer.prepare(mkdtempSync(join(directory, 'server-')), values.fsync)
    const subject = { server: start(), tool: toolFor(port), rates: { produce: [], consume: [] } }
    subjects.push(subject)
    await subject.server.untilListening(port)
    return subject
  }
  try {
    const ours = await start(tidemark, benchCommand)
    const theirs = await start(kafka, (port) => tools.client(port))
    for (let round = 0; round < warmRounds + rounds; round++) {
      for (const subject of turns(subjects, round)) await measure(subject, `round-${round}`)
      const rates = OPERATIONS.map((name) => `${name} ${subjects.map(({ rates }) => rates[name][round]?.toFixed(0)).join(' and ')} MB/s`)
      console.error(`${round < warmRounds ? 'warming up' : `round ${round - warmRounds + 1} of ${rounds}`}: ${rates.join(', ')}`)
    }
    return [ours, theirs]
  } finally {
    tools.close()
    await Promise.all(subjects.map(({ server }) => server.stop()))
  }
}

/** Fills a new topic and reads it back. */
async function measure({ tool, rates }: Subject, topic: string): Promise<void> {
  await tool.createTopic(topic, values.fsync)
  for (const operation of OPERATIONS) {
    rates[operation].push(((await tool[operation](topic, load)) * load.recordBytes) / 1e6)
    // Flush dirty pages now, so that they are not written during the next measurement.
    execFileSync('sync')
  }
  await tool.deleteTopic(topic)
}

/** Runs the built `tidemark` command in a new process for each call, as a user would. */
function benchCommand(port: number): Tool {
  const run = async (...words: readonly (string | number)[]): Promise<string> => {
    const common = [join(root, 'dist/cli/tidemark.mjs'), '--bootstrap', `127.0.0.1:${port}`, '--output', 'json', '--yes']
    return (await promisify(execFile)(process.execPath, [...common, ...words.map(String)])).stdout
  }
  const bench = async (operation: Operation, topic: string): Promise<number> => {
    const sizes = ['--records', load.recordCount, '--size', load.recordBytes, '--batch', load.batchBytes]
    const result = JSON.parse(await run('bench', operation, '--topic', topic, '--keep', ...sizes)) as Record<string, number>
    if (result['records'] !== load.recordCount) throw new Error(`bench ${operation} processed ${result['records']} records`)
    return result['recordsPerSecond'] as number
  }
  return {
    createTopic: (topic, isDurable) => run('topic', 'create', topic, '--partitions', 1, '-c', `durability=${durabilityOf(isDurable)}`),
    deleteTopic: (topic) => run('topic', 'delete', topic),
    produce: (topic) => bench('produce', topic),
    consume: (topic) => bench('consume', topic),
  }
}

function print(ours: Subject, theirs: Subject): void {
  console.log("\n| | `tidemark bench`, MB/s | Kafka's tools, MB/s | ratio of the medians |\n|---|---|---|---|")
  for (const operation of OPERATIONS) {
    const [our, their] = [ours.rates[operation].slice(warmRounds), theirs.rates[operation].slice(warmRounds)]
    console.log(`| ${operation} | ${summaryOf(our)} | ${summaryOf(their)} | ${(median(our) / median(their)).toFixed(2)} |`)
  }
}

function summaryOf(rates: readonly number[]): string {
  return `${median(rates).toFixed(0)} (${Math.min(...rates).toFixed(0)} to ${Math.max(...rates).toFixed(0)})`
}

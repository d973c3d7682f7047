/**
 * Measures the throughput that Kafka's `ProducerPerformance` loses by using transactions, on tidemark and on Apache Kafka.
 *
 *   node scripts/run.mjs scripts/bench/peers/transactions.ts [--rounds 5] [--seconds 2] [--warm-rounds 3]
 *
 * README.md describes the installation and the method.
 */
import { execFileSync } from 'node:child_process'
import { mkdtempSync } from 'node:fs'
import { join } from 'node:path'
import { countOf, flagsOf, refuse } from '../../flags.ts'
import { buildPackage, inDirectory, median, MIB } from '../harness.ts'
import { beginReport } from '../report.ts'
import { KafkaTools, kafka } from './kafka.ts'
import { type Client, type Peer, type ServerProcess, turns } from './peer.ts'
import { durabilityOf, tidemark } from './tidemark.ts'

const TRANSACTION_MS = 100
const LOSS_PERCENT_MAX = 5
const BATCHES = { recordBytes: 1024, batchBytes: 64 * 1024 }
const FIRST_RATE = 30_000
const RECORDS_MAX = (1024 * MIB) / BATCHES.recordBytes

/** The throughput in records/s of two consecutive runs. */
interface Pair {
  plain: number
  transactional: number
}

interface Subject {
  readonly peer: Peer
  readonly isDurable: boolean
  readonly server: ServerProcess
  readonly client: Client
  /** One per round, including the warm-up rounds. */
  readonly pairs: Pair[]
}

const { values } = flagsOf({
  options: {
    rounds: { type: 'string', default: '5' },
    seconds: { type: 'string', default: '2' },
    'warm-rounds': { type: 'string', default: '3' },
  },
})
const rounds = countOf('rounds', values.rounds, 1)
const seconds = countOf('seconds', values.seconds, 1)
const warmRounds = countOf('warm-rounds', values['warm-rounds'])
if (kafka.version() === undefined) refuse('Apache Kafka is not installed; see scripts/bench/peers/README.md')

buildPackage()
const report = beginReport()
console.log(`${report.heading}\nApache Kafka: ${kafka.version()}`)
print(await inDirectory(measureAll))
const { load } = report.finish({})
console.log(`\nload ${load.before.toFixed(1)} before, ${load.after.toFixed(1)} after`)
process.exit()

async function measureAll(directory: string): Promise<readonly Subject[]> {
  const tools = new KafkaTools(directory)
  const subjects: Subject[] = []
  try {
    for (const isDurable of [true, false])
      for (const peer of [tidemark, kafka]) {
        const { port, start } = await peer.prepare(mkdtempSync(join(directory, 'server-')), isDurable)
        const client = tools.client(port, () => (peer === tidemark ? [`durability=${durabilityOf(isDurable)}`] : []))
        const server = start()
        subjects.push({ peer, isDurable, server, client, pairs: [] })
        await server.untilListening(port)
      }
    for (let round = 0; round < warmRounds + rounds; round++) {
      for (const subject of turns(subjects, round)) subject.pairs.push(await measurePair(subject, round))
      console.error(round < warmRounds ? 'warming up' : `round ${round - warmRounds + 1} of ${rounds}`)
    }
    return subjects
  } finally {
    tools.close()
    await Promise.all(subjects.map(({ server }) => server.stop()))
  }
}

/** Writes the same number of records with and without transactions, each time to a new topic. */
async function measurePair({ client, isDurable, pairs }: Subject, round: number): Promise<Pair> {
  const load = { ...BATCHES, recordCount: Math.ceil(Math.min((pairs.at(-1)?.plain ?? FIRST_RATE) * seconds, RECORDS_MAX)) }
  const pair = { plain: 0, transactional: 0 }
  for (const kind of turns(['plain', 'transactional'] as const, round)) {
    const topic = `${kind}-${round}`
    await client.createTopic(topic, isDurable)
    pair[kind] = await client.produce(topic, kind === 'plain' ? load : { ...load, transactionMs: TRANSACTION_MS })
    await client.deleteTopic(topic)
    // Flush dirty pages now, so that they are not written during the next run.
    execFileSync('sync')
  }
  return pair
}

/** The percentage of throughput lost in each measured round. */
function lossesOf({ pairs }: Subject): number[] {
  return pairs.slice(warmRounds).map(({ plain, transactional }) => 100 * (1 - transactional / plain))
}

function print(subjects: readonly Subject[]): void {
  console.log('\n| server | fsync | plain, MB/s | transactions, MB/s | loss, % | loss in each round, % |\n|---|---|---|---|---|---|')
  for (const subject of subjects) {
    const { peer, isDurable, pairs } = subject
    const throughputs = (['plain', 'transactional'] as const).map((kind) =>
      ((median(pairs.slice(warmRounds).map((pair) => pair[kind])) * BATCHES.recordBytes) / 1e6).toFixed(0),
    )
    const losses = lossesOf(subject)
    const each = losses.map((loss) => loss.toFixed(0)).join(', ')
    console.log(`| ${[peer.name, isDurable ? 'yes' : 'no', ...throughputs, median(losses).toFixed(1), each].join(' | ')} |`)
  }
  console.log()
  for (const isDurable of [true, false]) {
    const lossOf = (peer: Peer): number =>
      median(subjects.filter((one) => one.peer === peer && one.isDurable === isDurable).flatMap(lossesOf))
    const verdict = (limit: number): string => (lossOf(tidemark) <= limit ? 'met' : 'missed')
    const goals = `a loss of at most ${LOSS_PERCENT_MAX}%: ${verdict(LOSS_PERCENT_MAX)}; at most Kafka's loss: ${verdict(lossOf(kafka))}`
    console.log(`${isDurable ? 'with' : 'without'} fsync: ${goals}`)
  }
}

/**
 * Measures the CPU time that one tidemark node and one Kafka broker need to accept compressed JSON records, both without fsync.
 *
 *   node scripts/run.mjs scripts/bench/peers/compression.ts [--rounds 7] [--warm-rounds 7] [--records 200000] [--codecs lz4,zstd]
 *     [--batch-bytes 1000000] [--checkout ../before]
 *
 * The producer is kcat. `--batch-bytes` is its batch size before compression, and `--checkout` adds a node of another built checkout.
 */
import { execFile } from 'node:child_process'
import { mkdtempSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { promisify } from 'node:util'
import { countOf, flagsOf, refuse } from '../../flags.ts'
import { buildPackage, inDirectory, median, timed } from '../harness.ts'
import { jsonValues } from '../json-values.ts'
import { beginReport } from '../report.ts'
import { KafkaTools, kafka } from './kafka.ts'
import { type Client, type Launch, outputOf, type ServerProcess, turns } from './peer.ts'
import { tidemark, tidemarkNodes } from './tidemark.ts'

/** The values repeat after about 10 MB, which is more than a batch holds. */
const DISTINCT_VALUES = 10_000

interface Sample {
  readonly codec: string
  readonly cpuMs: number
  readonly recordsPerSecond: number
}

interface Subject {
  readonly name: string
  readonly port: number
  readonly server: ServerProcess
  readonly admin: Client
  readonly samples: Sample[]
}

const { values } = flagsOf({
  options: {
    rounds: { type: 'string', default: '7' },
    'warm-rounds': { type: 'string', default: '7' },
    records: { type: 'string', default: '200000' },
    codecs: { type: 'string', default: 'none,lz4,snappy,zstd' },
    'batch-bytes': { type: 'string', default: '1000000' },
    checkout: { type: 'string' },
  },
})
const rounds = countOf('rounds', values.rounds, 1)
const warmRounds = countOf('warm-rounds', values['warm-rounds'])
const recordCount = countOf('records', values.records, 1)
const batchBytes = countOf('batch-bytes', values['batch-bytes'], 1)
const codecs = values.codecs.split(',')
if (kafka.version() === undefined || outputOf('kcat', '-V') === undefined)
  refuse('Apache Kafka or kcat is not installed; see scripts/bench/peers/README.md')

buildPackage()
console.log(`${beginReport().heading}\nApache Kafka: ${kafka.version()}`)
await inDirectory(measureAll)
process.exit()

async function measureAll(directory: string): Promise<void> {
  const file = join(directory, 'values')
  const distinct = jsonValues(DISTINCT_VALUES)
  for (let left = recordCount; left > 0; left -= DISTINCT_VALUES)
    writeFileSync(file, `${distinct.slice(0, left).join('\n')}\n`, { flag: 'a' })
  const tools = new KafkaTools(directory)
  const subjects = [...(await prepareServers(directory))].map(([name, { port, start }]): Subject => {
    const admin = tools.client(port, () => (name === kafka.name ? [] : ['durability=replicated']))
    return { name, port, server: start(), admin, samples: [] }
  })
  try {
    for (const { server, port } of subjects) await server.untilListening(port)
    for (let round = 0; round < warmRounds + rounds; round++)
      for (const subject of turns(subjects, round)) {
        const samples = await measureRound(subject, file, round)
        if (round >= warmRounds) subject.samples.push(...samples)
        console.error(
          `round ${round + 1}, ${subject.name}: ${samples
            .map(({ codec, cpuMs }) => `${codec} ${cpuMs} ms`)
            .sort()
            .join(', ')}`,
        )
      }
    print(subjects)
  } finally {
    tools.close()
    await Promise.all(subjects.map(({ server }) => server.stop()))
  }
}

async function prepareServers(directory: string): Promise<Map<string, Launch>> {
  const dataDirectory = (): string => mkdtempSync(join(directory, 'server-'))
  const launches = new Map<string, Launch>()
  for (const peer of [kafka, tidemark]) launches.set(peer.name, await peer.prepare(dataDirectory(), false))
  if (values.checkout !== undefined)
    for (const launch of await tidemarkNodes([dataDirectory()], {}, resolve(values.checkout))) launches.set(values.checkout, launch)
  return launches
}

/** Produces the file once with each codec, to a new topic. kcat fails unless every record is acknowledged. */
async function measureRound({ port, server, admin }: Subject, file: string, round: number): Promise<Sample[]> {
  const topic = `round-${round}`
  const samples: Sample[] = []
  await admin.createTopic(topic, false)
  for (const codec of turns(codecs, round)) {
    const args = ['-P', '-b', `127.0.0.1:${port}`, '-t', topic, '-z', codec, '-X', `batch.size=${batchBytes}`, '-l', file]
    const before = server.processorSeconds
    const elapsedMs = await timed(() => promisify(execFile)('kcat', args))
    samples.push({
      codec,
      cpuMs: Math.round((server.processorSeconds - before) * 1000),
      recordsPerSecond: (recordCount * 1000) / elapsedMs,
    })
  }
  await admin.deleteTopic(topic)
  return samples
}

/** The first subject is Kafka. */
function print(subjects: readonly Subject[]): void {
  console.log('\n| codec | server | CPU time, ms | range | CPU time ÷ Kafka | throughput ÷ Kafka |\n|---|---|---|---|---|---|')
  for (const codec of codecs) {
    const resultsOf = ({ samples }: Subject, field: 'cpuMs' | 'recordsPerSecond'): number[] =>
      samples.filter((sample) => sample.codec === codec).map((sample) => sample[field])
    for (const subject of subjects) {
      const times = resultsOf(subject, 'cpuMs')
      const ratios = (['cpuMs', 'recordsPerSecond'] as const).map((field) =>
        (median(resultsOf(subject, field)) / median(resultsOf(subjects[0] as Subject, field))).toFixed(2),
      )
      console.log(`| ${[codec, subject.name, median(times), `${Math.min(...times)} to ${Math.max(...times)}`, ...ratios].join(' | ')} |`)
    }
  }
}

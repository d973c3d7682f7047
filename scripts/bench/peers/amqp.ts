/**
 * Compares tidemark with RabbitMQ over AMQP in one run.
 *
 *   node scripts/run.mjs scripts/bench/peers/amqp.ts [workers] [perf-test] [celery] [temporary] [--nodes 1] [--rounds 3] [--warm-up 3]
 *     [--seconds 5] [--python PATH] [--json out.json] [--publish]
 *
 * README.md describes the installation and the method.
 */
import { existsSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { countOf, flagsOf, knownOf, refuse } from '../../flags.ts'
import { buildPackage, median, ratioResult, type Result } from '../harness.ts'
import { beginReport, saveReport, show, table, textOfRange } from '../report.ts'
import { type AmqpBroker, startRabbitMqBroker, startTidemarkBroker } from './amqp-brokers.ts'
import { celery, declareQuorumQueue, type Measurement, perfTest, temporaryQueues } from './amqp-loads.ts'
import { confirmSingly, deliverSingly, drain, poll } from './amqp-workers.ts'
import { JavaProgram } from './kafka.ts'
import { turns } from './peer.ts'

const PARTS = ['workers', 'perf-test', 'celery', 'temporary']
const WINDOWS = [1000, 100, 10]
const QUEUE_TYPES = ['classic', 'quorum'] as const
const JARS = join(import.meta.dirname, 'bin/perf-test')

type Load = (broker: AmqpBroker, url: string) => Promise<Measurement[]>

const { values, positionals } = flagsOf({
  allowPositionals: true,
  options: {
    nodes: { type: 'string', default: '1' },
    rounds: { type: 'string', default: '3' },
    'warm-up': { type: 'string', default: '3' },
    seconds: { type: 'string', default: '5' },
    python: { type: 'string', default: join(import.meta.dirname, 'node_modules/.celery/bin/python') },
    json: { type: 'string' },
    publish: { type: 'boolean' },
  },
})
knownOf('part', positionals, PARTS)
const parts = positionals.length > 0 ? positionals : PARTS
const nodeCount = countOf('nodes', values.nodes, 1)
const rounds = countOf('rounds', values.rounds, 1)
const warmUpRounds = countOf('warm-up', values['warm-up'], 0)
const seconds = countOf('seconds', values.seconds, 1)
if (parts.includes('perf-test') && !existsSync(JARS)) refuse('PerfTest is not installed; see scripts/bench/peers/README.md')
if (parts.includes('celery') && !existsSync(values.python)) refuse('Celery is not installed; see scripts/bench/peers/README.md')
buildPackage()

const report = beginReport()
console.log(`${report.heading}; cluster size ${nodeCount}`)
const directory = mkdtempSync(join(tmpdir(), 'tidemark-bench-'))
const theirs = await startRabbitMqBroker(directory, nodeCount)
const ours = await startTidemarkBroker(directory, nodeCount)
// This listener runs after those that kill the servers.
process.on('exit', () => rmSync(directory, { recursive: true, force: true, maxRetries: 3 }))
for (const broker of [ours, theirs]) await declareQuorumQueue(broker)

const results: Result[] = []
if (parts.includes('workers')) {
  // RabbitMQ needs roughly `seconds` for each load.
  const count = Math.ceil((1000 * seconds) / nodeCount)
  const loads: Load[] = [
    (broker) => drain(broker, 1, count),
    (broker) => drain(broker, 10, 6 * count),
    (broker) => drain(broker, 250, 20 * count),
    (broker) => poll(broker, count),
    (broker) => deliverSingly(broker, count),
    (broker) => confirmSingly(broker, count),
  ]
  results.push(...(await compare(loads, loads.length)))
}
if (parts.includes('perf-test')) {
  const java = new JavaProgram('PerfTestRuns.java', JARS)
  results.push(...(await compare(WINDOWS.map((window) => (broker, url) => perfTest(broker, url, java, window, seconds)))))
  java.close()
}
if (parts.includes('celery')) results.push(...(await compare(QUEUE_TYPES.map((type) => (_, url) => celery(url, values.python, type)))))
if (parts.includes('temporary')) results.push(...(await compare([temporaryQueues])))
console.log(`\n${table(results)}`)
const found = report.finish({ nodeCount, results })
saveReport(nodeCount === 1 ? 'amqp' : 'amqp-cluster', found, values)
process.exit()

/** The brokers take turns, and each round connects to the next node. The warm-up uses only the first `warmedCount` loads. */
async function compare(loads: readonly Load[], warmedCount = 1): Promise<Result[]> {
  const all: (Measurement & { readonly broker: AmqpBroker })[] = []
  for (let round = 0; round < warmUpRounds + rounds; round++) {
    const isWarmUp = round < warmUpRounds
    for (const load of isWarmUp ? loads.slice(0, warmedCount) : loads)
      for (const broker of turns([ours, theirs], round)) {
        const measurements = await load(broker, broker.urls[round % nodeCount] as string)
        console.error(isWarmUp ? 'warm-up' : 'round', broker.name, ...measurements.map(({ value, unit }) => `${show(value)} ${unit}`))
        if (!isWarmUp) all.push(...measurements.map((measurement) => ({ ...measurement, broker })))
      }
  }
  return [...Map.groupBy(all, ({ name }) => name)].map(([name, own]) => {
    const valuesOf = (wanted: AmqpBroker): number[] => own.filter(({ broker }) => broker === wanted).map(({ value }) => value)
    const rangeOf = (broker: AmqpBroker): [number, number] => [Math.min(...valuesOf(broker)), Math.max(...valuesOf(broker))]
    return ratioResult({
      name,
      unit: (own[0] as Measurement).unit,
      ours: median(valuesOf(ours)),
      range: rangeOf(ours),
      baseline: median(valuesOf(theirs)),
      against: theirs.name + textOfRange(rangeOf(theirs)),
    })
  })
}

/**
 * Compares tidemark's SQS API, with fsync, to ElasticMQ in memory and to tidemark's HTTP queue API.
 *
 *   node scripts/run.mjs scripts/bench/peers/sqs.ts [--only sqs,http,elasticmq] [--batch 10,1] [--rounds 5] [--seconds 2] [--no-warm-up]
 *     [--warm-rounds-max 60] [--profile DIRECTORY] [--json out.json] [--publish]
 *
 * `--profile` runs tidemark from its sources, and writes a CPU profile. README.md describes how to install ElasticMQ, and the method.
 */
import { join, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { countOf, flagsOf, knownOf, refuse } from '../../flags.ts'
import { buildPackage, inDirectory, median, ratioResult, type Result } from '../harness.ts'
import { beginReport, markdown, saveReport, show, table, textOfRange } from '../report.ts'
import { warmUp } from '../warm-up.ts'
import { elasticmq } from './elasticmq.ts'
import { HttpQueueLoad, type Measurement } from './http-queue-load.ts'
import { createNativeQueue, createSqsQueue } from './http-queues.ts'
import { type ServerProcess, turns } from './peer.ts'
import { profiledTidemark, tidemark, untilReady } from './tidemark.ts'

const WORKLOADS = [
  { name: 'batches of ten', batchSize: 10, atLeast: 1 },
  { name: 'single messages', batchSize: 1, atLeast: 0.5 },
] as const
type Workload = (typeof WORKLOADS)[number]
const SUBJECTS = ['sqs', 'http', 'elasticmq']
const CPU_RATIO_MAX = 1.25
const WARM_SECONDS = 2
/** When a node is first idle, it releases the memory of its start-up, including compiled code. That must precede the warm-up. */
const FIRST_IDLE_MS = 3000

interface Series {
  readonly subject: string
  readonly workload: Workload
  readonly load: HttpQueueLoad
  readonly measurements: Measurement[]
}

const { values } = flagsOf({
  options: {
    only: { type: 'string' },
    batch: { type: 'string' },
    rounds: { type: 'string', default: '5' },
    seconds: { type: 'string', default: '2' },
    'no-warm-up': { type: 'boolean' },
    'warm-rounds-max': { type: 'string', default: '60' },
    profile: { type: 'string' },
    json: { type: 'string' },
    publish: { type: 'boolean' },
  },
})
const [rounds, seconds] = [countOf('rounds', values.rounds, 1), countOf('seconds', values.seconds, 1)]
const warmRoundsMax = countOf('warm-rounds-max', values['warm-rounds-max'], 1)
const subjects = values.only?.split(',') ?? SUBJECTS
knownOf('only', subjects, SUBJECTS)
const allSizes = WORKLOADS.map(({ batchSize }) => String(batchSize))
const sizes = values.batch?.split(',') ?? allSizes
knownOf('batch', sizes, allSizes)
const workloads = WORKLOADS.filter(({ batchSize }) => sizes.includes(String(batchSize)))
for (const flag of ['only', 'batch', 'no-warm-up', 'profile'] as const)
  if (values.publish === true && values[flag] !== undefined) refuse(`--publish requires a complete run; remove --${flag}`)
if (subjects.includes('elasticmq') && elasticmq.version() === undefined)
  refuse('ElasticMQ is not installed; see scripts/bench/peers/README.md, or use --only sqs,http')
if (values.profile === undefined) buildPackage()

const report = beginReport()
console.log(report.heading)
const series: Series[] = []
await inDirectory(async (directory) => {
  const servers: ServerProcess[] = []
  // ElasticMQ starts first, so that tidemark does not idle for minutes between its warm-up and the measurements.
  for (const subject of SUBJECTS.toReversed()) if (subjects.includes(subject)) servers.push(await start(subject, directory))
  for (let round = 0; round < rounds; round++)
    for (const workload of workloads)
      for (const { load, measurements } of turns(seriesOf(workload), round)) measurements.push(await load.measure(seconds))
  for (const { load } of series) load.close()
  await Promise.all(servers.map((server) => server.stop()))
})
const found = report.finish({ results: workloads.flatMap(compare) })
const head = ['Workload', 'Server', 'Messages/s', 'Server CPU µs/message', 'Client CPU µs/message']
console.log(`\n${markdown(head, workloads.flatMap(seriesOf).map(rowOf))}`)
if (found.results.length > 0) console.log(`\n${table(found.results)}`)
saveReport('sqs', found, values)
process.exit()

/** Starts and warms up a server, and adds its workloads to `series`. */
async function start(subject: string, directory: string): Promise<ServerProcess> {
  const ours = values.profile === undefined ? tidemark : profiledTidemark(resolve(values.profile, subject))
  const launch = await (subject === 'elasticmq' ? elasticmq : ours).prepare(join(directory, subject), true)
  const server = launch.start()
  await server.untilListening(launch.port)
  if (subject !== 'elasticmq') await untilReady(launch.port).then(() => sleep(FIRST_IDLE_MS))
  for (const workload of workloads) {
    const queue = await (subject === 'http' ? createNativeQueue : createSqsQueue)(launch.port, workload.batchSize)
    series.push({ subject, workload, load: new HttpQueueLoad(server, launch.port, queue, workload.batchSize), measurements: [] })
  }
  if (values['no-warm-up'] !== true) await warmUp(subject, warmRoundsMax, () => warmUpRound(subject, server))
  return server
}

async function warmUpRound(subject: string, server: ServerProcess): Promise<number[]> {
  const rates: number[] = []
  for (const { load } of series.filter((one) => one.subject === subject)) rates.push((await load.measure(WARM_SECONDS)).rate)
  process.stderr.write(`warming up ${subject}: ${rates.map(show).join(' and ')} messages/s\n`)
  await untilIdle(server)
  return rates
}

/** Under load, a JVM's compiler threads get so little CPU time that its throughput seems to level off too early. This lets them finish. */
async function untilIdle(server: ServerProcess): Promise<void> {
  for (let before = 0; server.processorSeconds - before > 0.1; await sleep(250)) before = server.processorSeconds
}

function seriesOf(workload: Workload): Series[] {
  return series.filter((one) => one.workload === workload)
}

function summaryOf({ measurements }: Series, field: keyof Measurement): { middle: number; range: [number, number] } {
  const all = measurements.map((measurement) => measurement[field])
  return { middle: median(all), range: [Math.min(...all), Math.max(...all)] }
}

function rowOf(one: Series): string[] {
  const summaries = (['rate', 'serverMicros', 'clientMicros'] as const).map((field) => summaryOf(one, field))
  return [one.workload.name, one.subject, ...summaries.map(({ middle, range }) => `${show(middle)}${textOfRange(range)}`)]
}

/** Compares the SQS API with each baseline that was measured. */
function compare(workload: Workload): Result[] {
  const { name, atLeast } = workload
  const [ours, http, theirs] = SUBJECTS.map((subject) => seriesOf(workload).find((one) => one.subject === subject))
  const against = `ElasticMQ ${elasticmq.version()} in memory`
  const cpu = { name: `${name}, server CPU time per message`, unit: 'µs' }
  const comparisons = [
    [theirs, 'rate', { name, unit: 'messages/s', against, budget: `≥ ${atLeast.toFixed(2)}`, atLeast }],
    [theirs, 'serverMicros', { ...cpu, against }],
    [http, 'serverMicros', { ...cpu, against: "tidemark's HTTP queue API", budget: `≤ ${CPU_RATIO_MAX}`, atMost: CPU_RATIO_MAX }],
  ] as const
  return comparisons.flatMap(([baseline, field, parts]) => {
    if (ours === undefined || baseline === undefined) return []
    const { middle, range } = summaryOf(ours, field)
    return ratioResult({ ...parts, ours: middle, range, baseline: summaryOf(baseline, field).middle })
  })
}

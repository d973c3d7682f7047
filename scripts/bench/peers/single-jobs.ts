/**
 * Compares tidemark and BullMQ with one job in flight, both with fsync: adding a job, and adding one and awaiting its result. It also
 * measures that round trip in awaited adds, on one node and on three. `--quick` runs only these, with a short fixed warm-up. It then
 * compares custom ids, deduplicated jobs and a fan-in, which `--job-options` selects alone.
 *
 *   node scripts/run.mjs scripts/bench/peers/single-jobs.ts [--quick | --job-options] [--rounds 5] [--no-build] [--json out.json] [--publish]
 *
 * README.md describes how to install Redis, and the method.
 */
import { randomUUID } from 'node:crypto'
import { join } from 'node:path'
import { countOf, flagsOf, refuse } from '../../flags.ts'
import { buildPackage, inDirectory, median, ratioResult, type Result } from '../harness.ts'
import { beginReport, saveReport, table } from '../report.ts'
import { warmUp } from '../warm-up.ts'
import { startPeer, turns } from './peer.ts'
import { type QueueClient, type QueueLibrary, queueClient } from './queue-client.ts'
import { redis } from './redis.ts'
import { tidemark, tidemarkNodes, untilReady } from './tidemark.ts'

const ROUND_TRIP = 'add one job at a time, and await its result'
const COLD_SECONDS = 10
/** The duration of a measurement with one job in flight. It is short, so that the changing speed of a shared machine affects all alike. */
const TURN_SECONDS = 0.25
/** Each turn has a new topic. On three nodes, a round therefore covers several placements of its leader and its coordinator. */
const TURNS_PER_ROUND = 4
const QUICK_WARM_ROUNDS = { node: 2, cluster: 8 }

/** `jobs` is the size of a round, which takes one or two seconds. */
const OPTION_WORKLOADS = [
  { kind: 'ids', name: 'add jobs with custom ids, and run them', jobs: 10_000, atLeast: 2 },
  { kind: 'deduplicated', name: 'add every job twice with a deduplication id, and run it once', jobs: 10_000, atLeast: 2 },
  { kind: 'fan-in', name: 'run 10,000 jobs and one that joins their results', jobs: 10_000, atLeast: 2 },
] as const
type Workload = (typeof OPTION_WORKLOADS)[number]
const WARM_ROUNDS_MAX = 60

const { values } = flagsOf({
  options: {
    'job-options': { type: 'boolean' },
    quick: { type: 'boolean' },
    'no-build': { type: 'boolean' },
    rounds: { type: 'string', default: '5' },
    json: { type: 'string' },
    publish: { type: 'boolean' },
  },
})
const rounds = countOf('rounds', values.rounds, 1)
if ((values['job-options'] || values.quick || values['no-build']) && values.publish)
  refuse('--publish needs a complete run, so omit --job-options, --quick and --no-build')
if (values['job-options'] && values.quick) refuse('--quick and --job-options select different workloads, so omit one')
if (redis.version() === undefined) refuse('redis-server is not installed; see scripts/bench/peers/README.md')
if (!values['no-build']) buildPackage()

const report = beginReport()
console.log(report.heading)
const results = await inDirectory(async (directory) => {
  const [ours, theirs] = await Promise.all([startPeer(tidemark, directory, true), startPeer(redis, directory, true)])
  const measured = values['job-options'] ? [] : [...(await onOneNode(ours.port, theirs.port)), await onThreeNodes(directory)]
  for (const workload of values.quick ? [] : OPTION_WORKLOADS) measured.push(await compare(workload, ours.port, theirs.port))
  await Promise.all([ours.stop(), theirs.stop()])
  return measured
})
const found = report.finish({ results })
console.log(`\n${table(results)}`)
saveReport('single-jobs', found, values)
process.exit()

async function compare({ kind, name, jobs, atLeast }: Workload, ourPort: number, theirPort: number): Promise<Result> {
  const ours = { client: await queueClient(`tidemark-${kind}`, ourPort), rates: [] as number[] }
  const theirs = { client: await queueClient(`bullmq-${kind}`, theirPort), rates: [] as number[] }
  await warmUp(name, WARM_ROUNDS_MAX, async (round) => [
    await ours.client.run(`${kind}-warm-up-${round}`, jobs),
    await theirs.client.run(`${kind}-warm-up-${round}`, jobs),
  ])
  for (let round = 0; round < rounds; round++)
    for (const { client, rates } of turns([ours, theirs], round)) rates.push(await client.run(`${kind}-${round}`, jobs))
  for (const { client } of [ours, theirs]) client.close()
  return againstBullmq(name, ours.rates, theirs.rates, atLeast)
}

/** A client with one job in flight. */
interface Load {
  readonly client: QueueClient
  /** The size of the next turn. */
  jobs: number
  /** The jobs/s of each measured round. */
  readonly rates: number[]
}

async function loadOf(library: QueueLibrary, port: number): Promise<Load> {
  return { client: await queueClient(library, port), jobs: 20, rates: [] }
}

/** Lets the loads take turns until each has run for about `seconds`, and returns their rates. */
async function runRound(loads: readonly Load[], seconds = TURNS_PER_ROUND * TURN_SECONDS): Promise<number[]> {
  const totals = loads.map((load) => ({ load, jobs: 0, seconds: 0 }))
  const isDue = (total: (typeof totals)[number]): boolean => total.seconds < seconds - TURN_SECONDS / 2
  for (let turn = 0; totals.some(isDue); turn++)
    for (const total of turns(totals, turn).filter(isDue)) {
      const { load } = total
      const rate = await load.client.run(`jobs-${randomUUID()}`, load.jobs)
      total.jobs += load.jobs
      total.seconds += load.jobs / rate
      load.jobs = Math.ceil(rate * TURN_SECONDS)
    }
  return totals.map((total) => total.jobs / total.seconds)
}

/** Warms up the loads, measures their `rates`, and closes their clients. */
async function measure(loads: readonly Load[], quickWarmRounds: number): Promise<void> {
  if (values.quick) await runRound(loads, quickWarmRounds * TURNS_PER_ROUND * TURN_SECONDS)
  else await warmUp(ROUND_TRIP, WARM_ROUNDS_MAX, () => runRound(loads))
  for (let round = 0; round < rounds; round++) for (const [at, rate] of (await runRound(loads)).entries()) loads[at]?.rates.push(rate)
  for (const { client } of loads) client.close()
}

/** The servers must be unused so far. */
async function onOneNode(ourPort: number, theirPort: number): Promise<Result[]> {
  const [trip, theirTrip] = [await loadOf('tidemark-round-trip', ourPort), await loadOf('bullmq-round-trip', theirPort)]
  const [cold = 0, theirCold = 0] = await runRound([trip, theirTrip], COLD_SECONDS)
  const [add, theirAdd] = [await loadOf('tidemark-add', ourPort), await loadOf('bullmq-add', theirPort)]
  await measure([add, theirAdd, trip, theirTrip], QUICK_WARM_ROUNDS.node)
  return [
    againstBullmq('add one job at a time', add.rates, theirAdd.rates, 1),
    againstBullmq(ROUND_TRIP, trip.rates, theirTrip.rates, 1.2),
    againstBullmq(`the same in the first ${COLD_SECONDS} s`, [cold], [theirCold], 1),
    inAdds('one node', trip, add),
  ]
}

async function onThreeNodes(directory: string): Promise<Result> {
  const launches = await tidemarkNodes([1, 2, 3].map((id) => join(directory, `node-${id}`)))
  const nodes = launches.map(({ port, start }) => ({ port, server: start() }))
  for (const { port, server } of nodes) await server.untilListening(port).then(() => untilReady(port))
  const port = nodes[0]?.port as number
  const [trip, add] = [await loadOf('tidemark-round-trip', port), await loadOf('tidemark-add', port)]
  await measure([trip, add], QUICK_WARM_ROUNDS.cluster)
  await Promise.all(nodes.map(({ server }) => server.stop('SIGKILL')))
  return inAdds('three nodes', trip, add)
}

function inAdds(topology: string, trip: Load, add: Load): Result {
  return ratioResult({
    name: `the round trip of a job on ${topology}`,
    ours: 1000 / median(trip.rates),
    range: [1000 / Math.max(...trip.rates), 1000 / Math.min(...trip.rates)],
    baseline: 1000 / median(add.rates),
    unit: 'ms',
    against: 'an awaited add',
    budget: '≤ 3.5 ×',
    atMost: 3.5,
  })
}

function againstBullmq(name: string, ours: readonly number[], theirs: readonly number[], atLeast: number): Result {
  return ratioResult({
    name,
    ours: median(ours),
    range: [Math.min(...ours), Math.max(...ours)],
    baseline: median(theirs),
    unit: 'jobs/s',
    against: `BullMQ on Redis ${redis.version()} with fsync`,
    budget: `≥ ${atLeast.toFixed(2)}`,
    atLeast,
  })
}

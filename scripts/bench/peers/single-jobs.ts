/**
 * Compares tidemark and BullMQ with one job in flight, both with fsync: adding a job, and adding one and awaiting its result. It then
 * compares deduplicated jobs and a fan-in, which `--job-options` selects alone.
 *
 *   node scripts/run.mjs scripts/bench/peers/single-jobs.ts [--job-options] [--rounds 5] [--json out.json] [--publish]
 *
 * README.md describes how to install Redis, and the method.
 */
import { countOf, flagsOf, refuse } from '../../flags.ts'
import { runTool } from '../../tools.ts'
import { inDirectory, median, type Result, ratioResult } from '../harness.ts'
import { beginReport, publish, table, writeReport } from '../report.ts'
import { warmUp } from '../warm-up.ts'
import { startPeer, turns } from './peer.ts'
import { queueClient } from './queue-client.ts'
import { redis } from './redis.ts'
import { tidemark } from './tidemark.ts'

/** `jobs` is the size of a round, which takes one or two seconds. */
const WORKLOADS = [
  { kind: 'add', name: 'add one job at a time', jobs: 2500, atLeast: 1 },
  { kind: 'round-trip', name: 'add one job at a time, and await its result', jobs: 800, atLeast: 1 },
] as const
const OPTION_WORKLOADS = [
  { kind: 'deduplicated', name: 'add every job twice with a deduplication id, and run it once', jobs: 10_000, atLeast: 2 },
  { kind: 'fan-in', name: 'run 10,000 jobs and one that joins their results', jobs: 10_000, atLeast: 2 },
] as const
type Workload = (typeof WORKLOADS | typeof OPTION_WORKLOADS)[number]
const WARM_ROUNDS_MAX = 60

const { values } = flagsOf({
  options: {
    'job-options': { type: 'boolean' },
    rounds: { type: 'string', default: '5' },
    json: { type: 'string' },
    publish: { type: 'boolean' },
  },
})
const rounds = countOf('rounds', values.rounds, 1)
if (values['job-options'] && values.publish) refuse('--publish needs all workloads, so omit --job-options')
if (redis.version() === undefined) refuse('redis-server is not installed; see scripts/bench/peers/README.md')
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => process.exit(130))
if (!runTool('scripts/build.ts')) throw new Error('the package cannot be built')

const report = beginReport()
console.log(report.heading)
const results = await inDirectory(async (directory) => {
  const [ours, theirs] = await Promise.all([startPeer(tidemark, directory, true), startPeer(redis, directory, true)])
  const measured: Result[] = []
  for (const workload of values['job-options'] ? OPTION_WORKLOADS : [...WORKLOADS, ...OPTION_WORKLOADS])
    measured.push(await compare(workload, ours.port, theirs.port))
  await Promise.all([ours.stop(), theirs.stop()])
  return measured
})
const found = report.finish({ results })
console.log(`\n${table(results)}`)
if (values.json !== undefined) writeReport(values.json, found)
if (values.publish === true) publish('single-jobs', found)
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
  return ratioResult({
    name,
    ours: median(ours.rates),
    range: [Math.min(...ours.rates), Math.max(...ours.rates)],
    baseline: median(theirs.rates),
    unit: 'jobs/s',
    against: `BullMQ on Redis ${redis.version()} with fsync`,
    budget: `≥ ${atLeast.toFixed(2)}`,
    atLeast,
  })
}

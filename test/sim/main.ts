/**
 * Runs the simulation. `npm run sim -- --seed 7 --trace` runs one seed and prints its trace. `--seeds 300` runs 300 seeds twice each, and
 * compares the two runs to check determinism. `--again 10` repeats only every tenth seed, which is usually enough because nondeterminism
 * rarely affects just one seed.
 */
import { noteFigures } from '../support/figures.ts'
import { countOf, flagsOf } from '../../scripts/flags.ts'
import { type RunResult, runSeed } from './run.ts'
import { runInParallel, watchLateLoads } from './seed-runner.ts'

const { values } = flagsOf({
  options: {
    /** Runs only this seed. */
    seed: { type: 'string' },
    /** Number of seeds, starting at `from`. */
    seeds: { type: 'string', default: '20' },
    from: { type: 'string', default: '1' },
    /** Number of processes to divide the seeds among. */
    jobs: { type: 'string', default: '1' },
    /** Prints the full trace. */
    trace: { type: 'boolean', default: false },
    /** Captures stack traces. This can change the run, because failed jobs store them. */
    stacks: { type: 'boolean', default: false },
    /** Skips the second run that checks determinism. */
    once: { type: 'boolean', default: false },
    /** Runs only the seeds that are divisible by this number a second time, to check determinism. */
    again: { type: 'string', default: '1' },
    /** Duration of the fault phase, in virtual milliseconds. */
    'fault-ms': { type: 'string' },
    /** Multiplies the intervals between faults and between sends, which gives the cluster time to recover. */
    calm: { type: 'string' },
    /** Runs the nodes with the production default settings instead of the simulation's short timeouts. */
    shipped: { type: 'boolean', default: false },
    /** Adds the transaction workload to every seed. */
    transactions: { type: 'boolean', default: false },
    /** Adds the archive workload to every seed. */
    archive: { type: 'boolean', default: false },
    /** Runs transactions, queues and the archive together in every seed. */
    combined: { type: 'boolean', default: false },
    /** Makes consumers read from the replica in their rack. */
    racks: { type: 'boolean', default: false },
    /** Runs one fault that lasts for the whole run, and checks progress and health during it. Of the flags above, only `fault-ms` applies. */
    lasting: { type: 'boolean', default: false },
    /** Stops at the first seed that fails. */
    'first-failure': { type: 'boolean', default: false },
    /** Prints the summary as one line of JSON. */
    json: { type: 'boolean', default: false },
  },
})

interface Totals {
  seedCount: number
  /** Seeds with transactions, queues and the archive together. */
  combinedCount: number
  restoredCount: number
  failedCount: number
  virtualSeconds: number
  events: number
  faults: number
  acknowledged: number
  read: number
}

const first = countOf('seed', values.seed ?? values.from)
const count = values.seed === undefined ? countOf('seeds', values.seeds, 1) : 1
const jobCount = Math.min(count, countOf('jobs', values.jobs))
const isOnce = values.once || values.trace
const again = countOf('again', values.again, 1)
const faultMs = values['fault-ms'] === undefined ? undefined : countOf('fault-ms', values['fault-ms'])
const calm = values.calm === undefined ? undefined : countOf('calm', values.calm)

/** Flags that are needed, with the seed, to reproduce a run. */
const runFlags = [
  ...(faultMs === undefined ? [] : ['--fault-ms', String(faultMs)]),
  ...(calm === undefined ? [] : ['--calm', String(calm)]),
  ...(values.shipped ? ['--shipped'] : []),
  ...(values.transactions ? ['--transactions'] : []),
  ...(values.archive ? ['--archive'] : []),
  ...(values.combined ? ['--combined'] : []),
  ...(values.racks ? ['--racks'] : []),
  ...(values.lasting ? ['--lasting'] : []),
]

// Faults cause many errors, and capturing their stack traces is slow.
if (!values.stacks) Error.stackTraceLimit = 0

const run = values.lasting ? (await import('./lasting/run.ts')).runLastingFault : runSeed
const missingPreloads = watchLateLoads('test/sim/node.ts')

const startedMs = performance.now()
const totals = jobCount > 1 ? await runInChildren() : await runAll()
const seconds = (performance.now() - startedMs) / 1000
console.log(values.json ? JSON.stringify(totals) : summary(totals))
if (!values.json) {
  const { seedCount, combinedCount, restoredCount, failedCount, virtualSeconds, events, faults, acknowledged, read } = totals
  const counted = { events, faults, 'records acknowledged': acknowledged, 'records read': read }
  const kind = values.lasting ? '-lasting' : values.shipped ? '-shipped' : calm === undefined ? '' : '-calm'
  noteFigures(`simulation${kind}`, {
    seeds: seedCount,
    'combined seeds': combinedCount,
    restores: restoredCount,
    failed: failedCount,
    'cluster seconds': Math.round(virtualSeconds),
    ...counted,
    seconds: Math.round(seconds),
  })
}
process.exitCode = totals.failedCount === 0 ? 0 : 1

async function runAll(): Promise<Totals> {
  const sum: Totals = {
    seedCount: 0,
    combinedCount: 0,
    restoredCount: 0,
    failedCount: 0,
    virtualSeconds: 0,
    events: 0,
    faults: 0,
    acknowledged: 0,
    read: 0,
  }
  for (let seed = first; seed < first + count; seed++) {
    const result = await runOne(seed)
    sum.seedCount++
    if (result.isCombined) sum.combinedCount++
    if (result.isRestored) sum.restoredCount++
    sum.virtualSeconds += result.virtualMs / 1000
    sum.events += result.eventCount
    sum.faults += result.faultCount
    sum.acknowledged += result.acknowledgedCount
    sum.read += result.readCount
    const problem =
      missingPreloads() ?? result.failure ?? (isOnce || seed % again > 0 ? undefined : differenceOf(result, await runOne(seed)))
    if (problem === undefined) continue
    sum.failedCount++
    console.error(`seed ${seed} failed: ${problem.name === 'Broken' ? problem.message : problem.stack}`)
    if (!values.trace && result.recent.length > 0) console.error(result.recent.map((line) => `  ${line}`).join('\n'))
    console.error(`again, with everything that happens: npm run sim -- ${['--seed', seed, ...runFlags, '--trace'].join(' ')}`)
    if (values['first-failure']) break
  }
  return sum
}

function runOne(seed: number): Promise<RunResult> {
  return run({
    seed,
    ...(faultMs !== undefined && { faultMs }),
    ...(calm !== undefined && { calm }),
    isShipped: values.shipped,
    hasRacks: values.racks,
    ...(values.transactions && { hasTransactions: true }),
    ...(values.archive && { hasArchive: true }),
    ...(values.combined && { isCombined: true }),
    ...(values.trace && { print: (line: string) => console.log(line) }),
  })
}

function differenceOf(one: RunResult, other: RunResult): Error | undefined {
  if (one.traceHash === other.traceHash && one.eventCount === other.eventCount) return undefined
  return new Error(`two runs differ: ${one.eventCount} events with hash ${one.traceHash}, and ${other.eventCount} with ${other.traceHash}`)
}

async function runInChildren(): Promise<Totals> {
  const flags = ['--again', values.again, ...(values.once ? ['--once'] : []), ...runFlags]
  const parts = await runInParallel<Totals>(import.meta.filename, { first, count, jobCount }, flags)
  return parts.reduce((sum, part) => {
    for (const name of Object.keys(sum) as (keyof Totals)[]) sum[name] += part[name]
    return sum
  })
}

function summary({
  seedCount,
  combinedCount,
  restoredCount,
  failedCount,
  virtualSeconds,
  events,
  faults,
  acknowledged,
  read,
}: Totals): string {
  return (
    `simulation: ${seedCount} seeds (${combinedCount} with transactions, queues and the archive, ${restoredCount} restored)${isOnce ? '' : again > 1 ? `, every ${again}th run twice` : ', each run twice'}, ${failedCount} failed; ${virtualSeconds.toFixed(0)} s of cluster time, ` +
    `${events} events, ${faults} faults, ${acknowledged} records acknowledged, ${read} read, in ${seconds.toFixed(1)} s`
  )
}

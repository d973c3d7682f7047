/** Runs the pipeline test. `npm run sim:pipelines -- --seeds 1000 --jobs 2` runs many seeds, and `--seed 7 --trace` prints one in full. */
import { countOf, flagsOf, knownOf } from '../../../scripts/flags.ts'
import { noteFigures } from '../../support/figures.ts'
import { runInParallel, watchLateLoads } from '../seed-runner.ts'
import { runAmqp } from './amqp/run.ts'
import { runJobs, runSingleJobs } from './jobs/run.ts'
import { runMirror } from './mirrors/run.ts'
import { runMixed } from './mixed/run.ts'
import { runPipeline } from './run.ts'
import { addCounts, type Counts } from './verdict.ts'
import { runWorkflows } from './workflows/run.ts'

const WORKLOADS = {
  routes: { run: runPipeline, suite: 'pipelines' },
  jobs: { run: runJobs, suite: 'job-pipelines' },
  'single-jobs': { run: runSingleJobs, suite: 'single-job-pipelines' },
  mirrors: { run: runMirror, suite: 'mirror-pipelines' },
  amqp: { run: runAmqp, suite: 'amqp-pipelines' },
  mixed: { run: runMixed, suite: 'mixed-pipelines' },
  workflows: { run: runWorkflows, suite: 'workflow-pipelines' },
}

const { values } = flagsOf({
  options: {
    /** `routes`, `jobs`, `single-jobs`, `mirrors`, `amqp`, `mixed` or `workflows`. */
    workload: { type: 'string', default: 'routes' },
    /** Runs only this seed. */
    seed: { type: 'string' },
    /** Number of seeds, starting at `from`. */
    seeds: { type: 'string', default: '20' },
    from: { type: 'string', default: '1' },
    /** Number of processes to divide the seeds among. */
    jobs: { type: 'string', default: '1' },
    /** Prints the full trace, and the history of each topic. */
    trace: { type: 'boolean', default: false },
    /** Captures stack traces. This can change the run, because failed jobs store them. */
    stacks: { type: 'boolean', default: false },
    /** Prints the summary as one line of JSON. */
    json: { type: 'boolean', default: false },
  },
})

knownOf('workload', [values.workload], Object.keys(WORKLOADS))
const { run, suite } = WORKLOADS[values.workload as keyof typeof WORKLOADS]
const first = countOf('seed', values.seed ?? values.from)
const count = values.seed === undefined ? countOf('seeds', values.seeds, 1) : 1
const jobCount = Math.min(count, countOf('jobs', values.jobs, 1))

// Faults cause many errors, and capturing their stack traces is slow.
if (!values.stacks) Error.stackTraceLimit = 0

const startedMs = performance.now()
const parts =
  jobCount > 1
    ? await runInParallel<Counts>(import.meta.filename, { first, count, jobCount }, ['--workload', values.workload])
    : [await runAll()]
const totals = parts.reduce(addCounts)
console.log(values.json ? JSON.stringify(totals) : summary(totals))
if (!values.json) {
  const seconds = Math.round((performance.now() - startedMs) / 1000)
  noteFigures(suite, { seeds: count, failed: totals['failed'] ?? 0, seconds })
}
process.exitCode = totals['failed'] === 0 ? 0 : 1

async function runAll(): Promise<Counts> {
  const missingPreloads = watchLateLoads('test/sim/pipelines/run.ts')
  const sum = { failed: 0 }
  for (let seed = first; seed < first + count; seed++) {
    const { counts, failure } = await run(seed, values.trace ? console.log : undefined)
    addCounts(sum, counts)
    const problem = missingPreloads()?.message ?? failure
    if (problem === undefined) continue
    sum.failed++
    console.error(problem)
  }
  return sum
}

function summary({ failed, ...counts }: Counts): string {
  const names = Object.keys(counts).sort()
  const sumOf = (suffix: string): number => names.reduce((sum, name) => sum + (name.endsWith(suffix) ? (counts[name] ?? 0) : 0), 0)
  const seconds = ((performance.now() - startedMs) / 1000).toFixed(1)
  return [
    ...names.map((name) => `${String(counts[name]).padStart(8)} ${name}`),
    `pipelines: ${count} seeds, ${failed} failed; ${sumOf(' exact')} comparisons exact, ${sumOf(' excused')} excused by a warning, in ${seconds} s`,
  ].join('\n')
}

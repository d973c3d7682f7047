/** Runs one seed: generates its plan, applies it to three simulated nodes, and compares the outcome with the reference model. */
// Preload lazily imported modules, because loading one from the real disk during a run takes real time.
import '../../../client/table/table.ts'
import { SIM_CONFIG, SimCluster } from '../cluster.ts'
import { reasonOf } from '../trace.ts'
import '../transaction-modules.ts'
import { Driver } from './driver.ts'
import { judge } from './model.ts'
import { describePlan, planOf } from './plan.ts'
import { type Counts, Verdict } from './verdict.ts'

/** Heartbeats are rare and the internal topics small, because idle virtual time costs CPU time too. */
export const CALM_CONFIG = {
  scrubPeriodMs: 0,
  heartbeatIntervalMs: 400,
  electionTimeoutMs: 800,
  electionHeartbeatIntervalMs: 250,
  groups: { ...SIM_CONFIG.groups, offsetsPartitions: 1 },
  queues: { ...SIM_CONFIG.queues, statePartitions: 1 },
  transactions: { ...SIM_CONFIG.transactions, statePartitions: 1 },
}

const CONFIG = { ...CALM_CONFIG, retentionCheckMs: 300, compactionCheckMs: 300 }

/** After the routes have caught up, tables, queues and health warnings get these waits to follow. */
const FOLLOW_UP_WAITS_MS = [500, 1000, 2000, 4000, 8000, 20_000]

export interface PipelineResult {
  /** The counts of the comparisons, and `failed with KIND` for each kind of violation. */
  readonly counts: Counts
  /** The pipeline, the violations and the command that reproduces them. Undefined if the seed has passed. */
  readonly failure: string | undefined
  readonly traceHash: number
}

let warmedUp: Promise<unknown> | undefined

export async function runPipeline(seed: number, print?: (line: string) => void): Promise<PipelineResult> {
  // Some lazy imports are cached per process, so the first run would otherwise differ from its repetition.
  await (warmedUp ??= runOnce(0))
  return runOnce(seed, print)
}

async function runOnce(seed: number, print?: (line: string) => void): Promise<PipelineResult> {
  const plan = planOf(seed)
  const cluster = new SimCluster({ seed, config: CONFIG, ...(print !== undefined && { print }) })
  const driver = new Driver(cluster, plan)
  let verdict = new Verdict()
  try {
    await driver.run()
    for (const waitMs of FOLLOW_UP_WAITS_MS) {
      await cluster.advance(waitMs)
      await cluster.run(driver.sample())
      verdict = judge(driver.outcome)
      if (verdict.violations.length === 0) break
    }
  } catch (error) {
    verdict.fail('run-failed', reasonOf(error))
  }
  for (const { name, history } of driver.outcome.topics.values()) for (const entry of history) print?.(`${name} ${JSON.stringify(entry)}`)
  return resultOf(cluster, verdict, describePlan(plan), 'routes')
}

export function resultOf(cluster: SimCluster, verdict: Verdict, planLines: readonly string[], workload: string): PipelineResult {
  const { seed } = cluster
  verdict.count('virtual seconds', Math.round(cluster.time.elapsedMs / 1000))
  verdict.count('events', cluster.time.eventCount)
  const byKind = Map.groupBy(verdict.violations, ({ kind }) => kind)
  for (const kind of byKind.keys()) verdict.count(`failed with ${kind}`)
  const lines = [
    ...planLines,
    ...[...byKind].map(([kind, all]) => `VIOLATION ${kind}: ${all[0]?.message}${all.length > 1 ? ` (and ${all.length - 1} more)` : ''}`),
    `again, with the full trace: npm run sim:pipelines -- --workload ${workload} --seed ${seed} --trace`,
  ]
  const failure = byKind.size === 0 ? undefined : [`seed ${seed} failed:`, ...lines].join('\n  ')
  return { counts: verdict.counts, failure, traceHash: cluster.trace.hash }
}

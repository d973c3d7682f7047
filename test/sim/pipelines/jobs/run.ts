/** Runs one seed of a jobs workload on three simulated nodes. */
import { SIM_CONFIG, SimCluster } from '../../cluster.ts'
import { DAMAGE_CONFIG, dataFaultOf } from '../../faults.ts'
import '../../job-modules.ts'
import { reasonOf } from '../../trace.ts'
import { CALM_CONFIG, type PipelineResult, resultOf } from '../run.ts'
import { Verdict } from '../verdict.ts'
import { JobsDriver } from './driver.ts'
import { describeJob, JobsModel } from './model.ts'
import { jobsPlanOf, singleJobsPlanOf } from './plan.ts'

const PLANS = { jobs: jobsPlanOf, 'single-jobs': singleJobsPlanOf }

type Workload = keyof typeof PLANS

export const runJobs = runnerOf('jobs')
export const runSingleJobs = runnerOf('single-jobs')

function runnerOf(workload: Workload): (seed: number, print?: (line: string) => void) => Promise<PipelineResult> {
  let warmedUp: Promise<unknown> | undefined
  return async (seed, print) => {
    // Some lazy imports are cached per process, so the first run would otherwise differ from its repetition.
    await (warmedUp ??= runOnce(workload, 0))
    return runOnce(workload, seed, print)
  }
}

async function runOnce(workload: Workload, seed: number, print?: (line: string) => void): Promise<PipelineResult> {
  const plan = PLANS[workload](seed)
  const queues = { ...SIM_CONFIG.queues, unfinished: plan.unfinished }
  const config = { ...CALM_CONFIG, queues, ...(dataFaultOf(seed) === 'damage' && DAMAGE_CONFIG) }
  const cluster = new SimCluster({ seed, config, ...(print !== undefined && { print }) })
  const verdict = new Verdict()
  const driver = new JobsDriver(cluster, plan, verdict)
  try {
    await driver.run()
    if (!(await driver.drain())) verdict.fail('stalled', 'the queues do not drain')
    const model = new JobsModel(plan, driver.outcome, verdict)
    model.judge()
    if (workload === 'single-jobs') {
      model.checkAttempts()
      if (verdict.counts['advance deliveries'] === undefined) verdict.fail('no-advance-delivery', 'no job has used an advance lease')
    }
  } catch (error) {
    verdict.fail('run-failed', reasonOf(error))
  }
  for (const job of driver.outcome.submissions.values()) print?.(describeJob(job))
  for (const [topic, summaries] of driver.outcome.summaries) for (const one of summaries) print?.(`${topic} ${JSON.stringify(one)}`)
  return resultOf(cluster, verdict, [JSON.stringify({ ...plan, steps: undefined })], workload)
}

/** Runs one seed of the mirrors workload on two clusters of three simulated nodes. */
import { reasonOf } from '../../trace.ts'
import { type PipelineResult, resultOf } from '../run.ts'
import { Verdict } from '../verdict.ts'
import { Clusters } from './clusters.ts'
import { MirrorDriver } from './driver.ts'
import { mirrorPlanOf } from './plan.ts'

let warmedUp: Promise<unknown> | undefined

export async function runMirror(seed: number, print?: (line: string) => void): Promise<PipelineResult> {
  // Some lazy imports are cached per process, so the first run would otherwise differ from its repetition.
  await (warmedUp ??= runOnce(0))
  return runOnce(seed, print)
}

async function runOnce(seed: number, print?: (line: string) => void): Promise<PipelineResult> {
  const [plan, verdict] = [mirrorPlanOf(seed), new Verdict()]
  const clusters = new Clusters({ seed, ...(print !== undefined && { print }) })
  await new MirrorDriver(clusters, plan, verdict).run().catch((error: unknown) => verdict.fail('run-failed', reasonOf(error)))
  return resultOf(clusters.target, verdict, [JSON.stringify(plan)], 'mirrors')
}

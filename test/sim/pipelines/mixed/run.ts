/** Runs one seed of the mixed workload. It ends at the first audit that finds a violation. */
import { reasonOf } from '../../trace.ts'
import { type PipelineResult, resultOf } from '../run.ts'
import { Verdict } from '../verdict.ts'
import { MixedDriver } from './driver.ts'
import { FEATURES, type MixedPlan, mixedPlanOf } from './plan.ts'
import { World } from './site.ts'

/** Uses every feature once. */
const WARM_UP: MixedPlan = {
  features: FEATURES,
  nodeCount: 1,
  partitions: 1,
  lengthMax: 5,
  keepsDropped: true,
  steps: ['transact', 'publish', 'delay', 'mirror', 'restore standby', 'planned promotion'],
}

let warmedUp: Promise<unknown> | undefined

export async function runMixed(seed: number, print?: (line: string) => void): Promise<PipelineResult> {
  // Some lazy imports are cached per process, so the first run would otherwise differ from its repetition.
  await (warmedUp ??= runOnce(0, WARM_UP))
  return runOnce(seed, mixedPlanOf(seed), print)
}

async function runOnce(seed: number, plan: MixedPlan, print?: (line: string) => void): Promise<PipelineResult> {
  const [world, verdict] = [new World(seed, plan, print), new Verdict()]
  try {
    await new MixedDriver(world, await world.openSite(), verdict).run()
  } catch (error) {
    if (verdict.violations.length === 0) verdict.fail('run-failed', reasonOf(error))
  }
  for (const feature of plan.features) verdict.count(`seeds with ${feature}`)
  return resultOf(world.clock, verdict, [JSON.stringify({ ...plan, steps: undefined }), `steps: ${plan.steps.join(', ')}`], 'mixed')
}

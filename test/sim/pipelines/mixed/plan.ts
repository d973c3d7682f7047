/** What a seed of the mixed workload does: a random subset of the features, and a random sequence of the steps that they allow. */
import { type Chance, pick, pickWeighted, streamOf } from '../../../support/random.ts'

/** The share of the seeds that have each feature. A seed with fewer features takes more steps of each. */
const SHARES = {
  transactions: 0.85,
  'length limits': 0.45,
  expiry: 0.35,
  compaction: 0.5,
  restores: 0.6,
  mirrors: 0.6,
  crashes: 0.35,
  'broken links': 0.35,
  'full disks': 0.3,
}

export type Feature = keyof typeof SHARES

export const FEATURES = Object.keys(SHARES) as Feature[]

interface StepKind {
  readonly weight: number
  /** The step needs one of these features. */
  readonly features?: readonly Feature[]
  /** Whether the step needs a standby, or needs its absence. */
  readonly standby?: boolean
  /** Whether there is a standby afterwards. Default: unchanged. */
  readonly leavesStandby?: boolean
}

const STEPS = {
  write: { weight: 3 },
  transact: { weight: 3, features: ['transactions'] },
  begin: { weight: 5, features: ['transactions'] },
  end: { weight: 2, features: ['transactions'] },
  publish: { weight: 7, features: ['length limits', 'expiry'] },
  delay: { weight: 3, features: ['expiry'] },
  consume: { weight: 1, features: ['length limits', 'expiry'] },
  fault: { weight: 5, features: ['crashes', 'broken links'] },
  'fill disks': { weight: 2, features: ['full disks'] },
  repair: { weight: 1, features: ['crashes', 'broken links', 'full disks'] },
  point: { weight: 1, features: ['restores'] },
  'restore primary': { weight: 1, features: ['restores'], leavesStandby: false },
  'restore standby': { weight: 2, features: ['restores'], standby: true },
  mirror: { weight: 5, features: ['mirrors'], standby: false, leavesStandby: true },
  'forced promotion': { weight: 2, standby: true, leavesStandby: false },
  'planned promotion': { weight: 0.7, standby: true, leavesStandby: false },
  audit: { weight: 0.7 },
} satisfies Record<string, StepKind>

export type Step = keyof typeof STEPS

export interface MixedPlan {
  readonly features: readonly Feature[]
  /** The number of nodes in each cluster. */
  readonly nodeCount: number
  /** The number of partitions of the topic `ledger`. */
  readonly partitions: number
  /** The `x-max-length` of the queue `limited`. */
  readonly lengthMax: number
  /** Whether `limited` has a dead-letter exchange. */
  readonly keepsDropped: boolean
  readonly steps: readonly Step[]
  /** Whether jobs with custom ids are added between the steps. */
  readonly hasJobs?: boolean
  /** Whether workflow runs are started between the steps. */
  readonly hasRuns?: boolean
  /** Whether an outbox and a processor get rows between the steps. */
  readonly hasTotals?: boolean
}

const STEP_COUNT = 30

export function mixedPlanOf(seed: number): MixedPlan {
  const chance = streamOf(seed, 'plan')
  const features = FEATURES.filter((feature) => chance() < SHARES[feature])
  return {
    features,
    nodeCount: chance() < (features.includes('broken links') ? 0.8 : 0.15) ? 3 : 1,
    partitions: pick(chance, [1, 1, 2]),
    lengthMax: pick(chance, [5, 30, 100]),
    keepsDropped: chance() < 0.5,
    steps: stepsOf(chance, features),
    ...(seed % 10 === 2 && { hasJobs: true }),
    ...(seed % 10 === 6 && { hasRuns: true }),
    ...(seed % 10 === 9 && { hasJobs: true, hasRuns: true, hasTotals: true }),
  }
}

function stepsOf(chance: Chance, features: readonly Feature[]): Step[] {
  const kinds = Object.entries<StepKind>(STEPS)
    .map(([name, kind]) => ({ name: name as Step, ...kind }))
    .filter((kind) => kind.features?.some((one) => features.includes(one)) ?? true)
  let hasStandby = false
  const steps: Step[] = []
  while (steps.length < STEP_COUNT) {
    const allowed = kinds.filter(({ standby }) => standby === undefined || standby === hasStandby)
    const step: (typeof kinds)[number] = pickWeighted(chance, allowed)
    hasStandby = step.leavesStandby ?? hasStandby
    steps.push(step.name)
  }
  // Whatever the steps have left in the logs, a mirror must be able to copy it.
  return [...steps, ...(features.includes('mirrors') && !hasStandby ? (['mirror'] as const) : []), 'audit']
}

/** What a seed of the mirrors workload does. Any 21 consecutive seeds combine each promotion with each kind of loss. */
import { pick, streamOf } from '../../../support/random.ts'

const PROMOTIONS = ['planned', 'forced', 'planned'] as const
const LOSSES = ['none', 'truncated', 'none', 'replaced', 'none', 'recreated', 'none'] as const

/** `events` gets another partition, `table` is compacted, `expiring` has a short retention, and `lossy` can lose records. */
export const TOPICS = ['events', 'table', 'expiring', 'lossy'] as const

export interface MirrorPlan {
  readonly promotion: (typeof PROMOTIONS)[number]
  readonly loss: (typeof LOSSES)[number]
  /** Whether tombstones can expire during the run. */
  readonly expiresTombstones: boolean
  /** Bytes per second. A low rate makes the copy lag, and ends responses inside transactions. */
  readonly throttle: number | 'off'
  readonly faultIntervalMs: number
}

export function mirrorPlanOf(seed: number): MirrorPlan {
  const chance = streamOf(seed, 'plan')
  return {
    promotion: PROMOTIONS[seed % PROMOTIONS.length] ?? 'planned',
    loss: LOSSES[seed % LOSSES.length] ?? 'none',
    expiresTombstones: chance() < 0.3,
    throttle: chance() < 0.3 ? 1000 : 'off',
    faultIntervalMs: pick(chance, [200, 500, 1000]),
  }
}

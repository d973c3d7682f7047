/** The interface of a fault. */
import type { Chance } from '../support/random.ts'
import type { World } from './world.ts'

export interface Scene {
  readonly world: World
  readonly chance: Chance
  /** The target node, for faults that affect a single node. */
  readonly victim: number
}

/** An injected fault: its target, and the cleanup to run after the other faults are healed. */
export interface Begun {
  readonly target: string
  readonly end?: () => Promise<void> | void
}

export interface Fault {
  readonly kind: string
  readonly weight: number
  readonly alone?: boolean
  /** The fault heals the network as it runs, so other faults of the same wave are injected after it. */
  readonly healsNetwork?: boolean
  /** The victim is the active controller. */
  readonly hitsController?: boolean
  /** Returns undefined if the fault had no target to affect. */
  begin(scene: Scene): Promise<Begun | undefined> | Begun | undefined
}

/** The interface that each kind of fault in a chaos run implements. */
import type { Chance } from '../support/random.ts'
import type { Expectation } from './history.ts'
import type { World } from './world.ts'

export interface Scene {
  readonly world: World
  readonly chance: Chance
  /** The target node, for faults that affect a single node. */
  readonly victim: number
}

/** An injected fault. `target` describes what it affected, and `end` undoes it after the network and the processes have been restored. */
export interface Begun {
  readonly target: string
  /** Set for a lasting fault. */
  readonly expected?: Expectation
  readonly end?: () => Promise<void> | void
}

export interface Fault {
  readonly kind: string
  readonly weight: number
  readonly alone?: boolean
  /** Whether injecting this fault also heals the network. Such a fault is injected first, so that it does not undo simultaneous faults. */
  readonly healsNetwork?: boolean
  /** Whether the fault targets the active controller instead of a random node. */
  readonly hitsController?: boolean
  /** Injects the fault. Returns undefined if it had no effect, for example because the target node was down. */
  begin(scene: Scene): Promise<Begun | undefined> | Begun | undefined
}

/**
 * The cluster time: bounds on the current time that are derived from the clocks of all nodes. All age-based deletion uses it, so that a
 * single wrong wall clock cannot cause data to be deleted.
 */
import type { Clock } from './runtime.ts'

export interface SharedTime {
  /** A lower bound on the current time. Undefined while the cluster time is unknown; nothing expires then. */
  atLeast(): number | undefined
  /**
   * An upper bound on the current time, or the local clock while the cluster time is unknown. Events are timestamped with it, so that they
   * never appear older than they are.
   */
  atMost(): number
  /** Whether the time is backed by the clocks of other nodes, and not only by this node's own clock. */
  readonly isShared: boolean
}

/** The time of a node that has only its own clock. */
export function ownTime(clock: Pick<Clock, 'now'>): SharedTime {
  return { atLeast: () => clock.now(), atMost: () => clock.now(), isShared: false }
}

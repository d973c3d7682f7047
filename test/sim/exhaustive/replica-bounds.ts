/**
 * The bounds of a replication search. One partition has replicas on nodes 1, 2 and 3, and node 1 is the initial leader. Within the bounds,
 * every order of events is explored.
 */
export interface ReplicaBounds {
  readonly minIsr: 1 | 2
  /** The topic's durability. With `replicated`, a record counts toward the high watermark before it is flushed, so a crash can lose it. */
  readonly durability: 'fsync' | 'replicated'
  /** Nodes that are initially running and unfenced, but not in the ISR. Must not include node 1, the leader. */
  readonly outOfSync: readonly number[]
  /** Number of records to produce. */
  readonly records: number
  /** States with a higher leader epoch are not explored. */
  readonly leaderEpochMax: number
  /** Number of ISR change requests. */
  readonly proposals: number
  readonly crashes: number
  /** Number of times that a running node may be fenced. A node that is down can be fenced at any time. */
  readonly fences: number
  /** Number of restarts with an empty disk. */
  readonly wipes: number
  /** If true, nodes receive metadata updates after an arbitrary delay. Otherwise immediately. */
  readonly delaysMetadata: boolean
  /** If true, logs are flushed after an arbitrary delay. Otherwise immediately. */
  readonly delaysFlushes: boolean
  /**
   * If true, other events can occur while a fetch request or response is in flight. Otherwise a fetch is one event, whose response either
   * arrives immediately or is lost.
   */
  readonly areFetchesSlow: boolean
}

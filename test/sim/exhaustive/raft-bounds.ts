/**
 * The bounds of a search over three Raft nodes. Within them, every order of events is explored: messages arrive in any order or are lost,
 * and a node can crash between any two steps of its driver (the loop that persists, sends and applies the Raft core's output).
 */
export interface RaftBounds {
  readonly preVote: boolean
  readonly checkQuorum: boolean
  /**
   * If true, time advances in ticks, two per election timeout. Otherwise an election timeout can expire at any time, and no heartbeats are
   * sent.
   */
  readonly hasTicks: boolean
  /** States with a higher term are not explored. */
  readonly termMax: number
  readonly proposals: number
  readonly crashes: number
  /** Number of times that a node may pause, for any length of time, between the steps of persisting and applying its Raft output. */
  readonly pauses: number
  /** Number of times that a message may be duplicated: it is delivered, and a copy remains in flight. */
  readonly duplicates: number
  /** Maximum number of messages in flight. Excess messages are dropped, and the search explores every choice of which to drop. */
  readonly messagesMax: number
  readonly compactions: number
  readonly transfers: number
  /** Number of member removals. */
  readonly removals: number
  readonly reads: number
  /** The initial durable state of each node. */
  readonly disks: readonly Disk[]
}

export interface Disk {
  /** The log entries. Each is its term, optionally followed by a member removal, such as `1` or `1 remove 2`. */
  readonly log: readonly string[]
  readonly term: number
  readonly vote: number
  readonly commit: number
}

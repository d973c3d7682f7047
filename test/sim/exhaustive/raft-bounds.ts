/**
 * The bounds of a search over three Raft nodes. Within them, every order of events is explored: messages arrive in any order or are lost,
 * and a node can crash between any two steps of its driver.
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
  /** Number of times that a driver may be paused between two steps, for any length of time. */
  readonly pauses: number
  /** Number of messages that may be delivered and also remain in flight. */
  readonly duplicates: number
  /** Maximum number of messages in flight. Above it, every choice of messages to drop is explored. */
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
  /** The entries in the format of `contentOf`: a term, optionally followed by a member removal. */
  readonly log: readonly string[]
  readonly term: number
  readonly vote: number
  readonly commit: number
}

/** What administration tells about consumer groups. Points in time are milliseconds since 1970. */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { TopicPartition } from '../../protocol/ids.ts'
import type { Time } from '../../protocol/times.ts'
import type { PartitionPosition } from '../types.ts'

/**
 * `empty`: the group has no members. `stable`: every member has the partitions meant for it. `reconciling`: partitions are on their way
 * from one member to another. `unknown`: a state that only newer versions of this package know.
 */
export type GroupState = 'empty' | 'stable' | 'reconciling' | 'unknown'

/** A group, in short. */
export interface GroupSummary {
  readonly group: string
  readonly state: GroupState
  readonly memberCount: number
  /** Members that have no partition. */
  readonly idleMemberCount: number
  /** Partitions for which the group has committed an offset. */
  readonly offsetCount: number
  /** Topics that members read, or for which the group has committed offsets. */
  readonly topics: readonly string[]
  /** An operator has paused it. */
  readonly paused: boolean
}

/** A member of a group. */
export interface MemberDescription {
  readonly memberId: string
  /** The `instanceId` of a static member. Empty: the member has none. */
  readonly instanceId: string
  readonly clientId: string
  /** The network address from which the member connects. */
  readonly peer: string
  /** Grows with every change of the partitions that are meant for the member. */
  readonly epoch: number
  /** The topics that the member named. Empty when it reads by `topicPattern`. */
  readonly topics: readonly string[]
  /** The regular expression that picks the member's topics. Empty when it named them. */
  readonly topicPattern: string
  /** Partitions that the member has. */
  readonly assigned: readonly TopicPartition[]
  /** Partitions that the member was told to give back, and still has. */
  readonly revoking: readonly TopicPartition[]
  /** How many partitions are meant for the member, and still with other members. */
  readonly pendingPartitions: number
  /** True when the group has more members than partitions, and none is left for this member. */
  readonly isIdle: boolean
  /** True for a static member that has left and is expected back. */
  readonly isAway: boolean
  /** Milliseconds since the last heartbeat of the member. */
  readonly silentMs: number
  /** How long the member may be silent before its partitions go to others. */
  readonly sessionTimeoutMs: number
  /** How long the member may take to finish its work on a partition that it has to give back. */
  readonly rebalanceTimeoutMs: number
  /** A Kafka consumer, which reads on while the group is paused. */
  readonly isKafka: boolean
}

/** How far a group is in one partition. */
export interface GroupPartition extends TopicPartition {
  /** The member that reads the partition. Empty: none does. */
  readonly memberId: string
  /** The next offset that the group reads. Undefined: the group has committed none. */
  readonly committed: bigint | undefined
  /** The text that was committed with the offset. */
  readonly metadata: string
  /** When the offset was committed. 0: never. */
  readonly commitTimeMs: number
  /**
   * The oldest offset that can be read. This field and those below are undefined when the leader of the partition gave no answer. Then
   * `error` says why.
   */
  readonly logStart: bigint | undefined
  /** One past the last record that can be read. */
  readonly highWatermark: bigint | undefined
  /** How many records are left to read. */
  readonly lag: bigint | undefined
  /** The age of the oldest record that is left to read, in milliseconds. 0: there is none. */
  readonly lagMs: number | undefined
  /** For how many milliseconds there has been something to read while the committed offset did not move. */
  readonly noProgressMs: number | undefined
  readonly error: TidemarkError | undefined
}

/** A group with its members and partitions. */
export interface GroupDescription {
  readonly group: string
  readonly state: GroupState
  /** How partitions are assigned: `uniform` or `range`. Empty: the group has no members. */
  readonly assignor: string
  /** Grows with every change of members and assignment. */
  readonly epoch: number
  /** The id of the node that coordinates the group. */
  readonly coordinatorId: number
  /** Since when the group has no members. 0: it has some, or never had any. */
  readonly emptySinceMs: number
  readonly members: readonly MemberDescription[]
  /** Partitions that are assigned to a member or have a committed offset. */
  readonly partitions: readonly GroupPartition[]
  /** An operator has paused it. */
  readonly paused: boolean
}

/** An offset that a group has committed, the text that came with it, and when it was committed. */
export interface CommittedOffset extends PartitionPosition {
  readonly metadata: string
  readonly commitTimeMs: number
}

/**
 * Where a group is to continue:
 *
 * - `earliest`, `latest`: at the start or the end of each partition.
 * - `at`: at the first record at or after a time, or at the end where there is none.
 * - `shift`: that many records after the committed offset, or before it when negative.
 * - `group`: where another group is.
 * - `offsets`: at these offsets.
 */
export type ResetTarget =
  | 'earliest'
  | 'latest'
  | { readonly at: Time }
  /** Counted from what is committed when the call begins. */
  | { readonly shift: number }
  | { readonly group: string }
  | { readonly offsets: readonly PartitionPosition[] }

/** Which offsets of a group to set, and whether to do it. */
export interface ResetOptions {
  /** Only returns what would change. Default false. */
  readonly dryRun?: boolean
  /** Whole topics, or some of their partitions. Default: all partitions that are assigned to a member or have a committed offset. */
  readonly topics?: readonly { readonly topic: string; readonly partitions?: readonly number[] }[]
  readonly signal?: AbortSignal
}

/** The new offset of one partition. With `dryRun` it is what the offset would be. */
export interface ResetResult extends PartitionPosition {
  /** Why this partition was not reset. The other partitions were. */
  readonly error: TidemarkError | undefined
  /** The offset that was committed before. Undefined: there was none. */
  readonly previous: bigint | undefined
  /** True when the target lay outside the log. `offset` is then the start or the end of the log. */
  readonly isClamped: boolean
  /** The member that reads the partition, and starts again at the new offset. Empty: none does. */
  readonly memberId: string
}

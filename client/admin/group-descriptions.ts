/** Types of the consumer group admin API. Timestamps are milliseconds since the Unix epoch. */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { TopicPartition } from '../../protocol/naming/ids.ts'
import type { Time } from '../../protocol/text/times.ts'
import type { PartitionPosition, PositionLike } from '../types.ts'

/**
 * `empty`: the group has no members. `stable`: every member owns its target assignment. `reconciling`: a rebalance is in progress.
 * `unknown`: the node reported a state that this version of the package does not support.
 */
export type GroupState = 'empty' | 'stable' | 'reconciling' | 'unknown'

/** A group as returned by `list`. */
export interface GroupSummary {
  readonly group: string
  readonly state: GroupState
  readonly memberCount: number
  /** The number of members without partitions. */
  readonly idleMemberCount: number
  /** The number of partitions with a committed offset. */
  readonly offsetCount: number
  /** Topics that members subscribe to, or for which the group has committed offsets. */
  readonly topics: readonly string[]
  /** Whether the group is paused. */
  readonly paused: boolean
}

/** A member of a group. */
export interface MemberDescription {
  readonly memberId: string
  /** The `instanceId` of a static member. Empty for other members. */
  readonly instanceId: string
  readonly clientId: string
  /** The network address from which the member connects. */
  readonly peer: string
  /** The member epoch. It increases whenever the member's assignment changes. */
  readonly epoch: number
  /** The topics subscribed to by name. Empty for a pattern subscription. */
  readonly topics: readonly string[]
  /** The regular expression of a pattern subscription. Empty for a subscription by name. */
  readonly topicPattern: string
  /** The partitions assigned to the member. */
  readonly assigned: readonly TopicPartition[]
  /** Partitions that were revoked and that the member has not released yet. */
  readonly revoking: readonly TopicPartition[]
  /** The number of partitions in the member's target assignment that other members have not released yet. */
  readonly pendingPartitions: number
  /** True if the member has no partitions because the group has more members than partitions, or because its filter differs. */
  readonly isIdle: boolean
  /** True for a static member that has left temporarily. It keeps its assignment until its session expires. */
  readonly isAway: boolean
  /** Milliseconds since the last heartbeat of the member. */
  readonly silentMs: number
  /** How long the coordinator waits for a heartbeat before it removes the member. */
  readonly sessionTimeoutMs: number
  /** How long the member may take to release a revoked partition. */
  readonly rebalanceTimeoutMs: number
  /** True for a Kafka consumer. Kafka consumers keep reading while the group is paused. */
  readonly isKafka: boolean
}

/** The committed offset and lag of a group in one partition. */
export interface GroupPartition extends TopicPartition {
  /** The member that owns the partition. Empty if it is unassigned. */
  readonly memberId: string
  /** The committed offset, which is the next offset to read. Undefined if there is none. */
  readonly committed: bigint | undefined
  /** The metadata that was committed with the offset. */
  readonly metadata: string
  /** When the offset was committed, or 0 if there is no committed offset. */
  readonly commitTimeMs: number
  /**
   * The log start offset. This field and the offset and lag fields below are undefined if the request to the partition leader failed;
   * `error` then has the cause.
   */
  readonly logStart: bigint | undefined
  /** The offset after the last readable record. */
  readonly highWatermark: bigint | undefined
  /** The number of records left to read. */
  readonly lag: bigint | undefined
  /** The number of unread offsets behind an open transaction, which are not part of `lag`. Undefined if there are none. */
  readonly blocked: bigint | undefined
  /** The age of the oldest unread record in milliseconds, or 0 if there is none. */
  readonly lagMs: number | undefined
  /** How long the committed offset has not advanced while there were records to read, in milliseconds. */
  readonly noProgressMs: number | undefined
  readonly error: TidemarkError | undefined
}

/** A group with its members and partitions. */
export interface GroupDescription {
  readonly group: string
  readonly state: GroupState
  /** The assignment strategy: `uniform` or `range`. Empty if the group has no members. */
  readonly assignor: string
  /** The group epoch. It increases whenever the members or their assignments change. */
  readonly epoch: number
  /** The id of the node that coordinates the group. */
  readonly coordinatorId: number
  /** When the last member left, or when a paused group's retention time last restarted. 0 if the group has members or never had any. */
  readonly emptySinceMs: number
  readonly members: readonly MemberDescription[]
  /** Partitions that are assigned to a member or have a committed offset. */
  readonly partitions: readonly GroupPartition[]
  /** Whether the group is paused. */
  readonly paused: boolean
  /** Present if members wait for these topics, because other members read them with a different filter. */
  readonly filterMismatchTopics?: readonly string[]
}

/** A committed offset with its metadata and commit time. */
export interface CommittedOffset extends PartitionPosition {
  readonly metadata: string
  readonly commitTimeMs: number
}

/**
 * The target of an offset reset:
 *
 * - `earliest`, `latest`: the start or the end of each partition.
 * - `at`: the first record at or after this time, or the end of the partition if there is none.
 * - `shift`: this many records after the committed offset, or before it if negative.
 * - `group`: the committed offsets of another group.
 * - `offsets`: explicit offsets.
 */
export type ResetTarget =
  | 'earliest'
  | 'latest'
  | { readonly at: Time }
  /** The number of records to move by, relative to the offsets that are committed when the call starts. */
  | { readonly shift: number }
  | { readonly group: string }
  | { readonly offsets: readonly PositionLike[] }

/** The options of `resetOffsets`. */
export interface ResetOptions {
  /** Returns the new offsets without applying them. Default false. */
  readonly dryRun?: boolean
  /**
   * Receives the result of a dry run, and throws to cancel the reset. Exactly these offsets are then set, unless the group's members or
   * offsets have changed meanwhile, which throws `INVALID_UPDATE_VERSION`. The progress of an active member is not such a change.
   */
  readonly confirm?: (preview: readonly ResetResult[]) => Promise<void>
  /** The topics or partitions to reset. Default: all partitions that are assigned to a member or have a committed offset. */
  readonly topics?: readonly { readonly topic: string; readonly partitions?: readonly number[] }[]
  readonly signal?: AbortSignal
}

/** The new offset of one partition. With `dryRun`, the offset that would be set. */
export interface ResetResult extends PartitionPosition {
  /** Why this partition was not reset. An error here does not affect the other partitions. */
  readonly error: TidemarkError | undefined
  /** The previous committed offset. Undefined if there was none. */
  readonly previous: bigint | undefined
  /** True if the target was outside the log. `offset` is then the start or the end of the log. */
  readonly isClamped: boolean
  /** The member that owns the partition and restarts at the new offset. Empty if the partition is unassigned. */
  readonly memberId: string
}

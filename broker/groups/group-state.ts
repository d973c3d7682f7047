/**
 * The persistent state of a group: exactly the result of applying its records. Pure.
 *
 * `member-changes.ts` and `offsets.ts` compute records from the state. `apply` is the only way to change the state, both for new records
 * and during replay. This state therefore survives a failover, unlike the session times in `sessions.ts`.
 */
import type * as stored from '../../protocol/gen/tidemark/v1/group_records.ts'
import type { AssignorName } from './assignor.ts'
import { type PartitionKey, partitionKey, partitionOf, topicIdOf } from './partition-keys.ts'

/** The member epochs in which a partition was assigned to its owner and, if applicable, revoked. */
export interface Held {
  /** The member epoch in which the partition was assigned. Offset commits for the partition must include this epoch. */
  readonly assigned: number
  /** The epoch in which the partition was revoked, or 0 if it was not. The member owns a revoked partition until it releases it. */
  readonly revoked: number
}

/**
 * An assignment epoch that no commit can match. It blocks commits to a revoked partition whose offset was reset before the owner released
 * the partition.
 */
export const NEVER: number = Number.MAX_SAFE_INTEGER

/**
 * The principal and host of a member that subscribes by pattern. The pattern matches only topics that the ACLs allow this identity to
 * consume. Both fields are undefined for a member without a pattern, and on a node without authentication.
 */
export interface MemberIdentity {
  readonly principal?: string | undefined
  /** The client's address, without the port. */
  readonly host?: string | undefined
}

export interface Member extends MemberIdentity {
  readonly memberId: string
  /** The instance id of a static member. Empty for a dynamic member. */
  readonly instanceId: string
  readonly clientId: string
  /** Topic names, sorted and without duplicates. */
  readonly topics: readonly string[]
  /** The regular expression of a pattern subscription. Empty if the member has none. */
  readonly topicPattern: string
  readonly assignor: AssignorName
  readonly sessionTimeoutMs: number
  readonly rebalanceTimeoutMs: number
  /**
   * The member epoch: the group epoch in which the member's assignment last changed. It is at most the current group epoch, and at least
   * every epoch in `held` other than `NEVER`.
   */
  readonly epoch: number
  /** The target assignment. The targets of different members do not overlap. */
  readonly target: ReadonlySet<PartitionKey>
  /** The partitions that the member owns, including revoked ones that it has not released. A partition has at most one owner. */
  readonly held: ReadonlyMap<PartitionKey, Held>
  /** True for a static member that has left temporarily. Its assignment is reserved for the next process with its instance id. */
  readonly away: boolean
  /**
   * True if the member uses Kafka's consumer protocol (KIP-848). Such a member commits with its member epoch, and cannot detect an offset
   * reset.
   */
  readonly kafka: boolean
  /** The rack that the member reported. Empty if none. */
  readonly rackId: string
  /** Identifies the member's record filter: 0 for none, and undefined if it is unknown. See `active-filters.ts`. */
  readonly filterHash?: number | undefined
}

export interface StoredOffset {
  readonly offset: number
  /** The leader epoch that was committed with the offset, or -1 if unknown. */
  readonly leaderEpoch: number
  readonly metadata: string
  readonly commitTimeMs: number
  /** When the offset last changed. */
  readonly progressTimeMs: number
  /** The metadata version at the time of the commit. The topic existed in that version. */
  readonly metadataVersion: number
  /** The topic name, for display after the topic is deleted. */
  readonly topic: string
  /** The topic's partition count at the time of the commit, if known. See `new-partitions.ts`. */
  readonly partitionCount?: number | undefined
  /** True if a mirror has copied the offset. A mirror overwrites no other offsets. */
  readonly isMirrored?: boolean | undefined
}

/** An offset that an open transaction has staged. */
export interface PendingOffset extends Omit<StoredOffset, 'commitTimeMs' | 'progressTimeMs' | 'partitionCount'> {
  /** The member epoch in which the partition was assigned to the staging member. */
  readonly assignedEpoch: number
  /** The staging order. An offset that was staged later has a higher value. */
  readonly order: number
}

/** The offsets of one open transaction. A producer has at most one such record in a group. */
export interface PendingOffsets {
  /** The producer epoch of the transaction. */
  readonly epoch: number
  /** The number of a Kafka producer's transaction. Undefined for the client library. */
  readonly number?: number | undefined
  /** The member that staged the offsets. Empty for a non-member and for a member of a classic group. */
  readonly memberId: string
  /** The principal that staged the offsets. Undefined for a Kafka producer. */
  readonly principal?: string | undefined
  /** Never empty. */
  readonly offsets: ReadonlyMap<PartitionKey, PendingOffset>
}

/** The stored form of a classic protocol member. */
export type ClassicMember = Readonly<stored.ClassicMember>

/** A stable generation of a classic group: its members and their assignments. */
export type ClassicGeneration = Readonly<stored.ClassicGeneration>

/** A topic name or pattern whose last subscriber has left the group. See `former-subscriptions.ts`. */
export type FormerSubscription = Readonly<stored.FormerSubscription>

export interface GroupValue {
  readonly epoch: number
  /**
   * When the group became empty, in milliseconds since the Unix epoch. If `classic` is set, this is instead the time at which that
   * generation was stored.
   */
  readonly emptySinceMs: number
  readonly classic?: ClassicGeneration | undefined
  /** True if the group is empty and its last members used the consumer protocol rather than the classic protocol. */
  readonly hadConsumerProtocol?: boolean | undefined
  /** Oldest first. */
  readonly former?: readonly FormerSubscription[] | undefined
}

/** A change to a group, a member, or committed or pending offsets, as stored in `__consumer_offsets`. A null value is a tombstone. */
export type GroupRecord =
  | { readonly kind: 'group'; readonly group: string; readonly value: GroupValue | null }
  | { readonly kind: 'member'; readonly group: string; readonly memberId: string; readonly value: Member | null }
  | {
      readonly kind: 'offset'
      readonly group: string
      readonly topicId: string
      readonly partition: number
      readonly value: StoredOffset | null
    }
  | { readonly kind: 'pending'; readonly group: string; readonly producerId: number; readonly value: PendingOffsets | null }

const NOTHING_PENDING: ReadonlyMap<number, PendingOffsets> = new Map()

export class GroupState {
  readonly group: string
  readonly #members = new Map<string, Member>()
  readonly #offsets = new Map<PartitionKey, StoredOffset>()
  #pending: Map<number, PendingOffsets> | undefined
  #epoch = 0
  #emptySinceMs = 0
  #classic: ClassicGeneration | undefined
  #hadConsumerProtocol = false
  #former: GroupValue['former']

  constructor(group: string) {
    this.group = group
  }

  /** The group epoch, which increases whenever the members or their assignments change. For a classic group, it is the generation id. */
  get epoch(): number {
    return this.#epoch
  }

  /** When the last member left, in milliseconds since the Unix epoch. 0 if the group has members. */
  get emptySinceMs(): number {
    return this.#classic === undefined ? this.#emptySinceMs : 0
  }

  get members(): ReadonlyMap<string, Member> {
    return this.#members
  }

  /** The stored generation, if the group uses Kafka's classic protocol. `members` is then empty. */
  get classic(): ClassicGeneration | undefined {
    return this.#classic
  }

  /** Whether the current members use the consumer protocol or, in an empty group, whether the last members did. */
  get usesConsumerProtocol(): boolean {
    return this.#members.size > 0 || this.#hadConsumerProtocol
  }

  get former(): GroupValue['former'] {
    return this.#former
  }

  get offsets(): ReadonlyMap<PartitionKey, StoredOffset> {
    return this.#offsets
  }

  /** The offsets of open transactions, by producer id. */
  get pending(): ReadonlyMap<number, PendingOffsets> {
    return this.#pending ?? NOTHING_PENDING
  }

  /** True if the group has no records: it was deleted, has expired, or was never stored. */
  get isGone(): boolean {
    return this.#epoch === 0 && this.#members.size === 0 && this.#offsets.size === 0 && this.pending.size === 0
  }

  memberOfInstance(instanceId: string): Member | undefined {
    for (const member of this.#members.values()) if (member.instanceId === instanceId) return member
    return undefined
  }

  apply(record: GroupRecord): void {
    switch (record.kind) {
      case 'group':
        this.#epoch = record.value?.epoch ?? 0
        this.#emptySinceMs = record.value?.emptySinceMs ?? 0
        this.#classic = record.value?.classic
        this.#hadConsumerProtocol = record.value?.hadConsumerProtocol ?? false
        this.#former = record.value?.former
        return
      case 'member':
        if (record.value === null) this.#members.delete(record.memberId)
        else this.#members.set(record.memberId, record.value)
        return
      case 'offset': {
        const key = partitionKey(record.topicId, record.partition)
        if (record.value === null) this.#offsets.delete(key)
        else this.#offsets.set(key, record.value)
        return
      }
      case 'pending':
        if (record.value === null) this.#pending?.delete(record.producerId)
        else this.#pending = (this.#pending ?? new Map<number, PendingOffsets>()).set(record.producerId, record.value)
        return
    }
  }
}

/** The sort key of a member. For a static member it is the instance id, which survives a restart. */
export function nameOf({ instanceId, memberId }: Pick<Member, 'instanceId' | 'memberId'>): string {
  return instanceId === '' ? memberId : instanceId
}

/** The partitions in the member's target that are not assigned to it yet. */
export function pendingOf({ target, held }: Member): PartitionKey[] {
  return [...target].filter((key) => held.get(key)?.revoked !== 0)
}

/** The member id of each partition's owner. */
export function ownersOf(members: Iterable<Member>): Map<PartitionKey, string> {
  const owners = new Map<PartitionKey, string>()
  for (const { memberId, held } of members) for (const key of held.keys()) owners.set(key, memberId)
  return owners
}

/**
 * Builds the record for an offset that the coordinator commits itself, such as after a reset. The offset has no metadata or leader epoch.
 */
export function offsetRecord(
  group: string,
  key: PartitionKey,
  {
    topic,
    offset,
    partitionCount,
    metadata = '',
  }: Pick<StoredOffset, 'topic' | 'offset' | 'partitionCount'> & { readonly metadata?: string },
  nowMs: number,
  metadataVersion: number,
): GroupRecord {
  const value = { offset, leaderEpoch: -1, metadata, commitTimeMs: nowMs, progressTimeMs: nowMs, metadataVersion, topic, partitionCount }
  return { kind: 'offset', group, topicId: topicIdOf(key), partition: partitionOf(key), value }
}

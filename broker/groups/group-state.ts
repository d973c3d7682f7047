/**
 * The recorded state of a group: what its records amount to, and nothing else. Pure.
 *
 * A decision makes records from the state (`member-changes.ts`, `offsets.ts`); `apply` is the only way the state changes, when they are
 * written as when they are read again after a restart. What is written here is therefore never lost, and what is not (who was heard when,
 * `sessions.ts`) begins anew.
 */
import type { AssignorName } from './assignor.ts'
import { type PartitionKey, partitionKey, partitionOf, topicIdOf } from './partition-keys.ts'

/** A partition that a member holds. The epochs are those of the member. */
export interface Held {
  /** The epoch in which the member was given the partition. Commits have to name it. */
  readonly assigned: number
  /** The epoch in which the member was told to let go, which it has not done yet; 0: it was not told. */
  readonly revoked: number
}

/** As `assigned`: the member cannot commit to the partition any more, because the offset was reset while it was letting go. */
export const NEVER: number = Number.MAX_SAFE_INTEGER

/** Whose ACLs limit the topics that a pattern matches. Undefined for a member without a pattern, and on a node without authentication. */
export interface MemberIdentity {
  readonly principal?: string | undefined
  /** The client's address, without the port. */
  readonly host?: string | undefined
}

export interface Member extends MemberIdentity {
  readonly memberId: string
  /** Empty: not a static member. */
  readonly instanceId: string
  readonly clientId: string
  /** Names of topics, in order, each once. */
  readonly topics: readonly string[]
  /** Empty: none. */
  readonly topicPattern: string
  readonly assignor: AssignorName
  readonly sessionTimeoutMs: number
  readonly rebalanceTimeoutMs: number
  /**
   * The epoch of the last change of what the member is told. At least every `assigned` and `revoked` in `held`, at most the epoch of the
   * group.
   */
  readonly epoch: number
  /** Partitions that the member is meant to have. No partition is meant for two members. */
  readonly target: ReadonlySet<PartitionKey>
  /** Partitions that the member has. No partition is held by two members. */
  readonly held: ReadonlyMap<PartitionKey, Held>
  /** A static member that has left for a while: it has no process, and its place is kept. */
  readonly away: boolean
  /** It speaks Kafka's consumer protocol: its commits name its epoch, and it cannot be told to begin again at another offset. */
  readonly kafka: boolean
  /** Where it runs, as it says. Empty: not known. */
  readonly rackId: string
}

export interface StoredOffset {
  readonly offset: number
  /** -1: not known. */
  readonly leaderEpoch: number
  readonly metadata: string
  readonly commitTimeMs: number
  /** When the offset last moved. */
  readonly progressTimeMs: number
  /** The version of the metadata in which the committer knew the topic. */
  readonly metadataVersion: number
  /** The name of the topic, for people: the topic may be gone. */
  readonly topic: string
}

/** A member that speaks Kafka's classic protocol, as it is recorded. */
export interface ClassicMember {
  readonly memberId: string
  /** Empty: not a static member. */
  readonly instanceId: string
  readonly clientId: string
  /** The other end of its connection. */
  readonly peer: string
  readonly sessionTimeoutMs: number
  readonly rebalanceTimeoutMs: number
  /** What it says of itself, and what it was given. Only members understand it. */
  readonly metadata: Buffer
  readonly assignment: Buffer
}

/** Members that speak Kafka's classic protocol, and were given their assignment together. */
export interface ClassicGeneration {
  readonly protocolType: string
  readonly protocol: string
  readonly leaderId: string
  readonly members: readonly ClassicMember[]
}

export interface GroupValue {
  readonly epoch: number
  /** With a `classic` generation: when that began. */
  readonly emptySinceMs: number
  readonly classic?: ClassicGeneration | undefined
  /** The group is empty, and its last members used the consumer protocol. */
  readonly hadConsumerProtocol?: boolean | undefined
}

/** A null value removes what the key names. */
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

export class GroupState {
  readonly group: string
  readonly #members = new Map<string, Member>()
  readonly #offsets = new Map<PartitionKey, StoredOffset>()
  #epoch = 0
  #emptySinceMs = 0
  #classic: ClassicGeneration | undefined
  #hadConsumerProtocol = false

  constructor(group: string) {
    this.group = group
  }

  /** Grows with every change of the members and of what they are told. That of a classic generation is its number. */
  get epoch(): number {
    return this.#epoch
  }

  /** When the last member left, in milliseconds since 1970; 0: the group has members. */
  get emptySinceMs(): number {
    return this.#classic === undefined ? this.#emptySinceMs : 0
  }

  get members(): ReadonlyMap<string, Member> {
    return this.#members
  }

  /** Instead of `members`: a group has members of one kind. */
  get classic(): ClassicGeneration | undefined {
    return this.#classic
  }

  /** Whether the current members use the consumer protocol or, in an empty group, whether the last members did. */
  get usesConsumerProtocol(): boolean {
    return this.#members.size > 0 || this.#hadConsumerProtocol
  }

  get offsets(): ReadonlyMap<PartitionKey, StoredOffset> {
    return this.#offsets
  }

  /** There are no records of the group any more. */
  get isGone(): boolean {
    return this.#epoch === 0 && this.#members.size === 0 && this.#offsets.size === 0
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
    }
  }
}

/** The name by which members are ordered. That of a static member outlives its process. */
export function nameOf({ instanceId, memberId }: Pick<Member, 'instanceId' | 'memberId'>): string {
  return instanceId === '' ? memberId : instanceId
}

/** Partitions that are meant for the member, and held by nobody yet or by another member. */
export function pendingOf({ target, held }: Member): PartitionKey[] {
  return [...target].filter((key) => held.get(key)?.revoked !== 0)
}

/** The member that holds each partition. */
export function ownersOf(members: Iterable<Member>): Map<PartitionKey, string> {
  const owners = new Map<PartitionKey, string>()
  for (const { memberId, held } of members) for (const key of held.keys()) owners.set(key, memberId)
  return owners
}

/** An offset that no member has committed: there is no metadata beside it, and no leader epoch. */
export function offsetRecord(
  group: string,
  key: PartitionKey,
  { topic, offset }: Pick<StoredOffset, 'topic' | 'offset'>,
  nowMs: number,
  metadataVersion: number,
): GroupRecord {
  const value = { offset, leaderEpoch: -1, metadata: '', commitTimeMs: nowMs, progressTimeMs: nowMs, metadataVersion, topic }
  return { kind: 'offset', group, topicId: topicIdOf(key), partition: partitionOf(key), value }
}

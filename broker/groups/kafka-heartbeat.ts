/**
 * Heartbeats of Kafka consumers, which say only what has changed since the last one. Pure: completes them by what the group knows of the
 * member, so that all else is decided as for tidemark's own consumers.
 */
import type { AssignorName } from './assignor.ts'
import type { GroupState, Member } from './group-state.ts'
import { type Heartbeat, placeTaken, unknownMember } from './member-changes.ts'
import type { PartitionKey } from './partition-keys.ts'

export interface KafkaHeartbeat {
  readonly memberId: string
  /** 0: it joins. */
  readonly memberEpoch: number
  readonly intent: Heartbeat['intent']
  readonly clientId: string
  /** Undefined, here and below: as before. */
  readonly instanceId: string | undefined
  readonly rackId: string | undefined
  readonly topics: readonly string[] | undefined
  readonly topicPattern: string | undefined
  readonly assignor: AssignorName | undefined
  readonly rebalanceTimeoutMs: number | undefined
  readonly owned: ReadonlySet<PartitionKey> | undefined
}

/** What is not known of a member that joins. */
const NOTHING_SAID = { instanceId: '', rackId: '', topics: [], topicPattern: '', assignor: 'uniform', rebalanceTimeoutMs: 0 } as const

/**
 * Throws `UNKNOWN_MEMBER_ID` or `FENCED_INSTANCE_ID` when a member that is not in the group wants to leave. `possiblyOwned` is from the
 * member's session.
 */
export function completed(
  state: GroupState,
  said: KafkaHeartbeat,
  sessionTimeoutMs: number,
  possiblyOwned?: ReadonlySet<PartitionKey>,
): Heartbeat {
  const { memberId, intent, clientId } = said
  const member = state.members.get(memberId)
  if (member === undefined && intent !== 'stay') throw notThere(state, said)
  const before = member ?? NOTHING_SAID
  return {
    memberId,
    // Whoever leaves does not say what it knows.
    memberEpoch: intent === 'stay' ? said.memberEpoch : (member?.epoch ?? 0),
    intent,
    clientId,
    instanceId: said.instanceId ?? before.instanceId,
    rackId: said.rackId ?? before.rackId,
    topics: said.topics ?? before.topics,
    topicPattern: said.topicPattern ?? before.topicPattern,
    assignor: said.assignor ?? before.assignor,
    rebalanceTimeoutMs: said.rebalanceTimeoutMs ?? before.rebalanceTimeoutMs,
    sessionTimeoutMs,
    kafka: true,
    owned: said.owned ?? (member === undefined ? new Set() : mayHave(member, possiblyOwned)),
  }
}

function notThere(state: GroupState, { memberId, instanceId = '' }: KafkaHeartbeat): Error {
  const isReplaced = instanceId !== '' && state.memberOfInstance(instanceId) !== undefined
  return isReplaced ? placeTaken(state.group, instanceId) : unknownMember(state.group, memberId)
}

/**
 * The partitions that a member may own when its heartbeat does not list them. A client lists them only when they change, so it never
 * acknowledges the revocation of a partition that it did not start: one revoked before the member rejoined, or before the client was sent
 * the partition. Waiting for that would stall the partition until the rebalance timeout.
 */
function mayHave({ held }: Member, possiblyOwned: ReadonlySet<PartitionKey> | undefined): ReadonlySet<PartitionKey> {
  const owned = [...held].filter(
    ([key, { assigned, revoked }]) => revoked === 0 || (revoked >= assigned && (possiblyOwned?.has(key) ?? true)),
  )
  return new Set(owned.map(([key]) => key))
}

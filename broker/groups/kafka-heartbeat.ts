/**
 * Kafka consumers send only the heartbeat fields that changed. This file fills in the rest from the member's state, so that the same code
 * handles Kafka and native heartbeats. Pure.
 */
import type { AssignorName } from './assignor.ts'
import type { GroupState, Member } from './group-state.ts'
import { fencedInstanceError, type Heartbeat, unknownMember } from './member-changes.ts'
import type { PartitionKey } from './partition-keys.ts'

export interface KafkaHeartbeat {
  readonly memberId: string
  /** The member epoch, or 0 to join the group. */
  readonly memberEpoch: number
  readonly intent: Heartbeat['intent']
  readonly clientId: string
  /** For this field and those below, undefined means unchanged. */
  readonly instanceId: string | undefined
  readonly rackId: string | undefined
  readonly topics: readonly string[] | undefined
  readonly topicPattern: string | undefined
  readonly assignor: AssignorName | undefined
  readonly rebalanceTimeoutMs: number | undefined
  readonly owned: ReadonlySet<PartitionKey> | undefined
}

/** Defaults for the fields that a joining member omits. */
const JOIN_DEFAULTS = { instanceId: '', rackId: '', topics: [], topicPattern: '', assignor: 'uniform', rebalanceTimeoutMs: 0 } as const

/**
 * Builds a full heartbeat by taking the omitted fields from the member's state. `possiblyOwned` has the partitions that the client may own
 * according to its session. Throws `UNKNOWN_MEMBER_ID` or `FENCED_INSTANCE_ID` if a non-member tries to leave.
 */
export function completeHeartbeat(
  state: GroupState,
  partial: KafkaHeartbeat,
  sessionTimeoutMs: number,
  possiblyOwned?: ReadonlySet<PartitionKey>,
): Heartbeat {
  const { memberId, intent, clientId } = partial
  const member = state.members.get(memberId)
  if (member === undefined && intent !== 'stay') throw notMemberError(state, partial)
  const before = member ?? JOIN_DEFAULTS
  return {
    memberId,
    // A leave request carries no member epoch.
    memberEpoch: intent === 'stay' ? partial.memberEpoch : (member?.epoch ?? 0),
    intent,
    clientId,
    instanceId: partial.instanceId ?? before.instanceId,
    rackId: partial.rackId ?? before.rackId,
    topics: partial.topics ?? before.topics,
    topicPattern: partial.topicPattern ?? before.topicPattern,
    assignor: partial.assignor ?? before.assignor,
    rebalanceTimeoutMs: partial.rebalanceTimeoutMs ?? before.rebalanceTimeoutMs,
    sessionTimeoutMs,
    kafka: true,
    owned: partial.owned ?? (member === undefined ? new Set() : inferOwned(member, possiblyOwned)),
  }
}

function notMemberError(state: GroupState, { memberId, instanceId = '' }: KafkaHeartbeat): Error {
  const isReplaced = instanceId !== '' && state.memberOfInstance(instanceId) !== undefined
  return isReplaced ? fencedInstanceError(state.group, instanceId) : unknownMember(state.group, memberId)
}

/**
 * Infers which partitions a member may own when its heartbeat does not list them.
 *
 * A Kafka client lists its partitions only when they change, so it never acknowledges the revocation of a partition that it did not start
 * consuming. This applies to a partition that was revoked before the member rejoined, or before the assignment was sent to the client. Such
 * partitions count as released; otherwise they would stall until the rebalance timeout.
 */
function inferOwned({ held }: Member, possiblyOwned: ReadonlySet<PartitionKey> | undefined): ReadonlySet<PartitionKey> {
  const owned = [...held].filter(
    ([key, { assigned, revoked }]) => revoked === 0 || (revoked >= assigned && (possiblyOwned?.has(key) ?? true)),
  )
  return new Set(owned.map(([key]) => key))
}

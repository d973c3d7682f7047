/**
 * An immutable snapshot of a group that uses Kafka's classic protocol.
 *
 * The clients compute the assignment. The coordinator collects JoinGroup requests (`joining`), sends the member list to the group leader,
 * and waits for the leader's assignment (`syncing`). The generation then lasts until a member joins, leaves or changes its protocols.
 *
 * ```
 *           a member joins            all have joined              the leader has assigned
 *  empty ────────────────> joining ──────────────────> syncing ──────────────────────────> stable
 *                             ^                           │ a member joins, leaves or changes  │
 *                             └───────────────────────────┴────────────────────────────────────┘
 * ```
 * `classic-membership.ts` implements the transitions. Only stable generations are stored. After a failover, members continue in the stored
 * generation or rejoin.
 */
import type { ClassicGeneration, ClassicMember } from './group-state.ts'

export type ClassicPhase = 'empty' | 'joining' | 'syncing' | 'stable'

/** A protocol that a member supports, with the member's opaque metadata for it. */
export interface ClassicProtocol {
  readonly name: string
  readonly metadata: Buffer
}

/** A current or joining member. */
export interface JoinedMember extends Omit<ClassicMember, 'metadata'> {
  /** The protocols that the member supports, in order of preference. */
  readonly protocols: readonly ClassicProtocol[]
  /** The assignment from the member's last generation. Empty if it has none. */
  readonly assignment: Buffer
  /** True if the member has not been part of a generation yet. It may not have received its member id. */
  readonly isNew: boolean
  /**
   * Whether the member has sent the request that the current phase requires: JoinGroup in the `joining` phase, SyncGroup in later phases.
   */
  readonly isReady: boolean
}

export interface ClassicState {
  readonly phase: ClassicPhase
  /** The id of the latest generation. */
  readonly generation: number
  readonly protocolType: string
  /** The protocol selected for the generation. */
  readonly protocol: string
  readonly leaderId: string
  /** The members, by member id, in join order. */
  readonly members: ReadonlyMap<string, JoinedMember>
  /** Member ids that were issued but not used yet, each with its monotonic expiry time. */
  readonly pending: ReadonlyMap<string, number>
  /** The end of the initial rebalance delay (monotonic), or 0 if there is none. */
  readonly joinDelayEndMs: number
  /**
   * The rebalance deadline (monotonic). Members that have not sent their JoinGroup or SyncGroup request by then are removed. A static
   * member that has not rejoined stays until its session expires.
   */
  readonly deadlineMs: number
}

export const NO_MEMBERS: ClassicState = {
  phase: 'empty',
  generation: 0,
  protocolType: '',
  protocol: '',
  leaderId: '',
  members: new Map(),
  pending: new Map(),
  joinDelayEndMs: 0,
  deadlineMs: Number.POSITIVE_INFINITY,
}

/** Rebuilds the state from a stored generation. */
export function restoreState(generation: number, { members, ...recorded }: ClassicGeneration): ClassicState {
  return {
    ...NO_MEMBERS,
    ...recorded,
    phase: 'stable',
    generation,
    members: new Map(
      members.map(({ metadata, ...member }) => [
        member.memberId,
        { ...member, protocols: [{ name: recorded.protocol, metadata }], isNew: false, isReady: true },
      ]),
    ),
  }
}

/** The stored form of a stable group. */
export function generationOf({ protocolType, protocol, leaderId, members }: ClassicState): ClassicGeneration {
  return {
    protocolType,
    protocol,
    leaderId,
    members: [...members.values()].map((member) => {
      const { memberId, instanceId, clientId, peer, sessionTimeoutMs, rebalanceTimeoutMs, assignment } = member
      const metadata = metadataOf(member, protocol)
      return { memberId, instanceId, clientId, peer, sessionTimeoutMs, rebalanceTimeoutMs, assignment, metadata }
    }),
  }
}

const NO_METADATA = Buffer.alloc(0)

export function metadataOf({ protocols }: Pick<JoinedMember, 'protocols'>, protocol: string): Buffer {
  return protocols.find(({ name }) => name === protocol)?.metadata ?? NO_METADATA
}

export function memberOfInstance({ members }: Pick<ClassicState, 'members'>, instanceId: string): JoinedMember | undefined {
  if (instanceId === '') return undefined
  for (const member of members.values()) if (member.instanceId === instanceId) return member
  return undefined
}

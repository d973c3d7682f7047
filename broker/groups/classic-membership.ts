/**
 * The state transitions of Kafka's classic protocol: JoinGroup, SyncGroup, Heartbeat, LeaveGroup and timeouts. Pure: each function returns
 * the next state, or throws the error for the request.
 *
 * JoinGroup and SyncGroup requests are parked during a rebalance. `joinResponse` and `syncResponse` return their responses once they are
 * available. Times are monotonic.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { type ClassicProtocol, type ClassicState, type JoinedMember, memberOfInstance, metadataOf, NO_MEMBERS } from './classic-state.ts'
import { CONSUMER_PROTOCOL, readSubscription } from './consumer-protocol.ts'
import { fencedInstanceError, unknownMember } from './member-changes.ts'

/** The member that sent a request. */
export interface ClassicCaller {
  readonly memberId: string
  /** The instance id of a static member. Empty for a dynamic member. */
  readonly instanceId: string
}

export interface ClassicJoin extends ClassicCaller {
  /** The member id. Empty on the first join, before the coordinator has issued one. */
  readonly memberId: string
  /** A fresh id, used if `memberId` is empty. */
  readonly newMemberId: string
  /**
   * If true, a new member first receives only its member id (MEMBER_ID_REQUIRED), and must join again with that id. A client that misses
   * the first response therefore leaves no orphaned member in the group.
   */
  readonly requiresKnownMemberId: boolean
  readonly clientId: string
  readonly peer: string
  readonly sessionTimeoutMs: number
  readonly rebalanceTimeoutMs: number
  readonly protocolType: string
  readonly protocols: readonly ClassicProtocol[]
}

export interface ClassicContext {
  readonly group: string
  readonly nowMs: number
  /** The stored group epoch. The next generation id is higher. */
  readonly epoch: number
  readonly membersMax: number
  /** The initial rebalance delay: how long a new group waits for more members. */
  readonly joinDelayMs: number
}

export interface JoinDecision {
  readonly next: ClassicState
  /** The member's id, which is new if the request had none. */
  readonly memberId: string
  /** True if the member was only given a member id, and must join again with that id. */
  readonly mustRejoin: boolean
  /** The previous member id, if this join replaces a static member. */
  readonly replacedId: string | undefined
}

/** The JoinGroup response, sent when a generation starts. */
export interface JoinResponse {
  readonly generation: number
  readonly protocolType: string
  readonly protocol: string
  readonly leaderId: string
  /** True if the generation already has an assignment. A static group leader that has restarted must then not compute a new one. */
  readonly isAssigned: boolean
  /** The members and their metadata, from which the group leader computes the assignment. Empty in responses to other members. */
  readonly members: readonly { readonly memberId: string; readonly instanceId: string; readonly metadata: Buffer }[]
}

export interface SyncResponse {
  readonly protocolType: string
  readonly protocol: string
  readonly assignment: Buffer
}

export function join(state: ClassicState, request: ClassicJoin, context: ClassicContext): JoinDecision {
  const { memberId, newMemberId, instanceId, requiresKnownMemberId } = request
  const staticMember = memberOfInstance(state, instanceId)
  checkProtocols(state, request, context.group)
  if (memberId === '' && staticMember !== undefined) return replace(state, staticMember, request, context)
  if (memberId !== '' && !state.pending.has(memberId)) {
    const member = memberOf(state, request, context.group)
    return { next: rejoin(state, member, request, context), memberId, mustRejoin: false, replacedId: undefined }
  }
  if (memberId === '') checkGroupSize(state, context)
  const pending = new Map(state.pending)
  const mustRejoin = memberId === '' && instanceId === '' && requiresKnownMemberId
  if (mustRejoin) {
    pending.set(newMemberId, context.nowMs + request.sessionTimeoutMs)
    return { next: { ...state, pending }, memberId: newMemberId, mustRejoin, replacedId: undefined }
  }
  pending.delete(memberId)
  const member = memberFrom(request, memberId || newMemberId)
  const members = new Map(state.members).set(member.memberId, member)
  const { protocolType } = request
  const next = rebalance({ ...state, protocolType, members, pending }, [member.memberId], context)
  return { next, memberId: member.memberId, mustRejoin, replacedId: undefined }
}

/**
 * Returns the JoinGroup response, or undefined while the group is still waiting for members to join. Throws if the caller is not in the
 * generation.
 */
export function joinResponse(state: ClassicState, caller: ClassicCaller, group: string): JoinResponse | undefined {
  memberOf(state, caller, group)
  if (state.phase === 'joining') return undefined
  const { generation, protocolType, protocol, leaderId } = state
  const members =
    caller.memberId === leaderId
      ? [...state.members.values()].map((member) => ({
          memberId: member.memberId,
          instanceId: member.instanceId,
          metadata: metadataOf(member, protocol),
        }))
      : []
  return { generation, protocolType, protocol, leaderId, isAssigned: state.phase === 'stable', members }
}

export interface ClassicSync extends ClassicCaller {
  readonly generation: number
  /** The protocol type that the member expects the group to have. Undefined if the request omits it. */
  readonly protocolType: string | undefined
  readonly protocol: string | undefined
  /** The assignments, by member id. Only the group leader sends them. */
  readonly assignments: ReadonlyMap<string, Buffer>
}

/** Handles SyncGroup. The leader's request carries the assignments of all members and makes the group stable. */
export function sync(state: ClassicState, request: ClassicSync, group: string): ClassicState {
  const member = memberOf(state, request, group)
  checkGeneration(state, request, group)
  const { protocolType = state.protocolType, protocol = state.protocol, assignments } = request
  if (protocolType !== state.protocolType || protocol !== state.protocol)
    throw inconsistentProtocolError(group, `uses protocol ${state.protocolType} ${state.protocol}, not ${protocolType} ${protocol}`)
  if (state.phase === 'joining') throw rebalancing(group)
  const members = new Map(state.members).set(member.memberId, { ...member, isReady: true })
  if (state.phase === 'stable' || member.memberId !== state.leaderId) return { ...state, members }
  for (const [memberId, one] of members) members.set(memberId, { ...one, assignment: assignments.get(memberId) ?? Buffer.alloc(0) })
  return { ...state, phase: 'stable', members }
}

/**
 * Returns the SyncGroup response, or undefined until the group leader has sent the assignments. Throws if the member was removed or another
 * rebalance has started.
 */
export function syncResponse(
  state: ClassicState,
  caller: ClassicCaller & { readonly generation: number },
  group: string,
): SyncResponse | undefined {
  const { assignment } = memberOf(state, caller, group)
  if (state.phase === 'joining' || state.generation !== caller.generation) throw rebalancing(group)
  if (state.phase === 'syncing') return undefined
  return { protocolType: state.protocolType, protocol: state.protocol, assignment }
}

/** Throws if the member is unknown or fenced, has a stale generation, or must rejoin. */
export function checkHeartbeat(state: ClassicState, caller: ClassicCaller & { readonly generation: number }, group: string): void {
  memberOf(state, caller, group)
  checkGeneration(state, caller, group)
  if (state.phase === 'joining') throw rebalancing(group)
}

/**
 * Throws unless the member may commit offsets. Members of the previous generation may commit in the `joining` phase, but not in `syncing`.
 */
export function checkCommit(state: ClassicState, caller: ClassicCaller & { readonly generation: number }, group: string): void {
  const { isNew } = memberOf(state, caller, group)
  checkGeneration(state, caller, group)
  if (state.phase === 'syncing' || isNew) throw rebalancing(group)
}

/** Like `checkCommit`, for offsets in a transaction. As in Kafka, these are accepted in the `syncing` phase too. */
export function checkTransactionalCommit(
  state: ClassicState,
  caller: ClassicCaller & { readonly generation: number },
  group: string,
): void {
  memberOf(state, caller, group)
  checkGeneration(state, caller, group)
}

/** Removes a member. A static member may be identified by its instance id alone. */
export function leave(state: ClassicState, { memberId, instanceId }: ClassicCaller, context: ClassicContext): ClassicState {
  if (state.pending.has(memberId)) {
    const pending = new Map(state.pending)
    pending.delete(memberId)
    return tryCompleteJoin({ ...state, pending }, context)
  }
  const named = memberId === '' ? memberOfInstance(state, instanceId) : undefined
  const member = named ?? memberOf(state, { memberId, instanceId }, context.group)
  return removeMembers(state, [member.memberId], context)
}

/** Handles the disconnect of a member whose JoinGroup request was parked. */
export function disconnect(state: ClassicState, memberId: string, context: ClassicContext): ClassicState {
  const member = state.members.get(memberId)
  if (member === undefined || state.phase !== 'joining') return state
  // Remove a new member at once: it is in no generation yet, and will join from scratch. Other members can reconnect within their session
  // timeout.
  if (member.isNew) return removeMembers(state, [memberId], context)
  return { ...state, members: new Map(state.members).set(memberId, { ...member, isReady: false }) }
}

/** Removes the `expired` members and applies the other timeouts. Returns the same object if nothing changes. */
export function applyTimeouts(state: ClassicState, expired: readonly string[], context: ClassicContext): ClassicState {
  const { nowMs } = context
  const pending = new Map([...state.pending].filter(([, untilMs]) => nowMs < untilMs))
  const present = pending.size === state.pending.size ? state : { ...state, pending }
  // Remove members that did not send SyncGroup in time, because their partitions are not being consumed.
  const isLate = present.phase !== 'joining' && nowMs >= present.deadlineMs
  const unsynced = isLate ? [...present.members.values()].flatMap(({ memberId, isReady }) => (isReady ? [] : [memberId])) : []
  const removed = [...new Set([...expired, ...unsynced])]
  if (removed.length > 0) return removeMembers(present, removed, context)
  return present.phase === 'joining' ? tryCompleteJoin(present, context) : present
}

function removeMembers(state: ClassicState, memberIds: readonly string[], context: ClassicContext): ClassicState {
  const members = new Map(state.members)
  for (const memberId of memberIds) members.delete(memberId)
  if (members.size === 0) return { ...NO_MEMBERS, generation: state.generation, pending: state.pending }
  return state.phase === 'joining' ? tryCompleteJoin({ ...state, members }, context) : rebalance({ ...state, members }, [], context)
}

/** Handles JoinGroup from a known member. */
function rejoin(state: ClassicState, member: JoinedMember, request: ClassicJoin, context: ClassicContext): ClassicState {
  const { memberId, isNew, assignment } = member
  const members = new Map(state.members).set(memberId, { ...memberFrom(request, memberId), isNew, assignment })
  const { protocolType } = request
  const isSame = isSameProtocols(member.protocols, request.protocols)
  // No rebalance is needed for a retry after a lost response, or for a follower whose protocols are unchanged.
  const keepsGeneration = isSame && (state.phase === 'syncing' || (state.phase === 'stable' && memberId !== state.leaderId))
  return keepsGeneration ? state : rebalance({ ...state, protocolType, members }, [memberId], context)
}

/** Replaces a static member with its restarted process. The assignment is kept if the protocol and the subscription are unchanged. */
function replace(state: ClassicState, staticMember: JoinedMember, request: ClassicJoin, context: ClassicContext): JoinDecision {
  const memberId = request.newMemberId
  const member = { ...memberFrom(request, memberId), assignment: staticMember.assignment, isNew: staticMember.isNew }
  const members = new Map([...state.members.values()].map((one) => (one === staticMember ? [memberId, member] : [one.memberId, one])))
  const leaderId = state.leaderId === staticMember.memberId ? memberId : state.leaderId
  const replaced = { ...state, protocolType: request.protocolType, members, leaderId }
  const keepsGeneration =
    state.phase === 'stable' && selectProtocol(members) === state.protocol && hasSameSubscription(staticMember, member, state)
  const next = keepsGeneration ? replaced : rebalance(replaced, [memberId], context)
  return { next, memberId, mustRejoin: false, replacedId: staticMember.memberId }
}

/** Starts or continues a rebalance. `ready` lists the members that have already sent JoinGroup. */
function rebalance(state: ClassicState, ready: readonly string[], context: ClassicContext): ClassicState {
  const { nowMs, joinDelayMs } = context
  const { phase, deadlineMs, joinDelayEndMs } = state
  const longestMs = Math.max(...[...state.members.values()].map(({ rebalanceTimeoutMs }) => rebalanceTimeoutMs))
  if (phase === 'joining')
    // Each join extends the initial rebalance delay, up to the rebalance deadline.
    return tryCompleteJoin({ ...state, joinDelayEndMs: joinDelayEndMs === 0 ? 0 : Math.min(nowMs + joinDelayMs, deadlineMs) }, context)
  const members = new Map([...state.members].map(([id, member]) => [id, { ...member, isReady: ready.includes(id) }]))
  const isFirst = phase === 'empty' && joinDelayMs > 0
  return tryCompleteJoin(
    { ...state, phase: 'joining', members, joinDelayEndMs: isFirst ? nowMs + joinDelayMs : 0, deadlineMs: nowMs + longestMs },
    context,
  )
}

/** Starts the next generation if all members have joined or the rebalance deadline has passed. */
function tryCompleteJoin(state: ClassicState, context: ClassicContext): ClassicState {
  const { nowMs, epoch } = context
  if (state.phase !== 'joining') return state
  const allMembers = [...state.members.values()]
  const isComplete = state.pending.size === 0 && allMembers.every(({ isReady }) => isReady)
  if (nowMs < state.joinDelayEndMs || (!isComplete && nowMs < state.deadlineMs)) return state
  // A static member that has not rejoined stays in the group until its session expires.
  const staying = allMembers.filter(({ isReady, instanceId }) => isReady || instanceId !== '')
  const longestMs = Math.max(0, ...staying.map(({ rebalanceTimeoutMs }) => rebalanceTimeoutMs))
  const first = staying.find(({ isReady }) => isReady)
  if (first === undefined) {
    if (staying.length === 0) return { ...NO_MEMBERS, generation: state.generation, pending: state.pending }
    return { ...state, members: new Map(staying.map((one) => [one.memberId, one])), deadlineMs: nowMs + longestMs }
  }
  const leader = staying.find(({ memberId, isReady }) => isReady && memberId === state.leaderId) ?? first
  const members = new Map(staying.map((one) => [one.memberId, { ...one, isNew: false, isReady: false }]))
  return {
    ...state,
    phase: 'syncing',
    generation: Math.max(state.generation, epoch) + 1,
    protocol: selectProtocol(members),
    leaderId: leader.memberId,
    members,
    joinDelayEndMs: 0,
    deadlineMs: nowMs + longestMs,
  }
}

/** Each member votes for its first protocol that all members support. The protocol with the most votes wins. */
function selectProtocol(members: ReadonlyMap<string, JoinedMember>): string {
  const votes = new Map<string, number>()
  const allMembers = [...members.values()]
  const common = allMembers[0]?.protocols.filter(({ name }) => allMembers.every((one) => supports(one, name))) ?? []
  for (const { protocols } of allMembers) {
    const choice = protocols.find(({ name }) => supports({ protocols: common }, name))
    if (choice !== undefined) votes.set(choice.name, (votes.get(choice.name) ?? 0) + 1)
  }
  return [...votes].reduce((best, one) => (one[1] > best[1] ? one : best), ['', 0] as const)[0]
}

function supports({ protocols }: Pick<JoinedMember, 'protocols'>, name: string): boolean {
  return protocols.some((protocol) => protocol.name === name)
}

function memberFrom(request: ClassicJoin, memberId: string): JoinedMember {
  const { instanceId, clientId, peer, sessionTimeoutMs, rebalanceTimeoutMs, protocols } = request
  const fields = { memberId, instanceId, clientId, peer, sessionTimeoutMs, rebalanceTimeoutMs, protocols }
  return { ...fields, assignment: Buffer.alloc(0), isNew: true, isReady: true }
}

function isSameProtocols(some: readonly ClassicProtocol[], others: readonly ClassicProtocol[]): boolean {
  return (
    some.length === others.length &&
    some.every(({ name, metadata }, at) => name === others[at]?.name && metadata.equals(others[at].metadata))
  )
}

/**
 * Whether a restarted static member subscribes to the same topics as before. The rest of the consumer metadata is ignored, because it holds
 * state that a restarted process lacks, such as owned partitions.
 */
function hasSameSubscription(former: JoinedMember, member: JoinedMember, { protocolType, protocol }: ClassicState): boolean {
  if (protocolType !== CONSUMER_PROTOCOL) return true
  const [before, now] = [former, member].map((one) => readSubscription(metadataOf(one, protocol)).sort().join())
  return before === now
}

/**
 * Returns the calling member. Throws `UNKNOWN_MEMBER_ID` if it is not in the group, or `FENCED_INSTANCE_ID` if another member has its
 * instance id.
 */
function memberOf(state: ClassicState, { memberId, instanceId }: ClassicCaller, group: string): JoinedMember {
  const known = state.members.get(memberId)
  if (known?.instanceId === instanceId) return known
  const staticMember = memberOfInstance(state, instanceId)
  if (staticMember !== undefined && staticMember.memberId !== memberId) throw fencedInstanceError(group, instanceId)
  const member = instanceId === '' || staticMember !== undefined ? known : undefined
  if (member === undefined) throw unknownMember(group, memberId)
  return member
}

function checkGeneration({ generation }: ClassicState, request: ClassicCaller & { readonly generation: number }, group: string): void {
  if (request.generation === generation) return
  throw new TidemarkError(
    'ILLEGAL_GENERATION',
    `member ${request.memberId} sent generation ${request.generation}, but group ${group} is at generation ${generation}`,
  )
}

function checkGroupSize({ members, pending }: ClassicState, { group, membersMax }: ClassicContext): void {
  const count = members.size + pending.size
  if (count < membersMax) return
  throw new TidemarkError('GROUP_MAX_SIZE_REACHED', `group ${group} has ${count} members, at most ${membersMax} are allowed`)
}

/** Throws unless the joining member supports a protocol that all other members support. */
function checkProtocols(state: ClassicState, { memberId, instanceId, protocolType, protocols }: ClassicJoin, group: string): void {
  if (protocolType === '' || protocols.length === 0)
    throw inconsistentProtocolError(group, 'requires a protocol type and at least one protocol from each member')
  const others = [...state.members.values()].filter(
    (one) => one.memberId !== memberId && (instanceId === '' || one.instanceId !== instanceId),
  )
  if (others.length === 0) return
  if (protocolType !== state.protocolType)
    throw inconsistentProtocolError(group, `has protocol type ${state.protocolType}, not ${protocolType}`)
  if (protocols.some(({ name }) => others.every((one) => supports(one, name)))) return
  throw inconsistentProtocolError(
    group,
    `has no protocol that all its members support among ${protocols.map(({ name }) => name).join(', ')}`,
  )
}

export function inconsistentProtocolError(group: string, why: string): TidemarkError {
  return new TidemarkError('INCONSISTENT_GROUP_PROTOCOL', `group ${group} ${why}`)
}

function rebalancing(group: string): TidemarkError {
  return new TidemarkError('REBALANCE_IN_PROGRESS', `group ${group} is rebalancing`)
}

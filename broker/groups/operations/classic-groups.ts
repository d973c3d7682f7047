/** The operations of Kafka's classic group protocol: JoinGroup, SyncGroup, Heartbeat and LeaveGroup. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { validateGroupId } from '../../../protocol/naming/names.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { PendingResponse } from '../classic-group.ts'
import type { ClassicCaller, JoinResponse, SyncResponse } from '../classic-membership.ts'
import type { ClassicProtocol } from '../classic-state.ts'
import type { GroupShard } from '../coordinator.ts'
import { checkNotRouteGroup } from '../route-groups.ts'
import { checkGroupLimit } from './group-limit.ts'
import type { HeartbeatDeps } from './heartbeat.ts'

/** The maximum length of the client id prefix in generated member ids. */
const NAME_LENGTH_MAX = 200

const ID_BYTES = 16

/** The maximum size of one member's protocol metadata. The metadata of all members must fit into one record. */
const METADATA_BYTES_MAX = 256 * 1024

export interface JoinGroupRequest extends ClassicCaller {
  readonly group: string
  /** The member id. Empty on the first join, before the coordinator has issued one. */
  readonly memberId: string
  /** If true, a new member first receives only its member id (MEMBER_ID_REQUIRED), and must join again with that id. */
  readonly requiresKnownMemberId: boolean
  readonly sessionTimeoutMs: number
  readonly rebalanceTimeoutMs: number
  readonly protocolType: string
  readonly protocols: readonly ClassicProtocol[]
}

export interface JoinGroupResult {
  readonly memberId: string
  /** The previous member id, if this join replaces a static member. */
  readonly replacedId: string | undefined
  /** The JoinGroup response. Undefined if the member was only given a member id, and must join again with that id. */
  readonly joined: JoinResponse | undefined
}

export interface SyncGroupRequest extends ClassicCaller {
  readonly group: string
  readonly generation: number
  readonly protocolType: string | undefined
  readonly protocol: string | undefined
  readonly assignments: ReadonlyMap<string, Buffer>
}

/** Handles JoinGroup. Resolves when the next generation starts, unless the member must first join again with a newly issued id. */
export async function joinGroup(context: RequestContext, broker: HeartbeatDeps, request: JoinGroupRequest): Promise<JoinGroupResult> {
  const { group, sessionTimeoutMs } = request
  const shard = await shardOf(context, broker, group)
  checkNotRouteGroup(broker.view.image, group)
  checkSessionTimeout(broker, sessionTimeoutMs)
  checkMetadataSize(request)
  const { clientId = '', peer, signal } = context
  const name = clientId.slice(0, NAME_LENGTH_MAX) || 'member'
  const newMemberId = `${name}-${Buffer.from(broker.runtime.random.bytes(ID_BYTES)).toString('hex')}`
  const { memberId, replacedId, response } = await broker.groups.slices.run(() =>
    shard.change(group, (live) => {
      if (live.isGone) checkGroupLimit(broker, live.state.group)
      if (!live.classic.members.has(request.memberId)) broker.stateMemory.checkNeeded(`add a member to group ${group}`)
      return live.classic.join({ ...request, newMemberId, clientId, peer }, broker.groups.classicEnvironment(), signal)
    }),
  )
  return { memberId, replacedId, joined: response && (await whenCommitted(shard, group, response)) }
}

/** Handles SyncGroup. Resolves with the member's assignment once the generation's assignment is committed. */
export async function syncGroup(context: RequestContext, broker: HeartbeatDeps, request: SyncGroupRequest): Promise<SyncResponse> {
  const { group } = request
  const shard = await shardOf(context, broker, group)
  const { response } = await broker.groups.slices.run(() =>
    shard.change(group, ({ classic }) => classic.sync(request, broker.groups.classicEnvironment(), context.signal)),
  )
  return whenCommitted(shard, group, response)
}

/** Handles Heartbeat, which renews the member's session. Throws if the member must rejoin or is fenced. */
export async function heartbeatGroup(
  context: RequestContext,
  broker: HeartbeatDeps,
  { group, ...caller }: ClassicCaller & { readonly group: string; readonly generation: number },
): Promise<void> {
  const shard = await shardOf(context, broker, group)
  await shard.change(group, ({ classic }) => {
    classic.heartbeat(caller, broker.runtime.clock.monotonic())
    return { records: [], respond: () => undefined }
  })
}

/** Handles LeaveGroup. Returns one result per member, in request order: undefined on success, or the error. */
export async function leaveGroup(
  context: RequestContext,
  broker: HeartbeatDeps,
  { group, members }: { readonly group: string; readonly members: readonly ClassicCaller[] },
): Promise<(TidemarkError | undefined)[]> {
  const shard = await shardOf(context, broker, group)
  shard.checkActive()
  const left = members.map((member) =>
    broker.groups.slices.run(() => shard.change(group, ({ classic }) => classic.leave(member, broker.groups.classicEnvironment()))),
  )
  return (await Promise.allSettled(left)).map((one) => (one.status === 'rejected' ? TidemarkError.from(one.reason) : undefined))
}

async function shardOf({ access }: RequestContext, broker: HeartbeatDeps, group: string): Promise<GroupShard> {
  broker.checkServing()
  access.check('read', 'group', group)
  validateGroupId(group)
  return broker.groups.shardOf(group)
}

/** Waits for the response to a parked request, and then until the state that it reports is committed. */
async function whenCommitted<Result>(shard: GroupShard, group: string, pending: PendingResponse<Result>): Promise<Result> {
  const response = await pending
  await shard.committed(group)
  if (TidemarkError.is(response)) throw response
  return response
}

function checkMetadataSize({ group, instanceId, protocolType, protocols }: JoinGroupRequest): void {
  const bytes = protocols.reduce((sum, { name, metadata }) => sum + name.length + metadata.length, instanceId.length + protocolType.length)
  if (bytes > METADATA_BYTES_MAX)
    throw new TidemarkError(
      'LIMIT_EXCEEDED',
      `a member of group ${group} sent ${bytes} bytes of protocol metadata, at most ${METADATA_BYTES_MAX} are allowed`,
    )
}

function checkSessionTimeout({ config }: HeartbeatDeps, sessionTimeoutMs: number): void {
  const { sessionTimeoutMinMs: min, sessionTimeoutMaxMs: max } = config.groups
  if (sessionTimeoutMs < min || sessionTimeoutMs > max)
    throw new TidemarkError('INVALID_SESSION_TIMEOUT', `the session timeout is ${sessionTimeoutMs} ms, this node allows ${min} to ${max}`)
}

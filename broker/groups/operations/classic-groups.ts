/** Members that speak Kafka's classic protocol: they join, wait for the others, get what their leader has given them, stay and leave. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { validateGroupId } from '../../../protocol/names.ts'
import type { Broker } from '../../broker.ts'
import type { Later } from '../classic-group.ts'
import type { ClassicCaller, JoinAnswer, SyncAnswer } from '../classic-membership.ts'
import type { ClassicProtocol } from '../classic-state.ts'
import type { GroupShard } from '../coordinator.ts'
import { checkRoom } from './heartbeat.ts'
import type { RequestContext } from '../../access/request-context.ts'

/** Of the client's name in the ids of its members. */
const NAME_LENGTH_MAX = 200

const ID_BYTES = 16

/** Of all that a member says of itself: what all say of themselves has to fit into one record. */
const SAID_BYTES_MAX = 256 * 1024

export interface JoinGroupRequest extends ClassicCaller {
  readonly group: string
  /** Empty: it has none yet. */
  readonly memberId: string
  /** A member without an id is given one and comes back with it. */
  readonly comesBack: boolean
  readonly sessionTimeoutMs: number
  readonly rebalanceTimeoutMs: number
  readonly protocolType: string
  readonly protocols: readonly ClassicProtocol[]
}

export interface JoinGroupResult {
  readonly memberId: string
  /** The member whose place it has taken. */
  readonly replacedId: string | undefined
  /** Undefined: the member comes back with its id. */
  readonly joined: JoinAnswer | undefined
}

export interface SyncGroupRequest extends ClassicCaller {
  readonly group: string
  readonly generation: number
  readonly protocolType: string | undefined
  readonly protocol: string | undefined
  readonly assignments: ReadonlyMap<string, Buffer>
}

/** Answers when the members have gathered. */
export async function joinGroup(context: RequestContext, broker: Broker, request: JoinGroupRequest): Promise<JoinGroupResult> {
  const { group, sessionTimeoutMs } = request
  const shard = await shardOf(context, broker, group)
  checkSession(broker, sessionTimeoutMs)
  checkSaid(request)
  const { clientId = '', peer, signal } = context
  const name = clientId.slice(0, NAME_LENGTH_MAX) || 'member'
  const newMemberId = `${name}-${Buffer.from(broker.runtime.random.bytes(ID_BYTES)).toString('hex')}`
  const { memberId, replacedId, answer } = await shard.change(group, (live) => {
    if (live.isGone) checkRoom(broker)
    return live.classic.join({ ...request, newMemberId, clientId, peer }, broker.groups.classicNow(), signal)
  })
  return { memberId, replacedId, joined: answer && (await told(shard, group, answer)) }
}

/** Answers when the assignment of the generation is committed. */
export async function syncGroup(context: RequestContext, broker: Broker, request: SyncGroupRequest): Promise<SyncAnswer> {
  const { group } = request
  const shard = await shardOf(context, broker, group)
  const { answer } = await shard.change(group, ({ classic }) => classic.sync(request, broker.groups.classicNow(), context.signal))
  return told(shard, group, answer)
}

/** Throws what the member has to do instead of going on. */
export async function heartbeatGroup(
  context: RequestContext,
  broker: Broker,
  { group, ...caller }: ClassicCaller & { readonly group: string; readonly generation: number },
): Promise<void> {
  const shard = await shardOf(context, broker, group)
  await shard.change(group, ({ classic }) => {
    classic.beat(caller, broker.runtime.clock.monotonic())
    return { records: [], answer: () => undefined }
  })
}

/** One result per member, in order: undefined, or why it could not leave. */
export async function leaveGroup(
  context: RequestContext,
  broker: Broker,
  { group, members }: { readonly group: string; readonly members: readonly ClassicCaller[] },
): Promise<(TidemarkError | undefined)[]> {
  const shard = await shardOf(context, broker, group)
  shard.checkActive()
  const left = members.map((member) => shard.change(group, ({ classic }) => classic.leave(member, broker.groups.classicNow())))
  return (await Promise.allSettled(left)).map((one) => (one.status === 'rejected' ? TidemarkError.from(one.reason) : undefined))
}

async function shardOf({ access }: RequestContext, broker: Broker, group: string): Promise<GroupShard> {
  broker.checkServing()
  access.check('read', 'group', group)
  validateGroupId(group)
  return broker.groups.shardOf(group)
}

/** What a member waited for, once everything is committed that it tells of. */
async function told<Answer>(shard: GroupShard, group: string, later: Later<Answer>): Promise<Answer> {
  const answer = await later
  await shard.change(group, () => ({ records: [], answer: () => undefined }))
  if (TidemarkError.is(answer)) throw answer
  return answer
}

function checkSaid({ group, instanceId, protocolType, protocols }: JoinGroupRequest): void {
  const bytes = protocols.reduce((sum, { name, metadata }) => sum + name.length + metadata.length, instanceId.length + protocolType.length)
  if (bytes > SAID_BYTES_MAX)
    throw new TidemarkError(
      'LIMIT_EXCEEDED',
      `a member of group ${group} says ${bytes} bytes of itself, at most ${SAID_BYTES_MAX} are allowed`,
    )
}

function checkSession({ config }: Broker, sessionTimeoutMs: number): void {
  const { sessionTimeoutMinMs: min, sessionTimeoutMaxMs: max } = config.groups
  if (sessionTimeoutMs < min || sessionTimeoutMs > max)
    throw new TidemarkError('INVALID_SESSION_TIMEOUT', `the session timeout is ${sessionTimeoutMs} ms, this node allows ${min} to ${max}`)
}

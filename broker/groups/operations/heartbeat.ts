/** The heartbeat operation: authorizes the member, applies the heartbeat to its group, and long-polls for a change if there is none. */
import type { HeartbeatRequest, HeartbeatResponse } from '../../../protocol/gen/tidemark/v1/groups.ts'
import { validateGroupId } from '../../../protocol/naming/names.ts'
import { waitAtMost } from '../../../protocol/retry.ts'
import { hostOf } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { AccessServices } from '../../access/services.ts'
import type { Decision } from '../../coordinator/shard.ts'
import type { Disconnects } from '../../limits/disconnects.ts'
import type { GroupCoordinator, GroupShard } from '../coordinator.ts'
import type { GroupRecord } from '../group-state.ts'
import type { LiveGroup } from '../live-group.ts'
import { changesSubscription, type Heartbeat, type SentSubscription } from '../member-changes.ts'
import { checkNotRouteGroup } from '../route-groups.ts'
import { checkGroupGrowth, checkGroupLimit } from './group-limit.ts'
import { parseHeartbeat } from './heartbeat-request.ts'
import { heartbeatResponse } from './heartbeat-response.ts'

export type HeartbeatDeps = Pick<
  AccessServices,
  'catchUp' | 'checkServing' | 'config' | 'guard' | 'runtime' | 'stateMemory' | 'time' | 'view'
> & {
  readonly groups: GroupCoordinator
  readonly disconnects?: Disconnects | undefined
}

export async function heartbeat(context: RequestContext, broker: HeartbeatDeps, request: HeartbeatRequest): Promise<HeartbeatResponse> {
  broker.checkServing()
  authorizeMember(context, request)
  validateGroupId(request.group)
  const { runtime, config } = broker
  const beat = parseHeartbeat(request, config.groups)
  const shard = await prepareHeartbeat(broker, request.group, beat)
  const response = await changeMember(broker, shard, { ...beat, group: request.group }, (group) =>
    applyHeartbeat(context, broker, group, beat),
  )
  if (broker.disconnects !== undefined) watchMember(broker.disconnects, context, shard, request, beat)
  const waitMs = Math.min(request.maxWaitMs, response.heartbeatIntervalMs)
  const hasChanged = response.memberEpoch !== beat.memberEpoch || response.paused !== (request.paused ?? response.paused)
  if (beat.intent !== 'stay' || hasChanged || waitMs === 0) return response
  await shard.entities.get(request.group)?.park(beat.memberId, beat.memberEpoch, { signal: context.signal, waitMs, timers: runtime.timers })
  return shard.change(request.group, (group) => ({
    records: [],
    respond: () => heartbeatResponse(group, beat, group.state.members.get(beat.memberId), broker),
  }))
}

/** Expires the session early if the member exits. A member that does not long-poll may use a new connection for each heartbeat. */
function watchMember(
  disconnects: Disconnects,
  { peer }: RequestContext,
  shard: GroupShard,
  { group, maxWaitMs }: HeartbeatRequest,
  { memberId, intent }: Heartbeat,
): void {
  const client = JSON.stringify([group, memberId])
  if (intent !== 'stay' || maxWaitMs === 0) disconnects.forget(client)
  else disconnects.watch(client, peer, () => shard.entities.get(group)?.sessions.expire(memberId))
}

/** Requires `read` on the group and `describe` on each named topic. A pattern matches only topics that the member may read. */
export function authorizeMember(
  { access }: RequestContext,
  { group, topics = [] }: { readonly group: string; readonly topics?: readonly string[] | undefined },
): void {
  access.check('read', 'group', group)
  for (const topic of topics) access.check('describe', 'topic', topic)
}

/**
 * Does the asynchronous preparation for a heartbeat, and returns the group's shard. Throws `INVALID_REGULAR_EXPRESSION` if the topic
 * pattern is invalid.
 */
export async function prepareHeartbeat(
  { groups, catchUp, view, runtime, config }: HeartbeatDeps,
  group: string,
  {
    memberEpoch,
    intent,
    topicPattern = '',
    sessionTimeoutMs = config.groups.sessionTimeoutMs,
  }: Pick<Heartbeat, 'memberEpoch' | 'intent'> & { readonly topicPattern: string | undefined; readonly sessionTimeoutMs?: number },
): Promise<GroupShard> {
  if (topicPattern !== '') groups.patterns.check(topicPattern)
  // Refresh the metadata before a join. Otherwise an existing partition could appear later, be mistaken for a new one, and be read from
  // its start. A member waits a third of its session for the response, and could never join if this wait were as long.
  if (memberEpoch === 0 && intent === 'stay') await waitAtMost(runtime.timers, sessionTimeoutMs / 4, catchUp.sync())
  if (intent === 'stay') checkNotRouteGroup(view.image, group)
  return groups.shardOf(group)
}

/** The result of a heartbeat. `refresh` builds its response again from the current state of the group. */
export interface AppliedHeartbeat<Result> extends Decision<GroupRecord, Result> {
  readonly refresh: (group: LiveGroup) => Result
}

/** Runs `apply` in the group's shard. A join whose assignment is deferred waits for it, so that its response has the member's partitions. */
export async function changeMember<Result>(
  { groups }: HeartbeatDeps,
  shard: GroupShard,
  beat: Pick<Heartbeat, 'memberEpoch' | 'intent'> & SentSubscription & { readonly group: string; readonly memberId: string | undefined },
  apply: (group: LiveGroup) => AppliedHeartbeat<Result>,
): Promise<Result> {
  const { group, memberId = '', memberEpoch, intent } = beat
  if (intent === 'stay' && memberEpoch > 0) {
    const member = shard.entities.get(group)?.state.members.get(memberId)
    const change = (): Promise<Result> => shard.change(group, apply)
    return member !== undefined && changesSubscription(member, beat) ? groups.slices.run(change) : change()
  }
  const { response, refresh, assigned } = await groups.slices.run(() =>
    shard.change(group, (live) => {
      const { records, respond, refresh } = apply(live)
      return { records, respond: () => ({ response: respond(), refresh, assigned: live.deferredAssignment }) }
    }),
  )
  if (assigned === undefined || intent !== 'stay') return response
  await assigned
  return groups.slices.run(() => shard.change(group, (live) => ({ records: [], respond: () => refresh(live) })))
}

/** Applies a heartbeat to its group. Call it inside `changeMember`. */
export function applyHeartbeat(
  context: RequestContext,
  broker: HeartbeatDeps,
  group: LiveGroup,
  beat: Heartbeat,
): AppliedHeartbeat<HeartbeatResponse> {
  const { groups, runtime, time, config } = broker
  const hasIdentity = beat.topicPattern !== '' && broker.guard !== undefined
  const identified = hasIdentity ? { ...beat, principal: context.access.principal, host: hostOf(context.peer) } : beat
  const { records, respond: updatedMember } = group.heartbeat(identified, {
    nowMs: time.atMost(),
    monotonicMs: runtime.clock.monotonic(),
    topics: groups.topics,
    membersMax: config.limits.groupMembersMax,
    peer: context.peer,
  })
  if (records.length > 0 && group.state.epoch === 0) checkGroupLimit(broker, group.state.group)
  // Other heartbeats are not checked, because they only move partitions between members.
  if (records.length > 0 && beat.intent === 'stay' && String(group.state.members.get(beat.memberId)?.topics) !== String(beat.topics))
    checkGroupGrowth(broker, group.state, records)
  return {
    records,
    respond: () => heartbeatResponse(group, beat, updatedMember(), broker),
    refresh: (live) => heartbeatResponse(live, beat, live.state.members.get(beat.memberId), broker),
  }
}

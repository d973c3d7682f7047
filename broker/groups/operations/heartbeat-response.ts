/** Builds the response to a heartbeat from the group's current state. */
import type { MetadataView } from '../../../controller/feed/metadata-view.ts'
import type { HeartbeatResponse } from '../../../protocol/gen/tidemark/v1/groups.ts'
import type { GroupSettings, NodeConfig } from '../../config/node-config.ts'
import { filterMismatchTopics } from '../active-filters.ts'
import { assignmentOf } from '../assigned-partitions.ts'
import type { GroupCoordinator } from '../coordinator.ts'
import { groupConfigOf } from '../group-config.ts'
import { type Member, pendingOf } from '../group-state.ts'
import type { LiveGroup } from '../live-group.ts'
import { type Heartbeat, unknownMember } from '../member-changes.ts'

interface ResponseDeps {
  readonly config: NodeConfig
  readonly groups: GroupCoordinator
  readonly view: MetadataView
}

/** The heartbeat interval is capped so that at least this many heartbeats fit into a session timeout. */
const HEARTBEATS_PER_SESSION_MIN = 4

/**
 * Builds the heartbeat response for a member. Throws `UNKNOWN_MEMBER_ID` if the member is no longer in the group, unless the heartbeat is a
 * leave request.
 */
export function heartbeatResponse(
  group: LiveGroup,
  beat: Heartbeat,
  member: Member | undefined,
  { config, groups, view }: ResponseDeps,
): HeartbeatResponse {
  const { state } = group
  if (beat.intent !== 'stay') return emptyResponse(state.epoch, beat, config.groups)
  if (member === undefined) throw unknownMember(state.group, beat.memberId)
  const { topics } = groups
  const { paused, consumerHeartbeatIntervalMs } = groupConfigOf(view.image, state.group)
  const heartbeatIntervalMs = (member.kafka && consumerHeartbeatIntervalMs) || config.groups.heartbeatIntervalMs
  return {
    ...emptyResponse(member.epoch, member, { heartbeatIntervalMs }),
    assignment: assignmentOf(member, topics),
    idle: member.target.size === 0,
    pendingPartitions: pendingOf(member).length,
    unknownTopics: member.topics.filter((name) => topics.byName(name) === undefined),
    paused,
    filterMismatch: (member.epoch !== beat.memberEpoch && filterMismatchTopics(state.members, topics, [member]).length > 0) || undefined,
  }
}

function emptyResponse(
  memberEpoch: number,
  { sessionTimeoutMs, rebalanceTimeoutMs }: Pick<Member, 'sessionTimeoutMs' | 'rebalanceTimeoutMs'>,
  { heartbeatIntervalMs }: Pick<GroupSettings, 'heartbeatIntervalMs'>,
): HeartbeatResponse {
  return {
    memberEpoch,
    heartbeatIntervalMs: Math.max(1, Math.min(heartbeatIntervalMs, Math.floor(sessionTimeoutMs / HEARTBEATS_PER_SESSION_MIN))),
    sessionTimeoutMs,
    assignment: [],
    idle: false,
    pendingPartitions: 0,
    unknownTopics: [],
    paused: false,
    rebalanceTimeoutMs,
  }
}

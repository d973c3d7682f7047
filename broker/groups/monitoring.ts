/** The metrics and the health warning of the consumer groups that this node coordinates. */
import type { Access } from '../access/access.ts'
import { visibleTo } from '../access/topic-visibility.ts'
import { collected, type Family, labelled, type Metrics, unlabelled } from '../telemetry/metrics.ts'
import { type HealthReason, type ResourceType, resourceWarnings } from '../telemetry/warnings.ts'
import { filterMismatchTopics } from './active-filters.ts'
import { type GroupLagDeps, type GroupMetric, groupMetrics } from './operations/group-lag.ts'

const FAMILIES: readonly Family<GroupMetric>[] = [
  {
    name: 'tidemark_group_lag_records',
    help: 'Consumer lag of a group in a partition, in records',
    read: ({ lagRecords }) => lagRecords,
  },
  {
    name: 'tidemark_group_lag_seconds',
    help: 'Age of the oldest record that a group has not consumed in a partition, by record timestamp; 0 without lag',
    read: ({ lagMs }) => lagMs / 1000,
  },
  {
    name: 'tidemark_group_blocked_records',
    help: 'Unread offsets of a partition that a group cannot read yet because of an open transaction',
    note: 'They are not part of the lag.',
    read: ({ blockedRecords }) => blockedRecords,
  },
  {
    name: 'tidemark_group_last_progress_seconds',
    help: 'Time for which a group has had lag in a partition without advancing its committed offset; 0 without lag',
    read: ({ noProgressMs }) => noProgressMs / 1000,
  },
  {
    name: 'tidemark_group_paused',
    help: 'Whether an operator has paused the group: 1 or 0',
    note: 'Lag is expected during a pause.',
    read: ({ isPaused }) => Number(isPaused),
  },
]

export const METRICS: Metrics<GroupLagDeps> = [
  collected(groupMetrics, [
    unlabelled([
      { name: 'tidemark_groups', help: 'Consumer groups this node coordinates', read: ({ groupCount }) => groupCount },
      { name: 'tidemark_group_members', help: 'Members of the groups this node coordinates', read: ({ memberCount }) => memberCount },
      {
        name: 'tidemark_group_partitions_unnamed',
        help: 'Group partitions omitted from the per-partition metrics because of limits.group_metrics',
        read: ({ unnamedCount }) => unnamedCount,
      },
    ]),
    labelled(({ metrics }, { isShown }) => metrics.filter(({ topic }) => isShown(topic)), ['group', 'topic', 'partition'], FAMILIES),
  ]),
]

const GROUPS: ResourceType<{ readonly group: string; readonly topic: string | undefined }> = {
  plural: 'groups',
  command: 'tidemark group describe',
  subjectOf: ({ group }) => `group ${group}`,
  mayDescribe: (access, { group }) => access.allows('describe', 'group', group),
}

export function healthWarnings(access: Access, { groups: coordinator }: GroupLagDeps): HealthReason[] {
  const { topics } = coordinator
  const isVisible = visibleTo(access)
  const groups = coordinator.shards().flatMap((shard) => [...shard.busy])
  const statuses = groups.map(({ state }) => ({ group: state.group, topic: filterMismatchTopics(state.members, topics).find(isVisible) }))
  return resourceWarnings(access, GROUPS, statuses, {
    GROUP_FILTER_MISMATCH: ({ topic }) => topic && `has members that wait for ${topic}, because others read it with a different filter`,
  })
}

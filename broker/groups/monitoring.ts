/** The consumer group metrics. Clients choose the label values, so `limits.group_metrics` bounds their cardinality. */

import type { RequestContext } from '../access/request-context.ts'
import type { TopicFilter } from '../access/topic-visibility.ts'
import type { Broker } from '../broker.ts'
import { type GroupMetric, groupMetrics } from './operations/group-lag.ts'
import { type Family, familyLines, gauge, groupLabels } from '../telemetry/metrics.ts'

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
    read: ({ blockedRecords }) => blockedRecords,
  },
  {
    name: 'tidemark_group_last_progress_seconds',
    help: 'Time for which a group has had lag in a partition without advancing its committed offset; 0 without lag',
    read: ({ noProgressMs }) => noProgressMs / 1000,
  },
  { name: 'tidemark_group_paused', help: 'Whether an operator has paused the group: 1 or 0', read: ({ isPaused }) => Number(isPaused) },
]

export async function renderGroupMetrics(context: RequestContext, broker: Broker, isShown: TopicFilter): Promise<string> {
  const { metrics, groupCount, memberCount, unnamedCount } = await groupMetrics(context, broker)
  const lines = [
    ...gauge('tidemark_groups', 'Consumer groups this node coordinates', groupCount),
    ...gauge('tidemark_group_members', 'Members of the groups this node coordinates', memberCount),
    ...gauge(
      'tidemark_group_partitions_unnamed',
      'Group partitions omitted from the per-partition metrics because of limits.group_metrics',
      unnamedCount,
    ),
    ...familyLines(
      FAMILIES,
      metrics.filter(({ topic }) => isShown(topic)),
      groupLabels,
    ),
  ]
  return `${lines.join('\n')}\n`
}

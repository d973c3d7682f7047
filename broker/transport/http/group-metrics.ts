/** The part of `/metrics` about consumer groups. Clients choose the labels, so `limits.group_metrics` bounds how many there are. */
import type { TopicFilter } from '../../access/topic-visibility.ts'
import type { Broker } from '../../broker.ts'
import { type GroupMetric, groupMetrics } from '../../groups/operations/group-lag.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { type Family, familyLines, gauge, groupLabels } from './metric-lines.ts'

const FAMILIES: readonly Family<GroupMetric>[] = [
  {
    name: 'tidemark_group_lag_records',
    help: 'Records a group still has to read in a partition',
    read: ({ lagRecords }) => lagRecords,
  },
  {
    name: 'tidemark_group_lag_seconds',
    help: 'Age of the oldest record a group still has to read in a partition, by its timestamp; 0 at the end',
    read: ({ lagMs }) => lagMs / 1000,
  },
  {
    name: 'tidemark_group_last_progress_seconds',
    help: 'Time for which a group had something to read in a partition and its committed offset did not move; 0 at the end',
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
      'Partitions of groups left out below, because they are more than limits.group_metrics',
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

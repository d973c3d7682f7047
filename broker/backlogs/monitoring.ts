/** The backlog metrics of the partitions that this node leads. */
import type { TopicFilter } from '../access/topic-visibility.ts'
import type { Backlogs } from './backlogs.ts'
import type { PartitionBacklog } from './partition-backlog.ts'
import type { Broker } from '../broker.ts'
import { counter, type Family, familyLines } from '../telemetry/metrics.ts'

const FAMILIES: readonly Family<PartitionBacklog>[] = [
  { name: 'tidemark_backlog_records', help: 'Records that count against backlog.max.records', read: ({ records }) => records },
  { name: 'tidemark_backlog_max_records', help: 'The value of backlog.max.records', read: ({ limit }) => limit },
  {
    name: 'tidemark_backlog_drain_rate',
    help: 'Records per second that the slowest group finishes',
    read: ({ groups }) => groups[0]?.drainRate ?? 0,
  },
]

/** Beyond `limits.group_metrics`, only the fullest partitions have series. */
export function renderBacklogMetrics({ config, counters }: Broker, { partitions }: Backlogs, isShown: TopicFilter): string {
  const shown = partitions
    .filter(({ partition }) => isShown(partition.topic))
    .sort((a, b) => b.records / b.limit - a.records / a.limit)
    .slice(0, config.limits.groupMetricsMax)
  const lines = [
    ...familyLines(FAMILIES, shown, ({ partition: { topic, partition } }) => ({ topic, partition })),
    ...counter('tidemark_backlog_refused_total', 'Batches refused because of backlog.max.records', counters.backlogRefusedCount),
  ]
  return `${lines.join('\n')}\n`
}

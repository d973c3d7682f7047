/** The metrics and health warnings of the partitions with `backlog.max.records` that this node leads. */
import type { Access } from '../access/access.ts'
import type { NodeServices } from '../membership/services.ts'
import { labelled, type Metrics, type Scrape, unlabelled, worstRows } from '../telemetry/metrics.ts'
import { blockedProblem, type HealthReason, type ResourceType, resourceWarnings } from '../telemetry/warnings.ts'
import type { Backlogs } from './backlogs.ts'
import type { PartitionBacklog } from './partition-backlog.ts'

export type BacklogMonitoringDeps = Pick<NodeServices, 'counters'> & { readonly backlogs: Backlogs }

export const METRICS: Metrics<BacklogMonitoringDeps> = [
  labelled(
    fullestPartitions,
    ['topic', 'partition'],
    [
      { name: 'tidemark_backlog_records', help: 'Records that count against backlog.max.records', read: ({ backlog }) => backlog.records },
      { name: 'tidemark_backlog_max_records', help: 'The value of backlog.max.records', read: ({ backlog }) => backlog.limit },
      {
        name: 'tidemark_backlog_drain_rate',
        help: 'Records per second that the slowest group finishes',
        read: ({ backlog }) => backlog.groups[0]?.drainRate ?? 0,
      },
    ],
  ),
  unlabelled([
    {
      name: 'tidemark_backlog_refused_total',
      help: 'Batches refused because of backlog.max.records',
      note: 'Retries count again.',
      type: 'counter',
      read: ({ counters }) => counters.backlogRefusedCount,
    },
  ]),
]

function fullestPartitions({ backlogs }: BacklogMonitoringDeps, scrape: Scrape) {
  const rows = backlogs.partitions.map((backlog) => ({
    topic: backlog.partition.topic,
    partition: backlog.partition.partition,
    backlog,
  }))
  return worstRows(rows, scrape, ({ backlog }) => backlog.records / backlog.limit)
}

const WARNING_SHARE = 0.7

const PARTITIONS: ResourceType<PartitionBacklog> = {
  plural: 'partitions',
  subjectOf: ({ partition }) => partition.name,
  mayDescribe: (access, { partition }) => access.allows('describe', 'topic', partition.topic),
}

const TOPICS: ResourceType<Backlogs['failures'][number]> = {
  plural: 'topics',
  subjectOf: ({ topic }) => `the measurement of the backlog of ${topic}`,
  mayDescribe: (access, { topic }) => access.allows('describe', 'topic', topic),
}

export function healthWarnings(access: Access, { backlogs }: BacklogMonitoringDeps): HealthReason[] {
  const { partitions, failures } = backlogs
  const problemOf = ({ summary, groups: [slowest] }: PartitionBacklog): string =>
    slowest !== undefined && access.allows('describe', 'group', slowest.group)
      ? `${summary}; the slowest group is ${slowest.group}`
      : summary
  return [
    ...resourceWarnings(access, PARTITIONS, partitions, {
      BACKLOG_NEAR_LIMIT: (backlog) => (backlog.records / backlog.limit >= WARNING_SHARE ? problemOf(backlog) : undefined),
      BACKLOG_STALLED: (backlog) => (backlog.isStalled ? problemOf(backlog) : undefined),
    }),
    ...resourceWarnings(access, TOPICS, failures, { BACKLOG_UNKNOWN: blockedProblem }),
  ]
}

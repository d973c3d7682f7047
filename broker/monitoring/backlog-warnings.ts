/** The health warnings for partitions whose backlog is near `backlog.max.records`, or cannot be measured. */
import type { Access } from '../access/access.ts'
import type { Backlogs } from '../backlogs/backlogs.ts'
import type { PartitionBacklog } from '../backlogs/partition-backlog.ts'
import type { HealthReason } from './operations/health.ts'
import { blockedProblem, type ResourceType, resourceWarnings } from '../telemetry/warnings.ts'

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

export function backlogWarnings(access: Access, { partitions, failures }: Backlogs): HealthReason[] {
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

/** The health warning for the consumer groups that this node coordinates. */
import type { Access } from '../access/access.ts'
import { visibleTo } from '../access/topic-visibility.ts'
import type { GroupCoordinator } from '../groups/coordinator.ts'
import { filterMismatchTopics } from '../groups/filter-mismatch.ts'
import type { HealthReason } from './operations/health.ts'
import { type ResourceType, resourceWarnings } from '../telemetry/warnings.ts'

const GROUPS: ResourceType<{ readonly group: string; readonly topic: string | undefined }> = {
  plural: 'groups',
  command: 'tidemark group describe',
  subjectOf: ({ group }) => `group ${group}`,
  mayDescribe: (access, { group }) => access.allows('describe', 'group', group),
}

export function groupWarnings(access: Access, coordinator: GroupCoordinator): HealthReason[] {
  const { topics } = coordinator
  const isVisible = visibleTo(access)
  const groups = coordinator.shards().flatMap((shard) => [...shard.busy])
  const statuses = groups.map((live) => ({ group: live.state.group, topic: filterMismatchTopics(live, topics).find(isVisible) }))
  return resourceWarnings(access, GROUPS, statuses, {
    GROUP_FILTER_MISMATCH: ({ topic }) => topic && `has members that read ${topic} with different filters and skip each other's records`,
  })
}

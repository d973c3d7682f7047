/** The metrics of this node's blocked schedules and delayed records. `limits.group_metrics` bounds their cardinality. */
import type { TopicFilter } from '../access/topic-visibility.ts'
import type { Schedules } from './schedules.ts'
import { blockedLines } from '../transport/http/blocked-metrics.ts'

const SCHEDULE_BLOCKED = { name: 'tidemark_schedule_blocked', help: 'Whether an error blocks the runs of a schedule: 1 or 0' }
const DELAYED_BLOCKED = { name: 'tidemark_delayed_blocked', help: '1 for each topic to which a due delayed record cannot be written' }

export function renderScheduleMetrics({ statuses, blockedTopics }: Schedules, isShown: TopicFilter, max: number): string {
  return [
    blockedLines(SCHEDULE_BLOCKED, statuses, { isShown, max }, ({ name, topic }) => ({ schedule: name, topic })),
    blockedLines(DELAYED_BLOCKED, blockedTopics, { isShown, max }, ({ topic }) => ({ topic })),
  ].join('')
}

/** The metrics and health warnings of schedules and delayed records. Every node loads this file, so it imports only types of the feature. */
import type { Access } from '../access/access.ts'
import { blockedValue, labelled, type Metrics, type Scrape, unlabelled, unlessEmpty, worstRows } from '../telemetry/metrics.ts'
import { blockedProblem, type HealthReason, type ResourceType, resourceWarnings } from '../telemetry/warnings.ts'
import type { DelayStatus } from './dispatcher.ts'
import type { ScheduleStatus } from './schedule-runner.ts'
import type { Schedules } from './schedules.ts'

export interface ScheduleMonitoringDeps {
  readonly schedules: Schedules
}

export const METRICS: Metrics<ScheduleMonitoringDeps> = [
  unlabelled([
    {
      name: 'tidemark_delayed_records_waiting',
      help: 'Delayed records in the partitions that this node leads that are not due yet',
      read: ({ schedules }) => schedules.counts.waiting,
    },
    {
      name: 'tidemark_delayed_records_staged',
      help: 'Delayed records of transactions that have not ended yet',
      read: ({ schedules }) => schedules.counts.staged,
    },
    {
      name: 'tidemark_delayed_records_due',
      help: 'Delayed records that are due but not yet written to their topic',
      read: ({ schedules }) => schedules.counts.due,
    },
    {
      name: 'tidemark_delayed_overdue_seconds',
      help: 'Time since the oldest undelivered delayed record became due; 0 if none is due',
      note: 'If it keeps growing, a destination partition has no leader or no disk space, or the topic rejects a record.',
      read: ({ schedules }) => schedules.overdueMs / 1000,
    },
  ]),
  labelled(
    shownSchedules,
    ['schedule', 'topic'],
    [{ name: 'tidemark_schedule_blocked', help: 'Whether an error blocks the runs of a schedule: 1 or 0', read: blockedValue }],
  ),
  labelled(
    ({ schedules }, scrape) => unlessEmpty(worstRows(schedules.blockedTopics, scrape, blockedValue)),
    ['topic'],
    [{ name: 'tidemark_delayed_blocked', help: '1 for each topic to which a due delayed record cannot be written', read: blockedValue }],
  ),
]

function shownSchedules({ schedules }: ScheduleMonitoringDeps, scrape: Scrape) {
  const shown = worstRows(schedules.statuses, scrape, blockedValue)
  return unlessEmpty(shown.map((status) => ({ ...status, schedule: status.name })))
}

const mayDescribe = (access: Access, { topic }: { readonly topic: string }): boolean => access.allows('describe', 'topic', topic)

const SCHEDULES: ResourceType<ScheduleStatus> = {
  plural: 'schedules',
  command: 'tidemark schedule list',
  subjectOf: ({ name }) => `schedule ${name}`,
  mayDescribe,
}

const DELAYS: ResourceType<DelayStatus> = {
  plural: 'topics',
  command: 'tidemark delayed count',
  subjectOf: ({ topic }) => `the delivery of delayed records to ${topic}`,
  mayDescribe,
}

export function healthWarnings(access: Access, { schedules }: ScheduleMonitoringDeps): HealthReason[] {
  const { statuses, blockedTopics } = schedules
  return [
    ...resourceWarnings(access, SCHEDULES, statuses, { SCHEDULE_BLOCKED: blockedProblem }),
    ...resourceWarnings(access, DELAYS, blockedTopics, { DELAYED_RECORDS_BLOCKED: blockedProblem }),
  ]
}

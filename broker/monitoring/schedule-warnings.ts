/** The health warnings for schedules and delayed records that are blocked. */
import type { Access } from '../access/access.ts'
import type { DelayStatus } from '../schedules/dispatcher.ts'
import type { ScheduleStatus } from '../schedules/schedule-runner.ts'
import type { Schedules } from '../schedules/schedules.ts'
import type { HealthReason } from './operations/health.ts'
import { blockedProblem, type ResourceType, resourceWarnings } from '../telemetry/warnings.ts'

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

export function scheduleWarnings(access: Access, { statuses, blockedTopics }: Schedules): HealthReason[] {
  return [
    ...resourceWarnings(access, SCHEDULES, statuses, { SCHEDULE_BLOCKED: blockedProblem }),
    ...resourceWarnings(access, DELAYS, blockedTopics, { DELAYED_RECORDS_BLOCKED: blockedProblem }),
  ]
}

/** The health warning for background tasks that keep failing. */
import type { Access } from '../access/access.ts'
import type { TaskFailure } from '../limits/failing-tasks.ts'
import type { HealthReason } from './operations/health.ts'
import { type ResourceType, resourceWarnings } from '../telemetry/warnings.ts'

const TASK: ResourceType<TaskFailure> = {
  plural: 'tasks',
  subjectOf: ({ task, subject }) => `the background task ${task} for ${subject.name}`,
  mayDescribe: (access, { subject: { topic, group } }) =>
    (topic === undefined || access.allows('describe', 'topic', topic)) &&
    (group === undefined || access.allows('describe', 'group', group)),
}

export function taskWarnings(access: Access, failures: readonly TaskFailure[]): HealthReason[] {
  return resourceWarnings(access, TASK, failures, { BACKGROUND_TASK_FAILING: ({ error }) => `is failing: ${error.message}` })
}

/** The metric and the health warning of background tasks that keep failing. */
import type { Access } from '../access/access.ts'
import type { TaskFailure } from '../limits/failing-tasks.ts'
import type { NodeServices } from '../membership/services.ts'
import { labelled, type Metrics } from '../telemetry/metrics.ts'
import { type HealthReason, type ResourceType, resourceWarnings } from '../telemetry/warnings.ts'

type TaskDeps = Pick<NodeServices, 'failingTasks'>

export const METRICS: Metrics<TaskDeps> = [
  labelled(
    ({ failingTasks }) => [...Map.groupBy(failingTasks.list(), ({ task }) => task)].map(([task, failures]) => ({ task, failures })),
    ['task'],
    [
      {
        name: 'tidemark_background_task_failing',
        help: 'Partitions or other subjects for which a background task keeps failing',
        note: 'They are counted up to 100. Other tasks have no series.',
        read: ({ failures }) => failures.length,
      },
    ],
  ),
]

const TASK: ResourceType<TaskFailure> = {
  plural: 'tasks',
  subjectOf: ({ task, subject }) => `the background task ${task} for ${subject.name}`,
  mayDescribe: (access, { subject: { topic, group } }) =>
    (topic === undefined || access.allows('describe', 'topic', topic)) &&
    (group === undefined || access.allows('describe', 'group', group)),
}

export function healthWarnings(access: Access, { failingTasks }: TaskDeps): HealthReason[] {
  return resourceWarnings(access, TASK, failingTasks.list(), { BACKGROUND_TASK_FAILING: ({ error }) => `is failing: ${error.message}` })
}

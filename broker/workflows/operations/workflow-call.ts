/** Authorizes a request about a workflow, and looks up its topic. The permissions are those of a queue with that topic and group. */
import { topicOfWorkflow } from '../../../protocol/workflows/runs.ts'
import { authorize, type Permission } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { JournalCall } from '../../journals/journal-requests.ts'
import type { JournalServices } from '../../journals/journal-store.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { describePermissions } from '../../queues/operations/job-status.ts'
import { workPermissions } from '../../queues/operations/queues.ts'
import type { Run } from '../run.ts'
import type { Workflows } from '../workflows.ts'

export type WorkflowDeps = JournalServices & { readonly workflows: Workflows }

export interface WorkflowCall extends JournalCall<Run> {
  readonly broker: WorkflowDeps
  readonly workflow: string
}

/** `send` starts and signals runs, `read` looks at them, and `work` runs, cancels and retries them. */
export type Role = 'send' | 'read' | 'work'

export function permissionsOf(workflow: string, role: Role): readonly Permission[] {
  const topic = topicOfWorkflow(workflow)
  if (role === 'send') return [['write', 'topic', topic]]
  return (role === 'read' ? describePermissions : workPermissions)({ topic, group: topic })
}

export async function workflowCall(context: RequestContext, broker: WorkflowDeps, workflow: string, role: Role): Promise<WorkflowCall> {
  const { view, catchUp, workflows } = broker
  const [topic, permissions] = [topicOfWorkflow(workflow), permissionsOf(workflow, role)]
  broker.checkServing()
  authorize(context.access, permissions)
  if (!view.image.topics.has(topic)) await catchUp.requireSync()
  const owner = view.image.topics.get(topic)
  if (owner === undefined)
    throw invalidRequest(
      `no workflow named ${workflow}: its topic ${topic} does not exist, and its first worker creates it`,
      'UNKNOWN_TOPIC',
    )
  if (workflows.runs.topic.metadata === undefined) await workflows.runs.enable()
  return { context, broker, store: workflows.runs, owner, permissions, workflow }
}

/**
 * Checks a request about a job of a group that has no workers on the topic. A job can be submitted, awaited and cancelled before the
 * group's first worker starts, so the request fails only if the name looks like a typo.
 */
import { groupHint } from '../../../protocol/naming/group-hint.ts'
import { waitAtMost } from '../../../protocol/retry.ts'
import type { Access } from '../../access/access.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import type { NodeServices } from '../../membership/services.ts'
import { type ListQueuesDeps, listQueues } from '../list-queues.ts'
import type { QueueSummary } from '../coordinator/queue-summary.ts'
import type { QueuePlace } from '../status/job-queries.ts'

export type UnknownGroupDeps = ListQueuesDeps & Pick<NodeServices, 'runtime'>

/** How long to wait for the other coordinators. Without them, the warning is based on the job's partition alone. */
const LIST_MS = 2000

/**
 * Runs on the coordinator of the job's queue. Resolves with a warning if the group's queue is missing or provisional. Throws
 * `GROUP_ID_NOT_FOUND` if it is missing and a similar group has one, unless the request has a job id, whose group `add` has chosen.
 */
export async function checkQueueGroup(
  access: Access,
  broker: UnknownGroupDeps,
  { source, queueId }: QueuePlace,
  isById: boolean,
): Promise<string | undefined> {
  const { group, topicId } = queueId
  if ((await broker.queues.coordinator.peek({ ...queueId, maxJobs: 0 })).nextOffset !== undefined) return undefined
  let queues: readonly QueueSummary[] = []
  const listing = listQueues(broker, { topicId }, LIST_MS).then(
    (listed) => void (queues = listed),
    () => {},
  )
  await waitAtMost(broker.runtime.timers, LIST_MS, listing)
  const own = queues.filter((queue) => queue.group === group)
  if (own.some(({ isProvisional }) => isProvisional !== true)) return undefined
  const visible = queues.map((queue) => queue.group).filter((other) => access.allows('describe', 'group', other))
  const hint = groupHint(group, visible)
  const problem = `no worker of group ${group} has requested a job from topic ${source.name}${hint}`
  if (hint === '' || own.length > 0 || isById) return problem
  throw invalidRequest(`${problem} If the name is right, start a worker, or create the queue with \`queue reset\``, 'GROUP_ID_NOT_FOUND')
}

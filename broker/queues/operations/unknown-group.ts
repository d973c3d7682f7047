/**
 * The warning for a request about a job of a group that has no workers on the topic. It is not an error, because a job can be submitted,
 * awaited and cancelled before the group's first worker starts.
 */
import { groupHint } from '../../../protocol/group-hint.ts'
import { waitAtMost } from '../../../protocol/retry.ts'
import type { Access } from '../../access/access.ts'
import type { NodeServices } from '../../membership/services.ts'
import { type ListQueuesDeps, listQueues } from '../list-queues.ts'
import type { QueueSummary } from '../coordinator/queue-summary.ts'
import type { QueuePlace } from '../status/job-queries.ts'

export type UnknownGroupDeps = ListQueuesDeps & Pick<NodeServices, 'runtime'>

/** How long to wait for the other coordinators. Without them, the warning is based on the job's partition alone. */
const LIST_MS = 2000

/** Runs on the coordinator of the job's queue. Resolves with undefined if the group has a queue that a cancellation has not created. */
export async function unknownGroupWarning(
  access: Access,
  broker: UnknownGroupDeps,
  { source, queueId }: QueuePlace,
): Promise<string | undefined> {
  const { group, topicId } = queueId
  if ((await broker.queues.coordinator.peek(queueId, 0)).nextOffset !== undefined) return undefined
  let queues: readonly QueueSummary[] = []
  const listing = listQueues(broker, { topicId }, LIST_MS).then(
    (listed) => void (queues = listed),
    () => {},
  )
  await waitAtMost(broker.runtime.timers, LIST_MS, listing)
  const groups = new Set(queues.filter(({ isProvisional }) => isProvisional !== true).map((queue) => queue.group))
  if (groups.has(group)) return undefined
  const visible = [...groups].filter((other) => access.allows('describe', 'group', other))
  return `no worker of group ${group} has requested a job from topic ${source.name}${groupHint(group, visible)}`
}

/** Checks that nothing else uses the group of a new route or webhook. */
import { checkResourceName, nameInUse, type ResourceKind } from '../../controller/metadata/named-resources.ts'
import { CONSUMER_OFFSETS_TOPIC, QUEUE_STATE_TOPIC } from '../../protocol/naming/internal-topics.ts'
import { listQueues, type ListQueuesDeps } from '../queues/list-queues.ts'
import type { QueueSummary } from '../queues/coordinator/queue-summary.ts'
import { clearPositions } from './position-store.ts'
import type { RouteServices } from './services.ts'

export type GroupNameDeps = RouteServices & ListQueuesDeps

/** The queues that prevent a creation. A webhook continues a queue without workers, such as that of a deleted webhook. */
const IS_IN_USE: Readonly<Record<ResourceKind, (queue: QueueSummary) => boolean>> = {
  route: () => true,
  webhook: ({ hasWorkers }) => hasWorkers === true,
}

/** Throws if a queue, a consumer group or a resource of the other kind has the name. Removes the positions of a deleted route. */
export async function checkGroupUnused(broker: GroupNameDeps, kind: ResourceKind, name: string): Promise<void> {
  await precheckGroup(broker, kind, name)
  if (!broker.view.image.topics.has(CONSUMER_OFFSETS_TOPIC)) return
  if ((await clearPositions(broker, name)).isConsumerGroup) throw nameInUse(kind, name, 'consumer group')
}

/** The part of `checkGroupUnused` that changes nothing, for a dry run. It does not find consumer groups. */
export async function precheckGroup(broker: GroupNameDeps, kind: ResourceKind, name: string): Promise<void> {
  const { image } = broker.view
  checkResourceName(image, kind, name)
  if (!image.topics.has(QUEUE_STATE_TOPIC)) return
  if ((await listQueues(broker, { group: name }, broker.router.failoverMs)).some(IS_IN_USE[kind])) throw nameInUse(kind, name, 'queue')
}

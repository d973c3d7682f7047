/** Lists the consumer groups of all coordinators, for example to find out whether a topic has any. */
import { TidemarkError } from '../../protocol/errors.ts'
import { CONSUMER_OFFSETS_TOPIC } from '../../protocol/naming/internal-topics.ts'
import type { PartitionServices } from '../partitions/services.ts'
import { nodeContext } from '../records/node-context.ts'
import { type Router, THIS_NODE } from '../records/router.ts'
import { type GroupsDeps, type GroupTopics, listGroups, type RemoteGroups } from './operations/groups.ts'

export type TopicGroupsDeps = {
  readonly router: Router<RemoteGroups>
} & Pick<PartitionServices, 'connectionBudget'> &
  GroupsDeps

const TIMEOUT_MS = 5000

/** Whether any group subscribes to the topic or has offsets for it. Rejects with a retriable error while a coordinator is unavailable. */
export async function hasConsumerGroups(broker: TopicGroupsDeps, topic: string): Promise<boolean> {
  const shards = () => broker.view.image.topics.get(CONSUMER_OFFSETS_TOPIC)?.partitions ?? []
  const epochs = (): string => String(shards().map(({ leaderEpoch }) => leaderEpoch))
  const epochsBefore = epochs()
  const lists = await listOnCoordinators(broker)
  if (lists.some(({ groups }) => groups.some(({ topics }) => topics.includes(topic)))) return true
  // After a failover between two of the responses, a group may be in neither.
  if (lists.some(({ loadingPartitions }) => loadingPartitions.length > 0) || !(await broker.catchUp.sync()) || epochs() !== epochsBefore)
    throw unavailable()
  return false
}

/** Returns one list per coordinator node. Groups can be missing during a failover. */
export function listOnCoordinators(broker: TopicGroupsDeps): Promise<GroupTopics[]> {
  const leaders = new Set(broker.view.image.topics.get(CONSUMER_OFFSETS_TOPIC)?.partitions.map(({ leader }) => leader))
  return Promise.all([...leaders].map((nodeId) => listOn(broker, nodeId)))
}

async function listOn(broker: TopicGroupsDeps, nodeId: number): Promise<GroupTopics> {
  if (nodeId < 0) throw unavailable()
  return broker.router.toNode<GroupTopics>(THIS_NODE, nodeId, {
    kind: 'read',
    timeoutMs: TIMEOUT_MS,
    local: () => listGroups(nodeContext(broker, 'group listing'), broker, []),
    remote: (node) => node.listGroups(),
  })
}

function unavailable(): TidemarkError {
  const message = 'cannot list consumer groups: a coordinator or the controller is unavailable'
  return new TidemarkError('COORDINATOR_NOT_AVAILABLE', message, { retryAfterMs: 50 })
}

/** Lists the consumer groups of all coordinators, for example to find out whether a topic has any. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { ListGroupsResponse } from '../../protocol/gen/tidemark/v1/groups.ts'
import { CONSUMER_OFFSETS_TOPIC } from '../../protocol/naming/internal-topics.ts'
import type { Sent } from '../records/method.ts'
import { type Router, THIS_NODE } from '../records/router.ts'
import type { GroupsDeps } from './operations/groups.ts'

export type TopicGroupsDeps = GroupsDeps & { readonly router: Router }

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
export function listOnCoordinators({ router }: TopicGroupsDeps): Promise<Sent<ListGroupsResponse>[]> {
  const lists = router.leadersOf(CONSUMER_OFFSETS_TOPIC).map(async (nodeId) => {
    if (nodeId < 0) throw unavailable()
    return router.callNode(THIS_NODE, nodeId, 'Groups/ListGroups', { states: [] }, { timeoutMs: TIMEOUT_MS })
  })
  return Promise.all(lists)
}

function unavailable(): TidemarkError {
  const message = 'cannot list consumer groups: a coordinator or the controller is unavailable'
  return new TidemarkError('COORDINATOR_NOT_AVAILABLE', message, { retryAfterMs: 50 })
}

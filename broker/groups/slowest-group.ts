/** Finds the group that has committed the lowest offset of a partition. */
import { checkAllNodesSupport } from '../../controller/metadata/feature-levels.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { FindSlowestGroupRequest, FindSlowestGroupResponse } from '../../protocol/gen/tidemark/v1/group_nodes.ts'
import { THIS_NODE } from '../records/router.ts'
import { partitionKey } from './partition-keys.ts'
import type { TopicGroupsDeps } from './topic-groups.ts'

const TIMEOUT_MS = 5000

/** Returns the slowest group of each node that has one. Rejects while a coordinator is unavailable. */
export async function slowestGroups(broker: TopicGroupsDeps, topicId: string, partition: number): Promise<FindSlowestGroupResponse[]> {
  const { catchUp, groups, router, view } = broker
  await catchUp.ensureTopics([groups.topic.name])
  const all = groups.topic.metadata?.partitions.map((_, shard) => ({ topic: groups.topic.name, partition: shard })) ?? []
  if (all.length > 0) checkAllNodesSupport(view.image, 'held-tombstones')
  const calls = Array.from(router.byLeader(all), ([nodeId, led]) => {
    const request = { topicId, partition, shards: led.map((shard) => shard.partition) }
    return router.callNode(THIS_NODE, nodeId, 'GroupNodes/FindSlowestGroup', request, { timeoutMs: TIMEOUT_MS })
  })
  return (await Promise.all(calls)).filter(({ group }) => group !== undefined)
}

export function findSlowestGroup(
  broker: TopicGroupsDeps,
  { topicId, partition, shards }: FindSlowestGroupRequest,
): FindSlowestGroupResponse {
  broker.checkServing()
  const active = new Map(broker.groups.shards().map((shard) => [shard.partition, shard]))
  const key = partitionKey(topicId, partition)
  let slowest: FindSlowestGroupResponse | undefined
  for (const number of new Set(shards)) {
    const shard = active.get(number)
    if (shard === undefined) throw new TidemarkError('NOT_COORDINATOR', `this node has not loaded ${broker.groups.topic.name}-${number}`)
    for (const { state } of shard.entities.values()) {
      const offset = state.offsets.get(key)?.offset ?? Number.POSITIVE_INFINITY
      if (offset < (slowest?.offset ?? Number.POSITIVE_INFINITY)) slowest = { group: state.group, offset }
    }
  }
  return slowest ?? { offset: 0 }
}

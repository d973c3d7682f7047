/** Reads the committed offsets of a group from any node. The result may be out of date if the coordinator has just been replaced. */
import { type Caller, type Router, THIS_NODE } from '../records/router.ts'
import type { GroupCoordinator } from './coordinator.ts'
import type { CommittedOffset } from './operations/groups.ts'
import { type PartitionKey, partitionKey, partitionOf, topicIdOf } from './partition-keys.ts'

export interface CommittedOffsetsDeps {
  readonly groups: GroupCoordinator
  readonly router: Router
}

/** Asks the group's coordinator, in one attempt. */
export async function loadCommitted(
  caller: Caller,
  { groups: { topic }, router }: CommittedOffsetsDeps,
  group: string,
  timeoutMs: number,
): Promise<Map<PartitionKey, CommittedOffset>> {
  const coordinator = { topic: topic.name, partition: topic.partitionOf(group)?.number ?? 0 }
  const request = { group, memberId: '', partitions: [] }
  const { partitions } = await router.callLeader(caller, coordinator, 'Groups/FetchOffsets', request, {
    permissions: [['describe', 'group', group]],
    timeoutMs,
  })
  return new Map(
    partitions.map(({ topicId, partition, offset = 0, leaderEpochPlusOne, metadata, commitTimeMs }) => [
      partitionKey(topicId.toString('base64url'), partition),
      { offset, leaderEpoch: leaderEpochPlusOne - 1, metadata, commitTimeMs },
    ]),
  )
}

/** Like `loadCommitted`, for the node's own work on one topic. Returns the offsets by partition. */
export async function loadCommittedIn(
  broker: CommittedOffsetsDeps,
  group: string,
  topicId: string,
  timeoutMs: number,
): Promise<Map<number, CommittedOffset>> {
  const offsets = [...(await loadCommitted(THIS_NODE, broker, group, timeoutMs))]
  return new Map(offsets.filter(([key]) => topicIdOf(key) === topicId).map(([key, committed]) => [partitionOf(key), committed]))
}

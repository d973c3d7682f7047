/** Groups partitions by topic and assignment epoch, which is the form that responses use. Pure. */
import type * as wire from '../../protocol/gen/tidemark/v1/groups.ts'
import type { Member } from './group-state.ts'
import { encodeTopicId, type PartitionKey, partitionOf, topicIdOf } from './partition-keys.ts'
import type { TopicView } from './topic-view.ts'

/** Partitions of one topic that were assigned to a member in the same epoch. */
export interface AssignedPartitions {
  readonly topic: string
  readonly topicId: string
  readonly assignedEpoch: number
  readonly partitions: number[]
}

/**
 * Returns the member's current assignment. If `isRevoking` is true, returns instead the revoked partitions that the member has not released
 * yet.
 */
export function assignmentOf({ held }: Member, topics: TopicView, isRevoking = false): wire.AssignedPartitions[] {
  return encodeAssignment(
    [...held].flatMap(([key, { assigned, revoked }]) => ((revoked !== 0) === isRevoking ? [[key, assigned] as const] : [])),
    topics,
  )
}

/** Like `bundlesOf`, with binary topic ids. */
export function encodeAssignment(partitions: Iterable<readonly [PartitionKey, number]>, topics: TopicView): wire.AssignedPartitions[] {
  return bundlesOf(partitions, topics).map((bundle) => ({ ...bundle, topicId: encodeTopicId(bundle.topicId) }))
}

/** Groups partitions by topic and assignment epoch, omitting deleted topics. Each input pair is a partition and its assignment epoch. */
export function bundlesOf(partitions: Iterable<readonly [PartitionKey, number]>, topics: TopicView): AssignedPartitions[] {
  const bundles = new Map<string, AssignedPartitions>()
  for (const [key, assigned] of partitions) {
    const topic = topics.byId(topicIdOf(key))
    if (topic === undefined) continue
    const { name, topicId } = topic
    const bundle = bundles.get(`${topicId} ${assigned}`) ?? { topic: name, topicId, assignedEpoch: assigned, partitions: [] }
    bundle.partitions.push(partitionOf(key))
    bundles.set(`${topicId} ${assigned}`, bundle)
  }
  const all = [...bundles.values()]
  for (const { partitions } of all) partitions.sort((a, b) => a - b)
  return all
}

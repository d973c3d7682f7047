/** What requests look up in an image, and the checks that they share. Pure. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { TopicConfig } from '../../protocol/topic-config.ts'
import type { MetadataImage, NodeMetadata, PartitionMetadata, TopicMetadata } from './image.ts'

/** A topic, internal or not. Throws `UNKNOWN_TOPIC`. */
export function anyTopic(image: MetadataImage, name: string): TopicMetadata {
  const topic = image.topics.get(name)
  if (topic === undefined) throw new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(name)}`)
  return topic
}

/** Undefined: there is none, or none any more. */
export function topicById({ topics, topicNamesById }: MetadataImage, topicId: string): TopicMetadata | undefined {
  return topics.get(topicNamesById.get(topicId) ?? '')
}

/** Throws `UNKNOWN_PARTITION`. */
export function existingPartition(topic: TopicMetadata, partition: number): PartitionMetadata {
  const state = topic.partitions[partition]
  if (state === undefined)
    throw new TidemarkError('UNKNOWN_PARTITION', `topic ${topic.name} has ${topic.partitions.length} partitions, there is no ${partition}`)
  return state
}

/**
 * Throws `INVALID_UPDATE_VERSION` when `what` was changed after `asOfVersion`; 0: it does not matter. A request that its client gave up may
 * arrive long after others, and is out of date then.
 */
export function checkUnchanged(what: string, changedVersion: number, asOfVersion = 0): void {
  if (asOfVersion === 0 || changedVersion <= asOfVersion) return
  const versions = `in metadata version ${changedVersion}, the request knows ${asOfVersion}`
  throw new TidemarkError('INVALID_UPDATE_VERSION', `${what} was changed ${versions}`)
}

/** A topic that clients may change. Throws `UNKNOWN_TOPIC`, `INVALID_REQUEST` for an internal topic, and as `checkUnchanged` does. */
export function existingTopic(image: MetadataImage, name: string, asOfVersion = 0): TopicMetadata {
  const topic = anyTopic(image, name)
  if (topic.internal) throw new TidemarkError('INVALID_REQUEST', `topic ${name} is kept by tidemark itself and cannot be changed`)
  checkUnchanged(`topic ${name}`, topic.changedVersion, asOfVersion)
  return topic
}

/** Replicas of each partition of the topic, once all moves are over. */
export function replicaCount(topic: TopicMetadata): number {
  const [first] = topic.partitions
  return first === undefined ? 1 : targetReplicas(first).length
}

/** The replicas of a partition once the move under way is over, the preferred leader first. */
export function targetReplicas({ replicas, removingReplicas }: PartitionMetadata): number[] {
  return replicas.filter((nodeId) => !removingReplicas.includes(nodeId))
}

export function isMoving({ addingReplicas, removingReplicas }: PartitionMetadata): boolean {
  return addingReplicas.length > 0 || removingReplicas.length > 0
}

/** Throws `UNKNOWN_NODE`. */
export function existingNode(image: MetadataImage, nodeId: number): NodeMetadata {
  const node = image.nodes.get(nodeId)
  if (node === undefined) throw new TidemarkError('UNKNOWN_NODE', `node ${nodeId} is not registered`)
  return node
}

/** Nodes that may get replicas: alive, neither drained nor about to stop, and with room on their disk. */
export function brokersOf(image: MetadataImage): NodeMetadata[] {
  return stayingBrokers(image).filter((node) => isPresent(node) && hasRoom(node))
}

/** Brokers that are not drained, also those that are away and expected back. */
export function stayingBrokers(image: MetadataImage): NodeMetadata[] {
  return [...image.nodes.values()].filter(({ roles, draining }) => roles.includes('broker') && !draining)
}

export function isPresent({ fenced, shuttingDown }: NodeMetadata): boolean {
  return !fenced && !shuttingDown
}

/** Whether the node's disk takes records. */
export function hasRoom({ diskMissingBytes }: Pick<NodeMetadata, 'diskMissingBytes'>): boolean {
  return diskMissingBytes === undefined
}

/** The effective `min.insync.replicas` of a partition. As in Kafka 4, it is at most the number of replicas. */
export function minInsyncOf({ minInsyncReplicas }: TopicConfig, replicas: number): number {
  return Math.min(minInsyncReplicas, replicas)
}

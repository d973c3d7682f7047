/** Image lookups and validations shared by the decision functions. Pure. */
import { TidemarkError } from '../../protocol/errors.ts'
import { isInternalTopic } from '../../protocol/naming/internal-topics.ts'
import type { TopicConfig } from '../../protocol/settings/topic-config.ts'
import { type MachineOf, machinesAmong } from './machines.ts'
import type { MetadataImage, NodeMetadata, PartitionMetadata, TopicMetadata } from './image.ts'

/** Returns the named topic, which may be an internal one. Throws `UNKNOWN_TOPIC` if it does not exist. */
export function anyTopic(image: MetadataImage, name: string): TopicMetadata {
  const topic = image.topics.get(name)
  if (topic === undefined) throw new TidemarkError('UNKNOWN_TOPIC', `no topic named ${JSON.stringify(name)}`)
  return topic
}

export function topicById({ topics, topicNamesById }: MetadataImage, topicId: string): TopicMetadata | undefined {
  return topics.get(topicNamesById.get(topicId) ?? '')
}

/** Returns the partition's metadata. Throws `UNKNOWN_PARTITION` if the partition does not exist. */
export function existingPartition(topic: TopicMetadata, partition: number): PartitionMetadata {
  const state = topic.partitions[partition]
  if (state === undefined)
    throw new TidemarkError(
      'UNKNOWN_PARTITION',
      `partition ${partition} does not exist: topic ${topic.name} has ${topic.partitions.length} partitions`,
    )
  return state
}

/**
 * Throws `INVALID_UPDATE_VERSION` if `subject` changed after `asOfVersion`, the metadata version that the request is based on; 0 skips the
 * check. This prevents a delayed request from overwriting later changes.
 */
export function checkUnchanged(subject: string, changedVersion: number, asOfVersion = 0): void {
  if (asOfVersion === 0 || changedVersion <= asOfVersion) return
  const versions = `in metadata version ${changedVersion}, but the request is based on version ${asOfVersion}`
  throw new TidemarkError('INVALID_UPDATE_VERSION', `${subject} was changed ${versions}`)
}

/** Throws `INVALID_UPDATE_VERSION` if `subject` has one of `names` that the request does not know. Undefined skips the check. */
export function checkKnownNames(subject: string, names: readonly string[], known: { readonly names: readonly string[] } | undefined): void {
  if (known !== undefined && !new Set(names).isSubsetOf(new Set(known.names)))
    throw new TidemarkError('INVALID_UPDATE_VERSION', `${subject} have changed since the request was prepared`)
}

/** The names of the routes and webhooks that use a topic. */
export function dependentsOf({ routes, pushes }: MetadataImage, topic: string): string[] {
  const users = [
    ...routes.values().filter(({ source, target }) => source === topic || target === topic),
    ...pushes.values().filter((webhook) => webhook.topic === topic),
  ]
  return users.map(({ name }) => name)
}

/**
 * Returns a topic that a client may change. Throws `UNKNOWN_TOPIC` if it does not exist, `INVALID_REQUEST` if it is internal, or
 * `INVALID_UPDATE_VERSION` if it changed after `asOfVersion`.
 */
export function existingTopic(image: MetadataImage, name: string, asOfVersion = 0): TopicMetadata {
  const topic = anyTopic(image, name)
  if (topic.internal) throw new TidemarkError('INVALID_REQUEST', `topic ${name} is an internal topic and cannot be changed`)
  checkUnchanged(`topic ${name}`, topic.changedVersion, asOfVersion)
  return topic
}

/** The topic's replication factor once any reassignment has completed. */
export function replicaCount(topic: TopicMetadata): number {
  const [first] = topic.partitions
  return first === undefined ? 1 : targetReplicas(first).length
}

/** The partition's replicas once any reassignment has completed, preferred leader first. */
export function targetReplicas({ replicas, removingReplicas }: PartitionMetadata): number[] {
  return replicas.filter((nodeId) => !removingReplicas.includes(nodeId))
}

export function isReassigning({ addingReplicas, removingReplicas }: PartitionMetadata): boolean {
  return addingReplicas.length > 0 || removingReplicas.length > 0
}

/** Returns the node's metadata. Throws `UNKNOWN_NODE` if the node is not registered. */
export function existingNode(image: MetadataImage, nodeId: number): NodeMetadata {
  const node = image.nodes.get(nodeId)
  if (node === undefined) throw new TidemarkError('UNKNOWN_NODE', `node ${nodeId} is not registered`)
  return node
}

/** Brokers that can receive new replicas: unfenced, not degraded, draining or shutting down, and with free disk space. */
export function brokersOf(image: MetadataImage): NodeMetadata[] {
  return undrainedBrokers(image).filter((node) => isAvailable(node) && hasRoom(node) && node.degradation === undefined)
}

/** Every node with the broker role, whatever its state. */
export function allBrokers(image: MetadataImage): NodeMetadata[] {
  return [...image.nodes.values()].filter(({ roles }) => roles.includes('broker'))
}

/** Brokers that are not draining, including those that are currently down. */
export function undrainedBrokers(image: MetadataImage): NodeMetadata[] {
  return allBrokers(image).filter(({ draining }) => !draining)
}

export function isAvailable({ fenced, shuttingDown }: NodeMetadata): boolean {
  return !fenced && !shuttingDown
}

/** Whether the node's disk has space for appends. */
export function hasRoom({ diskMissingBytes }: Pick<NodeMetadata, 'diskMissingBytes'>): boolean {
  return diskMissingBytes === undefined
}

/** The effective `min.insync.replicas` of a partition. As in Kafka 4, it is at most the number of replicas. */
export function minInsyncOf({ minInsyncReplicas }: TopicConfig, replicas: number): number {
  return Math.min(minInsyncReplicas, replicas)
}

/**
 * The size that the ISR needs for records to be committed. During a move within a machine, that machine has two replicas. They fail
 * together, so they count as one towards `min.insync.replicas`.
 */
export function requiredIsrSize(config: TopicConfig, replicas: readonly number[], isr: readonly number[], machineOf: MachineOf): number {
  return minInsyncOf(config, machinesAmong(replicas, machineOf)) + isr.length - machinesAmong(isr, machineOf)
}

/**
 * The replicas that count when a leader caps `min.insync.replicas`. A replica that a reassignment is still copying does not, or a topic
 * whose minimum exceeds its former replication factor would reject writes until the copy is complete. An eligible leader replica always
 * counts, so nothing is committed without it.
 */
export function establishedReplicas(state: PartitionMetadata, leaderIsr: readonly number[] = state.isr): number[] {
  const { replicas, addingReplicas, isr, elr } = state
  return replicas.filter((id) => !addingReplicas.includes(id) || leaderIsr.includes(id) || isr.includes(id) || elr.includes(id))
}

/** Whether only nodes may write to the topic. An application's topic stays its own if a later version reserves its name. */
export function isReservedTopic({ topics }: MetadataImage, name: string): boolean {
  return isInternalTopic(name) && topics.get(name)?.internal !== false
}

/** Whether any partition has an archive state. It scans all topics. */
export function hasArchiveStates(image: MetadataImage): boolean {
  return image.topics.values().some(({ archives }) => archives !== undefined)
}

/** The available broker with the lowest id. It does the work that one node does for the whole cluster. */
export function responsibleNode(image: MetadataImage): number | undefined {
  const ids = allBrokers(image).flatMap((node) => (isAvailable(node) ? [node.nodeId] : []))
  return ids.length === 0 ? undefined : Math.min(...ids)
}

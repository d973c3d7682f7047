/** Validates and applies the ISR changes that partition leaders request. Pure. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { MetadataRecord, PartitionRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import type { AlterPartition, AlterPartitionResult, RequestOf, ResponseOf } from '../requests/requests.ts'
import { type Decision, decideEntry, repeatChecker } from './decision.ts'
import { type MetadataImage, type PartitionMetadata, partitionRecord, type TopicMetadata } from './image.ts'
import { requiredIsrSize, topicById } from './lookup.ts'
import { checkCluster, requireCurrentIncarnation } from './nodes.ts'
import { changePartition, nodeStates } from './partition-change.ts'

export function alterPartitions(image: MetadataImage, request: RequestOf<'alterPartitions'>): Decision<ResponseOf<'alterPartitions'>> {
  checkCluster(image, request.clusterId)
  const node = requireCurrentIncarnation(image, request.nodeId, request.nodeEpoch)
  if (node.fenced) throw new TidemarkError('FENCED_NODE_EPOCH', `node ${node.nodeId} is fenced and cannot change an ISR`)
  const records: MetadataRecord[] = []
  const keyOf = ({ topicId, partition }: AlterPartition): string => `${topicId}-${partition}`
  const checkUnique = repeatChecker('partition', request.partitions.map(keyOf))
  const partitions = request.partitions.map((entry) =>
    decideEntry<AlterPartitionResult>(
      () => {
        const { topicId, partition } = entry
        checkUnique(keyOf(entry))
        const { record, state } = alterPartition(image, node.nodeId, entry)
        if (record !== undefined) records.push(record)
        return { topicId, partition, error: undefined, state }
      },
      (error) => ({ topicId: entry.topicId, partition: entry.partition, error, state: undefined }),
    ),
  )
  return { records, response: { partitions } }
}

function alterPartition(
  image: MetadataImage,
  nodeId: number,
  entry: AlterPartition,
): { record: MetadataRecord | undefined; state: PartitionRecord } {
  const { topicId, partition } = entry
  const topic = topicById(image, topicId)
  const current = topic?.partitions[partition]
  if (topic === undefined || current === undefined)
    throw new TidemarkError('UNKNOWN_TOPIC_ID', `partition ${partition} of topic id ${topicId} does not exist`)
  checkEpochs(nodeId, entry, current, `${topic.name}-${partition}`)
  checkMembers(image, entry, current, topic)
  const isr = entry.isr.map((member) => member.nodeId)
  const record = changePartition(topic, partition, { isr }, nodeStates(image))
  const value = record?.record?.$case === 'partition' ? record.record.value : partitionRecord(topicId, partition, current)
  return { record, state: value }
}

function checkEpochs(nodeId: number, entry: AlterPartition, current: PartitionMetadata, where: string): void {
  const { leaderEpoch, partitionEpoch } = entry
  // The leader has newer metadata than this controller, so another controller must be active.
  if (leaderEpoch > current.leaderEpoch || partitionEpoch > current.partitionEpoch)
    throw new TidemarkError(
      'NOT_CONTROLLER',
      `${where} is in epoch ${leaderEpoch}.${partitionEpoch}, which is newer than this controller's metadata`,
    )
  if (leaderEpoch < current.leaderEpoch || current.leader !== nodeId)
    throw new TidemarkError(
      'FENCED_LEADER_EPOCH',
      `node ${current.leader} leads ${where} in epoch ${current.leaderEpoch}, not node ${nodeId} in ${leaderEpoch}`,
    )
  if (partitionEpoch < current.partitionEpoch)
    throw new TidemarkError('INVALID_UPDATE_VERSION', `${where} is in partition epoch ${current.partitionEpoch}, not ${partitionEpoch}`)
}

function checkMembers(image: MetadataImage, { isr, partition }: AlterPartition, current: PartitionMetadata, topic: TopicMetadata): void {
  const where = `${topic.name}-${partition}`
  const ids = isr.map(({ nodeId }) => nodeId)
  const isValid = new Set(ids).size === ids.length && ids.includes(current.leader) && ids.every((id) => current.replicas.includes(id))
  if (!isValid) throw new TidemarkError('INVALID_REQUEST', `${ids.join(', ')} is not a valid ISR for ${where}`)
  const { mayLead, isDegraded, machineOf } = nodeStates(image)
  const canCommit = current.isr.length >= requiredIsrSize(topic.config, current.replicas, current.isr, machineOf)
  for (const { nodeId, nodeEpoch } of isr) {
    if (current.isr.includes(nodeId)) continue
    const node = image.nodes.get(nodeId)
    if (!mayLead(nodeId) || node === undefined)
      throw new TidemarkError('INELIGIBLE_REPLICA', `node ${nodeId} is fenced or shutting down and cannot join the ISR of ${where}`)
    if (isDegraded(nodeId) && canCommit)
      throw new TidemarkError('INELIGIBLE_REPLICA', `node ${nodeId} is degraded, and the ISR of ${where} is large enough without it`)
    if (node.nodeEpoch !== nodeEpoch)
      throw new TidemarkError(
        'INELIGIBLE_REPLICA',
        `node ${nodeId} cannot join the ISR of ${where}: it caught up in node epoch ${nodeEpoch}, but is now in epoch ${node.nodeEpoch}`,
      )
  }
}

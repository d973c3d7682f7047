/** What changes about partitions when a node registers, is unfenced or fenced, has a full disk or shuts down. Pure. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import type { HeartbeatRequest, RegisterNodeRequest } from '../requests.ts'
import type { MetadataImage, NodeMetadata, PartitionMetadata, TopicMetadata } from './image.ts'
import { changePartition, type LeadingState, type NodeStates, nodeStates, type WantedChange } from './partition-change.ts'

const FENCED: LeadingState = { fenced: true, shuttingDown: false, diskMissingBytes: undefined }

/** The nodes lead nothing and are in no ISR from now on. */
export function fenceNodes(image: MetadataImage, nodeIds: readonly number[]): MetadataRecord[] {
  const nodes = nodeIds.flatMap((nodeId) => image.nodes.get(nodeId) ?? []).filter(({ fenced }) => !fenced)
  if (nodes.length === 0) return []
  const states = nodeStates(image, new Map(nodes.map(({ nodeId }) => [nodeId, FENCED])))
  const gone = nodes.map(({ nodeId }) => nodeId)
  return [
    ...nodes.map((node) => stateRecord(node, FENCED)),
    ...changeEach(image, states, (partition) =>
      gone.some((id) => partition.isr.includes(id) || partition.leader === id) ? { isr: without(partition.isr, gone) } : undefined,
    ),
  ]
}

/**
 * The node may lead, or its disk has become full or has room again.
 *
 * Partitions without a leader may get this one. Partitions whose leader has a full disk cannot be written, and get another leader if a
 * replica in sync has room. Otherwise the leader stays, and they can be read.
 */
export function unfenceNode(image: MetadataImage, node: NodeMetadata, diskMissingBytes?: number): MetadataRecord[] {
  const state = { fenced: false, shuttingDown: false, diskMissingBytes }
  const states = nodeStates(image, new Map([[node.nodeId, state]]))
  return [
    stateRecord(node, state),
    ...changeEach(image, states, ({ leader, replicas }) =>
      (leader === -1 ? replicas.includes(node.nodeId) : !states.hasRoom(leader)) ? {} : undefined,
    ),
  ]
}

/** The node shuts down: other replicas take over where they can. */
export function retireNode(image: MetadataImage, node: NodeMetadata): MetadataRecord[] {
  const state = { ...node, shuttingDown: true }
  const states = nodeStates(image, new Map([[node.nodeId, state]]))
  return [stateRecord(node, state), ...changeEach(image, states, ({ isr }) => (isr.includes(node.nodeId) ? {} : undefined))]
}

/** The changes of partitions that a registration brings: the earlier run of the node is over. */
export function replaceRun(image: MetadataImage, before: NodeMetadata, request: RegisterNodeRequest): MetadataRecord[] {
  const { nodeId } = before
  const isOtherDisk = before.directoryId !== request.directoryId
  const isUnclean = request.cleanShutdownEpoch !== before.nodeEpoch
  const states = nodeStates(image, new Map([[nodeId, FENCED]]))
  return changeEach(image, states, (partition, topic) => {
    const { isr, elr, leader } = partition
    if (!isr.includes(nodeId) && !elr.includes(nodeId) && leader !== nodeId) return undefined
    const others = without([...isr, ...elr], [nodeId])
    // An older image of the disk has a part of the records. Whether that will do is for an operator to decide.
    if (isOtherDisk && others.length === 0 && request.imageOf !== before.directoryId) {
      throw new TidemarkError(
        'DATA_DIR_INVALID',
        `node ${nodeId} had the data directory ${before.directoryId} and comes with ${request.directoryId}, and nobody else has everything of topic ${topic.name}; start it with the old one. If that is lost, delete the topic, or let a copy that lacks records lead: \`tidemark cluster leaders elect --unclean\``,
      )
    }
    // Records that were only in the page cache may be gone. With fsync there are none. The last complete replica stays eligible: it is
    // better than none.
    const mayLackRecords = isUnclean && topic.config.durability !== 'fsync' && others.length > 0
    return { isr: without(isr, [nodeId]), ...((isOtherDisk || mayLackRecords) && { distrusted: [nodeId] }) }
  })
}

/** The changes that a heartbeat brings. */
export function heartbeatRecords(image: MetadataImage, node: NodeMetadata, request: HeartbeatRequest): MetadataRecord[] {
  const { wantFence, wantShutdown, metadataVersion, nodeEpoch, nodeId } = request
  if (wantFence) return node.fenced ? [] : fenceNodes(image, [nodeId])
  if (wantShutdown) return node.fenced || node.shuttingDown ? [] : retireNode(image, node)
  const diskMissingBytes = aboutMissing(node.diskMissingBytes, request.diskMissingBytes)
  const isChanged = node.fenced ? metadataVersion >= nodeEpoch : node.shuttingDown || node.diskMissingBytes !== diskMissingBytes
  return isChanged ? unfenceNode(image, node, diskMissingBytes) : []
}

const MiB = 2 ** 20

/**
 * Rounded up to a power of two, and kept while it is not far off, so that a disk that fills slowly does not cost a record with every
 * heartbeat.
 */
function aboutMissing(known: number | undefined, missing: number | undefined): number | undefined {
  if (missing === undefined) return undefined
  if (known !== undefined && missing <= known && missing > known / 4) return known
  return 2 ** Math.ceil(Math.log2(Math.max(MiB, missing)))
}

/** The records of the changes that `wish` wants. Undefined: the partition is not concerned. */
export function changeEach(
  image: MetadataImage,
  nodes: NodeStates,
  wish: (partition: PartitionMetadata, topic: TopicMetadata, number: number) => WantedChange | undefined,
): MetadataRecord[] {
  const records: MetadataRecord[] = []
  for (const topic of image.topics.values()) {
    for (const [number, partition] of topic.partitions.entries()) {
      const wanted = wish(partition, topic, number)
      const record = wanted && changePartition(topic, number, wanted, nodes)
      if (record !== undefined) records.push(record)
    }
  }
  return records
}

/** Begins or ends the drain of a node. `drainReplicas` and `fillNodes` do the rest. */
export function setDraining(node: NodeMetadata, draining: boolean): MetadataRecord {
  return stateRecord({ ...node, draining }, node)
}

/** Removes the throttle of a node that has been filled, so that it does not slow down later moves to the node. */
export function endFillThrottle(node: NodeMetadata | undefined): MetadataRecord[] {
  return node === undefined || !hasFillThrottle(node) ? [] : [stateRecord({ ...node, moveThrottle: undefined }, node)]
}

export function hasFillThrottle({ draining, moveThrottle }: NodeMetadata): boolean {
  return !draining && moveThrottle !== undefined
}

function stateRecord({ nodeId, nodeEpoch, draining, moveThrottle }: NodeMetadata, state: LeadingState): MetadataRecord {
  const { fenced, shuttingDown, diskMissingBytes } = state
  return { record: { $case: 'nodeState', value: { nodeId, nodeEpoch, fenced, shuttingDown, draining, diskMissingBytes, moveThrottle } } }
}

function without(ids: readonly number[], gone: readonly number[]): number[] {
  return ids.filter((id) => !gone.includes(id))
}

/** Computes the partition changes when a node registers, is fenced or unfenced, has a full disk, or shuts down. Pure. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import type { HeartbeatRequest, RegisterNodeRequest } from '../requests/requests.ts'
import type { MetadataImage, NodeMetadata, PartitionMetadata, TopicMetadata } from './image.ts'
import { changePartition, type LeadingState, type NodeStates, nodeStates, type PartitionUpdate } from './partition-change.ts'

const FENCED: LeadingState = { fenced: true, shuttingDown: false, diskMissingBytes: undefined }

/** Fences the nodes, removing them from leadership and from every ISR. */
export function fenceNodes(image: MetadataImage, nodeIds: readonly number[]): MetadataRecord[] {
  const nodes = nodeIds.flatMap((nodeId) => image.nodes.get(nodeId) ?? []).filter(({ fenced }) => !fenced)
  if (nodes.length === 0) return []
  const states = nodeStates(image, new Map(nodes.map(({ nodeId }) => [nodeId, FENCED])))
  const excluded = nodes.map(({ nodeId }) => nodeId)
  return [
    ...nodes.map((node) => stateRecord(node, FENCED)),
    ...changeEach(image, states, (partition) =>
      excluded.some((id) => partition.isr.includes(id) || partition.leader === id) ? { isr: without(partition.isr, excluded) } : undefined,
    ),
  ]
}

/**
 * Unfences a node, or updates its disk-full state.
 *
 * The node may become the leader of its leaderless partitions. A partition whose leader has a full disk gets a new leader if an in-sync
 * replica has free space. Otherwise the leader stays, so that the partition remains readable.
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

/** Starts a controlled shutdown. Other replicas take over leadership where possible. */
export function startControlledShutdown(image: MetadataImage, node: NodeMetadata): MetadataRecord[] {
  const state = { ...node, shuttingDown: true }
  const states = nodeStates(image, new Map([[node.nodeId, state]]))
  return [stateRecord(node, state), ...changeEach(image, states, ({ isr }) => (isr.includes(node.nodeId) ? {} : undefined))]
}

/** Returns the partition changes for a node that registers again, which end the leadership and ISR membership of its previous process. */
export function endPreviousIncarnation(image: MetadataImage, before: NodeMetadata, request: RegisterNodeRequest): MetadataRecord[] {
  const { nodeId } = before
  const isOtherDisk = before.directoryId !== request.directoryId
  const isUnclean = request.cleanShutdownEpoch !== before.nodeEpoch
  const states = nodeStates(image, new Map([[nodeId, FENCED]]))
  return changeEach(image, states, (partition, topic) => {
    const { isr, elr, leader } = partition
    if (!isr.includes(nodeId) && !elr.includes(nodeId) && leader !== nodeId) return undefined
    const others = without([...isr, ...elr], [nodeId])
    // Reject a different data directory if the old one held the only complete replica. An outdated copy of the old directory is accepted,
    // because it has some of the records; an operator then decides whether it may lead.
    if (isOtherDisk && others.length === 0 && request.imageOf !== before.directoryId) {
      throw new TidemarkError(
        'DATA_DIR_INVALID',
        `node ${nodeId} was registered with data directory ${before.directoryId} but started with ${request.directoryId}, and no other node has a complete replica of topic ${topic.name}; start it with the old directory. If that is lost, delete the topic, or elect a replica that lacks records: \`tidemark cluster leaders elect --unclean\``,
      )
    }
    // An unclean shutdown may lose records that were only in the page cache, unless the durability is `fsync`. The last complete replica
    // stays eligible anyway, because there is no better candidate.
    const mayLackRecords = isUnclean && topic.config.durability !== 'fsync' && others.length > 0
    return { isr: without(isr, [nodeId]), ...((isOtherDisk || mayLackRecords) && { distrusted: [nodeId] }) }
  })
}

/** The state change that a heartbeat causes, if any. `serve` unfences the node, or updates its disk-full state. */
export function heartbeatChange(node: NodeMetadata, request: HeartbeatRequest): 'fence' | 'shut-down' | 'serve' | undefined {
  const { wantFence, wantShutdown, metadataVersion, nodeEpoch } = request
  if (wantFence) return node.fenced ? undefined : 'fence'
  if (wantShutdown) return node.fenced || node.shuttingDown ? undefined : 'shut-down'
  const diskMissingBytes = roundMissingBytes(node.diskMissingBytes, request.diskMissingBytes)
  const isChanged = node.fenced ? metadataVersion >= nodeEpoch : node.shuttingDown || node.diskMissingBytes !== diskMissingBytes
  return isChanged ? 'serve' : undefined
}

export function heartbeatRecords(image: MetadataImage, node: NodeMetadata, request: HeartbeatRequest): MetadataRecord[] {
  const change = heartbeatChange(node, request)
  if (change === 'fence') return fenceNodes(image, [node.nodeId])
  if (change === 'shut-down') return startControlledShutdown(image, node)
  return change === 'serve' ? unfenceNode(image, node, roundMissingBytes(node.diskMissingBytes, request.diskMissingBytes)) : []
}

const MiB = 2 ** 20

/**
 * Rounds the space that a full disk needs to free up to a power of two. Returns the stored value, `known`, while that is still close.
 * Otherwise a slowly filling disk would produce a metadata record with every heartbeat.
 */
function roundMissingBytes(known: number | undefined, missing: number | undefined): number | undefined {
  if (missing === undefined) return undefined
  if (known !== undefined && missing <= known && missing > known / 4) return known
  return 2 ** Math.ceil(Math.log2(Math.max(MiB, missing)))
}

/** Applies `changeFor` to every partition and returns the resulting records. `changeFor` returns undefined to skip a partition. */
export function changeEach(
  image: MetadataImage,
  nodes: NodeStates,
  changeFor: (partition: PartitionMetadata, topic: TopicMetadata, number: number) => PartitionUpdate | undefined,
  max: number = Number.POSITIVE_INFINITY,
): MetadataRecord[] {
  const records: MetadataRecord[] = []
  for (const topic of image.topics.values()) {
    for (const [number, partition] of topic.partitions.entries()) {
      const change = changeFor(partition, topic, number)
      const record = change && changePartition(topic, number, change, nodes)
      if (record !== undefined && records.push(record) === max) return records
    }
  }
  return records
}

/** Starts or stops draining a node. `drainReplicas` and `fillNodes` perform the reassignments. */
export function setDraining(node: NodeMetadata, draining: boolean): MetadataRecord {
  return stateRecord({ ...node, draining }, node)
}

/**
 * Removes a node's reassignment throttle once the node has received its share of replicas, so that later reassignments to the node are not
 * slowed down.
 */
export function endFillThrottle(node: NodeMetadata | undefined): MetadataRecord[] {
  return node === undefined || !hasFillThrottle(node) ? [] : [stateRecord({ ...node, moveThrottle: undefined }, node)]
}

export function hasFillThrottle({ draining, moveThrottle }: NodeMetadata): boolean {
  return !draining && moveThrottle !== undefined
}

export function stateRecord({ nodeId, nodeEpoch, draining, moveThrottle, degradation }: NodeMetadata, state: LeadingState): MetadataRecord {
  const { fenced, shuttingDown, diskMissingBytes } = state
  return {
    record: {
      $case: 'nodeState',
      value: { nodeId, nodeEpoch, fenced, shuttingDown, draining, diskMissingBytes, moveThrottle, degradation },
    },
  }
}

function without(ids: readonly number[], excluded: readonly number[]): number[] {
  return ids.filter((id) => !excluded.includes(id))
}

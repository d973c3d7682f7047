/**
 * Raises the topics with `hasDefaultReplicas` to the standard replication factor once there are enough machines, and then their
 * `min.insync.replicas`. Pure.
 *
 * Unlike internal topics, they can be large. A partition is therefore copied with a throttle, and only to disks that have space for it.
 */
import type { SpaceReport } from '../../protocol/gen/tidemark/v1/controller.ts'
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { machineCount, machineOf, machinesIn } from './machines.ts'
import { implicitMinIsrRecord } from './config-records.ts'
import { withMinIsrEffects } from './configs.ts'
import { defaultReplicasRecords, hasFewReplicas } from './default-replicas.ts'
import type { MetadataImage, NodeMetadata, TopicMetadata } from './image.ts'
import { brokersOf, isReassigning, undrainedBrokers } from './lookup.ts'
import { MoveSlots } from './move-slots.ts'
import { changePartition, nodeStates } from './partition-change.ts'
import { withUsualReplicas } from './raise-internal.ts'
import { reassignmentTo } from './reassign.ts'
import { ReplicaLoads } from './replica-loads.ts'
import { MIN_ISR_KEY, REPLICAS_USUAL } from './topic-defaults.ts'

/** The throttle, unless a receiving node has its own. It is about half of a gigabit link. */
export const RAISE_BYTES_PER_SECOND = 64 * 2 ** 20

/** A disk needs this many times the size of a partition, which keeps growing. */
const SPACE_FACTOR = 1.25

/** The latest report of each node, by node id. */
export type SpaceReports = ReadonlyMap<number, SpaceReport>

/** Every heartbeat needs this list, and the topics change far less often. */
const defaultTopics = new WeakMap<MetadataImage['topics'], readonly TopicMetadata[]>()

/** The topics that are due to be raised, or are being raised. */
export function topicsToRaise(image: MetadataImage): readonly TopicMetadata[] {
  if (machineCount(undrainedBrokers(image)) < REPLICAS_USUAL) return []
  return defaultTopics.getOrInsertComputed(image.topics, (topics) => [...topics.values().filter((topic) => topic.hasDefaultReplicas)])
}

/** Returns the next records. Empty if there is nothing to do, or if nodes, space or reports are missing. */
export function raiseReplicas(image: MetadataImage, reports: SpaceReports): MetadataRecord[] {
  const topics = topicsToRaise(image)
  if (topics.length === 0) return []
  const finished = topics.filter(isFullyReplicated).flatMap(finalRecords)
  return finished.length > 0 ? withMinIsrEffects(image, finished) : startCopies(image, topics, new Space(image, topics, reports))
}

/** A higher `min.insync.replicas` would make the topic reject writes before this point. */
function isFullyReplicated({ partitions }: TopicMetadata): boolean {
  return partitions.every((state) => !isReassigning(state) && state.isr.length >= REPLICAS_USUAL)
}

/** The topic gets the default of one that was created with the standard factor. From now on, only an operator changes the factor. */
function finalRecords({ topicId, configs }: TopicMetadata): MetadataRecord[] {
  return [...(Object.hasOwn(configs, MIN_ISR_KEY) ? [] : [implicitMinIsrRecord(topicId)]), ...defaultReplicasRecords(topicId, false)]
}

function startCopies(image: MetadataImage, topics: readonly TopicMetadata[], space: Space): MetadataRecord[] {
  const [brokers, nodes, loads] = [brokersOf(image), nodeStates(image), new ReplicaLoads(image)]
  const slots = new MoveSlots(image, nodes)
  const records: MetadataRecord[] = []
  for (const topic of topics) {
    for (const [partition, state] of topic.partitions.entries()) {
      if (slots.isFull) return records
      const bytes = space.neededBytes(topic, partition)
      if (bytes === undefined || isReassigning(state) || !hasFewReplicas(state)) continue
      const receivers = slots.receivers(brokers).filter((node) => space.fits(node, bytes))
      const target = withUsualReplicas([...state.replicas], receivers, receivers, loads)
      if (target.length < REPLICAS_USUAL) continue
      const added = target.slice(state.replicas.length)
      const rates = added.flatMap((nodeId) => image.nodes.get(nodeId)?.moveThrottle ?? [])
      const moveThrottle = rates.length > 0 ? Math.min(...rates) : RAISE_BYTES_PER_SECOND
      const record = changePartition(topic, partition, { ...reassignmentTo(state, target), moveThrottle }, nodes)
      if (record === undefined) continue
      records.push(record)
      loads.moved(state.replicas, target)
      slots.take(state, target)
      space.reserve(added, bytes)
    }
  }
  return records
}

/** The disk space that remains on each machine when the copies in progress have finished. */
class Space {
  readonly #reports: SpaceReports
  readonly #machineOf: (nodeId: number) => number
  readonly #sizes = new Map<string, number>()
  readonly #reserved = new Map<number, number>()

  constructor(image: MetadataImage, topics: readonly TopicMetadata[], reports: SpaceReports) {
    this.#reports = reports
    this.#machineOf = machinesIn(image)
    for (const [nodeId, { partitions }] of reports)
      for (const { topicId, partition, sizeBytes } of partitions) this.#sizes.set(`${nodeId} ${topicId} ${partition}`, sizeBytes)
    for (const topic of topics)
      for (const [partition, { addingReplicas }] of topic.partitions.entries())
        if (addingReplicas.length > 0) this.reserve(addingReplicas, this.neededBytes(topic, partition) ?? Number.POSITIVE_INFINITY)
  }

  /** Undefined until the leader has reported the partition's size. */
  neededBytes({ topicId, partitions }: TopicMetadata, partition: number): number | undefined {
    const size = this.#sizes.get(`${partitions[partition]?.leader} ${topicId} ${partition}`)
    return size === undefined ? undefined : size * SPACE_FACTOR
  }

  fits(node: NodeMetadata, bytes: number): boolean {
    return (this.#reports.get(node.nodeId)?.spareBytes ?? 0) > (this.#reserved.get(machineOf(node)) ?? 0) + bytes
  }

  reserve(nodeIds: readonly number[], bytes: number): void {
    for (const machine of nodeIds.map(this.#machineOf)) this.#reserved.set(machine, (this.#reserved.get(machine) ?? 0) + bytes)
  }
}

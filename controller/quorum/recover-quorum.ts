/**
 * Creates a new quorum from one surviving controller after a majority has been permanently lost. The survivor becomes the only voter. It
 * keeps all its entries, because an entry may have been committed without its knowledge.
 *
 * The lost controllers may have made progress without the survivor, and may return. Terms, epochs, versions and producer ids therefore skip
 * far ahead, so that no value is reused. The quorum also gets a new generation number, and rejects members of earlier generations.
 */
import { QuorumSnapshot } from '../../protocol/gen/tidemark/v1/quorum.ts'
import type { MetadataRecord, MetadataSnapshot } from '../../protocol/gen/tidemark/v1/metadata.ts'
import { nodesOfMachine } from '../metadata/machines.ts'
import { applyBatch } from '../metadata/apply.ts'
import { type MetadataImage, type PartitionMetadata, partitionRecord } from '../metadata/image.ts'
import { fenceNodes } from '../metadata/node-states.ts'
import { idAfterLoss } from '../metadata/schema-ids.ts'
import { imageToSnapshot } from '../metadata/snapshot.ts'
import { snapshotFromBytes } from './quorum-codec.ts'
import type { RaftState, RaftStore } from './raft-store.ts'
import type { QuorumVoter } from '../requests/requests.ts'
import { readQuorum, type StoredQuorum } from './stored-quorum.ts'

/**
 * The amount that quorum recovery adds to terms, epochs and versions: more than any controller can lag. The range of epochs allows about
 * 2,000 recoveries.
 */
export const AHEAD = 1_000_000

/**
 * Makes `self` the only voter of the quorum in `store`. If interrupted, the controller cannot form a quorum with the old members, and
 * recovery can be repeated.
 */
export async function recoverQuorum(
  store: RaftStore,
  state: RaftState,
  { lastIndex, image }: Pick<StoredQuorum, 'lastIndex' | 'image'>,
  self: QuorumVoter,
): Promise<void> {
  const { hardState, generation } = state
  const index = lastIndex + AHEAD
  const term = hardState.term + AHEAD
  const metadata = skipAhead(fenceOthers(survivingImage(state, image, self.nodeId), self.nodeId))
  const snapshot = snapshotFromBytes(QuorumSnapshot.encode({ index, term, voters: [self], learners: [], metadata }).finish())
  // Persist the new generation first, so that this controller rejects the lost ones from here on.
  await store.save({ hardState, entries: [], generation: generation + 1 })
  await store.saveSnapshot(snapshot, { compactTo: index, isForeign: true })
  await store.save({ hardState: { term, vote: 0, commit: index }, entries: [] })
}

/** The metadata from which a recovery on `machine` starts. */
export function survivingImage(state: RaftState, image: MetadataImage, machine: number): MetadataImage {
  const committed = readQuorum({ ...state, entries: state.entries.filter((entry) => entry.index <= state.hardState.commit) })?.image
  return nodesOfMachine(image, machine).reduce((draft, { nodeId }) => restoreEligibility(draft, committed, nodeId), image)
}

/**
 * Fences all other nodes until they send a heartbeat. Otherwise they would count as alive, this node would be removed from every ISR when
 * it registers at startup, and no partition would have a working leader.
 */
function fenceOthers(image: MetadataImage, nodeId: number): MetadataImage {
  const records = fenceNodes(
    image,
    [...image.nodes.keys()].filter((id) => id !== nodeId),
  )
  return records.length === 0 ? image : applyBatch(image, image.version, { records }).image
}

/**
 * Makes a surviving node an eligible leader replica (ELR) of each partition whose ISR or ELR it left only in uncommitted entries. Such
 * entries arise when it attempts a controlled shutdown after the other controllers are lost. Its replicas are still complete.
 */
function restoreEligibility(image: MetadataImage, committed: MetadataImage | undefined, nodeId: number): MetadataImage {
  const isComplete = ({ isr, elr }: PartitionMetadata): boolean => isr.includes(nodeId) || elr.includes(nodeId)
  const records = [...image.topics.values()].flatMap(({ name, topicId, partitions }) =>
    partitions.flatMap((partition, number) => {
      const before = committed?.topics.get(name)
      const was = before?.topicId === topicId ? before.partitions[number] : undefined
      if (was === undefined || !isComplete(was) || isComplete(partition) || !partition.replicas.includes(nodeId)) return []
      const value = { ...partition, elr: [...partition.elr, nodeId], partitionEpoch: partition.partitionEpoch + 1 }
      return [{ record: { $case: 'partition' as const, value: partitionRecord(topicId, number, value) } }]
    }),
  )
  return records.length === 0 ? image : applyBatch(image, image.version, { records }).image
}

function skipAhead(image: MetadataImage): MetadataSnapshot {
  const highestSchemaId = idAfterLoss(image.highestSchemaId)
  const { version, records } = imageToSnapshot({ ...image, highestSchemaId, nextProducerId: image.nextProducerId + AHEAD * 1000 })
  return { version: version + AHEAD, records: records.map(skipEpochsAhead) }
}

function skipEpochsAhead({ record }: MetadataRecord): MetadataRecord {
  if (record?.$case !== 'partition') return { record }
  const { leaderEpoch, partitionEpoch } = record.value
  return {
    record: { $case: 'partition', value: { ...record.value, leaderEpoch: leaderEpoch + AHEAD, partitionEpoch: partitionEpoch + AHEAD } },
  }
}

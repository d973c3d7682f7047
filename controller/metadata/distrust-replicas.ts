/** Removes replicas that are corrupt or have lost records from the ISR and from the eligible leader replicas (ELR). Pure. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { MetadataRecord } from '../../protocol/gen/tidemark/v1/metadata.ts'
import type { DistrustReplicaResult, DistrustedReplica, RequestOf, ResponseOf } from '../requests/requests.ts'
import { type Decision, decideEntry, repeatChecker } from './decision.ts'
import type { MetadataImage } from './image.ts'
import { topicById } from './lookup.ts'
import { checkCluster, requireCurrentIncarnation } from './nodes.ts'
import { changePartition, nodeStates } from './partition-change.ts'

export function distrustReplicas(image: MetadataImage, request: RequestOf<'distrustReplicas'>): Decision<ResponseOf<'distrustReplicas'>> {
  checkCluster(image, request.clusterId)
  const { nodeId } = requireCurrentIncarnation(image, request.nodeId, request.nodeEpoch)
  const records: MetadataRecord[] = []
  // Reject duplicate partitions. Both changes would be computed from the same state, so the second would undo the first.
  const keyOf = ({ topicId, partition }: DistrustedReplica): string => `${topicId}-${partition}`
  const checkUnique = repeatChecker('partition', request.replicas.map(keyOf))
  const replicas = request.replicas.map((entry) => {
    const { topicId, partition } = entry
    return decideEntry<DistrustReplicaResult>(
      () => {
        checkUnique(keyOf(entry))
        const record = distrust(image, nodeId, entry)
        if (record !== undefined) records.push(record)
        return { topicId, partition, error: undefined }
      },
      (error) => ({ topicId, partition, error }),
    )
  })
  return { records, response: { replicas } }
}

function distrust(image: MetadataImage, senderId: number, entry: DistrustedReplica): MetadataRecord | undefined {
  const { topicId, partition, replicaId, leaderEpoch } = entry
  const topic = topicById(image, topicId)
  const current = topic?.partitions[partition]
  if (topic === undefined || current === undefined)
    throw new TidemarkError('UNKNOWN_TOPIC_ID', `partition ${partition} of topic id ${topicId} does not exist`)
  const { isr, elr, leader } = current
  const where = `${topic.name}-${partition}`
  if (replicaId !== senderId && (leader !== senderId || leaderEpoch !== current.leaderEpoch))
    throw new TidemarkError(
      'FENCED_LEADER_EPOCH',
      `node ${leader} leads ${where} in epoch ${current.leaderEpoch}, not node ${senderId} in ${leaderEpoch}`,
    )
  const isCounted = isr.includes(replicaId) || elr.includes(replicaId)
  // A replica outside the ISR and ELR needs no change, unless it reported its own data loss in the current leader epoch. The leader may
  // then be about to add it to the ISR based on an earlier fetch, and only a new leader epoch prevents that.
  if (!isCounted && (replicaId !== senderId || leaderEpoch < current.leaderEpoch)) return undefined
  const states = nodeStates(image)
  // Keep the last available complete replica even if it is corrupt, because no other has as much data.
  if (![...isr, ...elr].some((id) => id !== replicaId && states.mayLead(id)))
    throw new TidemarkError('ELIGIBLE_LEADERS_NOT_AVAILABLE', `no other live node has a complete replica of ${where}`)
  // Start a new leader epoch, so that the leader discards the fetch progress it has recorded for the replica. The leader would not
  // otherwise notice that the replica starts over, because the node epoch stays the same.
  return changePartition(
    topic,
    partition,
    { isr: isr.filter((id) => id !== replicaId), distrusted: [replicaId], startsEpoch: true },
    states,
  )
}

/** Applies the outcome of a transaction to the participants that this node leads or coordinates. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { WriteMarkersRequest, WriteMarkersResponse } from '../../protocol/gen/tidemark/v1/transaction_coordinator.ts'
import { toErrorDetail } from '../../protocol/grpc/error-wire.ts'
import { isInternalTopic } from '../../protocol/naming/internal-topics.ts'
import { TRANSACTION_EPOCH_MAX } from '../../protocol/transactions/limits.ts'
import { checkRange, invalidRequest } from '../limits/request-checks.ts'
import type { Partition } from '../partitions/partition.ts'
import type { PartitionServices } from '../partitions/services.ts'
import { internalTopicError } from '../records/operations/produce.ts'
import type { Target } from '../records/router.ts'
import { type Marker, markerToAppend } from './markers.ts'
import { type CoordinatedParticipant, fromParticipantSets, type Participant, type PartitionParticipant } from './participants.ts'

/** A group, a queue, delayed records or a run as a participant. Those features are higher layers, so they implement this interface. */
export interface MarkerReceiver {
  /** The partition whose leader must receive the marker. */
  locate(): Promise<Target>
  /** Applies the marker on that leader, and resolves once the result is committed. Must be idempotent. */
  end(marker: Marker): Promise<void>
}

export interface WriteMarkersDeps extends Pick<PartitionServices, 'checkServing' | 'partitions' | 'runtime'> {
  markerReceiver(participant: CoordinatedParticipant): Promise<MarkerReceiver>
}

/** How long to wait for a marker to be committed. The coordinator retries after that. */
export const MARKER_TIMEOUT_MS = 10_000

/** Applies the marker to each participant and waits until it is committed. Rejects if the marker does not fit into a control batch. */
export async function writeMarkers(broker: WriteMarkersDeps, { marker, participants }: WriteMarkersRequest): Promise<WriteMarkersResponse> {
  if (marker === undefined) throw invalidRequest('the request has no marker')
  checkRange('epoch', marker.epoch, 0, TRANSACTION_EPOCH_MAX)
  checkRange('next_epoch', marker.nextEpoch, marker.epoch, marker.epoch + 1)
  const write = async (participant: Participant): Promise<TidemarkError | undefined> => {
    try {
      broker.checkServing()
      if (participant.kind === 'partition') return await writeToPartition(broker, marker, participant)
      await (await broker.markerReceiver(participant)).end(marker)
      return undefined
    } catch (error) {
      return TidemarkError.from(error)
    }
  }
  const errors = await Promise.all(fromParticipantSets(participants).map(write))
  return { results: errors.map((error) => ({ error: toErrorDetail(error) })) }
}

function writeToPartition(
  { partitions, runtime }: WriteMarkersDeps,
  marker: Marker,
  { topic, topicId, partition: number }: PartitionParticipant,
): Promise<TidemarkError | undefined> {
  if (isInternalTopic(topic)) throw internalTopicError(topic)
  const partition = partitions.find(topic, number, topicId)
  partition.checkLeadership(undefined)
  partition.checkEnoughReplicas()
  appendMarker(partition, marker)
  // Wait even if nothing was appended, because the earlier copy of the marker may not be committed yet.
  const deadlineMs = runtime.clock.monotonic() + MARKER_TIMEOUT_MS
  return new Promise((resolve) => partition.when('committed', partition.log.logEndOffset, deadlineMs, resolve))
}

/** Appends the marker unless the log has it already. */
export function appendMarker(partition: Partition, marker: Marker): void {
  // The partition has refused the transaction's records, and a marker would take an offset of the source.
  if (partition.isMirrored) return
  const { transactions } = partition.log
  const stored = markerToAppend(transactions?.open.get(marker.producerId), transactions?.lastMarkerOf(marker.producerId), marker)
  if (stored !== undefined) partition.appendMarker(stored)
}

/** A queue as a participant of transactions. Its markers go to the queue's coordinator, which stores the pending acknowledgements. */
import type { QueueParticipant } from '../../transactions/participants.ts'
import type { MarkerReceiver } from '../../transactions/write-markers.ts'
import type { Queues } from '../queues.ts'

export function queueReceiver({ queues }: { readonly queues: Queues }, { group, topicId, partition }: QueueParticipant): MarkerReceiver {
  const queueId = { group, topicId, partition }
  return {
    locate: () => queues.coordinatorOf(queueId),
    end: (marker) => queues.coordinator.endTransaction(queueId, marker),
  }
}

/** A queue as a participant of transactions. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { QueueParticipant } from '../transactions/participants.ts'
import type { MarkerReceiver } from '../transactions/write-markers.ts'

export function queueReceiver(_broker: unknown, _participant: QueueParticipant): MarkerReceiver {
  throw new TidemarkError('UNSUPPORTED', 'queues do not take part in transactions')
}

/** A group as a participant of transactions. */
import { TidemarkError } from '../../protocol/errors.ts'
import type { GroupParticipant } from '../transactions/participants.ts'
import type { MarkerReceiver } from '../transactions/write-markers.ts'

export function groupReceiver(_broker: unknown, _participant: GroupParticipant): MarkerReceiver {
  throw new TidemarkError('UNSUPPORTED', 'groups do not take part in transactions')
}

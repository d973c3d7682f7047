/**
 * How a participant applies the outcome of a transaction. Pure.
 *
 * A marker can arrive late or more than once, and must then not end the producer's next transaction. Transactions are told apart by their
 * epoch. Kafka's classic protocol runs many transactions in one epoch, so each also has a number.
 */
import type { LastMarker, OpenTransaction } from '../../log/transactions/transaction-state.ts'
import type { TransactionMarker, TransactionResolution } from '../../protocol/gen/tidemark/v1/transaction_coordinator.ts'
import { isLaterTransaction, NO_TRANSACTION_NUMBER, type StoredMarker } from '../../protocol/records/control-batch.ts'
import type { Participant } from './participants.ts'

/** A participant asks the coordinator about a transaction that has been open for this long. */
export const INQUIRE_AFTER_MS = 2000

/** The interval at which it repeats the inquiry. */
export const INQUIRY_INTERVAL_MS = 1000

export interface ProducerEpoch {
  readonly producerId: number
  readonly epoch: number
}

/** `nextEpoch` is `epoch` in Kafka's classic protocol, otherwise `epoch + 1`. */
export type Marker = Readonly<TransactionMarker>

/** A participant's question about one of its open transactions. */
export interface Inquiry extends ProducerEpoch {
  readonly participant: Participant
  /** How long the participant has known the transaction. */
  readonly ageMs: number
  /** Requests an immediate abort, because the client has lost its group membership. */
  readonly abandoned: boolean
  /** The principal that staged the offsets. Producer ids are not authenticated, so `abandoned` applies only if it owns the producer. */
  readonly principal?: string | undefined
}

/**
 * The response to an inquiry. Unless it is `pending`, the participant applies `marker`, and aborts the transaction if that does not end it.
 * It must do so only if the transaction that it asked about is still open, and not a later one of the same producer.
 */
export type Resolution = Readonly<TransactionResolution>

/**
 * What a marker means for the offsets or acknowledgements that its producer has pending in a group or queue. `pending.number` is undefined
 * if the transaction has its own epoch. Writes from an earlier transaction are aborted: they arrived after that transaction's marker.
 */
export function markerEffect(
  pending: { readonly epoch: number; readonly number?: number | undefined },
  marker: Marker,
): 'commit' | 'abort' | 'ignore' {
  const { epoch, number = marker.number } = pending
  if (epoch !== marker.epoch) return epoch > marker.epoch ? 'ignore' : 'abort'
  if (number !== marker.number) return isLaterTransaction(number, marker.number) ? 'ignore' : 'abort'
  return marker.committed ? 'commit' : 'abort'
}

/** Like `markerEffect`, where the marker may be missing or belong to another producer. */
export function ownMarkerEffect(pending: ProducerEpoch, marker: Marker | undefined): ReturnType<typeof markerEffect> {
  return marker?.producerId === pending.producerId ? markerEffect(pending, marker) : 'ignore'
}

/**
 * Returns the control batch that a partition must append for `marker`, or undefined if it has done so before. The batch is needed even
 * without an open transaction, because it fences writes that are still on their way.
 */
export function markerToAppend(open: OpenTransaction | undefined, last: LastMarker | undefined, marker: Marker): StoredMarker | undefined {
  const { producerId, nextEpoch, number } = marker
  if (last !== undefined && (last.epoch === nextEpoch ? !isLaterTransaction(number, last.number) : last.epoch > nextEpoch)) return undefined
  const effect = markerEffect(open ?? marker, marker)
  return effect === 'ignore' ? undefined : { producerId, epoch: nextEpoch, number, committed: effect === 'commit' }
}

/** Returns the control batch that aborts a hanging transaction, for which the coordinator will send no marker. */
export function hangingAbort(open: OpenTransaction, last: LastMarker | undefined, { fenced }: Resolution): StoredMarker {
  const epoch = fenced ? open.epoch + 1 : open.epoch
  // Keep the number of the last marker, so that a late copy of that marker is still recognized.
  return { producerId: open.producerId, epoch, number: last?.epoch === epoch ? last.number : NO_TRANSACTION_NUMBER, committed: false }
}

/** A delayed record that has not been written to its topic yet. */
import type { RecordContent } from '../../protocol/records/record-message.ts'

export interface WaitingRecord extends RecordContent {
  readonly topicId: string
  /** The target partition. Undefined if the partition is chosen by the key. */
  readonly partition: number | undefined
  /** When the delay began, in milliseconds since 1970. Undefined if the sender gave an absolute delivery time instead of a delay. */
  readonly delayStartMs?: number | undefined
}

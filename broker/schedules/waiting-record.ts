/** A delayed record that has not been written to its topic yet. */
import type { RecordContent } from '../../protocol/record-message.ts'

export interface WaitingRecord extends RecordContent {
  readonly topicId: string
  /** Undefined if the key selects the partition. */
  readonly partition: number | undefined
  /** When the delay began. Undefined if the record was sent with a delivery time. */
  readonly delayStartMs?: number | undefined
}

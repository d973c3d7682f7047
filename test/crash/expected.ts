/** The expected state of a log that is opened after a crash. */
import type { TopicConfig } from '../../protocol/settings/topic-config.ts'
import type { HistoryBatch } from '../log/transaction-history.ts'

export interface WrittenRecord {
  readonly offset: number
  readonly key: string | null
  readonly value: string | null
  readonly timestampMs: number
  readonly epoch: number
}

/** A batch of an idempotent producer. */
export interface SentBatch {
  readonly producerId: number
  readonly baseSequence: number
  readonly baseOffset: number
  readonly records: readonly WrittenRecord[]
}

/** What recovery must find after a crash at one point of the workload. The arrays are never modified after they are stored here. */
export interface Expected {
  readonly config: TopicConfig
  readonly nowMs: number
  /** All appended records, oldest first. */
  readonly records: readonly WrittenRecord[]
  readonly sent: readonly SentBatch[]
  /** All appended batches and transaction markers, oldest first. */
  readonly history: readonly HistoryBatch[]
  /** Offsets below this one were acknowledged as durable. */
  readonly durable: number
  /** Inclusive bounds of the log start offset. */
  readonly startMin: number
  readonly startMax: number
  /** Whether recovery may report a clean shutdown. True if the data directory was closed, closing or opening at the crash. */
  readonly mayBeClean: boolean
}

/** The events of the diagnostics channels. They also provide the attributes of spans. */
import type { Receipt } from '../types.ts'

/** An event of the tracing channel `tidemark:send`. All events of one send are the same object. */
export interface SendEvent {
  readonly topic: string
  /** The number of records. */
  readonly count: number
  /** The receipt, or the receipts of a list of records. Set on success, except for `enqueue` and sends in a transaction. */
  readonly result?: Receipt | readonly Receipt[]
  /** The cause of a failure. */
  readonly error?: unknown
}

/** An event of the tracing channel `tidemark:process`. All events of one handler call are the same object. */
export interface ProcessEvent {
  readonly topic: string
  readonly partition: number
  /** The offset of the message, or of the first message of a batch. Undefined for an empty batch. */
  readonly offset: bigint | undefined
  /** The number of messages of a batch. Undefined for a single message. */
  readonly count: number | undefined
  /** The consumer group or queue group. Undefined for a consumer without a group. */
  readonly group: string | undefined
  /** The delivery count of a job. Undefined for other messages. */
  readonly attempt: number | undefined
  /** The cause of a failure. */
  readonly error?: unknown
}

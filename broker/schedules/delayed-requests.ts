/** The requests that count, list and cancel delayed records, and their responses. They have the shape and the meaning of the gRPC messages. */
import type { toRecordMessage } from '../../protocol/records/record-message.ts'

interface TopicRequest {
  readonly topic: string
  /** Restricts the request to one partition of `__scheduled`. */
  readonly shard?: number | undefined
}

export interface DelayedRecordFilter {
  readonly key?: Buffer | undefined
  readonly dueFromMs?: number | undefined
  readonly dueBeforeMs?: number | undefined
}

interface FilteredRequest extends TopicRequest {
  readonly filter: DelayedRecordFilter | undefined
  /** The `nextCursor` of the previous response, or empty to start at the first record. */
  readonly cursor: string
}

/** A request for the number of delayed records per topic. An empty `topic` selects all topics. */
export type CountDelayedRecordsRequest = TopicRequest

export interface DelayedRecordCount {
  readonly topic: string
  readonly waiting: number
  readonly due: number
}

export interface CountDelayedRecordsResponse {
  readonly topics: DelayedRecordCount[]
}

export interface ListDelayedRecordsRequest extends FilteredRequest {
  /** The maximum number of records in the page. 0 selects the default. */
  readonly limit: number
}

export interface PendingRecord {
  readonly id: string
  readonly dueMs: number
  readonly partition?: number | undefined
  readonly record: ReturnType<typeof toRecordMessage> | undefined
}

export interface ListDelayedRecordsResponse {
  readonly records: PendingRecord[]
  /** The cursor for the next page. Empty on the last page. */
  readonly nextCursor: string
}

export interface CancelDelayedRecordsRequest extends FilteredRequest {
  readonly ids: string[]
  readonly all: boolean
  readonly dryRun: boolean
  /** The `bounds` of a dry run, which exclude the records that were sent after it. */
  readonly bounds?: string | undefined
}

export interface CancelDelayedRecordsResponse {
  readonly cancelled: number
  readonly delivering: number
  /** The cursor with which to continue the cancellation in another request. Empty if it is complete. */
  readonly nextCursor: string
  readonly lowerBound: boolean
  readonly bounds?: string | undefined
}

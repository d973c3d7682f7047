/** Listing, redriving and dropping dead letters are paginated. This file defines the request and result of one page. */
import type { RecordView } from '../../../protocol/records/batch-reader.ts'
import type { DeadLetterOrigin, SkipReason } from '../../../protocol/jobs/dead-letters.ts'

/** Maximum number of dead letters in a page. */
export const PAGE_SIZE_MAX = 1000

export interface LetterFilter {
  readonly reasonContains: string
  readonly reason?: string | undefined
  readonly key?: Buffer | undefined
  readonly sinceMs: number
}

export interface PageRequest {
  readonly action: 'list' | 'redrive' | 'drop'
  /** The queue's source topic, as opposed to its dead-letter topic. */
  readonly topic: string
  readonly group: string
  readonly filter: LetterFilter
  /** The token of the page to process, from an earlier response. Empty for the first page. */
  readonly pageToken: string
  /** Maximum number of dead letters in this page. 0 selects `PAGE_SIZE_MAX`. */
  readonly pageSize: number
  /** If true, nothing is changed. Always true for `list`. */
  readonly isDryRun: boolean
  /** Whether every group of the topic receives the redriven records. */
  readonly allGroups?: boolean | undefined
  /** How much of each dead letter the response includes: nothing, the record without its value and headers, or the full record. */
  readonly detail: 'none' | 'keys' | 'full'
  /** Idempotency key. Empty if the caller never retries. */
  readonly requestId: string
}

/** A record of the dead-letter topic that belongs to the queue. */
export interface Letter {
  readonly record: RecordView
  readonly origin: DeadLetterOrigin
}

/** Makes a redrive write the letter to `partition`. A move task's destination can have fewer partitions than the source. */
export function inPartition({ record, origin }: Letter, partition: number): Letter {
  return { record, origin: { ...origin, partition } }
}

export interface ListedLetter {
  /** The dead-letter topic. */
  readonly topic: string
  readonly partition: number
  readonly record: RecordView
  readonly originPartition: number
  readonly originOffset: number
  readonly attempts: number
  readonly reason: string
  readonly redriven: number
}

export interface SkippedLetter {
  readonly originPartition: number
  readonly originOffset: number
  readonly reason: SkipReason
}

export interface Page {
  readonly letters: readonly ListedLetter[]
  readonly count: number
  /** The number of dead letters in this page for each failure reason. Set only for `list`. */
  readonly reasons: readonly { readonly reason: string; readonly count: number }[]
  readonly skipped: readonly SkippedLetter[]
  /** The token of the next page. Empty if this is the last page. */
  readonly nextPageToken: string
  readonly samePageToken: string
}

export const EMPTY_PAGE: Page = { letters: [], count: 0, reasons: [], skipped: [], nextPageToken: '', samePageToken: '' }

export function matches({ reasonContains, reason, key, sinceMs }: LetterFilter, { record, origin }: Letter): boolean {
  if (!origin.reason.includes(reasonContains) || (reason !== undefined && origin.reason !== reason)) return false
  if (key !== undefined && record.key?.equals(key) !== true) return false
  return sinceMs === 0 || record.timestampMs >= sinceMs
}

/** The approximate size of a record in memory and in a response. */
export function sizeOf({ key, value, headers }: RecordView): number {
  return headers.reduce(
    (sum, [name, bytes]) => sum + name.length + (bytes?.length ?? 0) + 8,
    32 + (key?.length ?? 0) + (value?.length ?? 0),
  )
}

/** One page of a list, redrive or drop: its request, its result and its token. */
import type { RecordView } from '../../../protocol/batch-reader.ts'
import type { DeadLetterOrigin, SkipReason } from '../../../protocol/dead-letters.ts'
import { TidemarkError } from '../../../protocol/errors.ts'

/** Maximum number of letters in a page. */
export const PAGE_SIZE_MAX = 1000

export interface LetterFilter {
  readonly reasonContains: string
  readonly reason?: string | undefined
  readonly key?: Buffer | undefined
  readonly sinceMs: number
}

export interface PageRequest {
  readonly action: 'list' | 'redrive' | 'drop'
  /** The topic of the queue. */
  readonly topic: string
  readonly group: string
  readonly filter: LetterFilter
  /** Empty for the first page. */
  readonly pageToken: string
  /** 0 means `PAGE_SIZE_MAX`. */
  readonly pageSize: number
  /** Always true for `list`. */
  readonly isDryRun: boolean
  /** How much of each letter the page returns. */
  readonly detail: 'none' | 'keys' | 'full'
  /** Idempotency key. Empty if the caller never retries. */
  readonly requestId: string
}

/** A record of the dead-letter topic that belongs to the queue. */
export interface Letter {
  readonly record: RecordView
  readonly origin: DeadLetterOrigin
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
  /** Only for `list`. */
  readonly reasons: readonly { readonly reason: string; readonly count: number }[]
  readonly skipped: readonly SkippedLetter[]
  /** Empty after the last page. */
  readonly nextPageToken: string
  readonly samePageToken: string
}

export const EMPTY_PAGE: Page = { letters: [], count: 0, reasons: [], skipped: [], nextPageToken: '', samePageToken: '' }

/** Where a page starts. A page covers one partition of one dead-letter topic. */
export interface Cursor {
  /** The id of the dead-letter topic. */
  readonly topicId: string
  readonly partition: number
  readonly offset: number
  /** The high watermark at the first page of the partition. Letters that fail again arrive after it, so a redrive terminates. */
  readonly endOffset?: number | undefined
  /** An upper bound for the end of the page. */
  readonly stopOffset?: number | undefined
}

export function encodeCursor({ topicId, partition, offset, endOffset, stopOffset }: Cursor): string {
  return [topicId, partition, offset, endOffset, stopOffset].join('.')
}

export function decodeCursor(token: string): Cursor {
  const [, topicId, partition, offset, end, stop] = /^([\w-]{22})\.(\d{1,9})\.(\d{1,15})\.(\d{0,15})\.(\d{0,15})$/.exec(token) ?? []
  if (topicId === undefined) throw new TidemarkError('INVALID_REQUEST', 'page_token is malformed', { outcome: 'failed' })
  const [endOffset, stopOffset] = [end, stop].map((text) => (text ? Number(text) : undefined))
  return { topicId, partition: Number(partition), offset: Number(offset), endOffset, stopOffset }
}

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

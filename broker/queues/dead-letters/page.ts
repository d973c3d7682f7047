/** Listing, redriving and dropping dead letters are paginated. This file defines the request and result of one page. */
import type {
  DeadLetterFilter,
  ListDeadLettersRequest,
  ListDeadLettersResponse,
  RedriveDeadLettersRequest,
  RedriveDeadLettersResponse,
} from '../../../protocol/gen/tidemark/v1/dead_letters.ts'
import type { RecordView } from '../../../protocol/records/batch-reader.ts'
import type { DeadLetterOrigin } from '../../../protocol/jobs/dead-letters.ts'
import type { Sent } from '../../records/method.ts'

/** Maximum number of dead letters in a page. */
export const PAGE_SIZE_MAX = 1000

/** The fields of the three methods of `DeadLetters`. A list is a dry run. */
export interface PageRequest
  extends Readonly<RedriveDeadLettersRequest>,
    Readonly<Partial<Pick<ListDeadLettersRequest, 'countOnly' | 'keysOnly'>>> {
  readonly action: 'list' | 'redrive' | 'drop'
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

export type Page = Sent<ListDeadLettersResponse & RedriveDeadLettersResponse>

export const EMPTY_PAGE: Page = { letters: [], count: 0, reasons: [], skipped: [], nextPageToken: '', samePageToken: '' }

export function matches(filter: DeadLetterFilter | undefined, { record, origin }: Letter): boolean {
  const { reasonContains = '', reason, key, sinceMs = 0 } = filter ?? {}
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

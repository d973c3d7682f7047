/** Scans a partition for the records that are jobs of a queue: they match its filter, and were not redriven for another group. */
import type { RecordView } from '../../../protocol/records/batch-reader.ts'
import type { TidemarkError } from '../../../protocol/errors.ts'
import { isForOtherGroup } from '../../../protocol/jobs/dead-letters.ts'
import { memoryOf } from '../../../protocol/records/record-scanner.ts'
import type { Timers } from '../../../runtime/runtime.ts'
import { nextTurn } from '../../../runtime/turns.ts'
import { type DecodingFilter, isMalformed } from '../../records/decoding-filter.ts'
import type { RecordReader } from './record-reader.ts'

/** The number of records that are matched without yielding to the event loop. */
const STEP_RECORDS = 1000

/** A scan ends after this many records or bytes, so that its progress is stored and pending settlements are applied. */
const SCAN_RECORDS_MAX = 20_000
const SCAN_BYTES_MAX = 16 * 1024 * 1024

export interface FilteredScan<Match> {
  readonly group: string
  readonly filter: DecodingFilter | undefined
  readonly from: number
  /** Default: the last stable offset. */
  readonly endOffset?: number | undefined
  /** The scan ends at this number of matches. */
  readonly count: number
  /** Converts a record that matches, or is malformed and so may match. The reader's memory reservation covers it only until the next step. */
  readonly convert: (record: RecordView, isMalformed: boolean) => Match
  /** Whether the scan may wait for memory or take another step. */
  readonly mayContinue: () => boolean
  readonly timers: Pick<Timers, 'nextTurn'>
}

export interface FilteredRange<Match> {
  readonly upTo: number
  readonly matches: readonly Match[]
  /** See `ScannedRange.filtered`. */
  readonly filtered: readonly number[]
  /** Set if the filter cannot decode the record at `upTo` yet. */
  readonly blocked?: TidemarkError
}

export async function scanFiltered<Match>(reader: RecordReader, scan: FilteredScan<Match>): Promise<FilteredRange<Match>> {
  const { group, filter, count, convert, mayContinue, timers } = scan
  const matches: Match[] = []
  const filtered: number[] = []
  let [upTo, recordCount, bytes] = [scan.from, 0, 0]
  for (;;) {
    const range = await reader.ahead(upTo, STEP_RECORDS, recordCount === 0 && mayContinue(), scan.endOffset)
    for (const record of range.records) {
      const { offset } = record
      if (matches.length >= count) return { upTo: offset, matches, filtered }
      bytes += memoryOf(record)
      const verdict =
        !isForOtherGroup(record, group) && (filter === undefined || (filter.test(record) ?? (await filter.decide(record, range.records))))
      if (typeof verdict !== 'boolean' && !isMalformed(verdict)) return { upTo: offset, matches, filtered, blocked: verdict }
      if (verdict !== false) matches.push(convert(record, verdict !== true))
      else if (filtered.at(-1) === offset) filtered[filtered.length - 1] = offset + 1
      else filtered.push(offset, offset + 1)
    }
    upTo = range.upTo
    recordCount += range.records.length
    const isComplete = range.records.length === 0 || matches.length >= count || recordCount >= SCAN_RECORDS_MAX || bytes >= SCAN_BYTES_MAX
    if (isComplete || !mayContinue()) return { upTo, matches, filtered }
    await nextTurn(timers)
  }
}

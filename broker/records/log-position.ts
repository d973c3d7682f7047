/** The result of an offset lookup. */
import type { TidemarkError } from '../../protocol/errors.ts'
import type { OffsetGaps } from '../../protocol/gen/tidemark/v1/log.ts'

/** A leader's response to an offset lookup. */
export interface LogPosition {
  readonly logStartOffset: number
  /** The end of the range that read-committed consumers can read. */
  readonly stableOffset: number
  readonly highWatermark: number
  /** True if the partition has had transactions. Markers and aborted records then occupy offsets. */
  readonly hasTransactions?: boolean
  /** The offsets that restores have skipped. */
  readonly gaps?: OffsetGaps | undefined
  /** The record that was looked up, or undefined if there is none. */
  readonly found: { readonly offset: number; readonly timestampMs: number } | undefined
  /** Set if a lookup by offset has failed because the archive cannot return the record. `found` is then undefined. */
  readonly archiveError?: TidemarkError | undefined
  /** The number of committed records from `found` to `stableOffset`. Set only for a lookup by offset, and only if `hasTransactions`. */
  readonly recordCount?: number | undefined
}

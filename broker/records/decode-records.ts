/** Decodes records of stored batches within the node's read memory. */
import { readLastOffset } from '../../protocol/batch-header.ts'
import type { RecordView } from '../../protocol/batch-reader.ts'
import { scanBatch } from '../../protocol/record-scanner.ts'
import type { ReadLease } from '../limits/read-memory.ts'

/** How much memory a reader fills with decoded records at a time. A single record may take more. */
export const WINDOW_BYTES: number = 4 * 1024 * 1024

export interface Selection {
  readonly from: number
  /** Exclusive. */
  readonly upTo?: number
  /** Only these records. */
  readonly offsets?: ReadonlySet<number>
  readonly maxRecords?: number
  readonly maxBytes: number
  /** The reader needs the first record to make progress, so that record may exceed `maxBytes` and use the whole budget. */
  readonly needsFirst: boolean
}

export interface Decoded {
  /** Each has its own copy of its bytes. */
  readonly records: RecordView[]
  /** Every selected record before this offset is in `records`. */
  readonly nextOffset: number
  /** Set if decoding has stopped at `nextOffset` before the end of the batches: the timestamp of that record, or -Infinity if unreadable. */
  readonly stoppedAtMs: number | undefined
}

/**
 * Decodes as many selected records as the limits and the budget allow now, and adds their memory to `lease`. Never waits for the budget: if
 * a needed record does not fit, there are no records, and `lease.waitForRoom` waits. Rejects only if the first record cannot be read.
 */
export async function decodeRecords(lease: ReadLease, batches: readonly Buffer[], selection: Selection): Promise<Decoded> {
  const { from, upTo = Number.POSITIVE_INFINITY, offsets, maxRecords = Number.POSITIVE_INFINITY, maxBytes, needsFirst } = selection
  const records: RecordView[] = []
  const startBytes = lease.bytes
  let takenBytes = 0
  let nextOffset = from
  let nextMs = 0
  const selector = {
    select: (offset: number, timestampMs: number) => {
      if (offset < from) return 'skip'
      nextOffset = offset
      nextMs = timestampMs
      if (offset >= upTo || records.length >= maxRecords) return 'stop'
      return offsets?.has(offset) === false ? 'skip' : 'take'
    },
    admit: (bytes: number) => {
      const isNeeded = needsFirst && records.length === 0
      return (isNeeded || takenBytes + bytes <= maxBytes) && lease.tryGrow(startBytes + takenBytes + bytes, isNeeded)
    },
    accept: (record: RecordView, bytes: number) => {
      records.push(record)
      takenBytes += bytes
      nextOffset = record.offset + 1
    },
  }
  try {
    for (const batch of batches) {
      if (readLastOffset(batch) < from) continue
      if (!(await scanBatch(batch, selector, lease.memory.scannerOptions))) return { records, nextOffset, stoppedAtMs: nextMs }
      nextOffset = readLastOffset(batch) + 1
    }
    return { records, nextOffset, stoppedAtMs: undefined }
  } catch (error) {
    // The next read begins where this one has failed, and reports the error.
    if (records.length === 0) throw error
    return { records, nextOffset, stoppedAtMs: Number.NEGATIVE_INFINITY }
  } finally {
    lease.resize(startBytes + takenBytes)
  }
}

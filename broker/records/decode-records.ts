/** Decodes the records of stored batches within the node's read memory budget. */
import { readLastOffset } from '../../protocol/records/batch-header.ts'
import type { RecordView } from '../../protocol/records/batch-reader.ts'
import { scanBatch } from '../../protocol/records/record-scanner.ts'
import type { ReadLease } from '../limits/read-memory.ts'

/** The amount of decoded records that one reader holds at a time, in bytes. A single record may exceed it. */
export const WINDOW_BYTES: number = 4 * 1024 * 1024

export interface Selection {
  readonly from: number
  /** The offset at which decoding stops, exclusive. */
  readonly upTo?: number
  /** If set, only these offsets are selected. */
  readonly offsets?: ReadonlySet<number>
  readonly maxRecords?: number
  readonly maxBytes: number
  /**
   * True if the reader cannot make progress without the first record. That record may then exceed `maxBytes` and use the whole read memory
   * budget.
   */
  readonly needsFirst: boolean
}

export interface Decoded {
  /** The decoded records. Each has its own copy of its bytes, so it does not retain the batch. */
  readonly records: RecordView[]
  /** Every selected record before this offset is in `records`. */
  readonly nextOffset: number
  /**
   * If decoding stopped before the end of the batches, the timestamp of the record at `nextOffset`, or -Infinity if that record is
   * unreadable. Undefined if all batches were decoded.
   */
  readonly stoppedAtMs: number | undefined
}

/**
 * Decodes as many selected records as the limits and the budget currently allow, and charges their memory to `lease`. Never waits for
 * memory: if a required record does not fit, returns no records, and the caller should await `lease.waitForRoom`. Rejects only if the first
 * record is unreadable.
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
    // Return the records so far. The next read starts at the failed record and reports the error.
    if (records.length === 0) throw error
    return { records, nextOffset, stoppedAtMs: Number.NEGATIVE_INFINITY }
  } finally {
    lease.resize(startBytes + takenBytes)
  }
}

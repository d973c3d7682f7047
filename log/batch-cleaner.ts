/**
 * What compaction leaves of a batch: the newest record of each key, records without a key, and records without a value (tombstones) until
 * their time has come. The batch keeps its offsets, sequence, leader epoch and codec.
 */
import {
  BATCH_HEADER_BYTES,
  codecOf,
  isAppendTime,
  isControl,
  readAttributes,
  readBaseOffset,
  readBaseTimestamp,
  readLastOffset,
  readMaxTimestamp,
  readRecordCount,
} from '../protocol/batch-header.ts'
import { readDeleteHorizon, withoutRecords, withRecords } from '../protocol/batch-rewrite.ts'
import {
  compressAside,
  type CompressionName,
  compressionOfNumber,
  DECOMPRESSED_BYTES_MAX_DEFAULT,
  decompressAside,
  loadCodec,
} from '../protocol/compression.ts'
import { TidemarkError } from '../protocol/errors.ts'
import { RecordCursor } from '../protocol/record-cursor.ts'
import { decompressIfSmall } from '../protocol/record-scanner.ts'
import { varintSize, writeVarint } from '../protocol/varint.ts'
import { BATCH_BYTES_MAX } from './batch-walk.ts'
import type { CompactionPace } from './compaction-pace.ts'
import type { KeyOffsets } from './key-offsets.ts'

/** The clock is read once for so many records. */
export const LOOK_EVERY = 256

/** A log is not compacted again earlier than this because of tombstones that had to stay. */
const LOOK_AGAIN_MS = 60_000

/** A record grows by at most so many bytes when its timestamp counts from another time. */
const GROWTH_MAX = 16

/**
 * Inputs up to this size are compressed and decompressed on the event loop, in less than a millisecond. A round trip to the thread pool for
 * each small batch takes several times longer than the work itself.
 */
const INLINE_INPUT_BYTES_MAX = 16 * 1024

/** A small input that decompresses to more than this is decompressed again on the thread pool. */
const INLINE_OUTPUT_BYTES_MAX = 256 * 1024

/** The errors of a batch whose checksum is right and whose records cannot be read all the same. */
const UNREADABLE: ReadonlySet<string> = new Set(['CORRUPT_BATCH', 'LIMIT_EXCEEDED', 'UNSUPPORTED_COMPRESSION'])

export interface CleaningRules {
  /** The newest offset of each key that has a record between where the last pass ended and `endOffset`. */
  readonly keys: KeyOffsets
  /** Records at or beyond this offset stay. */
  readonly endOffset: number
  /** Tombstones at or beyond this offset stay, even when their time has come. */
  readonly tombstonesStayFrom: number
  /** The time that tombstones are compared with. */
  readonly nowMs: number
  /** When tombstones may go that this pass sees for the first time. */
  readonly newHorizonMs: number
  readonly deleteRetentionMs: number
  readonly pace: CompactionPace
  readonly signal: AbortSignal
  /** Whether the batch stays even when none of its records does. */
  isNeeded(batch: Buffer): boolean
}

export interface CleaningCounts {
  removedCount: number
  /** When the last of the remaining tombstones may go; 0: none remains. */
  tombstonesUntilMs: number
  /** Batches that nobody can read. They stay as they are. */
  unreadableCount: number
}

/** Returns the batch itself when all of it stays, undefined when nothing does. */
export async function cleanBatch(batch: Buffer, rules: CleaningRules, counts: CleaningCounts): Promise<Buffer | undefined> {
  if (readBaseOffset(batch) >= rules.endOffset || isControl(readAttributes(batch))) return batch
  const recordCount = readRecordCount(batch)
  if (recordCount === 0) return rules.isNeeded(batch) ? batch : undefined
  const plain = await readPlain(batch, rules.pace, rules.signal)
  if (plain === undefined) {
    counts.unreadableCount++
    return batch
  }
  const kept = await choose(batch, plain, rules)
  counts.removedCount += recordCount - kept.count
  if (kept.count === 0) return rules.isNeeded(batch) ? withoutRecords(batch) : undefined
  const horizonMs = readDeleteHorizon(batch)
  // This pass has not removed what a tombstone at or beyond the end deletes. Its time begins with a pass that reaches beyond the batch.
  const isFirstSight = kept.hasTombstone && horizonMs === undefined && readLastOffset(batch) < rules.endOffset
  if (kept.count === recordCount && !isFirstSight) {
    noteTombstones(batch, kept, rules, counts)
    return batch
  }
  const cleaned = await rebuild(batch, plain, kept, isFirstSight ? rules.newHorizonMs : undefined)
  noteTombstones(cleaned, kept, rules, counts)
  return cleaned
}

/** The bytes that hold the records of a batch, decompressed. Undefined when nobody can read them. */
export async function readPlain(batch: Buffer, pace: CompactionPace, signal: AbortSignal): Promise<Buffer | undefined> {
  try {
    const codec = codecOf(readAttributes(batch))
    const packed = batch.subarray(BATCH_HEADER_BYTES)
    const plain = codec === 0 ? batch : await decompress(compressionOfNumber(codec), packed)
    const record = new RecordCursor(batch, plain)
    for (let index = 1; record.next(); index++) if (index % LOOK_EVERY === 0 && pace.isTurnOver) await pace.pause(signal)
    return plain
  } catch (error) {
    // The node does not look into compressed batches, so a producer may have sent anything under a right checksum.
    if (TidemarkError.is(error) && UNREADABLE.has(error.code)) return undefined
    throw error
  }
}

async function decompress(name: CompressionName, packed: Buffer): Promise<Buffer> {
  const plain =
    packed.length <= INLINE_INPUT_BYTES_MAX ? decompressIfSmall(await loadCodec(name), packed, INLINE_OUTPUT_BYTES_MAX) : undefined
  return plain ?? decompressAside(name, packed, DECOMPRESSED_BYTES_MAX_DEFAULT)
}

async function compress(name: CompressionName, plain: Buffer): Promise<Buffer> {
  return plain.length <= INLINE_INPUT_BYTES_MAX ? (await loadCodec(name)).compress(plain) : compressAside(name, plain)
}

/** The records of a batch that stay. */
interface Kept {
  readonly count: number
  /** Begin and end of each run of neighbours among them, by position. */
  readonly runs: readonly number[]
  readonly maxTimestamp: number
  readonly hasTombstone: boolean
}

function noteTombstones(batch: Buffer, { hasTombstone }: Kept, rules: CleaningRules, counts: CleaningCounts): void {
  const horizonMs = hasTombstone ? readDeleteHorizon(batch) : undefined
  if (horizonMs === undefined) return
  // A tombstone that had to stay although its time has come is looked at again, but not all the time.
  const againMs = horizonMs > rules.nowMs ? horizonMs : rules.nowMs + Math.max(rules.deleteRetentionMs, LOOK_AGAIN_MS)
  counts.tombstonesUntilMs = Math.max(counts.tombstonesUntilMs, againMs)
}

async function choose(batch: Buffer, plain: Buffer, rules: CleaningRules): Promise<Kept> {
  const { pace, signal, nowMs, tombstonesStayFrom } = rules
  const baseOffset = readBaseOffset(batch)
  const baseTimestamp = readBaseTimestamp(batch)
  const areTombstonesDue = nowMs >= (readDeleteHorizon(batch) ?? Number.POSITIVE_INFINITY)
  const dueBelow = areTombstonesDue ? tombstonesStayFrom - baseOffset : 0
  const record = new RecordCursor(batch, plain)
  const runs: number[] = []
  let count = 0
  let hasTombstone = false
  let maxTimestamp = -1
  for (let index = 1; record.next(); index++) {
    if (index % LOOK_EVERY === 0 && pace.isTurnOver) await pace.pause(signal)
    const isTombstone = !record.hasValue && record.keyStart >= 0
    if (isSuperseded(record, plain, baseOffset, rules) || (isTombstone && record.offsetDelta < dueBelow)) continue
    count++
    hasTombstone ||= isTombstone
    maxTimestamp = Math.max(maxTimestamp, baseTimestamp + record.timestampDelta)
    if (runs.at(-1) === record.start) runs[runs.length - 1] = record.end
    else runs.push(record.start, record.end)
  }
  return { count, runs, hasTombstone, maxTimestamp: isAppendTime(readAttributes(batch)) ? readMaxTimestamp(batch) : maxTimestamp }
}

function isSuperseded(record: RecordCursor, plain: Buffer, baseOffset: number, { keys, endOffset }: CleaningRules): boolean {
  const offset = baseOffset + record.offsetDelta
  if (record.keyStart < 0 || offset >= endOffset || keys.keyCount === 0) return false
  return keys.newestOf(plain, record.keyStart, record.keyEnd) > offset
}

/** Makes the batch of the kept records. With `horizonMs` it is marked with that delete horizon. */
async function rebuild(batch: Buffer, plain: Buffer, kept: Kept, horizonMs: number | undefined): Promise<Buffer> {
  const codec = codecOf(readAttributes(batch))
  const records = horizonMs === undefined ? joinRuns(plain, kept.runs) : retime(batch, plain, kept, horizonMs)
  const packed = codec === 0 ? records : await compress(compressionOfNumber(codec), records)
  const { count: recordCount, maxTimestamp } = kept
  if (BATCH_HEADER_BYTES + packed.length <= BATCH_BYTES_MAX)
    return withRecords(batch, { records: packed, recordCount, maxTimestamp, deleteHorizonMs: horizonMs })
  // No reader would take so large a batch. Without a horizon the timestamps stay as they were, and so do the tombstones, for ever.
  if (horizonMs !== undefined) return rebuild(batch, plain, kept, undefined)
  throw new TidemarkError('LIMIT_EXCEEDED', `a batch compresses to ${packed.length} bytes, more than the ${batch.length} it had`)
}

function joinRuns(plain: Buffer, runs: readonly number[]): Buffer {
  const pieces: Buffer[] = []
  for (let at = 0; at < runs.length; at += 2) pieces.push(plain.subarray(runs[at], runs[at + 1]))
  return Buffer.concat(pieces)
}

/** The kept records, with timestamps that count from `horizonMs`. */
function retime(batch: Buffer, plain: Buffer, { runs, count }: Kept, horizonMs: number): Buffer {
  const shift = readBaseTimestamp(batch) - horizonMs
  const record = new RecordCursor(batch, plain)
  const out = Buffer.allocUnsafeSlow(plain.length + count * GROWTH_MAX)
  let end = 0
  for (let run = 0; record.next(); ) {
    while (run < runs.length && (runs[run + 1] as number) <= record.start) run += 2
    if (run >= runs.length || record.start < (runs[run] as number)) continue
    const timestampDelta = record.timestampDelta + shift
    end = writeVarint(out, 1 + varintSize(timestampDelta) + record.end - record.restStart, end)
    out[end++] = record.attributes
    end = writeVarint(out, timestampDelta, end)
    end += plain.copy(out, end, record.restStart, record.end)
  }
  return out.subarray(0, end)
}

/**
 * Compacts a single batch. It retains the newest record of each key, records without a key, and tombstones whose delete horizon has not
 * passed. The batch keeps its offsets, sequence number, leader epoch and codec.
 *
 * An aborted batch loses all its records, and a committed one loses its transactional flag. Neither needs its marker afterwards, but
 * a mirror that has copied the batch earlier does, so a marker expires like a tombstone.
 */
import {
  BATCH_HEADER_BYTES,
  codecOf,
  isAppendTime,
  isControl,
  isTransactional,
  readAttributes,
  readBaseOffset,
  readBaseTimestamp,
  readLastOffset,
  readMaxTimestamp,
  readRecordCount,
  stampAppendTime,
} from '../../protocol/records/batch-header.ts'
import { asPlainBatch, readDeleteHorizon, withoutRecords, withRecords } from '../../protocol/records/batch-rewrite.ts'
import {
  CODECS,
  compress,
  type CompressionName,
  compressionOfNumber,
  DECOMPRESSED_BYTES_MAX_DEFAULT,
  decompressAsync,
  INLINE_INPUT_BYTES_MAX,
} from '../../protocol/compression/compression.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { readMarker } from '../../protocol/records/control-batch.ts'
import { RecordCursor } from '../../protocol/records/record-cursor.ts'
import { decompressIfSmall } from '../../protocol/records/record-scanner.ts'
import { varintSize, writeVarint } from '../../protocol/records/varint.ts'
import { BATCH_BYTES_MAX } from '../segments/batch-walk.ts'
import type { CompactionPace } from './compaction-pace.ts'
import type { KeyOffsets } from './key-offsets.ts'
import type { SupersededOffsets } from './superseded-offsets.ts'

/** Number of records between two checks of whether to yield to the event loop. */
export const YIELD_CHECK_RECORDS = 256

/** Minimum delay before expired tombstones that could not be removed trigger another compaction. */
const TOMBSTONE_RECHECK_MS = 60_000

/** Maximum number of bytes by which a record grows when its timestamp delta is recomputed for a new base timestamp. */
const GROWTH_MAX = 16

/** Maximum output of a decompression on the event loop. A batch that exceeds it is decompressed again on the thread pool. */
const INLINE_OUTPUT_BYTES_MAX = 256 * 1024

/** Error codes of a batch that has a valid checksum but undecodable records. */
const UNREADABLE: ReadonlySet<string> = new Set(['CORRUPT_BATCH', 'LIMIT_EXCEEDED', 'UNSUPPORTED_COMPRESSION'])

export interface CleaningRules {
  /** The newest offset of each key in the last part of the range being compacted, which ends at `endOffset`. */
  readonly keys: KeyOffsets
  /** The records that the earlier parts of that range supersede. Undefined if the range has only one part. */
  readonly superseded?: SupersededOffsets | undefined
  /** Records at or above this offset are retained. */
  readonly endOffset: number
  /** Tombstones at or above this offset are retained even after their delete horizon. */
  readonly retainTombstonesFrom: number
  /** The current time, for comparison with delete horizons. */
  readonly nowMs: number
  /** The delete horizon (the time after which a tombstone may be removed) to set on batches that do not have one yet. */
  readonly newHorizonMs: number
  readonly deleteRetentionMs: number
  /** False for internal topics, which are not mirrored, and whose markers would slow the loading of a coordinator. */
  readonly retainsMarkers: boolean
  readonly pace: CompactionPace
  readonly signal: AbortSignal
  /** Whether the batch must be retained even if all its records are removed. */
  isNeeded(batch: Buffer): boolean
}

/** The tombstones that are retained beyond their delete horizon. */
export interface OverdueTombstones {
  /** Their uncompressed size. */
  overdueBytes: number
  /** The offset after the last one, or 0. */
  overdueBelow: number
}

export interface CleaningCounts extends OverdueTombstones {
  removedCount: number
  /** The latest time at which a retained tombstone or marker becomes removable, or 0 if there is none. */
  tombstonesUntilMs: number
  /** Batches that could not be decoded. They are retained unchanged. */
  unreadableCount: number
  /** The offset after the last tombstone that was removed because it had expired, or 0. */
  expiredBelow: number
}

/** Returns the compacted batch: the same buffer if nothing changed, or undefined if the whole batch is removed. */
export async function cleanBatch(
  batch: Buffer,
  rules: CleaningRules,
  counts: CleaningCounts,
  isAborted = false,
): Promise<Buffer | undefined> {
  const attributes = readAttributes(batch)
  if (readBaseOffset(batch) >= rules.endOffset) return batch
  if (isControl(attributes)) return cleanMarker(batch, rules, counts)
  if (!isTransactional(attributes)) return cleanRecords(batch, rules, counts)
  if (isAborted) counts.removedCount += readRecordCount(batch)
  return cleanRecords(isAborted ? withoutRecords(batch) : asPlainBatch(batch), rules, counts)
}

function cleanMarker(marker: Buffer, rules: CleaningRules, counts: CleaningCounts): Buffer | undefined {
  if (rules.isNeeded(marker)) return marker
  if (!rules.retainsMarkers) return undefined
  const horizonMs = readDeleteHorizon(marker)
  if (readMarker(marker) === undefined || (horizonMs !== undefined && horizonMs <= rules.nowMs)) return undefined
  counts.tombstonesUntilMs = Math.max(counts.tombstonesUntilMs, horizonMs ?? rules.newHorizonMs)
  if (horizonMs !== undefined) return marker
  const [records, maxTimestamp] = [marker.subarray(BATCH_HEADER_BYTES), readMaxTimestamp(marker)]
  const marked = withRecords(marker, { records, recordCount: 1, maxTimestamp, deleteHorizonMs: rules.newHorizonMs })
  // A marker has a fixed layout, so its timestamp delta cannot be rebased. With append time, readers ignore that delta.
  stampAppendTime(marked, 0, maxTimestamp)
  return marked
}

async function cleanRecords(batch: Buffer, rules: CleaningRules, counts: CleaningCounts): Promise<Buffer | undefined> {
  const recordCount = readRecordCount(batch)
  if (recordCount === 0) return rules.isNeeded(batch) ? batch : undefined
  const plain = await readPlain(batch, rules.pace, rules.signal)
  if (plain === undefined) {
    counts.unreadableCount++
    return batch
  }
  const kept = await selectRetained(batch, plain, rules)
  counts.removedCount += recordCount - kept.count
  counts.expiredBelow = Math.max(counts.expiredBelow, kept.expiredBelow)
  counts.overdueBytes += kept.overdueBytes
  counts.overdueBelow = Math.max(counts.overdueBelow, kept.overdueBelow)
  if (kept.count === 0) return rules.isNeeded(batch) ? withoutRecords(batch) : undefined
  const horizonMs = readDeleteHorizon(batch)
  // Set the delete horizon only if the pass covers the whole batch. A tombstone at or above `endOffset` must not start to expire, because
  // the older records of its key have not been removed yet.
  const needsHorizon = kept.hasTombstone && horizonMs === undefined && readLastOffset(batch) < rules.endOffset
  if (kept.count === recordCount && !needsHorizon) {
    noteTombstones(batch, kept, rules, counts)
    return batch
  }
  const cleaned = await rebuild(batch, plain, kept, needsHorizon ? rules.newHorizonMs : undefined)
  noteTombstones(cleaned, kept, rules, counts)
  return cleaned
}

/** Returns the buffer that holds the batch's uncompressed records, or undefined if they cannot be decoded. */
export async function readPlain(batch: Buffer, pace: CompactionPace, signal: AbortSignal): Promise<Buffer | undefined> {
  try {
    const codec = codecOf(readAttributes(batch))
    const packed = batch.subarray(BATCH_HEADER_BYTES)
    const plain = codec === 0 ? batch : await decompress(compressionOfNumber(codec), packed)
    const record = new RecordCursor(batch, plain)
    for (let index = 1; record.next(); index++) if (index % YIELD_CHECK_RECORDS === 0 && pace.shouldYield) await pace.pause(signal)
    return plain
  } catch (error) {
    // A valid checksum does not prove that the records are decodable: the batch may have been stored without being decompressed.
    if (TidemarkError.is(error) && UNREADABLE.has(error.code)) return undefined
    throw error
  }
}

async function decompress(name: CompressionName, packed: Buffer): Promise<Buffer> {
  const plain = packed.length <= INLINE_INPUT_BYTES_MAX ? decompressIfSmall(CODECS[name], packed, INLINE_OUTPUT_BYTES_MAX) : undefined
  return plain ?? decompressAsync(name, packed, DECOMPRESSED_BYTES_MAX_DEFAULT)
}

/** The records of a batch that compaction retains. */
interface RetainedRecords extends OverdueTombstones {
  readonly count: number
  /** Start and end positions of each run of adjacent retained records. */
  readonly runs: readonly number[]
  readonly maxTimestamp: number
  readonly hasTombstone: boolean
  readonly expiredBelow: number
}

function noteTombstones(batch: Buffer, { hasTombstone }: RetainedRecords, rules: CleaningRules, counts: CleaningCounts): void {
  const horizonMs = hasTombstone ? readDeleteHorizon(batch) : undefined
  if (horizonMs === undefined) return
  // An expired tombstone that could not be removed is checked again after a delay.
  const recheckMs = horizonMs > rules.nowMs ? horizonMs : rules.nowMs + Math.max(rules.deleteRetentionMs, TOMBSTONE_RECHECK_MS)
  counts.tombstonesUntilMs = Math.max(counts.tombstonesUntilMs, recheckMs)
}

async function selectRetained(batch: Buffer, plain: Buffer, rules: CleaningRules): Promise<RetainedRecords> {
  const { pace, signal, nowMs, retainTombstonesFrom: tombstonesStayFrom } = rules
  const baseOffset = readBaseOffset(batch)
  const baseTimestamp = readBaseTimestamp(batch)
  const areTombstonesDue = nowMs >= (readDeleteHorizon(batch) ?? Number.POSITIVE_INFINITY)
  const dueBelow = areTombstonesDue ? tombstonesStayFrom - baseOffset : 0
  const record = new RecordCursor(batch, plain)
  const runs: number[] = []
  let count = 0
  let hasTombstone = false
  let maxTimestamp = -1
  let expiredBelow = 0
  const overdue = { overdueBytes: 0, overdueBelow: 0 }
  for (let index = 1; record.next(); index++) {
    if (index % YIELD_CHECK_RECORDS === 0 && pace.shouldYield) await pace.pause(signal)
    const isTombstone = !record.hasValue && record.keyStart >= 0
    if (isSuperseded(record, plain, baseOffset, rules)) continue
    if (isTombstone && record.offsetDelta < dueBelow) {
      expiredBelow = baseOffset + record.offsetDelta + 1
      continue
    }
    if (isTombstone && areTombstonesDue) {
      overdue.overdueBytes += record.end - record.start
      overdue.overdueBelow = baseOffset + record.offsetDelta + 1
    }
    count++
    hasTombstone ||= isTombstone
    maxTimestamp = Math.max(maxTimestamp, baseTimestamp + record.timestampDelta)
    if (runs.at(-1) === record.start) runs[runs.length - 1] = record.end
    else runs.push(record.start, record.end)
  }
  if (isAppendTime(readAttributes(batch))) maxTimestamp = readMaxTimestamp(batch)
  return { count, runs, hasTombstone, maxTimestamp, expiredBelow, ...overdue }
}

function isSuperseded(record: RecordCursor, plain: Buffer, baseOffset: number, { keys, superseded, endOffset }: CleaningRules): boolean {
  const offset = baseOffset + record.offsetDelta
  if (record.keyStart < 0 || offset >= endOffset || keys.keyCount === 0) return false
  return superseded?.has(offset) === true || keys.newestOf(plain, record.keyStart, record.keyEnd) > offset
}

/** Builds a batch from the retained records, with `horizonMs` as its delete horizon if given. */
async function rebuild(batch: Buffer, plain: Buffer, kept: RetainedRecords, horizonMs: number | undefined): Promise<Buffer> {
  const codec = codecOf(readAttributes(batch))
  const records = horizonMs === undefined ? joinRuns(plain, kept.runs) : rebaseTimestamps(batch, plain, kept, horizonMs)
  const packed = codec === 0 ? records : await compress(compressionOfNumber(codec), records)
  const { count: recordCount, maxTimestamp } = kept
  if (BATCH_HEADER_BYTES + packed.length <= BATCH_BYTES_MAX)
    return withRecords(batch, { records: packed, recordCount, maxTimestamp, deleteHorizonMs: horizonMs })
  // Readers would reject a batch this large. Rebuild it without a delete horizon, so that its timestamp deltas do not grow. Its tombstones
  // then never expire.
  if (horizonMs !== undefined) return rebuild(batch, plain, kept, undefined)
  throw new TidemarkError(
    'LIMIT_EXCEEDED',
    `a compacted batch compresses to ${packed.length} bytes, which exceeds the batch size limit (the original has ${batch.length} bytes)`,
  )
}

function joinRuns(plain: Buffer, runs: readonly number[]): Buffer {
  const pieces: Buffer[] = []
  for (let at = 0; at < runs.length; at += 2) pieces.push(plain.subarray(runs[at], runs[at + 1]))
  return Buffer.concat(pieces)
}

/** Returns the retained records with their timestamp deltas relative to `horizonMs`, which replaces the batch's base timestamp. */
function rebaseTimestamps(batch: Buffer, plain: Buffer, { runs, count }: RetainedRecords, horizonMs: number): Buffer {
  const shift = readBaseTimestamp(batch) - horizonMs
  const record = new RecordCursor(batch, plain)
  const out = Buffer.allocUnsafeSlow(plain.length + count * GROWTH_MAX)
  let end = 0
  for (let run = 0; record.next();) {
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

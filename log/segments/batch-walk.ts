/** Iterates over the batches in a segment file. Lengths, offsets and checksums are validated before they are used. */
import {
  BATCH_HEADER_BYTES,
  batchSizeAt,
  isChecksumValid,
  readBaseOffset,
  readLastOffset,
  readLastOffsetDelta,
} from '../../protocol/records/batch-header.ts'
import { TOPIC_SETTINGS } from '../../protocol/settings/topic-config.ts'
import { thrownMessage } from '../../runtime/identity.ts'
import type { FileHandle } from '../../runtime/runtime.ts'
import { isUnreadable } from '../directory/directory-health.ts'

/** The largest batch that any topic can accept. A larger length field indicates corruption. */
export const BATCH_BYTES_MAX: number = largestBatchBytes()

const CHUNK_BYTES = 1024 * 1024

const MAGIC_AT = 16
const MAGIC = 2

/** A position in a segment that does not hold a valid batch. */
export interface Damage {
  readonly position: number
  readonly what: string
  /** True if the batch has a valid checksum but an unsupported format version, which a crash cannot cause. */
  readonly isOtherFormat?: boolean
  /** The read failed with an I/O error. The data itself may be intact. */
  readonly isUnreadable?: boolean
}

/**
 * The result of parsing one batch in a chunk. `batch`: a complete batch. `short`: the batch needs `neededBytes`, more than remain in the
 * chunk. `damaged`: there is no valid batch.
 */
export type Step =
  | { readonly kind: 'batch'; readonly sizeBytes: number }
  | { readonly kind: 'short'; readonly neededBytes: number }
  | ({ readonly kind: 'damaged' } & Omit<Damage, 'position'>)

/**
 * Validates the batch at position `at` of the chunk. `fileBytesLeft` is the number of bytes from there to the end of the file, and
 * `nextOffset` is the lowest valid base offset. The header is validated as soon as the chunk contains it, and the checksum (if `checkCrc`)
 * once the batch is complete.
 */
export function stepAt(chunk: Buffer, at: number, fileBytesLeft: number, nextOffset: number, checkCrc: boolean): Step {
  if (fileBytesLeft < BATCH_HEADER_BYTES) return { kind: 'damaged', what: `${fileBytesLeft} bytes are too few for a batch header` }
  if (chunk.length - at < BATCH_HEADER_BYTES) return { kind: 'short', neededBytes: BATCH_HEADER_BYTES }
  try {
    const sizeBytes = batchSizeAt(chunk, at, chunk.length, BATCH_BYTES_MAX) as number
    if (sizeBytes > fileBytesLeft) return { kind: 'damaged', what: `a batch claims ${sizeBytes} bytes, the file has ${fileBytesLeft} left` }
    const isWhole = sizeBytes <= chunk.length - at
    if (chunk[at + MAGIC_AT] !== MAGIC) {
      if (!isWhole) return { kind: 'short', neededBytes: sizeBytes }
      const what = `record format ${chunk[at + MAGIC_AT]} instead of ${MAGIC}`
      return { kind: 'damaged', what, isOtherFormat: isChecksumValid(chunk, at) }
    }
    const baseOffset = readBaseOffset(chunk, at)
    if (baseOffset < nextOffset || readLastOffsetDelta(chunk, at) < 0)
      return { kind: 'damaged', what: `offsets ${baseOffset} to ${readLastOffset(chunk, at)} where ${nextOffset} or more is expected` }
    if (!isWhole) return { kind: 'short', neededBytes: sizeBytes }
    if (checkCrc && !isChecksumValid(chunk, at))
      return { kind: 'damaged', what: `the checksum of the batch at offset ${baseOffset} is wrong` }
    return { kind: 'batch', sizeBytes }
  } catch (error) {
    return { kind: 'damaged', what: thrownMessage(error) }
  }
}

/** Whether a batch may start at `offset` when `expected` is the next offset of the log. Compaction gaps are allowed below `sparseBelow`. */
export function follows(offset: number, expected: number, sparseBelow: number): boolean {
  return offset === expected || (offset > expected && offset <= sparseBelow)
}

/** Describes a batch whose offsets reach past `endOffset`, the end of its segment. */
export function beyondSegment(batch: Buffer, endOffset: number): string {
  return `a batch ends at offset ${readLastOffset(batch)}, but its segment ends before offset ${endOffset}`
}

export interface ReadRange {
  /** The read starts at the batch that contains this offset, or at the next batch if the offset is in a gap. */
  readonly offset: number
  /** Maximum size of the returned batches. The first batch is returned even if it is larger. */
  readonly maxBytes: number
  /** Only batches that end below this offset are returned. */
  readonly endOffset: number
  /** Compaction gaps are allowed below this offset. */
  readonly sparseBelow: number
  /** Whether to verify the checksums of the returned batches. */
  readonly checkCrc: boolean
}

/**
 * The result of a read, at file position `position`. `none` means that no batch can be returned. In that case `firstOffset` is the base
 * offset of the batch that was excluded by `endOffset`, or undefined at the end of the file.
 */
export type ReadResult =
  | {
      readonly kind: 'batches'
      readonly batches: Buffer
      readonly position: number
      readonly firstOffset: number
      readonly nextOffset: number
    }
  | { readonly kind: 'none'; readonly position: number; readonly firstOffset: number | undefined }
  | ({ readonly kind: 'damage' } & Damage)

/** The result of searching one chunk. `more`: continue at `position` with a chunk of at least `neededBytes`. */
export type ChunkResult =
  ReadResult | { readonly kind: 'more'; readonly position: number; readonly neededBytes: number; readonly nextOffset: number }

/** Extracts the requested batches from a chunk that starts at a batch boundary. */
export function extractBatches(chunk: Buffer, position: number, fileBytes: number, firstOffset: number, range: ReadRange): ChunkResult {
  let nextOffset = firstOffset
  let start = -1
  let excludedOffset: number | undefined
  let at = 0
  while (position + at < fileBytes) {
    const step = readStepAt(chunk, at, fileBytes - position - at, nextOffset, range)
    if (step.kind === 'damaged') {
      // Return the valid batches before the corruption. The next read starts at the corruption and reports it.
      if (start >= 0) break
      return { kind: 'damage', position: position + at, what: step.what }
    }
    if (step.kind === 'short') {
      if (start >= 0) break
      return { kind: 'more', position: position + at, neededBytes: step.neededBytes, nextOffset }
    }
    // Stop at an offset gap that compaction cannot explain. The next read starts there and reports the corruption.
    if (start >= 0 && !follows(readBaseOffset(chunk, at), nextOffset, range.sparseBelow)) break
    const lastOffset = readLastOffset(chunk, at)
    if (lastOffset >= range.endOffset) {
      excludedOffset = readBaseOffset(chunk, at)
      break
    }
    if (start >= 0 && at + step.sizeBytes - start > range.maxBytes) break
    if (start < 0 && lastOffset >= range.offset) start = at
    nextOffset = lastOffset + 1
    at += step.sizeBytes
    // The chunk ended at a batch boundary before the requested offset, so ask the caller for more data.
    if (at === chunk.length && start < 0 && position + at < fileBytes)
      return { kind: 'more', position: position + at, neededBytes: BATCH_HEADER_BYTES, nextOffset }
    if (at === chunk.length) break
  }
  if (start < 0) return { kind: 'none', position: position + at, firstOffset: excludedOffset }
  const batches = chunk.subarray(start, at)
  return { kind: 'batches', batches, position: position + start, firstOffset: readBaseOffset(batches), nextOffset }
}

/** Like `stepAt`, but does not verify the checksums of batches before the requested offset. */
function readStepAt(chunk: Buffer, at: number, fileBytesLeft: number, nextOffset: number, { offset, checkCrc }: ReadRange): Step {
  const step = stepAt(chunk, at, fileBytesLeft, nextOffset, false)
  if (!checkCrc || step.kind !== 'batch' || readLastOffset(chunk, at) < offset || isChecksumValid(chunk, at)) return step
  return { kind: 'damaged', what: `the checksum of the batch at offset ${readBaseOffset(chunk, at)} is wrong` }
}

export interface ScanRange {
  readonly from: number
  readonly to: number
  /** The lowest valid base offset of the first batch. If undefined, offsets are not validated. */
  readonly firstOffset: number | undefined
  readonly checkCrc: boolean
  /** The scan stops after the batch that reaches this many bytes. Default: no limit. */
  readonly maxBytes?: number
}

/** Where a scan stopped. `damage` is set if it stopped at corruption. */
export interface ScanEnd {
  readonly position: number
  readonly damage: Damage | undefined
}

export interface PlacedBatch {
  readonly batch: Buffer
  readonly position: number
}

/**
 * Reads a file in chunks and yields the complete batches of each. The buffers are valid until the next iteration. Stops at the first
 * corruption.
 */
export async function* batchChunks(handle: FileHandle, range: ScanRange): AsyncGenerator<readonly PlacedBatch[], ScanEnd, undefined> {
  // Reuse one buffer for all chunks, because off-heap memory is freed late.
  let memory = Buffer.alloc(0)
  let { from: position } = range
  let nextOffset = range.firstOffset ?? 0
  const usualBytes = Math.min(CHUNK_BYTES, range.maxBytes ?? CHUNK_BYTES)
  const end = Math.min(range.to, range.from + (range.maxBytes ?? range.to))
  let chunkBytes = usualBytes
  while (position < end) {
    const length = Math.min(chunkBytes, range.to - position)
    if (memory.length < length) memory = Buffer.allocUnsafeSlow(length)
    const chunk = await readChunk(handle, position, length, memory)
    if (!Buffer.isBuffer(chunk)) return { position, damage: chunk }
    const batches: PlacedBatch[] = []
    let at = 0
    let damage: Damage | undefined
    chunkBytes = usualBytes
    while (position + at < end && damage === undefined) {
      const step = stepAt(chunk, at, range.to - position - at, nextOffset, range.checkCrc)
      if (step.kind === 'damaged') damage = { position: position + at, what: step.what, isOtherFormat: step.isOtherFormat === true }
      if (step.kind === 'short') chunkBytes = Math.max(usualBytes, step.neededBytes)
      if (step.kind !== 'batch') break
      const batch = chunk.subarray(at, at + step.sizeBytes)
      batches.push({ batch, position: position + at })
      if (range.firstOffset !== undefined) nextOffset = readLastOffset(batch) + 1
      at += step.sizeBytes
    }
    if (at === 0 && damage === undefined && chunk.length < length) damage = { position, what: 'the file ends early' }
    position += at
    if (batches.length > 0) yield batches
    if (damage !== undefined) return { position, damage }
  }
  return { position, damage: undefined }
}

/** Reads `length` bytes into `memory`, or fewer at the end of the file. */
export async function readChunk(handle: FileHandle, position: number, length: number, memory: Buffer): Promise<Buffer | Damage> {
  try {
    return memory.subarray(0, await handle.read(memory, 0, length, position))
  } catch (error) {
    if (!isUnreadable(error)) throw error
    return { position, what: `the disk read failed: ${error.message}`, isUnreadable: true }
  }
}

function largestBatchBytes(): number {
  const type = TOPIC_SETTINGS['max.message.bytes']?.type
  return type?.kind === 'size' ? type.max : 0
}

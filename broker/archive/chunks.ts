/**
 * The format of an object with records. Pure.
 *
 * ```
 * object = chunks
 * chunk  = whole batches as the log stores them, then a table of the aborted transactions that overlap them, if there are any
 * ```
 * The manifest has the size and checksum of each chunk, so one ranged request returns all that a reader needs.
 */
import type { AbortedTransaction } from '../../log/transactions/aborted-index.ts'
import type { BatchesWithAborted } from '../../log/transactions/committed-reads.ts'
import { encodeTable, TableReader } from '../../log/transactions/number-tables.ts'
import {
  DELETE_HORIZON_BIT,
  isAppendTime,
  isTransactional,
  readAttributes,
  readBaseOffset,
  readBaseTimestamp,
  readBatchSize,
  readLastOffset,
  readLeaderEpoch,
  readMaxTimestamp,
  readRecordCount,
} from '../../protocol/records/batch-header.ts'
import { crc32c } from '../../protocol/records/crc32c.ts'
import type { Extent, ObjectChunk } from '../../protocol/gen/tidemark/v1/archive_records.ts'
import type { EpochStart } from '../../protocol/gen/tidemark/v1/metadata.ts'
import type { Uploaded } from './manifest.ts'

/** The target size of a chunk. A chunk is larger if a single batch is. */
export const CHUNK_BYTES: number = 1024 * 1024

/** A chunk with less space left than this is complete. */
const CHUNK_SLACK_BYTES = CHUNK_BYTES / 4

const ABORTED_FIELDS = ['producerId', 'firstOffset', 'markerOffset'] as const

/** A chunk and its location. */
export interface ChunkRef extends ObjectChunk {
  readonly object: Extent
  readonly baseOffset: number
  readonly position: number
}

export interface Chunk {
  readonly batches: Buffer
  readonly aborted: readonly AbortedTransaction[]
}

export function chunksOf(object: Extent): ChunkRef[] {
  let [baseOffset, position] = [object.baseOffset, 0]
  return object.chunks.map((chunk) => {
    const ref = { ...chunk, object, baseOffset, position }
    baseOffset = chunk.endOffset
    position += chunkBytes(chunk)
    return ref
  })
}

export function chunkBytes({ batchBytes, abortedBytes }: ObjectChunk): number {
  return batchBytes + abortedBytes
}

/** Returns undefined if the checksum is wrong or the table of aborted transactions is malformed. */
export function decodeChunk({ batchBytes, abortedBytes, crc }: ObjectChunk, content: Buffer): Chunk | undefined {
  if (crc32c(content) !== crc) return undefined
  const table = new TableReader(content.subarray(batchBytes))
  const aborted = abortedBytes === 0 ? [] : table.read(ABORTED_FIELDS)
  return table.isComplete ? { batches: content.subarray(0, batchBytes), aborted } : undefined
}

/** Builds one object from consecutive reads of a log, without copying the batches. */
export class ObjectBuilder {
  /** The content of the object. Complete after `finish`. */
  readonly parts: Buffer[] = []
  readonly #chunks: ObjectChunk[] = []
  readonly #epochs: EpochStart[] = []
  #open = emptyChunk()
  /** The aborted transactions of the open chunk, by marker offset. */
  readonly #aborted = new Map<number, AbortedTransaction>()
  #baseOffset: number | undefined
  #endOffset = 0
  #sizeBytes = 0
  #hasTransactions = false

  get sizeBytes(): number {
    return this.#sizeBytes
  }

  get endOffset(): number {
    return this.#endOffset
  }

  /** How much the next read should return at most. */
  get chunkRoomBytes(): number {
    return CHUNK_BYTES - this.#open.batchBytes
  }

  add({ batches, aborted }: BatchesWithAborted): void {
    for (const buffer of batches) {
      for (let at = 0; at < buffer.length; at += readBatchSize(buffer, at)) this.#noteBatch(buffer, at)
      this.#open.batchBytes += buffer.length
      this.#append(buffer)
    }
    for (const transaction of aborted) this.#aborted.set(transaction.markerOffset, transaction)
    if (this.chunkRoomBytes < CHUNK_SLACK_BYTES) this.#closeChunk()
  }

  /** `lateAppendMs` is the last time at which records with old timestamps were appended. */
  finish(keyOf: (baseOffset: number) => string, lateAppendMs: number): Uploaded {
    if (this.#open.batchBytes > 0) this.#closeChunk()
    const baseOffset = this.#baseOffset ?? 0
    const maxTimestamp = Math.max(...this.#chunks.map((chunk) => chunk.maxTimestamp))
    const extent = {
      key: keyOf(baseOffset),
      url: '',
      baseOffset,
      endOffset: this.#endOffset,
      sizeBytes: this.#sizeBytes,
      maxTimestamp,
      retainedFromMs: Math.max(maxTimestamp, Math.ceil(lateAppendMs)),
      chunks: this.#chunks,
    }
    return { extent, epochs: this.#epochs, hasTransactions: this.#hasTransactions }
  }

  #noteBatch(buffer: Buffer, at: number): void {
    const epoch = readLeaderEpoch(buffer, at)
    this.#baseOffset ??= readBaseOffset(buffer, at)
    if (at === 0 && this.#open.batchBytes === 0) this.#open.firstTimestamp = timestampAt(buffer, this.#endOffset || this.#baseOffset)
    this.#endOffset = readLastOffset(buffer, at) + 1
    this.#open.maxTimestamp = Math.max(this.#open.maxTimestamp, Math.min(readMaxTimestamp(buffer, at), Number.MAX_SAFE_INTEGER))
    this.#hasTransactions ||= isTransactional(readAttributes(buffer, at))
    if (epoch !== this.#epochs.at(-1)?.epoch) this.#epochs.push({ epoch, startOffset: readBaseOffset(buffer, at) })
  }

  #append(buffer: Buffer): void {
    this.parts.push(buffer)
    this.#open.crc = crc32c(buffer, 0, buffer.length, this.#open.crc)
    this.#sizeBytes += buffer.length
  }

  #closeChunk(): void {
    if (this.#aborted.size > 0) {
      const rows = [...this.#aborted.values()].sort((a, b) => a.markerOffset - b.markerOffset)
      const table = encodeTable(ABORTED_FIELDS, rows)
      this.#open.abortedBytes = table.length
      this.#append(table)
    }
    this.#chunks.push({ ...this.#open, endOffset: this.#endOffset })
    this.#open = emptyChunk()
    this.#aborted.clear()
  }
}

function emptyChunk(): Omit<ObjectChunk, 'endOffset'> {
  return { batchBytes: 0, abortedBytes: 0, maxTimestamp: 0, crc: 0 }
}

/** The timestamp of the batch's first record, if that is at `offset`. Undefined after compaction, and for a batch that may be aborted. */
function timestampAt(batch: Buffer, offset: number): number | undefined {
  const attributes = readAttributes(batch)
  const isIntact = readRecordCount(batch) === readLastOffset(batch) + 1 - offset && (attributes & DELETE_HORIZON_BIT) === 0
  const timestampMs = isAppendTime(attributes) ? readMaxTimestamp(batch) : readBaseTimestamp(batch)
  return isIntact && !isTransactional(attributes) && timestampMs >= 0 && Number.isSafeInteger(timestampMs) ? timestampMs : undefined
}

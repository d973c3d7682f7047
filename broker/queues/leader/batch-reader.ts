/**
 * Reads whole batches of one partition for workers that extract their records themselves, as Kafka's share consumers do. Parses only the
 * batch headers, unless compaction has removed records from a batch.
 */
import {
  BATCH_HEADER_BYTES,
  codecOf,
  hasNodeProducerId,
  readBaseOffset,
  readBatchHeader,
  readLastOffset,
  readLastOffsetDelta,
  readRecordCount,
} from '../../../protocol/records/batch-header.ts'
import { CODECS, compressionOfNumber } from '../../../protocol/compression/compression.ts'
import { JOB_HEADER_PREFIX } from '../../../protocol/jobs/job-headers.ts'
import { decompressIfSmall, scanBatch } from '../../../protocol/records/record-scanner.ts'
import type { ReadMemory } from '../../limits/read-memory.ts'
import { readPartition } from '../../partitions/log-reads.ts'
import type { Partition } from '../../partitions/partition.ts'

/** A scan for new records stops after the batch that brings the bytes read to this limit. */
const AHEAD_BYTES = 4 * 1024 * 1024

/** A scan continues to the end of its last batch, but by at most this many extra records, because a compressed batch can hold millions. */
const REST_RECORDS_MAX = 20_000

export class BatchReader {
  readonly #partition: Partition
  readonly #memory: ReadMemory

  constructor(partition: Partition, memory: ReadMemory) {
    this.#memory = memory
    this.#partition = partition
  }

  /**
   * Returns the offsets of at least `count` records starting at `from`. Returns fewer if the scan reaches the last stable offset or has read
   * `AHEAD_BYTES`. If a record may have job options or be redriven, the caller must decode the records instead.
   */
  async ahead(
    from: number,
    count: number,
  ): Promise<{ readonly upTo: number; readonly offsets: readonly number[]; readonly needsDecoding: boolean }> {
    const { stableOffset } = this.#partition
    const offsets: number[] = []
    let upTo = from
    for (let readBytes = 0; offsets.length < count && upTo < stableOffset && readBytes < AHEAD_BYTES;) {
      const batches = await readPartition(this.#partition, upTo, stableOffset)
      // All remaining committed records were deleted.
      if (batches.length === 0) upTo = stableOffset
      for (const batch of batches) {
        // Include trailing markers and aborted batches, so that the queue does not stop just before them.
        if (offsets.length >= count && readRecordCount(batch) > 0) break
        if (hasNodeProducerId(batch) || this.#mayHaveOptions(batch)) return { upTo, offsets, needsDecoding: true }
        upTo = await this.#addOffsets(batch, upTo, offsets, count + REST_RECORDS_MAX)
        readBytes += batch.length
        if (upTo <= readLastOffset(batch)) break
      }
    }
    return { upTo, offsets, needsDecoding: false }
  }

  /** Searches the bytes for the names of job options, which is much faster than decoding the records. */
  #mayHaveOptions(batch: Buffer): boolean {
    const codecId = codecOf(readBatchHeader(batch).attributes)
    if (codecId === 0 || readRecordCount(batch) === 0) return batch.includes(JOB_HEADER_PREFIX)
    const codec = CODECS[compressionOfNumber(codecId)]
    return decompressIfSmall(codec, batch.subarray(BATCH_HEADER_BYTES), AHEAD_BYTES)?.includes(JOB_HEADER_PREFIX) ?? true
  }

  /** Returns the batches that contain the given offsets, skipping deleted ones. `offsets` must be sorted. */
  async at(offsets: readonly number[]): Promise<readonly Buffer[]> {
    const { records: log, stableOffset } = this.#partition
    const found: Buffer[] = []
    let read: readonly Buffer[] = []
    for (const offset of offsets) {
      if (offset < log.logStartOffset || (found.length > 0 && readLastOffset(found.at(-1) as Buffer) >= offset)) continue
      if (read.length === 0 || readLastOffset(read.at(-1) as Buffer) < offset)
        read = await readPartition(this.#partition, offset, stableOffset)
      const batch = read.find((one) => readLastOffset(one) >= offset)
      if (batch !== undefined && readBaseOffset(batch) <= offset) found.push(batch)
    }
    return found
  }

  /**
   * Adds the offsets of the batch's records, starting at `from`, to `offsets` until that array has `max` entries. Returns the offset at
   * which the next read continues.
   */
  async #addOffsets(batch: Buffer, from: number, offsets: number[], max: number): Promise<number> {
    const endOffset = readLastOffset(batch) + 1
    let next = Math.max(from, readBaseOffset(batch))
    if (readRecordCount(batch) === readLastOffsetDelta(batch) + 1) {
      while (next < endOffset && offsets.length < max) offsets.push(next++)
      return next
    }
    const select = (offset: number): 'skip' | 'stop' => {
      next = offset
      if (offsets.length >= max) return 'stop'
      if (offset >= from) offsets.push(offset)
      return 'skip'
    }
    return (await scanBatch(batch, { select }, this.#memory.scannerOptions)) ? endOffset : next
  }
}

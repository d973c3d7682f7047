/**
 * Decompresses produced batches so that their records can be validated.
 *
 * Decompression is synchronous because offsets are assigned in append order. A few KiB can expand to many MiB, so the work per event loop
 * iteration is bounded. Otherwise one request could block heartbeats until the node is fenced.
 */
import { BATCH_HEADER_BYTES, codecOf, readAttributes } from '../protocol/records/batch-header.ts'
import { compressionOfNumber } from '../protocol/compression/compression.ts'
import { decompressBorrowed } from '../protocol/compression/decompress-borrowed.ts'
import { TidemarkError } from '../protocol/errors.ts'
import type { Timers } from '../runtime/runtime.ts'

export const TURN_BYTES_MAX: number = 128 * 1024 * 1024
const RETRY_AFTER_MS = 10

export class AppendDecompressor {
  readonly #timers: Pick<Timers, 'nextTurn'>
  /** Bytes decompressed in this event loop iteration. Undefined before its first batch. */
  #turnBytes: number | undefined

  constructor(timers: Pick<Timers, 'nextTurn'>) {
    this.#timers = timers
  }

  /**
   * Returns the decompressed records, which are valid only until the process decompresses its next batch. Throws `RECORD_TOO_LARGE` if they
   * exceed `maxBytes`, `CORRUPT_BATCH` if decompression fails, or `BUSY` if this event loop iteration has used up its budget.
   */
  recordsOf(batch: Buffer, topic: string, maxBytes: number): Buffer {
    if (this.#turnBytes === undefined) this.#timers.nextTurn(() => (this.#turnBytes = undefined))
    const usedBytes = this.#turnBytes ?? 0
    if (usedBytes >= TURN_BYTES_MAX)
      throw new TidemarkError('BUSY', 'the node is busy decompressing other batches', { retryAfterMs: RETRY_AFTER_MS, outcome: 'failed' })
    // Charge the maximum up front, because a failed attempt may decompress that much.
    this.#turnBytes = usedBytes + maxBytes
    const compression = compressionOfNumber(codecOf(readAttributes(batch)))
    try {
      const records = decompressBorrowed(compression, batch.subarray(BATCH_HEADER_BYTES), maxBytes)
      this.#turnBytes = usedBytes + records.length
      return records
    } catch (caught) {
      const error = TidemarkError.from(caught)
      if (error.code !== 'LIMIT_EXCEEDED') throw new TidemarkError(error.code, error.message, { cause: error, outcome: 'failed' })
      throw new TidemarkError(
        'RECORD_TOO_LARGE',
        `a ${compression} batch of ${batch.length} bytes decompresses to more than ${maxBytes} bytes, the limit of ${topic} (max.decompressed.message.bytes); send fewer records per batch`,
        { outcome: 'failed' },
      )
    }
  }
}

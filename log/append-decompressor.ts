/**
 * Decompresses produced batches so that their records can be validated.
 *
 * This is synchronous, because the order of appends is the order of offsets. A few KiB can expand to many MiB, so the work in one turn of
 * the event loop is bounded: otherwise one request could block heartbeats until the node is fenced.
 */
import { BATCH_HEADER_BYTES, codecOf, readAttributes } from '../protocol/batch-header.ts'
import { compressionOfNumber } from '../protocol/compression.ts'
import { decompressSync } from '../protocol/decompress-sync.ts'
import { TidemarkError } from '../protocol/errors.ts'
import type { Timers } from '../runtime/runtime.ts'

export const TURN_BYTES_MAX: number = 128 * 1024 * 1024
const RETRY_AFTER_MS = 10

export class AppendDecompressor {
  readonly #timers: Pick<Timers, 'nextTurn'>
  /** Bytes decompressed in this turn. Undefined: no batch yet. */
  #turnBytes: number | undefined

  constructor(timers: Pick<Timers, 'nextTurn'>) {
    this.#timers = timers
  }

  /** The records of a compressed batch. Throws `RECORD_TOO_LARGE` beyond `maxBytes`, `CORRUPT_BATCH`, or `BUSY`. */
  recordsOf(batch: Buffer, topic: string, maxBytes: number): Buffer {
    if (this.#turnBytes === undefined) this.#timers.nextTurn(() => (this.#turnBytes = undefined))
    const usedBytes = this.#turnBytes ?? 0
    if (usedBytes >= TURN_BYTES_MAX)
      throw new TidemarkError('BUSY', 'the node is busy decompressing other batches', { retryAfterMs: RETRY_AFTER_MS, outcome: 'failed' })
    // A failed attempt may have cost this much.
    this.#turnBytes = usedBytes + maxBytes
    const compression = compressionOfNumber(codecOf(readAttributes(batch)))
    try {
      const records = decompressSync(compression, batch.subarray(BATCH_HEADER_BYTES), maxBytes)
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

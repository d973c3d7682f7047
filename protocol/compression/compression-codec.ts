/** The interface and the errors that all compression codecs share. */
import { TidemarkError } from '../errors.ts'

/** How a record batch is compressed. */
export type CompressionName = 'none' | 'gzip' | 'snappy' | 'lz4' | 'zstd'

/**
 * A compression codec. `compress` and `decompress` are synchronous, because the thread pool would cost as much event loop time (0.1 to 3 ms
 * for 4 KiB to 1 MiB) and add latency. Only gzip compression is slower: 1 to 4 ms for 64 KiB of text, and up to 40 ms for 1 MiB.
 */
export interface Codec {
  compress(uncompressed: Buffer): Buffer
  /** Decompresses all of the data. Throws `CORRUPT_BATCH` for invalid data, or `LIMIT_EXCEEDED` if the output exceeds `maxBytes`. */
  decompress(compressed: Buffer, maxBytes: number): Buffer
  /**
   * Decompresses lazily, chunk by chunk, without a limit on the total size. gzip and zstd use the thread pool. Throws the same errors as
   * `decompress`.
   */
  decompressChunks(compressed: Buffer): Iterable<Buffer> | AsyncIterable<Buffer>
}

export function corruptStream(name: CompressionName, detail: string, cause?: unknown): TidemarkError {
  return new TidemarkError('CORRUPT_BATCH', `a ${name} stream cannot be decompressed: ${detail}`, { cause })
}

export function tooLarge(name: CompressionName, maxBytes: number): TidemarkError {
  return new TidemarkError('LIMIT_EXCEEDED', `a ${name} stream decompresses to more than ${maxBytes} bytes`)
}

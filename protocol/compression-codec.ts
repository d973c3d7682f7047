/** The interface and the errors that all compression codecs share. */
import { TidemarkError } from './errors.ts'

/** How a record batch is compressed. */
export type CompressionName = 'none' | 'gzip' | 'snappy' | 'lz4' | 'zstd'

/**
 * Codecs are synchronous once loaded. Using the thread pool costs as much event loop time (0.1 to 3 ms for 4 KiB to 1 MiB) and adds
 * latency. The exception is gzip compression, which takes 1 to 4 ms for 64 KiB of text and up to 40 ms for 1 MiB; zstd and lz4 are faster.
 */
export interface Codec {
  compress(uncompressed: Buffer): Buffer
  /** Throws `CORRUPT_BATCH` for invalid data, or `LIMIT_EXCEEDED` if the output exceeds `maxBytes`. */
  decompress(compressed: Buffer, maxBytes: number): Buffer
  /** Decompresses on demand, however large the result is. gzip and zstd use the thread pool. Throws as `decompress` does. */
  decompressChunks(compressed: Buffer): Iterable<Buffer> | AsyncIterable<Buffer>
}

export function corruptStream(name: CompressionName, detail: string, cause?: unknown): TidemarkError {
  return new TidemarkError('CORRUPT_BATCH', `a ${name} stream cannot be decompressed: ${detail}`, { cause })
}

export function tooLarge(name: CompressionName, maxBytes: number): TidemarkError {
  return new TidemarkError('LIMIT_EXCEEDED', `a ${name} stream decompresses to more than ${maxBytes} bytes`)
}

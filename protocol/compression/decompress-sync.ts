/**
 * Decompression for callers that cannot await `loadCodec`. This module loads every decompressor eagerly, so the client does not import it.
 */
import { gunzipSync, zstdDecompressSync } from 'node:zlib'
import { asCodecError, type Codec, type CompressionName, zlibLimits } from './compression.ts'
import { borrowLz4, headerChecksum } from './compression-lz4.ts'
import { borrowSnappy } from './compression-snappy.ts'

const DECOMPRESSORS: Readonly<Record<CompressionName, Codec['decompress']>> = {
  none: (compressed) => compressed,
  gzip: (compressed, maxBytes) => gunzipSync(compressed, zlibLimits(compressed, maxBytes)),
  snappy: (compressed, maxBytes) => Buffer.from(borrowSnappy(compressed, maxBytes)),
  lz4: (compressed, maxBytes) => Buffer.from(borrowLz4(compressed, maxBytes)),
  zstd: (compressed, maxBytes) => zstdDecompressSync(compressed, zlibLimits(compressed, maxBytes)),
}

/** Decompresses with the named codec. Throws `CORRUPT_BATCH` for invalid data, or `LIMIT_EXCEEDED` if the output exceeds `maxBytes`. */
export function decompressSync(name: CompressionName, compressed: Buffer, maxBytes: number): Buffer {
  try {
    return DECOMPRESSORS[name](compressed, maxBytes)
  } catch (error) {
    throw asCodecError(name, error, maxBytes)
  }
}

/** In message format 0, Kafka computes the checksum of the LZ4 frame header over the wrong bytes. This corrects it first. */
export function decompressLegacyLz4(compressed: Buffer, maxBytes: number): Buffer {
  const frame = Buffer.from(compressed)
  const hasContentSize = ((frame[4] ?? 0) & 0x08) !== 0
  const checksumAt = hasContentSize ? 14 : 6
  if (frame.length > checksumAt) frame[checksumAt] = headerChecksum(frame, checksumAt)
  return decompressSync('lz4', frame, maxBytes)
}

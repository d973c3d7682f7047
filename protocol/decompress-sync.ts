/** Decompression for callers that cannot await `loadCodec`. It loads every decompressor at once, so the client does not import it. */
import { gunzipSync, zstdDecompressSync } from 'node:zlib'
import xxHash from 'lz4js/xxh32.js'
import { asCodecError, type Codec, type CompressionName, zlibLimits } from './compression.ts'
import { decompressLz4, type XxHash32 } from './compression-lz4.ts'
import { decompressSnappy } from './compression-snappy.ts'

const DECOMPRESSORS: Readonly<Record<CompressionName, Codec['decompress']>> = {
  none: (packed) => packed,
  gzip: (packed, maxBytes) => gunzipSync(packed, zlibLimits(packed, maxBytes)),
  snappy: decompressSnappy,
  lz4: (packed, maxBytes) => decompressLz4(xxHash as XxHash32, packed, maxBytes),
  zstd: (packed, maxBytes) => zstdDecompressSync(packed, zlibLimits(packed, maxBytes)),
}

/** Throws `CORRUPT_BATCH` for a broken stream, and `LIMIT_EXCEEDED` for one that grows beyond `maxBytes`. */
export function decompressSync(name: CompressionName, packed: Buffer, maxBytes: number): Buffer {
  try {
    return DECOMPRESSORS[name](packed, maxBytes)
  } catch (error) {
    throw asCodecError(name, error, maxBytes)
  }
}

/**
 * Decompression for a caller that only inspects the output, so that its memory can be reused instead of being garbage collected.
 *
 * LZ4 and Snappy stay in WebAssembly memory. gzip and zstd write to one buffer, which is freed before the next is allocated. An input that
 * fails there is passed to `Codec.decompress`, which therefore decides their errors.
 */
import { isArrayBuffer } from 'node:util/types'
import { gunzipSync, zstdDecompressSync } from 'node:zlib'
import { CODECS, type CompressionName } from './compression.ts'
import { borrowLz4 } from './compression-lz4.ts'
import { borrowSnappy } from './compression-snappy.ts'
import { unsizedFrameOf } from './zstd-frame.ts'

/** Smaller gzip and zstd inputs are decompressed into Node's buffer pool, which is cheaper than allocating and freeing a buffer. */
const ZLIB_INPUT_BYTES_MIN = 1024
/** The compression ratio for which the output buffer has room. Pages that are not written cost nothing. */
const ZLIB_RATIO = 16
/** Larger output does not use the one buffer. */
const ZLIB_OUTPUT_BYTES_MAX = 8 * 1024 * 1024

let zlibOutput: ArrayBuffer | undefined

/** Like `Codec.decompress`, but the result is valid only until another stream is decompressed. */
export function decompressBorrowed(name: CompressionName, compressed: Buffer, maxBytes: number): Buffer {
  if (name === 'lz4') return borrowLz4(compressed, maxBytes)
  if (name === 'snappy') return borrowSnappy(compressed, maxBytes)
  return tryZlib(name, compressed, Math.min(maxBytes, ZLIB_OUTPUT_BYTES_MAX)) ?? CODECS[name].decompress(compressed, maxBytes)
}

function tryZlib(name: CompressionName, compressed: Buffer, maxBytes: number): Buffer | undefined {
  try {
    if (name === 'none' || compressed.length < ZLIB_INPUT_BYTES_MIN) return undefined
    return name === 'gzip' ? withZlib(gunzipSync, compressed, maxBytes) : decodeZstd(compressed, maxBytes)
  } catch {
    return undefined
  }
}

function decodeZstd(compressed: Buffer, maxBytes: number): Buffer | undefined {
  const frame = unsizedFrameOf(compressed)
  if (frame === undefined || (frame.contentBytes ?? 0) > maxBytes) return undefined
  const output = withZlib(zstdDecompressSync, frame.bytes, maxBytes)
  return output.length === (frame.contentBytes ?? output.length) ? output : undefined
}

function withZlib(decompress: typeof gunzipSync | typeof zstdDecompressSync, compressed: Buffer, maxBytes: number): Buffer {
  zlibOutput?.transfer(0)
  zlibOutput = undefined
  // Memory of at least this size cannot be the shared buffer pool, so it is safe to free.
  const chunkSize = Math.max(2 * Buffer.poolSize, Math.min(compressed.length * ZLIB_RATIO, maxBytes))
  const output = decompress(compressed, { chunkSize, maxOutputLength: maxBytes })
  if (output.buffer.byteLength >= chunkSize && isArrayBuffer(output.buffer)) zlibOutput = output.buffer
  return output
}

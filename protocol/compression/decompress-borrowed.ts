/**
 * Decompression for a caller that only inspects the output, so that its memory can be reused instead of being garbage collected.
 *
 * LZ4 and Snappy are decoded in WebAssembly memory. gzip and zstd write to one buffer, which is freed before the next is allocated. Any input
 * that fails on these fast paths is passed to `decompressSync`, which therefore decides all errors.
 */
import { isArrayBuffer } from 'node:util/types'
import { gunzipSync, zstdDecompressSync } from 'node:zlib'
import xxHash from 'lz4js/xxh32.js'
import type { CompressionName } from './compression-codec.ts'
import { blocksOf as lz4BlocksOf, checkContentBytes, readFrameHeader, type XxHash32 } from './compression-lz4.ts'
import { blocksOf as snappyBlocksOf, readUncompressedLength } from './compression-snappy.ts'
import { decompressSync } from './decompress-sync.ts'
import { type Decoders, FAILED, INPUT_BYTES_MAX, OUTPUT_AT, OUTPUT_BYTES_MAX, openDecoders } from './wasm-decoders.ts'
import { unsizedFrameOf } from './zstd-frame.ts'

/** Smaller gzip and zstd inputs are decompressed into Node's buffer pool, which is cheaper than allocating and freeing a buffer. */
const ZLIB_INPUT_BYTES_MIN = 1024
/** The compression ratio for which the output buffer has room. Pages that are not written cost nothing. */
const ZLIB_RATIO = 16

/** Undefined until the first use, and null if this machine cannot run them. */
let decoders: Decoders | null | undefined
let zlibOutput: ArrayBuffer | undefined

/** Like `decompressSync`, but the result is valid only until the next call. */
export function decompressBorrowed(name: CompressionName, compressed: Buffer, maxBytes: number): Buffer {
  return tryFastPath(name, compressed, Math.min(maxBytes, OUTPUT_BYTES_MAX)) ?? decompressSync(name, compressed, maxBytes)
}

function tryFastPath(name: CompressionName, compressed: Buffer, maxBytes: number): Buffer | undefined {
  try {
    if (name === 'lz4' || name === 'snappy') return withWasm(name === 'lz4' ? decodeLz4 : decodeSnappy, compressed, maxBytes)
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

function withWasm(decode: typeof decodeLz4, compressed: Buffer, maxBytes: number): Buffer | undefined {
  if (decoders === undefined) decoders = tryOpenDecoders()
  if (decoders === null) return undefined
  const end = decode(decoders, compressed, OUTPUT_AT + maxBytes)
  return end === FAILED ? undefined : decoders.memory.subarray(OUTPUT_AT, end)
}

function tryOpenDecoders(): Decoders | null {
  try {
    return openDecoders()
  } catch {
    return null
  }
}

function decodeLz4({ memory, lz4 }: Decoders, compressed: Buffer, outputEnd: number): number {
  const frame = readFrameHeader(xxHash as XxHash32, compressed)
  let output = OUTPUT_AT
  for (const { bytes, isStored } of lz4BlocksOf(frame, compressed)) {
    if (bytes.length > (isStored ? outputEnd - output : INPUT_BYTES_MAX)) return FAILED
    memory.set(bytes, isStored ? output : 0)
    const history = frame.isIndependent ? output : OUTPUT_AT
    output = isStored ? output + bytes.length : lz4(0, bytes.length, output, Math.min(outputEnd, output + frame.blockBytesMax), history)
    if (output === FAILED) return FAILED
  }
  checkContentBytes(frame, output - OUTPUT_AT)
  return output
}

function decodeSnappy({ memory, snappy }: Decoders, compressed: Buffer, outputEnd: number): number {
  let output = OUTPUT_AT
  for (const block of snappyBlocksOf(compressed)) {
    const { uncompressedBytes, position } = readUncompressedLength(block)
    const blockEnd = output + uncompressedBytes
    if (block.length > INPUT_BYTES_MAX || blockEnd > outputEnd) return FAILED
    memory.set(block)
    if (snappy(position, block.length, output, blockEnd, output) !== blockEnd) return FAILED
    output = blockEnd
  }
  return output
}

/**
 * Compression codecs for record batches. gzip and zstd come from Node.
 *
 * snappy is written with snappy-java framing, as Kafka clients do, and read with or without it. lz4 uses the LZ4 frame format.
 * Decompression stops at the caller's size limit.
 */
import type { Transform } from 'node:stream'
import { promisify } from 'node:util'
import zlib from 'node:zlib'
import { isError, thrownMessage } from '../../runtime/identity.ts'
import { type Codec, type CompressionName, corruptStream, tooLarge } from './compression-codec.ts'
import { LZ4 } from './compression-lz4.ts'
import { SNAPPY } from './compression-snappy.ts'
import { TidemarkError } from '../errors.ts'

export type { Codec, CompressionName }

/** Indexed by the codec number in the batch attributes. */
export const COMPRESSIONS: readonly CompressionName[] = ['none', 'gzip', 'snappy', 'lz4', 'zstd']

/** The default limit on the decompressed size of a batch. */
export const DECOMPRESSED_BYTES_MAX_DEFAULT: number = 64 * 1024 * 1024

export function codecNumber(name: CompressionName): number {
  const number = COMPRESSIONS.indexOf(name)
  if (number < 0)
    throw new TidemarkError(
      'UNSUPPORTED_COMPRESSION',
      `compression ${JSON.stringify(name)} is unknown, expected one of ${COMPRESSIONS.join(', ')}`,
    )
  return number
}

/** The size of the chunks that zlib produces for `decompressChunks`. */
const CHUNK_BYTES = 256 * 1024

const NONE: Codec = {
  compress: (uncompressed) => uncompressed,
  decompress: (compressed) => compressed,
  decompressChunks: (compressed) => [compressed],
}

const GZIP: Codec = {
  compress: (uncompressed) => zlib.gzipSync(uncompressed, chunkOptions(uncompressed.length)),
  decompress: (compressed, maxBytes) => zlib.gunzipSync(compressed, zlibLimits(compressed, maxBytes)),
  decompressChunks: (compressed) => outputOf(zlib.createGunzip({ chunkSize: CHUNK_BYTES }), compressed),
}

const ZSTD: Codec = {
  compress: (uncompressed) => zlib.zstdCompressSync(uncompressed, chunkOptions(uncompressed.length)),
  decompress: (compressed, maxBytes) => zlib.zstdDecompressSync(compressed, zlibLimits(compressed, maxBytes)),
  decompressChunks: (compressed) => outputOf(zlib.createZstdDecompress({ chunkSize: CHUNK_BYTES }), compressed),
}

export const CODECS: Readonly<Record<CompressionName, Codec>> = {
  none: NONE,
  gzip: withErrorMapping('gzip', GZIP),
  snappy: withErrorMapping('snappy', SNAPPY),
  lz4: withErrorMapping('lz4', LZ4),
  zstd: withErrorMapping('zstd', ZSTD),
}

/** Maps the codec number of a batch to its name. Throws `UNSUPPORTED_COMPRESSION` for an unknown number. */
export function compressionOfNumber(number: number): CompressionName {
  const name = COMPRESSIONS[number]
  if (name === undefined) throw new TidemarkError('UNSUPPORTED_COMPRESSION', `compression codec ${number} is unknown`)
  return name
}

/**
 * Compresses gzip and zstd in the thread pool, regardless of size. snappy and lz4 run on the event loop and take a few milliseconds per
 * MiB.
 */
export async function compressAsync(name: CompressionName, uncompressed: Buffer): Promise<Buffer> {
  if (name !== 'gzip' && name !== 'zstd') return CODECS[name].compress(uncompressed)
  return name === 'gzip' ? promisify(zlib.gzip)(uncompressed) : promisify(zlib.zstdCompress)(uncompressed)
}

/**
 * Inputs up to this size are compressed and decompressed on the event loop, in less than a millisecond. A round trip to the thread pool for
 * each small batch takes several times longer than the work itself.
 */
export const INLINE_INPUT_BYTES_MAX: number = 16 * 1024

/** Like `compressAsync`, but compresses a small input on the event loop. */
export async function compress(name: CompressionName, plain: Buffer): Promise<Buffer> {
  return plain.length <= INLINE_INPUT_BYTES_MAX ? CODECS[name].compress(plain) : compressAsync(name, plain)
}

/** Like `Codec.decompress`, but uses the thread pool for gzip and zstd. */
export async function decompressAsync(name: CompressionName, compressed: Buffer, maxBytes: number): Promise<Buffer> {
  if (name !== 'gzip' && name !== 'zstd') return CODECS[name].decompress(compressed, maxBytes)
  const limits = { maxOutputLength: maxBytes }
  try {
    return await (name === 'gzip' ? promisify(zlib.gunzip)(compressed, limits) : promisify(zlib.zstdDecompress)(compressed, limits))
  } catch (error) {
    throw asCodecError(name, error, maxBytes)
  }
}

/**
 * Feeds `input` to a zlib stream and iterates over its output. The stream pauses while the output is not read, and is destroyed when the
 * iteration ends.
 */
function outputOf(stream: Transform, input: Buffer): AsyncIterable<Buffer> {
  return stream.end(input)
}

/** The compression ratio assumed when sizing output buffers. Text and JSON rarely compress better than 8:1. */
const USUAL_RATIO = 8
const OUTPUT_CHUNK_BYTES_MIN = 1024
const OUTPUT_CHUNK_BYTES_MAX = 16 * 1024

/**
 * Sizes zlib's output buffers. The default is 16 KiB even for tiny batches, which at 1,000 batches per second causes two full garbage
 * collections per second.
 */
function chunkOptions(bytes: number): { readonly chunkSize: number } {
  return { chunkSize: Math.min(OUTPUT_CHUNK_BYTES_MAX, Math.max(OUTPUT_CHUNK_BYTES_MIN, bytes)) }
}

/** The zlib options for decompressing to at most `maxBytes`. */
function zlibLimits(compressed: Buffer, maxBytes: number): { readonly chunkSize: number; readonly maxOutputLength: number } {
  return { ...chunkOptions(compressed.length * USUAL_RATIO), maxOutputLength: maxBytes }
}

/** Converts errors from the compression library to `TidemarkError`. */
function withErrorMapping(name: CompressionName, codec: Codec): Codec {
  return {
    compress: (uncompressed) => codec.compress(uncompressed),
    decompress(compressed, maxBytes) {
      try {
        return codec.decompress(compressed, maxBytes)
      } catch (error) {
        throw asCodecError(name, error, maxBytes)
      }
    },
    async *decompressChunks(compressed) {
      try {
        yield* codec.decompressChunks(compressed)
      } catch (error) {
        throw asCodecError(name, error, Number.POSITIVE_INFINITY)
      }
    },
  }
}

function asCodecError(name: CompressionName, error: unknown, maxBytes: number): TidemarkError {
  if (TidemarkError.is(error)) return error
  if (isError(error) && 'code' in error && error.code === 'ERR_BUFFER_TOO_LARGE') return tooLarge(name, maxBytes)
  return corruptStream(name, thrownMessage(error), error)
}

/**
 * Compression codecs for record batches. gzip and zstd come from Node; snappy and lz4 come from packages that are loaded on first use.
 *
 * snappy is written with snappy-java framing, as Kafka clients do, and read with or without it. lz4 uses the LZ4 frame format.
 * Decompression stops at the caller's size limit.
 */
import type { Transform } from 'node:stream'
import { isError, thrownMessage } from '../../runtime/identity.ts'
import { type Codec, type CompressionName, corruptStream, tooLarge } from './compression-codec.ts'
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

const loaded = new Map<CompressionName, Codec>()

/** Returns the codec if it is already loaded. */
export function loadedCodec(name: CompressionName): Codec | undefined {
  return loaded.get(name)
}

/** Loads a codec. Throws `UNSUPPORTED_COMPRESSION` when its package is missing. */
export async function loadCodec(name: CompressionName): Promise<Codec> {
  const cached = loaded.get(name)
  if (cached !== undefined) return cached
  const codec = withErrorMapping(name, await openCodec(name))
  loaded.set(name, codec)
  return codec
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
  if (name !== 'gzip' && name !== 'zstd') return (await loadCodec(name)).compress(uncompressed)
  const [{ gzip, zstdCompress }, { promisify }] = await Promise.all([import('node:zlib'), import('node:util')])
  return name === 'gzip' ? promisify(gzip)(uncompressed) : promisify(zstdCompress)(uncompressed)
}

/**
 * Inputs up to this size are compressed and decompressed on the event loop, in less than a millisecond. A round trip to the thread pool for
 * each small batch takes several times longer than the work itself.
 */
export const INLINE_INPUT_BYTES_MAX: number = 16 * 1024

/** Like `compressAsync`, but compresses a small input on the event loop. */
export async function compress(name: CompressionName, plain: Buffer): Promise<Buffer> {
  return plain.length <= INLINE_INPUT_BYTES_MAX ? (await loadCodec(name)).compress(plain) : compressAsync(name, plain)
}

/** Like `Codec.decompress`, but uses the thread pool for gzip and zstd. */
export async function decompressAsync(name: CompressionName, compressed: Buffer, maxBytes: number): Promise<Buffer> {
  if (name !== 'gzip' && name !== 'zstd') return (await loadCodec(name)).decompress(compressed, maxBytes)
  const [{ gunzip, zstdDecompress }, { promisify }] = await Promise.all([import('node:zlib'), import('node:util')])
  const limits = { maxOutputLength: maxBytes }
  try {
    return await (name === 'gzip' ? promisify(gunzip)(compressed, limits) : promisify(zstdDecompress)(compressed, limits))
  } catch (error) {
    throw asCodecError(name, error, maxBytes)
  }
}

async function openCodec(name: CompressionName): Promise<Codec> {
  switch (name) {
    case 'none':
      return {
        compress: (uncompressed) => uncompressed,
        decompress: (compressed) => compressed,
        decompressChunks: (compressed) => [compressed],
      }
    case 'gzip': {
      const { gzipSync, gunzipSync, createGunzip } = await import('node:zlib')
      return {
        compress: (uncompressed) => gzipSync(uncompressed, chunkOptions(uncompressed.length)),
        decompress: (compressed, maxBytes) => gunzipSync(compressed, zlibLimits(compressed, maxBytes)),
        decompressChunks: (compressed) => outputOf(createGunzip({ chunkSize: CHUNK_BYTES }), compressed),
      }
    }
    case 'zstd': {
      const { zstdCompressSync, zstdDecompressSync, createZstdDecompress } = await import('node:zlib')
      return {
        compress: (uncompressed) => zstdCompressSync(uncompressed, chunkOptions(uncompressed.length)),
        decompress: (compressed, maxBytes) => zstdDecompressSync(compressed, zlibLimits(compressed, maxBytes)),
        decompressChunks: (compressed) => outputOf(createZstdDecompress({ chunkSize: CHUNK_BYTES }), compressed),
      }
    }
    case 'snappy': {
      const { openSnappy } = await import('./compression-snappy.ts')
      return openSnappy()
    }
    case 'lz4': {
      const { openLz4 } = await import('./compression-lz4.ts')
      return openLz4()
    }
    default:
      throw new TidemarkError(
        'UNSUPPORTED_COMPRESSION',
        `compression ${JSON.stringify(name)} is unknown, expected one of ${COMPRESSIONS.join(', ')}`,
      )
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
export function zlibLimits(compressed: Buffer, maxBytes: number): { readonly chunkSize: number; readonly maxOutputLength: number } {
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

export function asCodecError(name: CompressionName, error: unknown, maxBytes: number): TidemarkError {
  if (TidemarkError.is(error)) return error
  if (isError(error) && 'code' in error && error.code === 'ERR_BUFFER_TOO_LARGE') return tooLarge(name, maxBytes)
  return corruptStream(name, thrownMessage(error), error)
}

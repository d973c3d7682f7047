/**
 * The codecs of record batches. gzip and zstd are Node's own. snappy and lz4 come from packages that are loaded when first used; an
 * application that uses neither never loads them.
 *
 * snappy is written in the framing of Java's library, as Kafka's clients do, and read with or without it. lz4 is the LZ4 frame format.
 * Decompression never makes more bytes than the caller allows.
 */
import type { Transform } from 'node:stream'
import { TidemarkError } from './errors.ts'

/** How a record batch is compressed. */
export type CompressionName = 'none' | 'gzip' | 'snappy' | 'lz4' | 'zstd'

/** Position = the number in a batch's attributes. */
export const COMPRESSIONS: readonly CompressionName[] = ['none', 'gzip', 'snappy', 'lz4', 'zstd']

/** What one batch may decompress to when the caller does not say. */
export const DECOMPRESSED_BYTES_MAX_DEFAULT: number = 64 * 1024 * 1024

export function codecNumber(name: CompressionName): number {
  const number = COMPRESSIONS.indexOf(name)
  if (number < 0)
    throw new TidemarkError(
      'UNSUPPORTED_COMPRESSION',
      `compression ${JSON.stringify(name)} is unknown, there is ${COMPRESSIONS.join(', ')}`,
    )
  return number
}

/**
 * Synchronous once loaded. Handing the work to the thread pool keeps the event loop as busy as doing it here (0.1 to 3 ms either way, from
 * 4 KiB to 1 MiB) and takes longer. Compressing with gzip is the exception: 64 KiB of text take 1 to 4 ms, and 1 MiB up to 40. zstd and lz4
 * are quicker.
 */
export interface Codec {
  compress(plain: Buffer): Buffer
  /** Throws `CORRUPT_BATCH` for a broken stream, `LIMIT_EXCEEDED` for one that grows beyond `maxBytes`. */
  decompress(packed: Buffer, maxBytes: number): Buffer
  /** Decompresses on demand, however large the result is. gzip and zstd use the thread pool. Throws as `decompress` does. */
  decompressChunks(packed: Buffer): Iterable<Buffer> | AsyncIterable<Buffer>
}

/** The size of the chunks that zlib produces for `decompressChunks`. */
const CHUNK_BYTES = 256 * 1024

const loaded = new Map<CompressionName, Codec>()

/** The codec when it is already loaded. */
export function loadedCodec(name: CompressionName): Codec | undefined {
  return loaded.get(name)
}

/** Loads a codec. Throws `UNSUPPORTED_COMPRESSION` when its package is missing. */
export async function loadCodec(name: CompressionName): Promise<Codec> {
  const present = loaded.get(name)
  if (present !== undefined) return present
  const codec = guarded(name, await openCodec(name))
  loaded.set(name, codec)
  return codec
}

/** The codec that the attributes of a batch name by its number. Throws `UNSUPPORTED_COMPRESSION` for an unknown number. */
export function compressionOfNumber(number: number): CompressionName {
  const name = COMPRESSIONS[number]
  if (name === undefined) throw new TidemarkError('UNSUPPORTED_COMPRESSION', `compression codec ${number} is unknown`)
  return name
}

/**
 * Compresses without holding up the event loop: gzip and zstd work on the thread pool, whatever the size. snappy and lz4 can only work
 * here, and take a few milliseconds a MiB.
 */
export async function compressAside(name: CompressionName, plain: Buffer): Promise<Buffer> {
  if (name !== 'gzip' && name !== 'zstd') return (await loadCodec(name)).compress(plain)
  const [{ gzip, zstdCompress }, { promisify }] = await Promise.all([import('node:zlib'), import('node:util')])
  return name === 'gzip' ? promisify(gzip)(plain) : promisify(zstdCompress)(plain)
}

/** Decompresses as `Codec` does, without holding up the event loop where that is possible. */
export async function decompressAside(name: CompressionName, packed: Buffer, maxBytes: number): Promise<Buffer> {
  if (name !== 'gzip' && name !== 'zstd') return (await loadCodec(name)).decompress(packed, maxBytes)
  const [{ gunzip, zstdDecompress }, { promisify }] = await Promise.all([import('node:zlib'), import('node:util')])
  const limits = { maxOutputLength: maxBytes }
  try {
    return await (name === 'gzip' ? promisify(gunzip)(packed, limits) : promisify(zstdDecompress)(packed, limits))
  } catch (error) {
    throw asCodecError(name, error, maxBytes)
  }
}

async function openCodec(name: CompressionName): Promise<Codec> {
  switch (name) {
    case 'none':
      return { compress: (plain) => plain, decompress: (packed) => packed, decompressChunks: (packed) => [packed] }
    case 'gzip': {
      const { gzipSync, gunzipSync, createGunzip } = await import('node:zlib')
      return {
        compress: (plain) => gzipSync(plain, roomFor(plain.length)),
        decompress: (packed, maxBytes) => gunzipSync(packed, zlibLimits(packed, maxBytes)),
        decompressChunks: (packed) => outputOf(createGunzip({ chunkSize: CHUNK_BYTES }), packed),
      }
    }
    case 'zstd': {
      const { zstdCompressSync, zstdDecompressSync, createZstdDecompress } = await import('node:zlib')
      return {
        compress: (plain) => zstdCompressSync(plain, roomFor(plain.length)),
        decompress: (packed, maxBytes) => zstdDecompressSync(packed, zlibLimits(packed, maxBytes)),
        decompressChunks: (packed) => outputOf(createZstdDecompress({ chunkSize: CHUNK_BYTES }), packed),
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
        `compression ${JSON.stringify(name)} is unknown, there is ${COMPRESSIONS.join(', ')}`,
      )
  }
}

/** The stream pauses while its output is not read, and is destroyed when the iteration ends. */
function outputOf(stream: Transform, input: Buffer): AsyncIterable<Buffer> {
  return stream.end(input)
}

/** Text and JSON are seldom compressed to less than one part in eight. */
const USUAL_RATIO = 8
const ROOM_BYTES_MIN = 1024
const ROOM_BYTES_MAX = 16 * 1024

/**
 * The size of the buffers that zlib puts its result into. By default it takes 16 KiB for the smallest batch: with a thousand small batches
 * a second a client then stops twice a second for a full garbage collection.
 */
function roomFor(bytes: number): { readonly chunkSize: number } {
  return { chunkSize: Math.min(ROOM_BYTES_MAX, Math.max(ROOM_BYTES_MIN, bytes)) }
}

/** The options with which zlib decompresses `packed` to at most `maxBytes`. */
export function zlibLimits(packed: Buffer, maxBytes: number): { readonly chunkSize: number; readonly maxOutputLength: number } {
  return { ...roomFor(packed.length * USUAL_RATIO), maxOutputLength: maxBytes }
}

/** Turns whatever a library throws into a `TidemarkError`. */
function guarded(name: CompressionName, codec: Codec): Codec {
  return {
    compress: (plain) => codec.compress(plain),
    decompress(packed, maxBytes) {
      try {
        return codec.decompress(packed, maxBytes)
      } catch (error) {
        throw asCodecError(name, error, maxBytes)
      }
    },
    async *decompressChunks(packed) {
      try {
        yield* codec.decompressChunks(packed)
      } catch (error) {
        throw asCodecError(name, error, Number.POSITIVE_INFINITY)
      }
    },
  }
}

export function asCodecError(name: CompressionName, error: unknown, maxBytes: number): TidemarkError {
  if (TidemarkError.is(error)) return error
  if (error instanceof Error && 'code' in error && error.code === 'ERR_BUFFER_TOO_LARGE') return tooLarge(name, maxBytes)
  return corruptStream(name, error instanceof Error ? error.message : String(error), error)
}

export function corruptStream(name: CompressionName, detail: string, cause?: unknown): TidemarkError {
  return new TidemarkError('CORRUPT_BATCH', `a ${name} stream cannot be decompressed: ${detail}`, { cause })
}

export function tooLarge(name: CompressionName, maxBytes: number): TidemarkError {
  return new TidemarkError('LIMIT_EXCEEDED', `a ${name} stream decompresses to more than ${maxBytes} bytes`)
}

/**
 * Snappy with the framing of snappy-java, which Kafka clients expect:
 *
 * ```
 * 82 'SNAPPY' 00   magic
 * int32 int32      version and lowest compatible version, both 1
 * { int32 length, snappy block } …
 * ```
 *
 * Unframed blocks, which some clients send, are also accepted. `snappyjs` does the compression. Decompression is implemented here because
 * the input is untrusted: `snappyjs` 0.7.0 loops forever on a literal with a negative length.
 */
import { type Codec, corruptStream, tooLarge } from './compression-codec.ts'
import { literalCopy, repeatCopy } from './repeat-copy.ts'

const FRAME_MAGIC = Buffer.from([0x82, 0x53, 0x4e, 0x41, 0x50, 0x50, 0x59, 0x00])
const FRAME_HEADER_BYTES = 16
const BLOCK_BYTES_MAX = 32 * 1024

/**
 * The maximum decompressed size of one block in `decompressChunks`. It is large because an unframed block holds an entire batch, and a
 * block cannot be decompressed incrementally.
 */
const PLAIN_BLOCK_BYTES_MAX = 128 * 1024 * 1024

/** The maximum compression ratio: a 64-byte copy is encoded in three bytes. */
const EXPANSION_MAX = 22

interface SnappyJs {
  compress(uncompressed: Uint8Array): Uint8Array
}

export async function openSnappy(): Promise<Codec> {
  const { default: snappy } = (await import('snappyjs')) as { default: SnappyJs }
  return {
    compress: (uncompressed) => compressFramed(snappy, uncompressed),
    decompress: decompressSnappy,
    *decompressChunks(compressed) {
      for (const block of blocksOf(compressed)) yield decompressBlock(block, PLAIN_BLOCK_BYTES_MAX)
    },
  }
}

export function decompressSnappy(compressed: Buffer, maxBytes: number): Buffer {
  const parts: Buffer[] = []
  let leftBytes = maxBytes
  for (const block of blocksOf(compressed)) {
    const uncompressed = decompressBlock(block, leftBytes)
    leftBytes -= uncompressed.length
    parts.push(uncompressed)
  }
  return parts.length === 1 ? (parts[0] as Buffer) : Buffer.concat(parts)
}

function compressFramed(snappy: SnappyJs, uncompressed: Buffer): Buffer {
  const header = Buffer.alloc(FRAME_HEADER_BYTES)
  FRAME_MAGIC.copy(header)
  header.writeInt32BE(1, 8)
  header.writeInt32BE(1, 12)
  const parts: Uint8Array[] = [header]
  for (let at = 0; at < uncompressed.length; at += BLOCK_BYTES_MAX) {
    const block = snappy.compress(uncompressed.subarray(at, at + BLOCK_BYTES_MAX))
    const length = Buffer.alloc(4)
    length.writeInt32BE(block.length)
    parts.push(length, block)
  }
  return Buffer.concat(parts)
}

export function* blocksOf(compressed: Buffer): Generator<Buffer> {
  if (!compressed.subarray(0, FRAME_MAGIC.length).equals(FRAME_MAGIC)) {
    yield compressed
    return
  }
  if (compressed.length < FRAME_HEADER_BYTES) throw corruptStream('snappy', 'the frame header is cut off')
  for (let at = FRAME_HEADER_BYTES; at < compressed.length;) {
    if (compressed.length - at < 4) throw corruptStream('snappy', 'the frame is cut off')
    const length = compressed.readInt32BE(at)
    at += 4
    if (length < 0 || length > compressed.length - at)
      throw corruptStream('snappy', `a block claims ${length} bytes, ${compressed.length - at} are left`)
    yield compressed.subarray(at, at + length)
    at += length
  }
}

function decompressBlock(block: Buffer, maxBytes: number): Buffer {
  const { uncompressedBytes, position } = readUncompressedLength(block)
  if (uncompressedBytes > maxBytes) throw tooLarge('snappy', maxBytes)
  if (uncompressedBytes > block.length * EXPANSION_MAX)
    throw corruptStream('snappy', `a block of ${block.length} bytes claims to hold ${uncompressedBytes}`)
  const output = Buffer.allocUnsafe(uncompressedBytes)
  let written = 0
  for (let at = position; at < block.length;) {
    const tag = block[at++] as number
    const kind = tag & 3
    if (kind === 0) {
      let length = (tag >>> 2) + 1
      if (length > 60) {
        const lengthBytes = length - 60
        if (lengthBytes > block.length - at) throw corruptStream('snappy', 'a length is cut off')
        length = block.readUIntLE(at, lengthBytes) + 1
        at += lengthBytes
      }
      if (length > block.length - at || length > uncompressedBytes - written)
        throw corruptStream('snappy', `a literal claims ${length} bytes`)
      literalCopy(output, written, block, at, length)
      at += length
      written += length
    } else {
      const offsetBytes = kind === 3 ? 4 : kind
      if (offsetBytes > block.length - at) throw corruptStream('snappy', 'an offset is cut off')
      const length = kind === 1 ? ((tag >>> 2) & 7) + 4 : (tag >>> 2) + 1
      const distance =
        kind === 3 ? block.readUInt32LE(at) : (block[at] as number) | ((kind === 1 ? tag >>> 5 : (block[at + 1] as number)) << 8)
      if (distance === 0 || distance > written || length > uncompressedBytes - written)
        throw corruptStream('snappy', `a copy of ${length} bytes from ${distance} back, ${written} written`)
      repeatCopy(output, written, distance, length)
      at += offsetBytes
      written += length
    }
  }
  if (written !== uncompressedBytes) throw corruptStream('snappy', `a block claims ${uncompressedBytes} bytes and holds ${written}`)
  return output
}

/** A block starts with its uncompressed length, as a varint of up to 32 bits. */
export function readUncompressedLength(block: Buffer): { uncompressedBytes: number; position: number } {
  let uncompressedBytes = 0
  for (let at = 0, factor = 1; at < 5; at++, factor *= 128) {
    const byte = block[at]
    if (byte === undefined) break
    uncompressedBytes += (byte & 0x7f) * factor
    if (byte < 0x80) return { uncompressedBytes, position: at + 1 }
  }
  throw corruptStream('snappy', 'a block has no length')
}

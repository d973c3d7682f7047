/**
 * Snappy with the framing of snappy-java, which Kafka clients expect:
 *
 * ```
 * 82 'SNAPPY' 00   magic
 * int32 int32      version and lowest compatible version, both 1
 * { int32 length, snappy block } …
 * ```
 *
 * Unframed blocks, which some clients send, are also accepted. `snappyjs` does the compression. `wasm-decoders.ts` decodes the blocks,
 * because the input is untrusted: `snappyjs` 0.7.0 loops forever on a literal with a negative length.
 */
import snappy from 'snappyjs'
import { BlockOutput } from './block-output.ts'
import { type Codec, corruptStream, tooLarge } from './compression-codec.ts'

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

export const SNAPPY: Codec = {
  compress: compressFramed,
  decompress: (compressed, maxBytes) => Buffer.from(borrowSnappy(compressed, maxBytes)),
  *decompressChunks(compressed) {
    for (const block of blocksOf(compressed)) {
      const output = new BlockOutput(block.length)
      appendBlock(block, output, PLAIN_BLOCK_BYTES_MAX)
      yield Buffer.from(output.bytes)
    }
  },
}

/** The result is valid only until another stream is decoded. */
export function borrowSnappy(compressed: Buffer, maxBytes: number): Buffer {
  const output = new BlockOutput(compressed.length)
  for (const block of blocksOf(compressed)) appendBlock(block, output, maxBytes)
  return output.bytes
}

function compressFramed(uncompressed: Buffer): Buffer {
  const header = Buffer.alloc(FRAME_HEADER_BYTES)
  FRAME_MAGIC.copy(header)
  header.writeInt32BE(1, 8)
  header.writeInt32BE(1, 12)
  const parts: Uint8Array[] = [header]
  for (let at = 0; at < uncompressed.length; at += BLOCK_BYTES_MAX) {
    const block = (snappy as SnappyJs).compress(uncompressed.subarray(at, at + BLOCK_BYTES_MAX))
    const length = Buffer.alloc(4)
    length.writeInt32BE(block.length)
    parts.push(length, block)
  }
  return Buffer.concat(parts)
}

function* blocksOf(compressed: Buffer): Generator<Buffer> {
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

function appendBlock(block: Buffer, output: BlockOutput, maxBytes: number): void {
  const { uncompressedBytes, position } = readUncompressedLength(block)
  const start = output.length
  if (start + uncompressedBytes > maxBytes) throw tooLarge('snappy', maxBytes)
  if (uncompressedBytes > block.length * EXPANSION_MAX)
    throw corruptStream('snappy', `a block of ${block.length} bytes claims to hold ${uncompressedBytes}`)
  output.decode('snappy', block.subarray(position), uncompressedBytes)
  const written = output.length - start
  if (written !== uncompressedBytes) throw corruptStream('snappy', `a block claims ${uncompressedBytes} bytes and holds ${written}`)
}

/** A block starts with its uncompressed length, as a varint of up to 32 bits. */
function readUncompressedLength(block: Buffer): { uncompressedBytes: number; position: number } {
  let uncompressedBytes = 0
  for (let at = 0, factor = 1; at < 5; at++, factor *= 128) {
    const byte = block[at]
    if (byte === undefined) break
    uncompressedBytes += (byte & 0x7f) * factor
    if (byte < 0x80) return { uncompressedBytes, position: at + 1 }
  }
  throw corruptStream('snappy', 'a block has no length')
}

/**
 * The LZ4 frame format.
 *
 * No existing package fits. The fast ones are native add-ons, which the client must not require, and the WebAssembly ones do not support
 * frames. `lz4js` (pure JavaScript) writes linked blocks, which Java clients reject, misreads block checksums, has no bounds checks and
 * allocates 4 MiB per frame. This module therefore uses only its block compressor and hash, and implements the framing.
 * `wasm-decoders.ts` decodes the blocks.
 *
 * ```
 * uint32 magic, FLG, BD, [uint64 content size], header checksum
 * { uint32 length with the top bit for "stored", block, [uint32 block checksum] } …, uint32 0, [uint32 content checksum]
 * ```
 * All numbers are little-endian. Content checksums are not verified, because the record batch has its own. Frames that need a dictionary
 * are rejected.
 *
 * A block is a list of sequences. Each has a token (two 4-bit lengths), literals, a two-byte match distance and a match length. A length of
 * 15 continues in additional bytes. The last sequence has only literals.
 */
import lz4Js from 'lz4js'
import xxHashJs from 'lz4js/xxh32.js'
import { BlockOutput } from './block-output.ts'
import { type Codec, corruptStream, tooLarge } from './compression-codec.ts'
import { TidemarkError } from '../errors.ts'

const MAGIC = 0x184d2204
const DESCRIPTOR_AT = 4

const FLG = { versionMask: 0xc0, version: 0x40, independent: 0x20, blockChecksum: 0x10, contentSize: 0x08, contentChecksum: 0x04 }
const FLG_RESERVED = 0x02
const FLG_DICTIONARY = 0x01
const BD_RESERVED = 0x8f

/** The maximum block size, indexed by bits 4 to 6 of the frame's block descriptor (BD) byte. */
const BLOCK_BYTES_OF: Readonly<Record<number, number>> = { 4: 1 << 16, 5: 1 << 18, 6: 1 << 20, 7: 1 << 22 }
const STORED_BIT = 0x8000_0000

const WRITTEN_BLOCK_ID = 5
/**
 * The uncompressed size of the blocks that this module writes. It is 16 bytes below the declared maximum to work around `lz4js`, which can
 * end a match 10 bytes before the end of the data. The reference decoder requires the last match to start at least 12 bytes before the end
 * of the block's capacity.
 */
const WRITTEN_BLOCK_BYTES = (1 << 18) - 16
const HASH_ENTRIES = 1 << 16

/** The maximum compression ratio of a block. */
const EXPANSION_MAX = 255

/** How much earlier output a block can refer to. A match distance has two bytes, so the limit is 64 KiB. */
const HISTORY_BYTES = 1 << 16

interface Lz4Js {
  /** Returns the number of bytes written, or 0 if the input is incompressible. */
  compressBlock(source: Uint8Array, target: Uint8Array, start: number, length: number, hashTable: Uint32Array): number
  compressBound(length: number): number
}

interface XxHash32 {
  hash(seed: number, bytes: Uint8Array, start: number, length: number): number
}

const lz4 = lz4Js as Lz4Js
const xxHash = xxHashJs as XxHash32

let hashTable: Uint32Array | undefined

export const LZ4: Codec = {
  compress: compressFrame,
  decompress: (compressed, maxBytes) => Buffer.from(borrowLz4(compressed, maxBytes)),
  decompressChunks: decompressBlocks,
}

/** In message format 0, Kafka computes the checksum of the frame header over the wrong bytes. Returns a corrected copy. */
export function withHeaderChecksum(compressed: Buffer): Buffer {
  const frame = Buffer.from(compressed)
  const checksumAt = ((frame[DESCRIPTOR_AT] ?? 0) & FLG.contentSize) !== 0 ? 14 : 6
  if (frame.length > checksumAt) frame[checksumAt] = headerChecksum(frame, checksumAt)
  return frame
}

/** The checksum of a frame header, which is stored at `checksumAt`. */
function headerChecksum(frame: Buffer, checksumAt: number): number {
  return (xxHash.hash(0, frame, DESCRIPTOR_AT, checksumAt - DESCRIPTOR_AT) >>> 8) & 0xff
}

function compressFrame(uncompressed: Buffer): Buffer {
  const header = Buffer.alloc(15)
  header.writeUInt32LE(MAGIC)
  header[DESCRIPTOR_AT] = FLG.version | FLG.independent | FLG.contentSize
  header[DESCRIPTOR_AT + 1] = WRITTEN_BLOCK_ID << 4
  header.writeUIntLE(uncompressed.length, DESCRIPTOR_AT + 2, 6)
  header[14] = headerChecksum(header, 14)
  const parts: Buffer[] = [header]
  for (let start = 0; start < uncompressed.length; start += WRITTEN_BLOCK_BYTES)
    parts.push(compressBlock(uncompressed.subarray(start, start + WRITTEN_BLOCK_BYTES)))
  parts.push(Buffer.alloc(4))
  return Buffer.concat(parts)
}

/** Compresses one block and returns it with its length prefix. Blocks are independent, so the hash table is reset first. */
function compressBlock(uncompressed: Buffer): Buffer {
  hashTable ??= new Uint32Array(HASH_ENTRIES)
  hashTable.fill(0)
  const target = Buffer.allocUnsafe(4 + lz4.compressBound(uncompressed.length))
  const compressedBytes = lz4.compressBlock(uncompressed, target.subarray(4), 0, uncompressed.length, hashTable)
  const isStored = compressedBytes === 0 || compressedBytes >= uncompressed.length
  if (isStored) uncompressed.copy(target, 4)
  const length = isStored ? uncompressed.length : compressedBytes
  target.writeUInt32LE(isStored ? length + STORED_BIT : length)
  return target.subarray(0, 4 + length)
}

interface FrameHeader {
  readonly position: number
  readonly blockBytesMax: number
  readonly isIndependent: boolean
  readonly contentBytes: number | undefined
  readonly blockChecksumBytes: number
  readonly contentChecksumBytes: number
}

function readFrameHeader(compressed: Buffer): FrameHeader {
  if (compressed.length < DESCRIPTOR_AT + 3 || compressed.readUInt32LE() !== MAGIC) throw corruptStream('lz4', 'this is not a frame')
  const flags = compressed[DESCRIPTOR_AT] as number
  const blockDescriptor = compressed[DESCRIPTOR_AT + 1] as number
  if ((flags & FLG.versionMask) !== FLG.version || (flags & FLG_RESERVED) !== 0 || (blockDescriptor & BD_RESERVED) !== 0)
    throw corruptStream('lz4', 'the frame is of an unknown version')
  if ((flags & FLG_DICTIONARY) !== 0) throw new TidemarkError('UNSUPPORTED_COMPRESSION', 'an lz4 frame needs a dictionary')
  const blockBytesMax = BLOCK_BYTES_OF[blockDescriptor >>> 4]
  if (blockBytesMax === undefined) throw corruptStream('lz4', `block size ${blockDescriptor >>> 4} is unknown`)
  const hasContentSize = (flags & FLG.contentSize) !== 0
  const checksumAt = DESCRIPTOR_AT + 2 + (hasContentSize ? 8 : 0)
  if (checksumAt >= compressed.length) throw corruptStream('lz4', 'the frame header is cut off')
  if (compressed[checksumAt] !== headerChecksum(compressed, checksumAt))
    throw corruptStream('lz4', 'the checksum of the frame header is wrong')
  return {
    position: checksumAt + 1,
    blockBytesMax,
    isIndependent: (flags & FLG.independent) !== 0,
    contentBytes: hasContentSize ? Number(compressed.readBigUInt64LE(DESCRIPTOR_AT + 2)) : undefined,
    blockChecksumBytes: (flags & FLG.blockChecksum) === 0 ? 0 : 4,
    contentChecksumBytes: (flags & FLG.contentChecksum) === 0 ? 0 : 4,
  }
}

/** The result is valid only until another stream is decoded. */
export function borrowLz4(compressed: Buffer, maxBytes: number): Buffer {
  const frame = readFrameHeader(compressed)
  const { contentBytes } = frame
  if (contentBytes !== undefined && contentBytes > maxBytes) throw tooLarge('lz4', maxBytes)
  if (contentBytes !== undefined && contentBytes > compressed.length * EXPANSION_MAX)
    throw corruptStream('lz4', `a frame of ${compressed.length} bytes claims to hold ${contentBytes}`)
  const output = new BlockOutput(Math.min(compressed.length, frame.blockBytesMax))
  for (const block of blocksOf(frame, compressed)) {
    appendBlock(frame, block, output)
    if (output.length > maxBytes) throw tooLarge('lz4', maxBytes)
  }
  checkContentBytes(frame, output.length)
  return output.bytes
}

/** Decompresses one block at a time, and keeps only the history that the next block may refer to. */
function* decompressBlocks(compressed: Buffer): Generator<Buffer> {
  const frame = readFrameHeader(compressed)
  let history: Buffer = Buffer.alloc(0)
  let uncompressedBytes = 0
  for (const block of blocksOf(frame, compressed)) {
    const output = new BlockOutput(block.bytes.length)
    output.append(history)
    appendBlock(frame, block, output)
    const uncompressed = Buffer.from(output.bytes)
    uncompressedBytes += uncompressed.length - history.length
    yield uncompressed.subarray(history.length)
    if (!frame.isIndependent) history = uncompressed.subarray(-HISTORY_BYTES)
  }
  checkContentBytes(frame, uncompressedBytes)
}

interface Block {
  readonly bytes: Buffer
  readonly isStored: boolean
}

function* blocksOf(frame: FrameHeader, compressed: Buffer): Generator<Block> {
  let { position } = frame
  for (;;) {
    if (compressed.length - position < 4) throw corruptStream('lz4', 'the frame is cut off')
    const word = compressed.readUInt32LE(position)
    position += 4
    if (word === 0) break
    const length = word & ~STORED_BIT
    if (length > compressed.length - position || length > frame.blockBytesMax)
      throw corruptStream('lz4', `a block claims ${length} bytes, ${compressed.length - position} are left`)
    yield { bytes: compressed.subarray(position, position + length), isStored: word >= STORED_BIT }
    position += length + frame.blockChecksumBytes
  }
  position += frame.contentChecksumBytes
  if (position !== compressed.length) throw corruptStream('lz4', `the frame ends at byte ${position} of ${compressed.length}`)
}

function appendBlock(frame: FrameHeader, { bytes, isStored }: Block, output: BlockOutput): void {
  if (isStored) output.append(bytes)
  else output.decode('lz4', bytes, frame.blockBytesMax, !frame.isIndependent)
}

function checkContentBytes({ contentBytes }: FrameHeader, uncompressedBytes: number): void {
  if (contentBytes !== undefined && contentBytes !== uncompressedBytes)
    throw corruptStream('lz4', `the frame claims ${contentBytes} bytes and holds ${uncompressedBytes}`)
}

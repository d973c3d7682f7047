/**
 * Prepares a zstd frame (RFC 8878) for decompression into one large buffer.
 *
 * If a frame declares a content size that fits the output buffer, libzstd decodes it in a single pass, which does not enforce the window and
 * block sizes. A node would then accept batches that its consumers reject. Removing the content size keeps all checks in force.
 */
const MAGIC = 0xfd2fb528
const DESCRIPTOR_AT = 4
const HAS_CHECKSUM = 0x04
/** Descriptors without the checksum flag. The window of a single-segment frame is its content size, a field of 16 or 32 bits. */
const DESCRIPTOR = { unsized: 0x00, singleSegment16: 0x60, singleSegment32: 0xa0 }
const UNSIZED_HEADER_BYTES = 6
const WINDOW_LOG_MIN = 10
const BLOCK_HEADER_BYTES = 3
const BLOCK_TYPE = { runLength: 1, compressed: 2 }

export interface UnsizedFrame {
  readonly bytes: Buffer
  /** The content size that was removed, which the caller must verify. */
  readonly contentBytes?: number
}

/** Returns an equivalent frame without a content size, or undefined unless the input is exactly one frame of a common kind. */
export function unsizedFrameOf(frame: Buffer): UnsizedFrame | undefined {
  if (frame.length < UNSIZED_HEADER_BYTES || frame.readUInt32LE() !== MAGIC) return undefined
  const descriptor = frame.readUInt8(DESCRIPTOR_AT) & ~HAS_CHECKSUM
  if (descriptor === DESCRIPTOR.unsized) return isOneFrame(frame, UNSIZED_HEADER_BYTES) ? { bytes: frame } : undefined
  const isShort = descriptor === DESCRIPTOR.singleSegment16
  const blocksAt = DESCRIPTOR_AT + (isShort ? 3 : 5)
  if (!(isShort || descriptor === DESCRIPTOR.singleSegment32) || !isOneFrame(frame, blocksAt)) return undefined
  const contentBytes = isShort ? frame.readUInt16LE(DESCRIPTOR_AT + 1) + 256 : frame.readUInt32LE(DESCRIPTOR_AT + 1)
  // A block must not be larger than the window, which is rounded up below.
  if (frame.length > contentBytes) return undefined
  const bytes = Buffer.from(frame.subarray(blocksAt - UNSIZED_HEADER_BYTES))
  bytes.writeUInt32LE(MAGIC)
  bytes[DESCRIPTOR_AT] = frame.readUInt8(DESCRIPTOR_AT) & HAS_CHECKSUM
  bytes[DESCRIPTOR_AT + 1] = Math.max(0, 32 - Math.clz32(contentBytes) - WINDOW_LOG_MIN) << 3
  return { bytes, contentBytes }
}

/** Whether the blocks and the checksum end with the input. An empty compressed block is excluded, because only a single pass rejects it. */
function isOneFrame(frame: Buffer, blocksAt: number): boolean {
  const end = frame.length - ((frame.readUInt8(DESCRIPTOR_AT) & HAS_CHECKSUM) === 0 ? 0 : 4)
  for (let at = blocksAt; at + BLOCK_HEADER_BYTES <= end;) {
    const header = frame.readUIntLE(at, BLOCK_HEADER_BYTES)
    const [isLast, type, size] = [(header & 1) === 1, (header >>> 1) & 3, header >>> 3]
    if (type === BLOCK_TYPE.compressed && size === 0) return false
    at += BLOCK_HEADER_BYTES + (type === BLOCK_TYPE.runLength ? 1 : size)
    if (isLast) return at === end
  }
  return false
}

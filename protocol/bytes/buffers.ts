/** Wraps the bytes in a Buffer without copying. */
export function asBuffer(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength)
}

/** The class of Node's buffers. Its constructor skips the argument handling of `subarray`, which takes half of that method's time. */
const BufferView = (Buffer as unknown as { [Symbol.species]: new (memory: ArrayBufferLike, byteOffset: number, length: number) => Buffer })[
  Symbol.species
]

/** A faster `buffer.subarray(start, start + length)`. The caller must have checked that the range is within `buffer`. */
export function sliceOf(buffer: Buffer, start: number, length: number): Buffer {
  return new BufferView(buffer.buffer, buffer.byteOffset + start, length)
}

/** ASCII strings up to this length are encoded in a loop, which is faster than the native call of `Buffer.from`. */
const LOOP_ENCODE_LENGTH_MAX = 40

/** The same as `Buffer.from(text)`, but faster for short strings such as keys. */
export function utf8Bytes(text: string): Buffer {
  // Untyped code can pass other values, for which `Buffer.from` has conversions and error messages.
  if (typeof text !== 'string' || text.length > LOOP_ENCODE_LENGTH_MAX) return Buffer.from(text)
  const bytes = Buffer.allocUnsafe(text.length)
  for (let at = 0; at < text.length; at++) {
    const code = text.charCodeAt(at)
    if (code > 0x7f) return Buffer.from(text)
    bytes[at] = code
  }
  return bytes
}

export function totalBytes(buffers: readonly Uint8Array[]): number {
  return buffers.reduce((sum, { length }) => sum + length, 0)
}

/** Copies a small slice of a larger buffer. A slice that is cached would keep the whole buffer in memory. */
export function detachSlice(slice: Buffer): Buffer {
  if (slice.length * 2 >= slice.buffer.byteLength) return slice
  const own = Buffer.allocUnsafeSlow(slice.length)
  slice.copy(own)
  return own
}

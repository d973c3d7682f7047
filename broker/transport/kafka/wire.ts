/**
 * Reads and writes the primitive types of the Kafka protocol. All numbers are big-endian.
 *
 * Every count and length is checked against the remaining bytes before anything is allocated. Byte fields are read as slices of the frame
 * and written by reference; only small ones are copied.
 *
 * In a flexible version, the length of a string, a byte field or an array is encoded as an unsigned varint of length + 1, and 0 means null.
 */
import { TidemarkError } from '../../../protocol/errors.ts'

/**
 * Limits the total number of array elements and tagged fields in a message. No client sends more, and a decoded element takes far more
 * memory than its encoding.
 */
const ELEMENTS_MAX = 200_000

/**
 * The maximum length of a string: the largest int16, which encodes the length in non-flexible versions. Flexible versions have the same
 * limit.
 */
const STRING_BYTES_MAX = 2 ** 15 - 1

const TWO_32 = 0x1_0000_0000

export class WireReader {
  readonly #buffer: Buffer
  #position: number
  #end: number
  readonly #elementsMax: number
  #elementsLeft: number

  constructor(buffer: Buffer, elementsMax: number = ELEMENTS_MAX) {
    this.#elementsMax = this.#elementsLeft = elementsMax
    this.#buffer = buffer
    this.#position = 0
    this.#end = buffer.length
  }

  get bytesLeft(): number {
    return this.#end - this.#position
  }

  int8(): number {
    return this.#buffer.readInt8(this.#skip(1))
  }

  int16(): number {
    return this.#buffer.readInt16BE(this.#skip(2))
  }

  uint16(): number {
    return this.#buffer.readUInt16BE(this.#skip(2))
  }

  int32(): number {
    return this.#buffer.readInt32BE(this.#skip(4))
  }

  /** Reads an int64, clamped to the safe integer range. No tidemark offset, id or timestamp exceeds that range. */
  int64(): number {
    const at = this.#skip(8)
    const value = this.#buffer.readInt32BE(at) * TWO_32 + this.#buffer.readUInt32BE(at + 4)
    if (value > Number.MAX_SAFE_INTEGER) return Number.MAX_SAFE_INTEGER
    return value < Number.MIN_SAFE_INTEGER ? Number.MIN_SAFE_INTEGER : value
  }

  float64(): number {
    return this.#buffer.readDoubleBE(this.#skip(8))
  }

  uvarint(): number {
    let value = 0
    for (let factor = 1; factor <= 2 ** 28; factor *= 128) {
      const byte = this.#buffer[this.#skip(1)] as number
      value += (byte & 0x7f) * factor
      if (byte < 0x80) return value
    }
    throw malformed('a variable-length integer is too long')
  }

  /** Reads a UUID, and returns it as 22 characters of URL-safe base64. */
  uuid(): string {
    const at = this.#skip(16)
    return this.#buffer.toString('base64url', at, at + 16)
  }

  string(isFlexible: boolean): string | null {
    const length = isFlexible ? this.uvarint() - 1 : this.int16()
    if (length < 0) return null
    if (length > STRING_BYTES_MAX) throw malformed(`a string has a length of ${length} bytes, the maximum is ${STRING_BYTES_MAX}`)
    const at = this.#skip(length)
    return this.#buffer.toString('utf8', at, at + length)
  }

  /** Reads a byte field as a slice of the frame, without copying it. */
  bytes(isFlexible: boolean): Buffer | null {
    const length = isFlexible ? this.uvarint() - 1 : this.int32()
    return length < 0 ? null : this.#slice(length)
  }

  /** Reads the element count of an array, or -1 for null. Each element must occupy at least `elementBytesMin` bytes. */
  arrayLength(isFlexible: boolean, elementBytesMin: number): number {
    const count = isFlexible ? this.uvarint() - 1 : this.int32()
    if (count < 0) return -1
    if (count * elementBytesMin > this.bytesLeft)
      throw malformed(`an array of ${count} elements does not fit in the remaining ${this.bytesLeft} bytes`)
    this.#countElements(count)
    return count
  }

  /** Calls `read` for each tagged field. Any bytes of the field that it does not consume are skipped. */
  tags(read: (tag: number) => void): void {
    const count = this.uvarint()
    this.#countElements(count)
    for (let left = count; left > 0; left--) {
      const tag = this.uvarint()
      const size = this.uvarint()
      const outerEnd = this.#end
      const fieldEnd = this.#position + size
      if (fieldEnd > outerEnd) throw malformed(`tagged field ${tag} of ${size} bytes does not fit in the remaining ${this.bytesLeft} bytes`)
      this.#end = fieldEnd
      read(tag)
      this.#position = fieldEnd
      this.#end = outerEnd
    }
  }

  #countElements(count: number): void {
    this.#elementsLeft -= count
    if (this.#elementsLeft < 0) throw malformed(`the message has more than ${this.#elementsMax} elements`)
  }

  #slice(length: number): Buffer {
    const at = this.#skip(length)
    return this.#buffer.subarray(at, at + length)
  }

  /** Advances by `bytes` and returns the previous position. */
  #skip(bytes: number): number {
    const at = this.#position
    if (bytes > this.#end - at) throw malformed(`a field of ${bytes} bytes does not fit in the remaining ${this.#end - at} bytes`)
    this.#position = at + bytes
    return at
  }
}

/**
 * A buffer below this size is copied instead of written by reference, because writing a separate buffer costs about as much as copying this
 * many bytes.
 */
const COPIED_BELOW_BYTES = 1024

const FIRST_BYTES = 256
const CHUNK_BYTES_MAX = 64 * 1024

export class WireWriter {
  readonly #pieces: Buffer[] = []
  #buffer: Buffer = Buffer.allocUnsafe(FIRST_BYTES)
  /** The position in `#buffer` of the first byte that has not been added to `#pieces` yet. */
  #start = 0
  #position = 0
  #finishedBytes = 0

  get length(): number {
    return this.#finishedBytes + this.#position - this.#start
  }

  int8(value: number): void {
    const at = this.#reserve(1)
    this.#buffer.writeInt8(value, at)
  }

  int16(value: number): void {
    const at = this.#reserve(2)
    this.#buffer.writeInt16BE(value, at)
  }

  uint16(value: number): void {
    const at = this.#reserve(2)
    this.#buffer.writeUInt16BE(value, at)
  }

  int32(value: number): void {
    const at = this.#reserve(4)
    this.#buffer.writeInt32BE(value, at)
  }

  /** Writes an int64. `value` must be a safe integer. */
  int64(value: number): void {
    const high = Math.floor(value / TWO_32)
    const at = this.#reserve(8)
    this.#buffer.writeInt32BE(high, at)
    this.#buffer.writeUInt32BE(value - high * TWO_32, at + 4)
  }

  float64(value: number): void {
    const at = this.#reserve(8)
    this.#buffer.writeDoubleBE(value, at)
  }

  uvarint(value: number): void {
    let left = value
    while (left >= 0x80) {
      const at = this.#reserve(1)
      this.#buffer[at] = (left % 128) | 0x80
      left = Math.floor(left / 128)
    }
    const at = this.#reserve(1)
    this.#buffer[at] = left
  }

  uuid(value: string): void {
    const at = this.#reserve(16)
    // Zero first, so that a short id cannot leak uninitialized memory.
    this.#buffer.fill(0, at, at + 16)
    this.#buffer.write(value, at, 16, 'base64url')
  }

  string(value: string | null, isFlexible: boolean): void {
    const length = value === null ? -1 : Buffer.byteLength(value)
    if (isFlexible) this.uvarint(length + 1)
    else this.int16(length)
    if (value === null) return
    const at = this.#reserve(length)
    this.#buffer.write(value, at, length, 'utf8')
  }

  /** Writes several buffers as one value. They must not be modified until they have been sent. */
  bytes(value: readonly Buffer[] | null, isFlexible: boolean): void {
    const length = value === null ? -1 : value.reduce((sum, part) => sum + part.length, 0)
    if (isFlexible) this.uvarint(length + 1)
    else this.int32(length)
    for (const part of value ?? []) this.#append(part)
  }

  /** Writes the element count of an array. A count of -1 means null. */
  arrayLength(count: number, isFlexible: boolean): void {
    if (isFlexible) this.uvarint(count + 1)
    else this.int32(count)
  }

  tag(tag: number, field: WireWriter): void {
    this.uvarint(tag)
    this.uvarint(field.length)
    for (const piece of field.finish()) this.#append(piece)
  }

  /** Returns the written bytes as a list of buffers. The writer must not be used afterwards. */
  finish(): readonly Buffer[] {
    this.#endPiece()
    return this.#pieces
  }

  #append(part: Buffer): void {
    if (part.length < COPIED_BELOW_BYTES) {
      const at = this.#reserve(part.length)
      part.copy(this.#buffer, at)
      return
    }
    this.#endPiece()
    this.#pieces.push(part)
    this.#finishedBytes += part.length
  }

  #reserve(bytes: number): number {
    if (this.#position + bytes > this.#buffer.length) {
      this.#endPiece()
      this.#buffer = Buffer.allocUnsafe(Math.max(bytes, Math.min(4 * this.#buffer.length, CHUNK_BYTES_MAX)))
      this.#start = 0
      this.#position = 0
    }
    const at = this.#position
    this.#position += bytes
    return at
  }

  #endPiece(): void {
    if (this.#position === this.#start) return
    this.#pieces.push(this.#buffer.subarray(this.#start, this.#position))
    this.#finishedBytes += this.#position - this.#start
    this.#start = this.#position
  }
}

/** The error for a frame that violates the Kafka protocol or the requested version of it. */
export function malformed(detail: string): TidemarkError {
  return new TidemarkError('INVALID_REQUEST', detail)
}

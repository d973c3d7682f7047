/**
 * A protobuf reader and writer for handwritten codecs of messages with many small entries. Unlike the generated code, they use no `BigInt`,
 * allocate nothing per field, and reuse a string that repeats. Integers above 2^53 are rejected.
 */
import { BinaryReader } from '@bufbuild/protobuf/wire'
import { totalBytes, utf8Bytes } from '../bytes/buffers.ts'

const VARINT_BYTES_MAX = 10
/** The length of a nested message is written afterwards, as a varint that is padded to this size. */
const LENGTH_BYTES = 5
const NO_BYTES: Buffer = Buffer.alloc(0)

/** The tag of a field with an integer or boolean value. */
export function varintTag(field: number): number {
  return field << 3
}

/** The tag of a field with a string, bytes or a nested message. */
export function bytesTag(field: number): number {
  return (field << 3) | 2
}

export class FieldReader {
  readonly #bytes: Buffer
  #position = 0
  /** The end of the message that is being read, which may be a nested one. */
  #end: number
  #lastString = ''
  #lastStringStart = 0
  #lastStringBytes = 0

  constructor(bytes: Buffer) {
    this.#bytes = bytes
    this.#end = bytes.length
  }

  get hasMore(): boolean {
    return this.#position < this.#end
  }

  /** Reads a tag, or an unsigned integer. */
  uint(): number {
    let value = 0
    for (let count = 0, factor = 1; count < VARINT_BYTES_MAX; count++, factor *= 128) {
      const byte = this.#byte()
      value += (byte & 0x7f) * factor
      if (byte >= 0x80) continue
      if (value > Number.MAX_SAFE_INTEGER) break
      return value
    }
    throw new RangeError('a number exceeds 2^53')
  }

  int32(): number {
    let value = 0
    for (let count = 0; count < VARINT_BYTES_MAX; count++) {
      const byte = this.#byte()
      if (count < 5) value |= (byte & 0x7f) << (7 * count)
      if (byte < 0x80) return value
    }
    throw new RangeError(`a number has more than ${VARINT_BYTES_MAX} bytes`)
  }

  uint32(): number {
    return this.int32() >>> 0
  }

  /** Returns a slice of the message, not a copy. */
  bytes(): Buffer {
    const end = this.#fieldEnd()
    const slice = this.#bytes.subarray(this.#position, end)
    this.#position = end
    return slice
  }

  string(): string {
    const end = this.#fieldEnd()
    const start = this.#position
    this.#position = end
    if (!this.#repeatsLastString(start, end - start)) {
      this.#lastString = this.#bytes.toString('utf8', start, end)
      this.#lastStringStart = start
      this.#lastStringBytes = end - start
    }
    return this.#lastString
  }

  /** Reads a nested message. `read` must consume all of its fields. */
  message<Message>(read: (reader: FieldReader) => Message): Message {
    const outerEnd = this.#end
    this.#end = this.#fieldEnd()
    const message = read(this)
    this.#end = outerEnd
    return message
  }

  /** Skips the value of an unknown field. */
  skip(tag: number): void {
    if (tag < 8 || tag > 0xffffffff) throw new RangeError(`${tag} is not a valid field tag`)
    const reader = new BinaryReader(this.#bytes.subarray(this.#position, this.#end))
    reader.skip(tag & 7, tag >>> 3)
    this.#position += reader.pos
  }

  #byte(): number {
    if (this.#position >= this.#end) throw new RangeError('the message ends inside a number')
    return this.#bytes[this.#position++] as number
  }

  /** Reads the length of a field, and returns the position at which the field ends. */
  #fieldEnd(): number {
    const length = this.uint()
    const left = this.#end - this.#position
    if (length > left) throw new RangeError(`a field claims ${length} bytes, ${left} are left`)
    return this.#position + length
  }

  #repeatsLastString(start: number, length: number): boolean {
    if (length !== this.#lastStringBytes) return false
    for (let at = 0; at < length; at++) if (this.#bytes[start + at] !== this.#bytes[this.#lastStringStart + at]) return false
    return true
  }
}

/** Writes fields with numbers below 16, whose tag is one byte. Fields with the default value are omitted, as in proto3. */
export class FieldWriter {
  #buffer: Buffer
  #position = 0
  #lastString = ''
  #lastStringBytes = NO_BYTES
  readonly #pieces: Uint8Array[] = []
  #pieceStart = 0

  constructor(expectedBytes: number) {
    this.#buffer = Buffer.allocUnsafe(expectedBytes)
  }

  uint(field: number, value: number): void {
    if (value !== 0) this.optionalUint(field, value)
  }

  /** Writes a field with explicit presence, for which 0 differs from undefined. */
  optionalUint(field: number, value: number | undefined): void {
    if (value !== undefined) this.#head(varintTag(field), value)
  }

  int32(field: number, value: number): void {
    if (value >= 0) {
      this.uint(field, value)
      return
    }
    // A negative value is sign-extended to 64 bits.
    this.#reserve(1 + VARINT_BYTES_MAX)
    this.#buffer[this.#position++] = varintTag(field)
    for (let count = 0, left = value; count < VARINT_BYTES_MAX - 1; count++, left >>= 7) this.#buffer[this.#position++] = left | 0x80
    this.#buffer[this.#position++] = 1
  }

  string(field: number, value: string): void {
    if (value === '') return
    if (value !== this.#lastString) this.#lastStringBytes = utf8Bytes(value)
    this.#lastString = value
    this.bytes(field, this.#lastStringBytes)
  }

  /** Writes bytes or an encoded message, even if it is empty. */
  bytes(field: number, value: Uint8Array): void {
    this.#head(bytesTag(field), value.length)
    this.#reserve(value.length)
    this.#buffer.set(value, this.#position)
    this.#position += value.length
  }

  /** Starts a nested message. Returns the value to pass to `endMessage`. */
  beginMessage(field: number): number {
    this.#reserve(1 + LENGTH_BYTES)
    this.#buffer[this.#position] = bytesTag(field)
    this.#position += 1 + LENGTH_BYTES
    return this.#position
  }

  /** Ends a nested message, which continues with `separateBytes` that the caller sends separately. */
  endMessage(start: number, separateBytes = 0): void {
    let left = this.#position - start + separateBytes
    for (let at = start - LENGTH_BYTES; at < start - 1; at++, left >>>= 7) this.#buffer[at] = left | 0x80
    this.#buffer[start - 1] = left
  }

  /** Ends a nested message with a last field whose content is `buffers`. They are not copied, so read the result with `pieces`. */
  endMessageWith(start: number, field: number, buffers: readonly Uint8Array[]): void {
    const bytes = totalBytes(buffers)
    if (bytes > 0) this.#head(bytesTag(field), bytes)
    this.endMessage(start, bytes)
    if (bytes === 0) return
    this.#pieces.push(this.slice())
    for (const buffer of buffers) this.#pieces.push(buffer)
    this.#pieceStart = this.#position
  }

  /** The whole message, including the buffers of `endMessageWith`. */
  pieces(): Uint8Array[] {
    return this.#position === this.#pieceStart ? this.#pieces : [...this.#pieces, this.slice()]
  }

  /** The bytes after the last buffer of `endMessageWith`, or the whole message if there is none. */
  slice(): Buffer {
    return this.#buffer.subarray(this.#pieceStart, this.#position)
  }

  #head(tag: number, value: number): void {
    this.#reserve(1 + VARINT_BYTES_MAX)
    this.#buffer[this.#position++] = tag
    let left = value
    for (; left >= 0x80; left = Math.floor(left / 128)) this.#buffer[this.#position++] = (left % 128) | 0x80
    this.#buffer[this.#position++] = left
  }

  #reserve(bytes: number): void {
    if (this.#position + bytes <= this.#buffer.length) return
    const larger = Buffer.allocUnsafe(2 * (this.#position + bytes))
    this.#buffer.copy(larger, 0, 0, this.#position)
    this.#buffer = larger
  }
}

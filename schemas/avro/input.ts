/** A strict cursor for Avro's binary encoding. avsc's own cursor trusts block counts, rounds longs and replaces invalid UTF-8. */
import { isUtf8 } from 'node:buffer'
import { TidemarkError } from '../../protocol/errors.ts'
import { Tap } from './avsc.ts'

/** Nulls and records occupy no bytes, so the size of a payload does not bound the number of its array items and record fields. */
const VALUES_BASE = 100_000
const VALUES_PER_BYTE = 16
const LONG_BYTES_MAX = 10
/** Up to this length, building a string in JavaScript is faster than a native call. */
const SHORT_STRING_BYTES = 12
/** Below this magnitude, the zigzag encoding of an integer is exact as a double. */
export const ZIGZAG_EXACT: number = 2 ** 52

/** An avsc type, or the result of resolving two. */
export interface Decoder {
  _read(input: Input): unknown
}

export class Input extends Tap {
  private values = 0

  countValues(count: number): void {
    this.values += count
    this.checkBounds()
    checkValueCount(this.values, this.buf.length)
  }

  checkBounds(): void {
    if (!(this.pos <= this.buf.length)) throw new Error('the Avro payload is truncated')
  }

  override readBoolean(): boolean {
    if ((this.buf[this.pos] ?? 0) > 1) throw new Error('an Avro boolean is neither 0 nor 1')
    return super.readBoolean()
  }

  override readInt(): number {
    const value = this.readLong()
    if (value !== (value | 0)) throw new Error('an Avro int exceeds 32 bits')
    return value
  }

  /** Returns a number if the value is a safe integer. */
  readExactLong(): number | bigint {
    const start = this.pos
    const rounded = this.readLong()
    if (Math.abs(rounded) < ZIGZAG_EXACT) return rounded
    if (this.pos - start >= LONG_BYTES_MAX && (this.buf[start + LONG_BYTES_MAX - 1] ?? 0) > 1)
      throw new Error('an Avro long exceeds 64 bits')
    this.pos = start
    return narrowLong(this.unpackLongBytes().readBigInt64LE())
  }

  override readString(): string {
    const length = this.readLong()
    if (length < 0) throw new Error('an Avro string has a negative length')
    const { buf, pos: start } = this
    this.pos += length
    this.checkBounds()
    const ascii = length <= SHORT_STRING_BYTES ? asciiText(buf, start, this.pos) : undefined
    if (ascii !== undefined) return ascii
    const text = buf.toString(undefined, start, this.pos)
    if (text.includes('\ufffd') && !isUtf8(buf.subarray(start, this.pos))) throw new Error('an Avro string is not valid UTF-8')
    return text
  }

  readArray(items: Decoder): unknown[] {
    const array: unknown[] = []
    for (let count = this.readBlockCount(); count > 0; count = count - 1 || this.readBlockCount()) {
      // Counting each item, not the declared number, tells a truncated payload from one that exceeds the limit.
      this.countValues(1)
      array.push(items._read(this))
    }
    return array
  }

  readMap(values: Decoder): object {
    let map: Record<string, unknown> = {}
    for (let count = this.readBlockCount(); count > 0; count = count - 1 || this.readBlockCount()) {
      const key = this.readString()
      // An assignment would set the prototype, unless the map already has this key.
      if (key === '__proto__' && !Object.hasOwn(map, key)) map = { ...map, [key]: null }
      map[key] = values._read(this)
    }
    return map
  }

  /** Reads the index of a union branch or an enum symbol. */
  readChoice<T>(choices: readonly T[]): T {
    const index = this.readLong()
    const choice = choices[index]
    if (choice === undefined) throw new Error(`the Avro union or enum index ${index} is out of range`)
    return choice
  }

  private readBlockCount(): number {
    const count = this.readLong()
    // A negative count is followed by the size of the block.
    if (count < 0) this.readLong()
    return Math.abs(count)
  }
}

export function checkValueCount(count: number, bytes: number): void {
  const limit = VALUES_BASE + VALUES_PER_BYTE * bytes
  if (!(count <= limit)) throw new TidemarkError('LIMIT_EXCEEDED', `the Avro payload declares more than ${limit} values in ${bytes} bytes`)
}

function asciiText(bytes: Buffer, start: number, end: number): string | undefined {
  const codes = new Array<number>(end - start)
  for (let at = start; at < end; at++) {
    const code = bytes[at] as number
    if (code > 0x7f) return undefined
    codes[at - start] = code
  }
  return String.fromCharCode(...codes)
}

export function narrowLong(value: bigint): number | bigint {
  return Number.isSafeInteger(Number(value)) ? Number(value) : value
}

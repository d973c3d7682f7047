/** The binary encoding of AMQP 0-9-1 fields, tables and message properties, with RabbitMQ's type letters. Throws `SYNTAX_ERROR`. */
import { isUtf8 } from 'node:buffer'
import type { FieldTable, FieldValue, Properties } from '../message.ts'
import { ExchangeError } from './exchange-error.ts'

/** The maximum nesting of tables and arrays. */
const DEPTH_MAX = 32
const DECIMAL_BYTES = 5

export const SHORT_STRING_BYTES_MAX = 255

/** The field types. Each is a method of `FieldReader` and of `FieldWriter`. */
export interface FieldTypes {
  octet: number
  short: number
  long: number
  longLong: bigint
  shortString: string
  longString: Buffer
  table: FieldTable
}

/** The size and the `Buffer` accessor of each numeric type in a table. */
const NUMBERS = {
  b: [1, 'Int8'],
  B: [1, 'UInt8'],
  s: [2, 'Int16BE'],
  u: [2, 'UInt16BE'],
  I: [4, 'Int32BE'],
  i: [4, 'UInt32BE'],
  f: [4, 'FloatBE'],
  d: [8, 'DoubleBE'],
} as const

/** The properties in the order of their flags, from the highest bit. */
const PROPERTIES: readonly (readonly [keyof Properties, keyof FieldTypes])[] = [
  ['contentType', 'shortString'],
  ['contentEncoding', 'shortString'],
  ['headers', 'table'],
  ['deliveryMode', 'octet'],
  ['priority', 'octet'],
  ['correlationId', 'shortString'],
  ['replyTo', 'shortString'],
  ['expiration', 'shortString'],
  ['messageId', 'shortString'],
  ['timestamp', 'longLong'],
  ['type', 'shortString'],
  ['userId', 'shortString'],
  ['appId', 'shortString'],
  ['clusterId', 'shortString'],
]
const FIRST_FLAG = 0x8000
const UNUSED_FLAGS = 0x0003

/** The buffers that it returns are slices of its input. */
export class FieldReader {
  readonly #bytes: Buffer
  readonly #depth: number
  readonly #end: number
  #position: number

  constructor(bytes: Buffer, start = 0, end: number = bytes.length, depth = 0) {
    if (depth > DEPTH_MAX) throw syntaxError(`tables and arrays are nested more than ${DEPTH_MAX} levels deep`)
    this.#bytes = bytes
    this.#position = start
    this.#end = end
    this.#depth = depth
  }

  octet(): number {
    return this.#bytes.readUInt8(this.#skip(1))
  }

  short(): number {
    return this.#bytes.readUInt16BE(this.#skip(2))
  }

  long(): number {
    return this.#bytes.readUInt32BE(this.#skip(4))
  }

  longLong(): bigint {
    return this.#bytes.readBigUInt64BE(this.#skip(8))
  }

  /** If the string is not UTF-8, as in a binary correlation id, each byte becomes a lone surrogate, from which the writer restores it. */
  shortString(): string {
    const start = this.#skip(this.octet())
    const text = this.#bytes.toString(undefined, start, this.#position)
    if (!text.includes('\ufffd')) return text
    const bytes = this.#bytes.subarray(start, this.#position)
    return isUtf8(bytes) ? text : String.fromCharCode(...Array.from(bytes, (byte) => 0xdc00 + byte))
  }

  longString(): Buffer {
    return this.#slice(this.long())
  }

  table(): FieldTable {
    return this.#nested().entries()
  }

  /** Reads the remaining bytes as the entries of a table. */
  entries(): FieldTable {
    const table = new Map<string, FieldValue>()
    while (this.#bytesLeft > 0) table.set(this.shortString(), this.#value())
    return table
  }

  rest(): Buffer {
    return this.#slice(this.#bytesLeft)
  }

  checkEnd(): void {
    if (this.#bytesLeft > 0) throw syntaxError(`${this.#bytesLeft} bytes follow the last field`)
  }

  #value(): FieldValue {
    const type = String.fromCharCode(this.octet()) as FieldValue['type'] | 'L'
    switch (type) {
      case 't':
        return { type, value: this.octet() !== 0 }
      case 'l':
      case 'L':
        return { type: 'l', value: BigInt.asIntN(64, this.longLong()) }
      case 'T':
        return { type, value: this.longLong() }
      case 'S':
      case 'x':
        return { type, value: this.longString() }
      case 'D':
        return { type, value: this.#slice(DECIMAL_BYTES) }
      case 'A':
        return { type, value: this.#nested().#items() }
      case 'F':
        return { type, value: this.table() }
      case 'V':
        return { type, value: null }
      default: {
        if (!(type in NUMBERS)) throw syntaxError(`a table has the unknown field type ${JSON.stringify(type)}`)
        const [size, accessor] = NUMBERS[type]
        return { type, value: this.#bytes[`read${accessor}`](this.#skip(size)) }
      }
    }
  }

  #items(): FieldValue[] {
    const items: FieldValue[] = []
    while (this.#bytesLeft > 0) items.push(this.#value())
    return items
  }

  #nested(): FieldReader {
    return new FieldReader(this.#bytes, this.#skip(this.long()), this.#position, this.#depth + 1)
  }

  get #bytesLeft(): number {
    return this.#end - this.#position
  }

  #slice(size: number): Buffer {
    return this.#bytes.subarray(this.#skip(size), this.#position)
  }

  /** Returns the position before the skipped bytes. */
  #skip(size: number): number {
    if (size > this.#bytesLeft) throw syntaxError(`a field needs ${size} bytes, but only ${this.#bytesLeft} are left`)
    this.#position += size
    return this.#position - size
  }
}

export class FieldWriter {
  #bytes: Buffer
  #length = 0

  constructor(expectedBytes = 128) {
    this.#bytes = Buffer.allocUnsafe(expectedBytes)
  }

  get length(): number {
    return this.#length
  }

  finish(): Buffer {
    return this.#bytes.subarray(0, this.#length)
  }

  truncate(length: number): void {
    this.#length = length
  }

  octet(value: number): void {
    this.#length = this.#reserve(1).writeUInt8(value, this.#length)
  }

  short(value: number): void {
    this.#length = this.#reserve(2).writeUInt16BE(value, this.#length)
  }

  long(value: number): void {
    this.#length = this.#reserve(4).writeUInt32BE(value, this.#length)
  }

  longLong(value: bigint): void {
    this.#length = this.#reserve(8).writeBigUInt64BE(BigInt.asUintN(64, value), this.#length)
  }

  shortString(value: string): void {
    if (this.#tryAscii(value)) return
    const encoding = value.isWellFormed() ? 'utf8' : 'latin1'
    const size = Buffer.byteLength(value, encoding)
    if (size > SHORT_STRING_BYTES_MAX) throw syntaxError(`a name or property has ${size} bytes, more than ${SHORT_STRING_BYTES_MAX}`)
    this.octet(size)
    this.#length += this.#reserve(size).write(value, this.#length, encoding)
  }

  longString(value: Buffer): void {
    this.long(value.length)
    this.raw(value)
  }

  table(table: FieldTable): void {
    this.#withLength(table, ([name, value]) => {
      this.shortString(name)
      this.#value(value)
    })
  }

  raw(value: Buffer): void {
    this.#reserve(value.length).set(value, this.#length)
    this.#length += value.length
  }

  /** Starts a long string whose bytes are written next. Returns the argument for `endLongString`. */
  beginLongString(): number {
    this.long(0)
    return this.#length
  }

  endLongString(start: number): void {
    this.#bytes.writeUInt32BE(this.#length - start, start - 4)
  }

  /** Writes a short string if it is ASCII, which needs no calls into native code. */
  #tryAscii(value: string): boolean {
    if (value.length > SHORT_STRING_BYTES_MAX) return false
    const bytes = this.#reserve(1 + value.length)
    let end = this.#length
    bytes[end++] = value.length
    for (let at = 0; at < value.length; at++) {
      const code = value.charCodeAt(at)
      if (code > 0x7f) return false
      bytes[end++] = code
    }
    this.#length = end
    return true
  }

  #value({ type, value }: FieldValue): void {
    this.octet(type.charCodeAt(0))
    switch (type) {
      case 't':
        return this.octet(Number(value))
      case 'l':
      case 'T':
        return this.longLong(value)
      case 'S':
      case 'x':
        return this.longString(value)
      case 'D':
        return this.raw(value)
      case 'A':
        return this.#withLength(value, (item) => this.#value(item))
      case 'F':
        return this.table(value)
      case 'V':
        return
      default: {
        const [size, accessor] = NUMBERS[type]
        this.#length = this.#reserve(size)[`write${accessor}`](value, this.#length)
      }
    }
  }

  #withLength<Item>(items: Iterable<Item>, write: (item: Item) => void): void {
    const start = this.beginLongString()
    for (const item of items) write(item)
    this.endLongString(start)
  }

  #reserve(size: number): Buffer {
    if (this.#length + size > this.#bytes.length) {
      const written = this.finish()
      this.#bytes = Buffer.allocUnsafe(2 * this.#length + size)
      this.#bytes.set(written)
    }
    return this.#bytes
  }
}

/** The result starts with the table's length. */
export function encodeTable(table: FieldTable): Buffer {
  const writer = new FieldWriter()
  writer.table(table)
  return writer.finish()
}

export function decodeTable(bytes: Buffer): FieldTable {
  const reader = new FieldReader(bytes)
  const table = reader.table()
  reader.checkEnd()
  return table
}

export function encodeProperties(properties: Properties): Buffer {
  const writer = new FieldWriter()
  writer.short(PROPERTIES.reduce((flags, [name], at) => (properties[name] === undefined ? flags : flags | (FIRST_FLAG >> at)), 0))
  for (const [name, type] of PROPERTIES) if (properties[name] !== undefined) writer[type](properties[name] as never)
  return writer.finish()
}

export function decodeProperties(bytes: Buffer): Properties {
  const reader = new FieldReader(bytes)
  const flags = reader.short()
  if (flags & UNUSED_FLAGS) throw syntaxError('the message has an unknown property flag')
  const properties: Record<string, unknown> = {}
  PROPERTIES.forEach((property, at) => {
    if (flags & (FIRST_FLAG >> at)) properties[property[0]] = reader[property[1]]()
  })
  reader.checkEnd()
  return properties
}

function syntaxError(problem: string): ExchangeError {
  return new ExchangeError('SYNTAX_ERROR', problem)
}

/** The types that contain no other values. They lose no data: longs have 64 bits, and a value that would be altered is refused. */
import { avsc, type Tap, type Type } from './avsc.ts'
import { type Input, ZIGZAG_EXACT } from './input.ts'
import type { Conversion } from './logical-types.ts'

const { builtins } = avsc

/** The encoder catches this error and then locates the value. */
export function refuse(): never {
  throw new Error('invalid value')
}

export class IntType extends builtins.IntType {
  override _check(value: unknown): boolean {
    return typeof value === 'number' && super._check(value)
  }
}

/** Decodes to a number if the value is a safe integer, and otherwise to a bigint. */
export class LongType extends builtins.LongType {
  represent(value: number | bigint): number | bigint {
    return value
  }

  override _check(value: unknown): boolean {
    return typeof value === 'bigint' ? BigInt.asIntN(64, value) === value : Number.isSafeInteger(value)
  }

  override _read(input: Input): unknown {
    return this.represent(input.readExactLong())
  }

  override _write(tap: Tap, value: number | bigint): void {
    if (!this._check(value)) refuse()
    if (Math.abs(Number(value)) < ZIGZAG_EXACT) tap.writeLong(Number(value))
    else {
      const bytes = Buffer.allocUnsafe(8)
      bytes.writeBigInt64LE(BigInt(value))
      tap.packLongBytes(bytes)
    }
  }
}

export class BigIntLongType extends LongType {
  override represent(value: number | bigint): bigint {
    return BigInt(value)
  }
}

export class FloatType extends builtins.FloatType {
  override _check(value: unknown): boolean {
    return typeof value === 'number' && Number.isFinite(Math.fround(value)) === Number.isFinite(value)
  }

  override _write(tap: Tap, value: unknown): void {
    super._write(tap, this._check(value) ? value : refuse())
  }
}

export class StringType extends builtins.StringType {
  override _check(value: unknown): boolean {
    return typeof value === 'string' && value.isWellFormed()
  }

  override _write(tap: Tap, value: unknown): void {
    if (typeof value !== 'string' || !writeShortAscii(tap, value)) super._write(tap, this._check(value) ? value : refuse())
  }
}

/** Avoids measuring and validating the most common strings, whose length takes one byte. Returns false for any other. */
function writeShortAscii(tap: Tap, text: string): boolean {
  if (text.length >= 64) return false
  const { buf, pos } = tap
  for (let at = 0; at < text.length; at++) {
    const code = text.charCodeAt(at)
    if (code > 0x7f) return false
    buf[pos + 1 + at] = code
  }
  tap.writeLong(text.length)
  tap.pos += text.length
  return true
}

export class NamedType {
  readonly name: string
  readonly branchName: string
  readonly aliases: string[] = []
  /** The aliases as the schema spells them. */
  declaredAliases: readonly string[] = []

  constructor(name: string) {
    this.name = name
    this.branchName = name
  }
}

export class EnumType extends NamedType implements Type {
  readonly typeName = 'enum'
  readonly symbols: readonly string[]
  readonly default: string | undefined
  private readonly indices: ReadonlyMap<unknown, number>

  constructor(name: string, symbols: readonly string[], defaultSymbol: string | undefined) {
    super(name)
    this.symbols = symbols
    this.default = defaultSymbol
    this.indices = new Map(symbols.map((symbol, index) => [symbol, index]))
  }

  _check(value: unknown): boolean {
    return this.indices.has(value)
  }

  _read(input: Input): unknown {
    return input.readChoice(this.symbols)
  }

  _write(tap: Tap, value: unknown): void {
    tap.writeLong(this.indices.get(value) ?? refuse())
  }
}

export class FixedType extends NamedType implements Type {
  readonly typeName = 'fixed'
  readonly size: number

  constructor(name: string, size: number) {
    super(name)
    this.size = size
  }

  _check(value: unknown): value is Buffer {
    return Buffer.isBuffer(value) && value.length === this.size
  }

  _read(tap: Tap): unknown {
    return tap.readFixed(this.size)
  }

  _write(tap: Tap, value: unknown): void {
    tap.writeFixed(this._check(value) ? value : refuse())
  }
}

/** Encodes both logical and underlying values. It decodes to logical values only if `isConverted`. */
export class LogicalType implements Type {
  readonly typeName: string
  readonly name: string | undefined
  readonly aliases: string[] | undefined
  readonly branchName: string
  readonly underlying: Type
  readonly conversion: Conversion
  readonly isConverted: boolean

  constructor(underlying: Type, conversion: Conversion, isConverted: boolean) {
    this.typeName = underlying.typeName
    this.name = underlying.name
    this.aliases = underlying.aliases
    this.branchName = underlying.branchName
    this.underlying = underlying
    this.conversion = conversion
    this.isConverted = isConverted
  }

  represent(value: unknown): unknown {
    if (!this.isConverted) return value
    const formatted = this.conversion.format(value)
    if (formatted === undefined) return value
    return this.conversion.bucket === 'date' ? new Date(formatted as string) : formatted
  }

  underlyingValue(value: unknown): unknown {
    return typeof value === 'number' || typeof value === 'bigint' || Buffer.isBuffer(value) ? value : this.conversion.parse(value)
  }

  _check(value: unknown): boolean {
    return this.underlying._check(this.underlyingValue(value))
  }

  _read(input: Input): unknown {
    const value = this.underlying._read(input)
    input.checkBounds()
    return this.represent(value)
  }

  _write(tap: Tap, value: unknown): void {
    this.underlying._write(tap, this.underlyingValue(value))
  }
}

export function underlyingOf(type: Type): Type {
  return type instanceof LogicalType ? type.underlying : type
}

export function isFloatingPoint({ typeName }: Type): boolean {
  return typeName === 'float' || typeName === 'double'
}

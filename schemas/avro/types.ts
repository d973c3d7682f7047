/** avsc's types, extended so that they lose no data: longs have 64 bits, and a value that would be altered or dropped is refused. */
import { isJsonObject, type JsonObject, numberText } from '../exact-json.ts'
import { avsc, type Field, Tap, type Type, type UnionType } from './avsc.ts'
import { type Input, narrowLong, ZIGZAG_EXACT } from './input.ts'

const { builtins } = avsc
export const { FixedType } = builtins

/** The JSON that defines each type and field, for the attributes that avsc does not keep. Its objects are frozen. */
export const definitions = new WeakMap<Type | Field, JsonObject>()

/** Counts array items and record fields as `Input` does, so that the encoder can refuse a payload that would be unreadable. */
export class Output extends Tap {
  values = 0
}

/** The encoder catches this error and then locates the value. */
function refuse(): never {
  throw new Error('invalid value')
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

export class EnumType extends builtins.EnumType {
  /** avsc looks symbols up in an object, where it also finds inherited names such as `toString`. */
  override _check(value: unknown): boolean {
    return typeof value === 'string' && typeof this._indices[value] === 'number'
  }

  override _write(tap: Tap, value: unknown): void {
    super._write(tap, this._check(value) ? value : refuse())
  }
}

export class ArrayType extends builtins.ArrayType {
  override _read(input: Input): unknown {
    return input.readArray(this.itemsType)
  }

  override _write(output: Output, value: readonly unknown[]): void {
    super._write(output, value)
    output.values += value.length
  }
}

export class MapType extends builtins.MapType {
  override _read(input: Input): unknown {
    return input.readMap(this.valuesType)
  }

  override _write(tap: Tap, value: unknown): void {
    super._write(tap, isMapValue(value) ? value : refuse())
  }
}

export class RecordType extends builtins.RecordType {
  override _createReader(): Type['_read'] {
    // Decoded records are plain objects.
    this.recordConstructor.prototype = Object.prototype
    const read = super._createReader()
    const { length } = this.fields
    return (input: Input) => {
      input.countValues(length)
      return read(input)
    }
  }

  override _createWriter(): Type['_write'] {
    const write = super._createWriter()
    const names = this.fields.map(({ name }) => name)
    const declared = new Set(names)
    return (tap: Output, value) => {
      if (!hasProperties(value)) refuse()
      tap.values += names.length
      let present = 0
      for (const name in value) {
        if (value[name] === undefined) continue
        if (name !== names[present++] && !declared.has(name)) refuse()
      }
      write(tap, present === names.length ? value : new this.recordConstructor(...this.fields.map((field) => fieldValue(field, value))))
    }
  }
}

/** A union whose branches are different kinds of JavaScript value. */
export class PlainUnion extends builtins.UnwrappedUnionType {
  override _getIndex(value: unknown): number | undefined {
    return super._getIndex(typeof value === 'bigint' ? 0 : value)
  }
}

/** Any other union. Its values, except for null, have the form `{ [branchName]: value }`. */
export class WrappedUnion extends builtins.WrappedUnionType {
  override _read(input: Input): unknown {
    const branch = input.readChoice(this.types)
    return wrap(this, branch, branch._read(input))
  }
}

export function isUnion(type: Type): type is UnionType {
  return type instanceof PlainUnion || type instanceof WrappedUnion
}

export function wrap(union: UnionType, branch: Type, value: unknown): unknown {
  return union instanceof WrappedUnion && value !== null ? { [branch.branchName]: value } : value
}

/** The branch that a union's value selects, if any, and the value of that branch. */
export function unwrap(union: UnionType, value: unknown): [Type | undefined, unknown] {
  if (union instanceof PlainUnion) return [union.types[union._getIndex(value) ?? -1], value]
  const [entry, extra] = Object.entries(value === null ? { null: null } : (value ?? {}))
  return entry === undefined || extra !== undefined ? [undefined, value] : [union.types[union._branchIndices[entry[0]] ?? -1], entry[1]]
}

/** False for objects such as a `Map` or a `Date`, whose content would be dropped because it is not in properties. */
export function hasProperties(value: unknown): value is JsonObject {
  if (typeof value !== 'object' || value === null) return false
  return value.constructor === Object || Object.prototype.toString.call(value) === '[object Object]'
}

export function isMapValue(value: unknown): value is JsonObject {
  return hasProperties(value) && Object.keys(value).every((key) => key.isWellFormed())
}

/** The value to encode for a field. Inherited methods such as `valueOf` are not values. */
export function fieldValue(field: Field, record: JsonObject): unknown {
  const value = record[field.name]
  return value === undefined || (typeof value === 'function' && !Object.hasOwn(record, field.name)) ? defaultOf(field) : value
}

/** A new copy of the field's default. Other registries accept a default that does not match the type; it counts as absent. */
export function defaultOf(field: Field): unknown {
  return fromJson(field.type, definitions.get(field)?.default)
}

function fromJson(type: Type, json: unknown): unknown {
  if (isUnion(type)) {
    for (const branch of type.types) {
      const value = fromJson(branch, json)
      if (value !== undefined) return wrap(type, branch, value)
    }
    return undefined
  }
  if (type instanceof ArrayType) {
    const items = Array.isArray(json) ? json.map((item) => fromJson(type.itemsType, item)) : undefined
    return items?.includes(undefined) ? undefined : items
  }
  if (type instanceof MapType || type instanceof RecordType) return isJsonObject(json) ? objectFromJson(type, json) : undefined
  const value = scalarFromJson(type, json)
  return type.isValid(value) ? value : undefined
}

function objectFromJson(type: MapType | RecordType, json: JsonObject): unknown {
  const entries =
    type instanceof MapType
      ? Object.entries(json).map(([key, item]) => [key, fromJson(type.valuesType, item)])
      : type.fields.map((field) => [
          field.name,
          Object.hasOwn(json, field.name) ? fromJson(field.type, json[field.name]) : defaultOf(field),
        ])
  return entries.some(([, value]) => value === undefined) ? undefined : Object.fromEntries(entries)
}

function scalarFromJson(type: Type, json: unknown): unknown {
  const number = numberText(json)
  if (number !== undefined)
    return type instanceof LongType && /^-?\d+$/.test(number) ? type.represent(narrowLong(BigInt(number))) : Number(number)
  if (typeof json !== 'string') return json
  const bucket = avsc.getTypeBucket(type)
  if (bucket === 'buffer') return /[\u0100-\uffff]/.test(json) ? undefined : Buffer.from(json, 'latin1')
  return bucket === 'number' && /^(NaN|-?Infinity)$/.test(json) ? Number(json) : json
}

/** The type as error messages name it. */
export function describeType(type: Type): string {
  if (isUnion(type)) return `[${type.types.map(({ branchName }) => branchName).join(', ')}]`
  if (type instanceof FixedType) return `fixed ${type.name} of ${type.size} bytes`
  return type.name === undefined ? type.typeName : `${type.typeName} ${type.name}`
}

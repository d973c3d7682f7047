/** The JSON form of the types that contain no other values: bytes are base64, and logical types are in their readable form. */
import { isJsonObject, isSameNumber, numberText } from '../exact-json.ts'
import { shortestFloat } from '../floats.ts'
import { avsc, type Type } from './avsc.ts'
import { scaledInteger } from './decimals.ts'
import { narrowLong } from './input.ts'
import { isFloatingPoint, LogicalType } from './scalars.ts'

export function scalarJson(type: Type, value: unknown): string {
  if (type instanceof LogicalType) return logicalJson(type, value)
  if (Buffer.isBuffer(value)) return `"${value.toString('base64')}"`
  if (!isFloatingPoint(type)) return typeof value === 'string' ? JSON.stringify(value) : String(value)
  if (!Number.isFinite(value)) return `"${value as number}"`
  return Object.is(value, -0) ? '-0' : String(type.typeName === 'float' ? shortestFloat(value as number) : value)
}

/** A value that is invalid for its logical type appears as the underlying type, unless its base64 would look like a decimal. */
function logicalJson({ conversion, underlying }: LogicalType, value: unknown): string {
  const readable = conversion.format(value)
  if (readable !== undefined) return conversion.isNumber ? (readable as string) : JSON.stringify(readable)
  if (Buffer.isBuffer(value) && conversion.parse(value.toString('base64'))) throw new Error(`an Avro ${conversion.unit} is malformed`)
  return scalarJson(underlying, value)
}

/** The inverse of `scalarJson`. The caller must check the result against the type. */
export function scalarValue(type: Type, json: unknown): unknown {
  const [number, bucket] = [numberText(json), avsc.getTypeBucket(type)]
  if (number !== undefined && bucket === 'number') return isFloatingPoint(type) ? floatValue(type, number) : integerValue(number)
  if (type instanceof LogicalType) {
    const parts = isJsonObject(json) ? Object.entries(json).map(([name, part]) => [name, integerValue(numberText(part))]) : undefined
    return type.conversion.parse(parts === undefined ? (number ?? json) : Object.fromEntries(parts))
  }
  if (typeof json !== 'string') return json
  if (bucket !== 'buffer') return isFloatingPoint(type) && /^(NaN|-?Infinity)$/.test(json) ? Number(json) : json
  const bytes = Buffer.from(json, 'base64')
  return bytes.toString('base64') === json ? bytes : undefined
}

function integerValue(text: string | undefined): number | bigint | undefined {
  const integer = scaledInteger(text, 0)
  return integer === undefined ? undefined : narrowLong(integer)
}

/** A fraction becomes the nearest value. An integer may be an identifier, so it is not rounded. */
function floatValue(type: Type, text: string): number | undefined {
  const value = type.typeName === 'float' ? Math.fround(Number(text)) : Number(text)
  if (!Number.isFinite(value)) return undefined
  return /[.e]/i.test(text) || BigInt(text) === BigInt(value) || isSameNumber(Number(scalarJson(type, value)), text) ? value : undefined
}

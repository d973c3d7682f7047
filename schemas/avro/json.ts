/**
 * Converts a decoded value to JSON for display and filters. Unlike Avro's JSON encoding, it does not wrap unions, writes bytes as base64,
 * and writes logical types in readable form. A value that is invalid for its logical type appears as the underlying type.
 */
import type { JsonObject } from '../exact-json.ts'
import { shortestFloat } from '../protobuf/descriptors.ts'
import type { Type } from './avsc.ts'
import { ArrayType, definitions, isUnion, MapType, RecordType, unwrap } from './types.ts'

const DAY_SECONDS = 86_400
const FRACTION_DIGITS: Readonly<Record<string, number>> = { millis: 3, micros: 6, nanos: 9 }
/** Bounds the bytes and the scale of a decimal, because converting it to digits takes more than linear time. */
const DECIMAL_SIZE_MAX = 1000

export function valueJson(type: Type, value: unknown): string {
  if (isUnion(type)) return valueJson(...(unwrap(type, value) as [Type, unknown]))
  if (type instanceof ArrayType) return `[${(value as unknown[]).map((item) => valueJson(type.itemsType, item)).join(',')}]`
  const object = value as JsonObject
  if (type instanceof RecordType)
    return `{${type.fields.map((field) => `"${field.name}":${valueJson(field.type, object[field.name])}`).join(',')}}`
  if (type instanceof MapType) {
    const members = Object.entries(object).map(([key, item]) => `${JSON.stringify(key)}:${valueJson(type.valuesType, item)}`)
    return `{${members.join(',')}}`
  }
  if (Buffer.isBuffer(value)) return logicalBytesJson(definitions.get(type) ?? {}, value) ?? `"${value.toString('base64')}"`
  if (type.typeName === 'int' || type.typeName === 'long') {
    const time = timeText(definitions.get(type)?.logicalType, value as number | bigint)
    return time === undefined ? String(value) : `"${time}"`
  }
  return typeof value === 'number' ? floatJson(type.typeName === 'float' ? shortestFloat(value) : value) : JSON.stringify(value)
}

function floatJson(value: number): string {
  if (!Number.isFinite(value)) return `"${value}"`
  return Object.is(value, -0) ? '-0' : String(value)
}

function logicalBytesJson({ logicalType, scale = 0 }: JsonObject, bytes: Buffer): string | undefined {
  if (logicalType === 'decimal' && Number.isInteger(scale)) return decimalJson(bytes, scale as number)
  if (logicalType === 'uuid' && bytes.length === 16)
    return bytes.toString('hex').replace(/(.{8})(.{4})(.{4})(.{4})(.{12})/, '"$1-$2-$3-$4-$5"')
  if (logicalType !== 'duration' || bytes.length !== 12) return undefined
  return JSON.stringify({ months: bytes.readUInt32LE(0), days: bytes.readUInt32LE(4), milliseconds: bytes.readUInt32LE(8) })
}

function decimalJson(bytes: Buffer, scale: number): string | undefined {
  if (bytes.length === 0 || scale < 0 || Math.max(bytes.length, scale) > DECIMAL_SIZE_MAX) return undefined
  const unscaled = BigInt.asIntN(8 * bytes.length, BigInt(`0x${bytes.toString('hex')}`))
  if (scale === 0) return String(unscaled)
  const digits = String(unscaled < 0n ? -unscaled : unscaled).padStart(scale + 1, '0')
  return `${unscaled < 0n ? '-' : ''}${digits.slice(0, -scale)}.${digits.slice(-scale)}`
}

function timeText(logicalType: unknown, value: number | bigint): string | undefined {
  if (typeof logicalType !== 'string') return undefined
  if (logicalType === 'date') return isoSeconds(Number(value) * DAY_SECONDS)?.split('T')[0]
  const [, kind, unit = ''] = /^(time|timestamp|local-timestamp)-(millis|micros|nanos)$/.exec(logicalType) ?? []
  const digits = FRACTION_DIGITS[unit]
  if (digits === undefined) return undefined
  const perSecond = BigInt(10 ** digits)
  const fraction = ((BigInt(value) % perSecond) + perSecond) % perSecond
  const seconds = Number((BigInt(value) - fraction) / perSecond)
  const text = isoSeconds(seconds)?.concat('.', String(fraction).padStart(digits, '0'), kind === 'timestamp' ? 'Z' : '')
  if (kind !== 'time') return text
  return seconds >= 0 && seconds < DAY_SECONDS ? text?.split('T')[1] : undefined
}

function isoSeconds(seconds: number): string | undefined {
  const date = new Date(seconds * 1000)
  return Number.isNaN(date.getTime()) ? undefined : date.toISOString().slice(0, -'.000Z'.length)
}

/** The logical types of the Avro specification, and the conversions between their underlying values and their readable forms. */
import { isJsonObject, type JsonObject } from '../exact-json.ts'
import { formatBigDecimal, formatDecimal, parseBigDecimal, parseDecimal } from './decimals.ts'
import { formatTime, parseTime, type TimeKind } from './times.ts'

export interface Conversion {
  /** Two logical types with different units cannot read each other's values. */
  readonly unit: string
  /** The readable form, as error messages describe it. */
  readonly description: string
  /** The kind of JavaScript value that the codec converts to. */
  readonly bucket: 'string' | 'date' | 'object'
  /** Whether the readable form is a number in JSON. */
  readonly isNumber?: boolean
  /** Returns undefined for a value that is invalid for the logical type. */
  format(underlying: unknown): string | object | undefined
  /** Returns undefined for a value that is invalid or would be rounded. */
  parse(readable: unknown): unknown
}

const TIME_TYPES = /^(?:int (?:date|time-millis)|long (?:time-micros|(?:local-)?timestamp-(?:millis|micros|nanos)))$/
const FRACTION_DIGITS: Readonly<Record<string, number>> = { millis: 3, micros: 6, nanos: 9 }
const DURATION_PARTS = ['months', 'days', 'milliseconds']

const BIG_DECIMAL: Conversion = {
  unit: 'big-decimal',
  description: 'a decimal such as "19.90"',
  bucket: 'string',
  isNumber: true,
  format: formatBigDecimal,
  parse: parseBigDecimal,
}

const UUID: Conversion = {
  unit: 'uuid',
  description: 'a UUID string',
  bucket: 'string',
  format: (bytes: Buffer) => bytes.toString('hex').replace(/(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-'),
  parse: (text) =>
    typeof text === 'string' && /^[\da-f]{8}(-[\da-f]{4}){4}[\da-f]{8}$/i.test(text)
      ? Buffer.from(text.replaceAll('-', ''), 'hex')
      : undefined,
}

const DURATION: Conversion = {
  unit: 'duration',
  description: 'a duration { months, days, milliseconds }',
  bucket: 'object',
  format: (bytes: Buffer) => Object.fromEntries(DURATION_PARTS.map((part, at) => [part, bytes.readUInt32LE(4 * at)])),
  parse(duration) {
    if (!isJsonObject(duration) || Object.keys(duration).length !== DURATION_PARTS.length) return undefined
    const bytes = Buffer.alloc(12)
    for (const [at, part] of DURATION_PARTS.entries()) {
      const count = duration[part]
      if (typeof count !== 'number' || count !== count >>> 0) return undefined
      bytes.writeUInt32LE(count, 4 * at)
    }
    return bytes
  },
}

/** As the specification requires, a logical type is ignored if it is unknown, invalid or on the wrong underlying type. */
export function conversionOf(schema: JsonObject): Conversion | undefined {
  const { type, logicalType } = schema
  if (typeof logicalType !== 'string') return undefined
  const size = type === 'fixed' ? (schema.size as number) : undefined
  if (logicalType === 'decimal' && (type === 'bytes' || type === 'fixed')) return decimalConversion(schema, size)
  if (logicalType === 'big-decimal' && type === 'bytes') return BIG_DECIMAL
  if (logicalType === 'uuid' && size === 16) return UUID
  if (logicalType === 'duration' && size === 12) return DURATION
  return TIME_TYPES.test(`${type as string} ${logicalType}`) ? timeConversion(logicalType) : undefined
}

function decimalConversion({ precision, scale = 0 }: JsonObject, size: number | undefined): Conversion | undefined {
  if (!isInt(precision) || !isInt(scale) || precision < 1 || scale < 0 || scale > precision) return undefined
  if (size !== undefined && precision > Math.log10(2) * (8 * size - 1)) return undefined
  return {
    unit: `decimal with scale ${scale}`,
    description: `a decimal string with at most ${precision - scale} digits before the point and ${scale} after it`,
    bucket: 'string',
    isNumber: true,
    format: (bytes: Buffer) => formatDecimal(bytes, scale),
    parse: (text) => parseDecimal(text, precision, scale, size),
  }
}

function timeConversion(logicalType: string): Conversion {
  const [kind, resolution = ''] = logicalType.split(/-(?!time)/) as [TimeKind, string?]
  const digits = FRACTION_DIGITS[resolution] ?? 0
  return {
    unit: logicalType.replace('local-', ''),
    description: `a ${logicalType} such as "${formatTime(0, kind, digits)}"`,
    // A `Date` has only milliseconds, and is always an instant.
    bucket: logicalType === 'date' || logicalType === 'timestamp-millis' ? 'date' : 'string',
    format: (count: number | bigint) => formatTime(count, kind, digits),
    parse: (time) => parseTime(time, kind, digits),
  }
}

function isInt(value: unknown): value is number {
  return typeof value === 'number' && value === (value | 0)
}

/** Converts the default of a field from the JSON of a schema to a value. */
import { isJsonObject, type JsonObject, numberText } from '../exact-json.ts'
import { avsc, type Type } from './avsc.ts'
import { narrowLong } from './input.ts'
import { isFloatingPoint, LogicalType, LongType } from './scalars.ts'
import { ArrayType, MapType, RecordType, UnionType } from './types.ts'

/** Other registries accept a default that does not match the type. It counts as absent, so the result is undefined. */
export function defaultOf(type: Type, json: unknown): unknown {
  if (type instanceof UnionType) {
    for (const branch of type.types) {
      // Java reads a quoted number as floating point only outside of unions.
      const value = isFloatingPoint(branch) && typeof json === 'string' && /\d/.test(json) ? undefined : defaultOf(branch, json)
      if (value !== undefined) return type.wrap(branch, value)
    }
    return undefined
  }
  if (type instanceof LogicalType) {
    const value = defaultOf(type.underlying, json)
    return value === undefined ? undefined : type.represent(value)
  }
  if (type instanceof ArrayType) {
    const items = Array.isArray(json) ? json.map((item) => defaultOf(type.itemsType, item)) : undefined
    return items?.includes(undefined) ? undefined : items
  }
  if (type instanceof MapType || type instanceof RecordType) return isJsonObject(json) ? objectFromJson(type, json) : undefined
  const value = scalarFromJson(type, json)
  return type._check(value) ? value : undefined
}

function objectFromJson(type: MapType | RecordType, json: JsonObject): unknown {
  const entries =
    type instanceof MapType
      ? Object.entries(json).map(([key, item]) => [key, defaultOf(type.valuesType, item)])
      : type.fields.map((field) => [
          field.name,
          Object.hasOwn(json, field.name) ? defaultOf(field.type, json[field.name]) : field.defaultValue(),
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
  return isFloatingPoint(type) && /^(NaN|-?Infinity|-?\d+(\.\d+)?([eE][+-]?\d+)?)$/.test(json) ? Number(json) : json
}

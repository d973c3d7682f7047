/** Makes the results that contain a `bigint` work with `JSON.stringify`. They remain deeply equal to object literals. */
import { isDeepStrictEqual } from 'node:util'
import { isPlainObject, JsonNumber } from './lossless-json.ts'

function toJSON(this: object): unknown {
  // An application that has defined the JSON form of bigints keeps that form.
  return 'toJSON' in BigInt.prototype ? { ...this } : convertFields(this)
}

function convertFields(fields: object): object {
  return Object.fromEntries(Object.entries(fields).map(([name, value]) => [name, convert(value)]))
}

/** Offsets are below 2^53, so they are exact as numbers. Larger integers occur only in decoded values, and keep all their digits. */
function convert(value: unknown): unknown {
  if (typeof value === 'bigint') return Number.isSafeInteger(Number(value)) ? Number(value) : new JsonNumber(String(value))
  if (Array.isArray(value)) return value.map(convert)
  return isPlainObject(value) && !('toJSON' in value) ? convertFields(value) : value
}

const TO_JSON: PropertyDescriptor = { value: toJSON, writable: true, configurable: true }

/** Adds a non-enumerable `toJSON` to a result. */
export function withJson<Result extends object>(result: Result): Result {
  return Object.defineProperty(result, 'toJSON', TO_JSON)
}

const PROTOTYPE = withJson({})

/** Depending on the Node.js version, `assert.deepStrictEqual` compares either constructors or prototypes. */
const MAY_INHERIT = isDeepStrictEqual(Object.create(PROTOTYPE), {})

/**
 * Like `withJson({})`, for results that are created for every record. The caller assigns the fields. Where deep equality allows, the object
 * inherits `toJSON`, because `defineProperty` costs ten times as much as creating the object.
 */
export function emptyWithJson<Result>(): { -readonly [Name in keyof Result]: Result[Name] } {
  return (MAY_INHERIT ? Object.create(PROTOTYPE) : withJson({})) as Result
}

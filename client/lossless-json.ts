/** JSON parsing that preserves the text of every number, and serialization that checks every value. */
import { isBoxedPrimitive, isDate, isTypedArray } from 'node:util/types'
import { TidemarkError } from '../protocol/errors.ts'
import { brand } from '../runtime/identity.ts'
import { describeType } from './arguments.ts'

/** A JSON number that is kept as text, such as `19.90` or `0.1234567890123456789`. `JSON.stringify` writes it unquoted. */
export class JsonNumber {
  readonly text: string

  /** Throws `USAGE` if the text is not a JSON number. */
  constructor(text: string) {
    if (typeof text !== 'string' || !/^-?(0|[1-9]\d*)(\.\d+)?([eE][+-]?\d+)?$/.test(text))
      throw new TidemarkError('USAGE', `JsonNumber expects a string such as "19.90", got ${typeof text} ${String(text).slice(0, 80)}`)
    this.text = text
  }

  /** Returns the digits, for example for a decimal library. */
  toString(): string {
    return this.text
  }

  /** Makes `JSON.stringify` write the digits as a number. */
  toJSON(): unknown {
    return JSON.rawJSON(this.text)
  }
}
brand(JsonNumber, 'JsonNumber')

export function parseLossless(text: string): unknown {
  return JSON.parse(text, (_name, value: unknown, context?: { readonly source: string }) =>
    typeof value === 'number' ? exactNumber(value, (context as { readonly source: string }).source) : value,
  )
}

function exactNumber(rounded: number, source: string): number | bigint | JsonNumber {
  if (/^-?\d+$/.test(source)) return Number.isSafeInteger(rounded) ? rounded : BigInt(source)
  return String(rounded) === source ? rounded : new JsonNumber(source)
}

/** Like `stringifyChecked`, but keeps the sign of -0, and ignores a `toJSON` that the application has defined for bigints. */
export function stringifyLossless(root: unknown, check?: (value: unknown, name: string) => void): string {
  return JSON.stringify(root, function (this: Readonly<Record<string, unknown>>, name, value: unknown) {
    const original = this[name]
    check?.(value, name)
    return Object.is(value, -0) ? JSON.rawJSON('-0') : checked(typeof original === 'bigint' ? original : value, original, name)
  })
}

/** Like `JSON.stringify`, but writes a `bigint` as an integer, and throws `SERIALIZATION_FAILED` instead of dropping contents. */
export function stringifyChecked(root: unknown): string | undefined {
  return JSON.stringify(root, function (this: Readonly<Record<string, unknown>>, name, value: unknown) {
    return checked(value, this[name], name)
  })
}

/** `value` is `original` after its `toJSON`. */
function checked(value: unknown, original: unknown, name: string): unknown {
  if (typeof value === 'bigint') return JSON.rawJSON(String(value))
  if (typeof value === 'number' && !Number.isFinite(value)) throw unrepresentable(String(value), name)
  if (value === null && isDate(original) && Number.isNaN(original.getTime())) throw unrepresentable('an invalid Date', name)
  if (typeof value === 'object' && value !== null && isUnrepresentable(value)) throw unrepresentable(describeType(value), name)
  return value
}

function unrepresentable(what: string, name: string): TidemarkError {
  const place = name === '' ? '' : ` in ${JSON.stringify(name)}`
  return new TidemarkError('SERIALIZATION_FAILED', `JSON cannot represent ${what}${place}; convert it to plain data first`)
}

/** Whether the object keeps its contents outside its enumerable properties, as a `Map`, an `Error`, a promise or `Headers` does. */
export function isUnrepresentable(value: object): boolean {
  if (Array.isArray(value) || isPlainObject(value)) return false
  if (Error.isError(value) || typeof Reflect.get(value, 'then') === 'function') return true
  const tag = Object.prototype.toString.call(value)
  if (tag === '[object Object]' || isTypedArray(value) || isBoxedPrimitive(value)) return false
  return tag === '[object Map]' || tag === '[object Set]' || Object.keys(value).length === 0
}

/** Whether the value is an object literal, from any realm. */
export function isPlainObject(value: unknown): value is Readonly<Record<string, unknown>> {
  if (typeof value !== 'object' || value === null) return false
  const prototype: unknown = Object.getPrototypeOf(value)
  return prototype === Object.prototype || prototype === null || Object.getPrototypeOf(prototype) === null
}

/** Whether parsing the value's JSON is certain to return an equal value. The value must be serializable. */
export function survivesJson(value: unknown): boolean {
  if (typeof value === 'number') return Math.abs(value) <= Number.MAX_SAFE_INTEGER && !Object.is(value, -0)
  if (typeof value !== 'object' || value === null) return value === null || typeof value === 'string' || typeof value === 'boolean'
  if ('toJSON' in value) return false
  if (Array.isArray(value)) {
    for (const item of value) if (!survivesJson(item)) return false
    return true
  }
  if (!isPlainObject(value)) return false
  for (const name in value) if (!survivesJson(value[name])) return false
  return true
}

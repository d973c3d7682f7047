/**
 * JSON for `json()` and job progress. An ordinary value takes the native functions, and only one that they might change takes a slow path.
 * `scripts/bench/json-codec.ts` measures the cost of the checks.
 */
import { isDate } from 'node:util/types'
import { isUnrepresentable, stringifyChecked } from './lossless-json.ts'

/** The length of 2^53. Every shorter integer is safe. */
const LONG_DIGITS = 16
const ZERO = 0x30
const NINE = 0x39
const BEFORE_INTEGER: ReadonlySet<number> = new Set(Buffer.from(':,[- \t\r\n'))

/**
 * Like `JSON.parse`, but returns a `bigint` for an integer that would be written back with other digits. `bytes` is `text` as UTF-8, which
 * is faster to scan.
 */
export function parseJson(text: string, bytes: Uint8Array = Buffer.from(text)): unknown {
  return mayHaveUnsafeInteger(bytes) ? JSON.parse(text, exactInteger) : JSON.parse(text)
}

function exactInteger(_name: string, value: unknown, { source = '' }: { readonly source?: string } = {}): unknown {
  if (typeof value !== 'number' || Number.isSafeInteger(value)) return value
  return /^-?\d+$/.test(source) && String(value) !== source ? BigInt(source) : value
}

/** `end` is the last byte of a window that could be a long integer. Any other byte than a digit moves the window past itself. */
function mayHaveUnsafeInteger(bytes: Uint8Array): boolean {
  const { length } = bytes
  for (let end = LONG_DIGITS - 1; end < length; end += LONG_DIGITS) {
    if (!isDigit(bytes[end] as number)) continue
    let start = end
    while (start > 0 && isDigit(bytes[start - 1] as number)) start--
    if (end - start + 1 < LONG_DIGITS) end = start - 1
    else {
      while (end < length && isDigit(bytes[end] as number)) end++
      // Timestamps in microseconds have 16 digits, and are safe.
      const isLarge = end - start > LONG_DIGITS || bytes[start] === NINE
      if (isLarge && (start === 0 || BEFORE_INTEGER.has(bytes[start - 1] as number))) return true
    }
  }
  return false
}

function isDigit(code: number): boolean {
  return (code ^ ZERO) <= 9
}

/** Like `JSON.stringify`, but writes a `bigint` as an integer, and throws `SERIALIZATION_FAILED` instead of dropping contents. */
export function stringifyJson(value: unknown): string | undefined {
  try {
    const text = JSON.stringify(value)
    if (isIntact(value)) return text
  } catch {
    // The slow path writes a bigint, and throws any other error again.
  }
  return stringifyChecked(value)
}

/**
 * Whether `JSON.stringify` has certainly kept the contents. A function may be a `toJSON`. Searching the text for `null` and `{}` first would
 * cost almost as much, and miss an `Error` that has properties.
 */
function isIntact(value: unknown): boolean {
  if (typeof value === 'number') return Number.isFinite(value)
  if (typeof value !== 'object') return typeof value !== 'function'
  return value === null || (Array.isArray(value) ? areItemsIntact(value) : isObjectIntact(value))
}

function areItemsIntact(items: readonly unknown[]): boolean {
  for (let at = 0; at < items.length; at++) if (!isIntact(items[at])) return false
  return true
}

/** Repeats the tests of `isIntact`, because V8 does not inline a recursive call. */
function isObjectIntact(object: object): boolean {
  if (object.constructor !== Object) {
    const verdict = verdictOnInstance(object)
    if (verdict !== undefined) return verdict
  }
  for (const name in object) {
    const member = (object as Record<string, unknown>)[name]
    if (typeof member === 'string') continue
    if (typeof member === 'number') {
      if (!Number.isFinite(member)) return false
    } else if (typeof member === 'object') {
      if (member !== null && !(Array.isArray(member) ? areItemsIntact(member) : isObjectIntact(member))) return false
    } else if (typeof member === 'function') return false
  }
  return true
}

/** Undefined if it depends on the properties. */
function verdictOnInstance(instance: object): boolean | undefined {
  if (isDate(instance)) return !Number.isNaN(instance.getTime())
  if (instance instanceof Buffer) return true
  if ('toJSON' in instance && typeof instance.toJSON === 'function') return isIntact(instance.toJSON(''))
  return isUnrepresentable(instance) ? false : undefined
}

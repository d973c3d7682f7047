/**
 * JSON for `json()` and job progress. Every value takes the native function first, and a slow path only if a traversal finds that it may
 * have changed. A traversal costs less than searching the text for long numbers, `null` and `{}`. `scripts/bench/json-codec.ts` measures it.
 */
import { isUnrepresentable, stringifyChecked } from './lossless-json.ts'

/** `JSON.parse` accepts more levels than the stack has room for. */
const DEPTH_MAX = 500

/** Like `JSON.parse`, but returns a `bigint` for an integer that would be written back with other digits. */
export function parseJson(text: string): unknown {
  const value: unknown = JSON.parse(text)
  return isSafe(value, 0) || !/\d{16}/.test(text) ? value : JSON.parse(text, exactInteger)
}

function exactInteger(_name: string, value: unknown, { source = '' }: { readonly source?: string } = {}): unknown {
  if (typeof value !== 'number' || Number.isSafeInteger(value)) return value
  return /^-?\d+$/.test(source) && String(value) !== source ? BigInt(source) : value
}

function isSafe(value: unknown, depth: number): boolean {
  if (typeof value === 'number') return Math.abs(value) <= Number.MAX_SAFE_INTEGER
  return typeof value !== 'object' || value === null || (depth < DEPTH_MAX && areSafe(value, depth + 1))
}

function areSafe(container: object, depth: number): boolean {
  if (Array.isArray(container)) {
    for (let at = 0; at < container.length; at++) if (!isSafe(container[at], depth)) return false
    return true
  }
  for (const name in container) {
    const member = (container as Record<string, unknown>)[name]
    if (typeof member !== 'string' && !isSafe(member, depth)) return false
  }
  return true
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

/** Whether `JSON.stringify` has certainly kept the contents. A function may be a `toJSON`. */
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
  if (instance instanceof Date) return !Number.isNaN(instance.getTime())
  if (instance instanceof Buffer) return true
  if ('toJSON' in instance && typeof instance.toJSON === 'function') return isIntact(instance.toJSON(''))
  return isUnrepresentable(instance) ? false : undefined
}

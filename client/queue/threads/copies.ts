/**
 * Prepares values and errors for the structured clone between a handler thread and the main thread. Like `thread-main.ts`, it is published
 * without bundling, so it must not import other files of the library.
 */
import { inspect, types } from 'node:util'
import { deserialize, serialize } from 'node:v8'

export interface ValueCopy {
  readonly value: unknown
  /** The objects in `value` that stand for a `JsonNumber`. */
  readonly numbers?: readonly object[]
}

export interface ErrorCopy {
  /** The name, message and stack, and the other properties with primitive values. Undefined if the thrown value is not an error. */
  readonly fields?: object
  /** The serialized value, if it is not an error. */
  readonly value?: Uint8Array
  /** The name of the built-in or library class. */
  readonly type?: string | undefined
  readonly cause?: ErrorCopy | undefined
  /** The first errors of an `AggregateError`. */
  readonly errors?: readonly ErrorCopy[] | undefined
}

const CAUSES_MAX = 5

/** Serializes a `ValueCopy` whose value has the same JSON as `root`. A plain clone would lose the `toJSON` methods. */
export function copyAsJson(root: unknown): Uint8Array {
  const numbers: object[] = []
  const ancestors = new Set<object>()
  const convert = (given: unknown, name: string): unknown => {
    const toJson = (given as { readonly toJSON?: unknown } | null | undefined)?.toJSON
    const isKept = typeof toJson !== 'function' || typeof given === 'bigint' || Buffer.isBuffer(given) || isInvalidDate(given)
    const value: unknown = isKept ? given : toJson.call(given, name)
    if (given !== root && (typeof value === 'function' || typeof value === 'symbol')) return undefined
    if (typeof value !== 'object' || value === null || ArrayBuffer.isView(value) || types.isBoxedPrimitive(value)) return value
    // The codec refuses these, and a cycle.
    if (types.isMap(value) || types.isSet(value) || Error.isError(value) || isInvalidDate(value) || ancestors.has(value)) return value
    const tag = Object.prototype.toString.call(value)
    // A clone of such an object, as of `Headers`, may be empty. Cloning a symbol fails.
    if (types.isPromise(value) || (tag !== '[object Object]' && !Array.isArray(value) && Object.keys(value).length === 0))
      return Symbol(tag)
    if (JSON.isRawJSON(value)) {
      numbers.push({ text: JSON.stringify(value) })
      return numbers.at(-1)
    }
    ancestors.add(value)
    const copy = Array.isArray(value)
      ? Array.from(value, (item, at) => convert(item, String(at)))
      : Object.fromEntries(Object.entries(value).map(([key, item]) => [key, convert(item, key)]))
    ancestors.delete(value)
    return copy
  }
  return serialize({ value: convert(root, ''), numbers } satisfies ValueCopy)
}

function isInvalidDate(value: unknown): boolean {
  return types.isDate(value) && Number.isNaN(value.getTime())
}

const NUMBER_BRAND = Symbol.for('tidemark.JsonNumber')

/** Stands for the prototype of `JsonNumber` in a thread, which cannot import it. */
export const NUMBER_PROTOTYPE: object = {
  [NUMBER_BRAND]: true,
  toString(this: { readonly text: string }): string {
    return this.text
  },
  toJSON(this: { readonly text: string }): unknown {
    return JSON.rawJSON(this.text)
  },
}

/** Deserializes a `ValueCopy`. */
export function valueOf(copy: Uint8Array, numberPrototype: object): unknown {
  const { value, numbers = [] } = deserialize(copy) as ValueCopy
  for (const number of numbers) Object.setPrototypeOf(number, numberPrototype)
  return value
}

/**
 * The name of a class whose instance in `root` would lose methods or accessors in a clone. Undefined if there is none. If `numbers` is
 * given, each `JsonNumber` is added to it instead.
 */
export function lostClassOf(root: unknown, numbers?: object[]): string | undefined {
  const values = new Set([root])
  for (const value of values) {
    if (typeof value !== 'object' || value === null || ArrayBuffer.isView(value)) continue
    const prototype = Reflect.getPrototypeOf(value)
    const name = prototype?.constructor?.name ?? 'Object'
    const isKept = /^(Object|Array(Buffer)?|Map|Set|Date|RegExp)$/.test(name)
    if (numbers !== undefined && NUMBER_BRAND in value) numbers.push(value)
    else if (!isKept && hasMethods(prototype)) return name || '(anonymous)'
    for (const item of name === 'Map' || name === 'Set' ? (value as Iterable<unknown>) : Object.values(value)) values.add(item)
  }
  return undefined
}

/** A prototype with only a constructor has nothing to lose. */
function hasMethods(prototype: object | null): boolean {
  const parent = prototype && Reflect.getPrototypeOf(prototype)
  return parent !== null && (Reflect.ownKeys(prototype as object).length > 1 || hasMethods(parent))
}

/** The reason for which a job fails if its `part` has an instance of the class. */
export function lostClassReason(part: string, name: string): string {
  return `SERIALIZATION_FAILED: the ${part} has an instance of class ${name}, which cannot be copied between threads; use plain data`
}

export function copyError(error: unknown, depth = 0): ErrorCopy {
  if (!hasStack(error)) return { value: copyThrown(error) }
  const { name, message, stack, cause } = error
  const own = Object.entries(error).filter(([, value]) => ['string', 'number', 'boolean', 'bigint'].includes(typeof value))
  const nested = (inner: unknown): ErrorCopy => copyError(inner, depth + 1)
  return {
    fields: { ...Object.fromEntries(own), name, message, stack },
    // These are the brands of `runtime/identity.ts`.
    type:
      ['Reject', 'RateLimited', 'TidemarkError'].find((brand) => Symbol.for(`tidemark.${brand}`) in error) ??
      [AggregateError, RangeError, ReferenceError, SyntaxError, TypeError, URIError].find((type) => error instanceof type)?.name,
    cause: cause !== undefined && depth < CAUSES_MAX ? nested(cause) : undefined,
    errors: error instanceof AggregateError && depth < CAUSES_MAX ? error.errors.slice(0, CAUSES_MAX).map(nested) : undefined,
  }
}

/** Also true for a `DOMException`, and for the errors of libraries that do not call the `Error` constructor. */
function hasStack(thrown: unknown): thrown is Error {
  return types.isNativeError(thrown) || typeof (thrown as Partial<Error> | null | undefined)?.stack === 'string'
}

function copyThrown(thrown: unknown): Uint8Array {
  try {
    if (lostClassOf(thrown) === undefined) return serialize(thrown)
  } catch {
    // The value cannot be cloned, so its description is used.
  }
  return serialize(inspect(thrown, { depth: 1 }))
}

/** Estimates the memory that JavaScript values occupy in V8 on a 64-bit platform. */
import { isArrayBuffer, isMap, isSet } from 'node:util/types'

const WORD_BYTES = 8
const STRING_HEADER_BYTES = 16
const BOXED_NUMBER_BYTES = 16
const OBJECT_HEADER_BYTES = 24
/** An array and the header of its backing store. */
const ARRAY_HEADER_BYTES = 48
/** A typed array, its `ArrayBuffer` and the native allocation's bookkeeping. */
const BUFFER_HEADER_BYTES = 256
/** An empty `Map` or `Set`, and the cost of each element at average load. */
const COLLECTION_HEADER_BYTES = 184
const COLLECTION_ENTRY_BYTES = 40
/** `JSON.parse` stores an object with this many properties as a hash table, which has its own copy of each name. */
const DICTIONARY_PROPERTIES_MIN = 128
const DICTIONARY_ENTRY_BYTES = 56
/** A hidden class with its descriptor and transition. Objects share it only if they have the same property names. */
const SHAPE_BYTES = 136
const KNOWN_NAMES_MAX = 1000
/** Cycle detection starts after this many objects, because most values are small trees for which it would only cost time. */
const UNTRACKED_OBJECTS_MAX = 64

/** Strings up to this length are assumed to need two bytes per character, because checking costs more than the error. */
const UNCHECKED_LENGTH_MAX = 12
const NEEDS_TWO_BYTES = /[\u0100-\uffff]/

/** The size of a string whose characters are all below U+0100. */
export function latin1Bytes(length: number): number {
  return STRING_HEADER_BYTES + ((length + 7) & ~7)
}

export function stringBytes(text: string): number {
  return latin1Bytes(text.length <= UNCHECKED_LENGTH_MAX || NEEDS_TWO_BYTES.test(text) ? 2 * text.length : text.length)
}

export function bufferBytes(length: number): number {
  return BUFFER_HEADER_BYTES + length
}

/** Measures decoded values. It cannot see private fields or closures. */
export class ValueMeter {
  /** Property names that earlier values had. V8 stores these names and their hidden classes only once. */
  readonly #knownNames = new Set<string>()
  /** The known names of the previous object, by position. Comparing with them is faster than a lookup. */
  readonly #lastNames: string[] = []
  readonly #pending: object[] = []

  /** The memory of `root` and of everything that it references. */
  measure(root: unknown): number {
    const pending = this.#pending
    let visited: Set<object> | undefined
    let bytes = visit(root, pending)
    for (let count = 0, next = pending.pop(); next !== undefined; next = pending.pop()) {
      if (++count > UNTRACKED_OBJECTS_MAX) {
        visited ??= new Set()
        if (visited.has(next)) continue
        visited.add(next)
      }
      bytes += this.#objectBytes(next, pending)
    }
    return bytes
  }

  /** The size of an object and its primitive members. Adds the objects that it references to `pending`. */
  #objectBytes(object: object, pending: object[]): number {
    if (Array.isArray(object)) return ARRAY_HEADER_BYTES + visitAll(object, WORD_BYTES, pending)
    if (object.constructor !== Object) {
      if (ArrayBuffer.isView(object) || isArrayBuffer(object)) return bufferBytes(object.byteLength)
      if (isSet(object)) return COLLECTION_HEADER_BYTES + visitAll(object, COLLECTION_ENTRY_BYTES, pending)
      if (isMap(object))
        return COLLECTION_HEADER_BYTES + visitAll(object.keys(), COLLECTION_ENTRY_BYTES, pending) + visitAll(object.values(), 0, pending)
    }
    let [bytes, count] = [OBJECT_HEADER_BYTES, 0]
    for (const name in object) {
      if (this.#lastNames[count] !== name) bytes += this.#nameBytes(name, count)
      bytes += WORD_BYTES + visit((object as Record<string, unknown>)[name], pending)
      count++
    }
    // V8 reserves four properties in an empty object.
    if (count === 0) return bytes + 4 * WORD_BYTES
    return count < DICTIONARY_PROPERTIES_MIN ? bytes : bytes + count * DICTIONARY_ENTRY_BYTES
  }

  #nameBytes(name: string, position: number): number {
    if (position < DICTIONARY_PROPERTIES_MIN) this.#lastNames[position] = name
    if (this.#knownNames.has(name)) return 0
    // When objects are used as maps, the set fills with names that never repeat. Start again, so that it learns the common ones.
    if (this.#knownNames.size === KNOWN_NAMES_MAX) this.#knownNames.clear()
    this.#knownNames.add(name)
    return SHAPE_BYTES + stringBytes(name)
  }
}

function visitAll(values: Iterable<unknown>, slotBytes: number, pending: object[]): number {
  let bytes = 0
  for (const value of values) bytes += slotBytes + visit(value, pending)
  return bytes
}

/** Returns the size of a primitive. An object is added to `pending` instead. */
function visit(value: unknown, pending: object[]): number {
  if (typeof value === 'string') return stringBytes(value)
  if (typeof value === 'number') return (value | 0) === value ? 0 : BOXED_NUMBER_BYTES
  if (typeof value === 'bigint') return latin1Bytes(value.toString(16).length >> 1)
  if (typeof value === 'object' && value !== null) pending.push(value)
  return 0
}

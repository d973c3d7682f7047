/**
 * Copies and compares object graphs for the exhaustive searches. A deep copy shares no mutable state with its original. Objects are
 * compared by serializing them to text.
 *
 * Messages, entries and snapshots are immutable values. Copies share them and freeze them, so that an accidental mutation throws.
 */

type Fields = Record<string, unknown>
type Rename = (id: number) => number

/** The fields in which the Raft core stores node ids. */
const ID_FIELDS = new Set(['id', 'from', 'to', 'vote', 'leader', 'transferee', 'nodeId'])
const ID_LISTS = new Set(['voters', 'learners'])
const ID_MAPS = new Set(['progress', 'votes', 'acks'])
/** Matches the node id in the content of a member removal entry. */
const ID_IN_TEXT = /(?<=remove )\d+/

export function renamedText(text: string, rename: Rename): string {
  return text.replace(ID_IN_TEXT, (id) => String(rename(Number(id))))
}

/**
 * Deep-copies `value`, preserving classes and shared references. Functions and byte arrays are never modified, so they are not copied. If
 * `rename` is given, all node ids in the copy are mapped through it.
 */
export function copyOf<Value>(value: Value, rename?: Rename): Value {
  return new Copier(rename).copy(value, '') as Value
}

class Copier {
  readonly #rename: Rename | undefined
  readonly #known = new Map<object, object>()

  constructor(rename: Rename | undefined) {
    this.#rename = rename
  }

  /** Deep-copies a value. `name` is the name of the field that holds it, which determines whether it contains node ids. */
  copy(value: unknown, name: string): unknown {
    if (typeof value === 'number' && this.#rename !== undefined && ID_FIELDS.has(name)) return value === 0 ? 0 : this.#rename(value)
    if (typeof value === 'string' && this.#rename !== undefined) return renamedText(value, this.#rename)
    if (typeof value !== 'object' || value === null || value instanceof Uint8Array) return value
    const known = this.#known.get(value)
    if (known !== undefined) return known
    if (this.#rename === undefined && isValue(value)) return frozen(value)
    if (Array.isArray(value)) return this.#copyList(value, name)
    if (value instanceof Map) return this.#copyMap(value as Map<unknown, unknown>, name)
    if (value instanceof Set) return new Set(value)
    const object = Object.create(Object.getPrototypeOf(value) as object) as Fields
    this.#known.set(value, object)
    for (const field of Object.keys(value)) object[field] = this.copy((value as Fields)[field], field)
    return object
  }

  #copyList(list: readonly unknown[], name: string): unknown[] {
    const rename = ID_LISTS.has(name) ? this.#rename : undefined
    const items: unknown[] = []
    this.#known.set(list, items)
    for (const item of list) items.push(rename === undefined ? this.copy(item, '') : rename(item as number))
    // Sort a renamed member list again, because the Raft core keeps these lists sorted.
    return rename === undefined ? items : (items as number[]).sort((a, b) => a - b)
  }

  #copyMap(map: ReadonlyMap<unknown, unknown>, name: string): Map<unknown, unknown> {
    const rename = ID_MAPS.has(name) ? this.#rename : undefined
    const entries = new Map<unknown, unknown>()
    this.#known.set(map, entries)
    for (const [key, item] of map) entries.set(rename === undefined ? key : rename(key as number), this.copy(item, ''))
    return entries
  }
}

function isValue(value: object): boolean {
  return Object.isFrozen(value) || 'type' in value || 'meta' in value
}

/** Freezes the value recursively. */
function frozen<Value extends object>(value: Value): Value {
  if (Object.isFrozen(value)) return value
  for (const part of Object.values(value))
    if (typeof part === 'object' && part !== null && !(part instanceof Uint8Array)) frozen(part as object)
  return Object.freeze(value)
}

const textsOfValues = new WeakMap<object, string>()

/**
 * Serializes everything reachable from `value`, except the fields named in `ignoredFields`. Structurally equal values have equal texts,
 * because fields and map entries are sorted by key.
 */
export function textOf(value: unknown, ignoredFields: ReadonlySet<string>): string {
  if (typeof value === 'string') return JSON.stringify(value)
  if (typeof value === 'function') return 'f'
  if (value === undefined) return ''
  if (value === null || typeof value === 'number' || typeof value === 'boolean') return String(value)
  if (typeof value !== 'object') throw new TypeError(`cannot serialize a ${typeof value}`)
  if (value instanceof Uint8Array) return `"${Buffer.from(value).toString('latin1')}"`
  if (Array.isArray(value)) {
    let text = '['
    for (const item of value) text += `${textOf(item, ignoredFields)},`
    return `${text}]`
  }
  if (value instanceof Map) {
    const entries = [...(value as ReadonlyMap<number, unknown>)].sort(([a], [b]) => a - b)
    return `{${entries.map(([key, item]) => `${key}:${textOf(item, ignoredFields)}`).join()}}`
  }
  if (value instanceof Set) return textOf([...value], ignoredFields)
  const known = textsOfValues.get(value)
  if (known !== undefined) return known
  let text = '('
  for (const name of Object.keys(value).sort()) if (!ignoredFields.has(name)) text += `${textOf((value as Fields)[name], ignoredFields)},`
  text += ')'
  if (Object.isFrozen(value)) textsOfValues.set(value, text)
  return text
}

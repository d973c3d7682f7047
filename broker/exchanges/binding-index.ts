/** Finds the bindings of a direct or topic exchange by routing key. A change of the bindings updates only their own entries. Pure. */
import type { SharedMap } from '../../controller/metadata/shared-map.ts'
import type { StoredBinding } from '../../protocol/gen/tidemark/v1/topology.ts'

export type Bindings = SharedMap<StoredBinding>

/** Is told how many steps a search takes next, and throws to end it. A step is about one comparison of two words. */
export type Spend = (steps: number) => void

const LOOKUP_STEPS = 10
/** The anchor of the patterns that have only wildcards. */
const ANY_WORD = '*'

/** The bindings with one binding key. */
interface Entry {
  readonly bindings: Set<StoredBinding>
  readonly words: readonly string[]
  /** For a key with wildcards, a word that every matching routing key has. */
  readonly anchor: string | undefined
}

/** By version of an exchange's bindings, and by each binding, through which a new version finds the index of its predecessor. */
const INDEXES = new WeakMap<Bindings | StoredBinding, BindingIndex>()

export class BindingIndex {
  readonly #byKey = new Map<string, Entry>()
  readonly #byAnchor = new Map<string, Set<Entry>>()
  #version: Bindings | undefined

  /** The result is valid until the next call. */
  static of(bindings: Bindings): BindingIndex {
    let index = INDEXES.get(bindings)
    if (index === undefined) {
      const indexed = bindings.values().find((binding) => INDEXES.has(binding))
      index = (indexed && INDEXES.get(indexed)) ?? new BindingIndex()
      INDEXES.set(bindings, index)
    }
    if (index.#version !== bindings) index.#update(bindings)
    return index
  }

  /** Returns each binding once. The search for the first key is free, as in `matching`. */
  equalTo(keys: ReadonlySet<string>, spend: Spend): StoredBinding[] {
    const [fewer, more] = keys.size <= this.#byKey.size ? [keys, this.#byKey] : [this.#byKey, keys]
    spend((fewer.size - 1) * LOOKUP_STEPS)
    const found: StoredBinding[] = []
    for (const key of fewer.keys()) if (more.has(key)) for (const binding of this.#byKey.get(key)?.bindings ?? []) found.push(binding)
    return found
  }

  /** Like `equalTo`, with the wildcards of a topic exchange. */
  matching(keys: ReadonlySet<string>, spend: Spend): StoredBinding[] {
    if (this.#byAnchor.size === 0) return this.equalTo(keys, spend)
    const found = new Set<Entry>()
    let isFirst = true
    for (const key of keys) {
      this.#match(key, found, isFirst ? undefined : spend)
      isFirst = false
    }
    return [...found].flatMap(({ bindings }) => [...bindings])
  }

  #match(key: string, found: Set<Entry>, spend: Spend | undefined): void {
    const words = wordsOf(key)
    spend?.((words.length + 2) * LOOKUP_STEPS + key.length)
    const equal = this.#byKey.get(key)
    if (equal !== undefined) found.add(equal)
    for (const anchor of new Set(words).add(ANY_WORD))
      for (const entry of this.#byAnchor.get(anchor) ?? []) {
        spend?.(LOOKUP_STEPS + entry.words.length * words.length)
        if (!found.has(entry) && matchesTopic(entry.words, words)) found.add(entry)
      }
  }

  #update(bindings: Bindings): void {
    const { removed, added } = this.#version ? bindings.changesSince(this.#version) : { removed: [], added: bindings.values() }
    for (const binding of removed) this.#remove(binding)
    for (const binding of added) {
      INDEXES.set(binding, this)
      const entry = this.#byKey.get(binding.routingKey) ?? this.#addEntry(binding.routingKey)
      entry.bindings.add(binding)
    }
    this.#version = bindings
  }

  #addEntry(key: string): Entry {
    const words = /[*#]/.test(key) ? wordsOf(key) : []
    const entry = { bindings: new Set<StoredBinding>(), words, anchor: words.length > 0 ? this.#rarest(words) : undefined }
    this.#byKey.set(key, entry)
    if (entry.anchor !== undefined) this.#byAnchor.set(entry.anchor, (this.#byAnchor.get(entry.anchor) ?? new Set<Entry>()).add(entry))
    return entry
  }

  #remove(binding: StoredBinding): void {
    const entry = this.#byKey.get(binding.routingKey) as Entry
    entry.bindings.delete(binding)
    if (entry.bindings.size > 0) return
    this.#byKey.delete(binding.routingKey)
    if (entry.anchor === undefined) return
    const anchored = this.#byAnchor.get(entry.anchor) as Set<Entry>
    anchored.delete(entry)
    if (anchored.size === 0) this.#byAnchor.delete(entry.anchor)
  }

  #rarest(words: readonly string[]): string {
    const countOf = (word: string): number => this.#byAnchor.get(word)?.size ?? 0
    const [first = ANY_WORD, ...others] = words.filter((word) => word !== '*' && word !== '#')
    return others.reduce((rarest, word) => (countOf(word) < countOf(rarest) ? word : rarest), first)
  }
}

function wordsOf(key: string): string[] {
  return key === '' ? [] : key.split('.')
}

/** Backtracks only to the last `#`, so that no pattern takes exponential time. */
function matchesTopic(pattern: readonly string[], words: readonly string[]): boolean {
  let [at, afterHash, hashEnd] = [0, -1, 0]
  for (let word = 0; word < words.length;) {
    if (pattern[at] === '#') [afterHash, hashEnd] = [++at, word]
    else if (pattern[at] === '*' || pattern[at] === words[word]) [at, word] = [at + 1, word + 1]
    else if (afterHash >= 0) [at, word] = [afterHash, ++hashEnd]
    else return false
  }
  return pattern.slice(at).every((rest) => rest === '#')
}

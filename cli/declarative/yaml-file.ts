/** Parses a YAML file to plain values, and finds the line and column of any field. Numbers keep their exact text. */
import { YAMLException } from 'js-yaml'
import { formatProblem } from '../../client/admin/declarative/errors.ts'
import type { ConfigurationProblem } from '../../client/admin/declarative/types.ts'
import { parseLossless } from '../../client/lossless-json.ts'
import { explainSyntaxError, QUOTE_HINT } from '../terminal/yaml-text.ts'
import { DEPTH_MAX, parseTree, type YamlNode } from './yaml-tree.ts'

type Path = ConfigurationProblem['path']

export interface FileProblem {
  readonly line: number
  readonly column: number
  readonly message: string
}

/** Every value follows one of these, so their number bounds the parser's memory. A value has at most two, unless its text contains more. */
const SEPARATOR = /[,[{]|[-?:.]\s/g
/** Above the size of a file with every resource that a cluster can store. */
const SEPARATORS_MAX = 5_000_000

/** The maximum number of values that aliases may expand to. Nested aliases can otherwise expand a small file exponentially. */
const ALIASED_VALUES_MAX = 1_000_000

/** Booleans in YAML 1.1, but strings in YAML 1.2. */
const AMBIGUOUS_WORD = /^(yes|no|on|off)$/i

const TOO_DEEP = `the file is nested more than ${DEPTH_MAX} levels deep`

interface Entry {
  readonly key: YamlNode
  readonly value: YamlNode
}

export class YamlFile {
  readonly problems: FileProblem[] = []
  /** The content. Undefined if the file has a syntax error. */
  readonly value: unknown
  readonly #text: string
  readonly #root: YamlNode | undefined
  /** The entries of a mapping by key, including merged ones. Built only for the mappings that contain a problem. */
  readonly #indexes = new Map<YamlNode, Map<string | number, Entry>>()
  readonly #expanding = new Set<YamlNode>()
  #aliasedValues = 0
  #lineStarts: number[] | undefined

  constructor(text: string) {
    this.#text = text
    this.#root = this.#parse()
    this.value = this.#root && this.#convert(this.#root, [])
  }

  /** Positions a problem at its field or, if the field is absent, at the closest enclosing one. */
  locate(problem: ConfigurationProblem): FileProblem {
    let [node, offset] = [this.#root, 0]
    for (const name of problem.path) {
      const parent = node?.target ?? node
      const entry = parent?.kind === 'map' ? this.#indexOf(parent).get(name) : undefined
      node = parent?.kind === 'list' && typeof name === 'number' ? parent.children?.[name] : entry?.value
      if (node === undefined) break
      offset = (entry?.key ?? node).offset
    }
    return this.#at(offset, formatProblem(problem))
  }

  #parse(): YamlNode | undefined {
    const [excess] = this.#text.matchAll(SEPARATOR).drop(SEPARATORS_MAX)
    if (excess !== undefined) return this.#fail(excess.index, 'the file has too many values: split it into several files')
    try {
      const [root, second] = parseTree(this.#text)
      if (second === undefined) return root ?? this.#fail(0, 'the file is empty; expected sections such as topics')
      return this.#fail(second.offset, 'the file has more than one YAML document: merge them, or apply each on its own')
    } catch (error) {
      if (!(error instanceof YAMLException)) throw error
      const message = error.reason.includes('maxDepth') ? TOO_DEEP : `invalid YAML: ${explainSyntaxError(error)}`
      return this.#fail(error.mark?.position ?? 0, message)
    }
  }

  #indexOf(node: YamlNode): ReadonlyMap<string | number, Entry> {
    const known = this.#indexes.get(node)
    if (known !== undefined) return known
    const index = new Map<string | number, Entry>()
    // Stored before it is filled, because a mapping can merge itself.
    this.#indexes.set(node, index)
    for (const entry of entriesOf(node)) {
      if (!isMerge(entry.key)) index.set(entry.key.source, entry)
      else
        for (const source of mergedBy(entry.value))
          for (const [name, merged] of this.#indexOf(source.target ?? source)) if (!index.has(name)) index.set(name, merged)
    }
    return index
  }

  #at(offset: number, message: string): FileProblem {
    this.#lineStarts ??= [0, ...this.#text.matchAll(/\n/g).map(({ index }) => index + 1)]
    let [low, high] = [0, this.#lineStarts.length]
    while (high - low > 1) {
      const middle = (low + high) >> 1
      if ((this.#lineStarts[middle] as number) <= offset) low = middle
      else high = middle
    }
    return { line: low + 1, column: offset - (this.#lineStarts[low] as number) + 1, message }
  }

  #fail(offset: number, message: string, path: Path = []): undefined {
    this.problems.push(this.#at(offset, formatProblem({ path, message })))
    return undefined
  }

  #convert(node: YamlNode, path: Path, offset = node.offset): unknown {
    if (path.length > DEPTH_MAX) return this.#fail(offset, TOO_DEEP)
    if (this.#expanding.size > 0 && this.#aliasedValues++ >= ALIASED_VALUES_MAX) {
      if (this.#aliasedValues === ALIASED_VALUES_MAX + 1) this.#fail(offset, `aliases expand to more than ${ALIASED_VALUES_MAX} values`)
      return undefined
    }
    if (node.kind === 'alias') return this.#alias(node, path, offset)
    if (node.kind === 'empty') return this.#empty(path, offset)
    if (node.kind === 'map') return this.#mapping(node, path)
    return node.children?.map((item, at) => this.#convert(item, [...path, at])) ?? this.#scalar(node, path, offset)
  }

  #alias(node: YamlNode, path: Path, offset: number): unknown {
    const { source: name, target } = node
    if (target === undefined) return this.#fail(offset, `no anchor is named ${JSON.stringify(name)}; ${QUOTE_HINT}`, path)
    if (this.#expanding.has(target)) return this.#fail(node.offset, `the alias *${name} contains itself`)
    this.#expanding.add(target)
    const value = this.#convert(target, path, offset)
    this.#expanding.delete(target)
    return value
  }

  /** An empty section or topic is valid. An empty setting is not read as null, because that would reset it. */
  #empty(path: Path, offset: number): unknown {
    if (path.length === 1 || (path.length === 2 && path[0] === 'amqp')) return undefined
    if (path.length === 2 && typeof path[1] === 'string') return {}
    return this.#fail(offset, 'the value is missing; to reset a setting, write null', path)
  }

  #scalar({ kind, value, source }: YamlNode, path: Path, offset: number): unknown {
    const isRecord = path[0] === 'schedules' && (path[2] === 'value' || path[2] === 'key')
    if (isRecord && kind === 'plain' && AMBIGUOUS_WORD.test(source))
      this.#fail(offset, `${source} is ambiguous: write true or false, or put it in quotes`, path)
    if (typeof value !== 'number') return value
    if (Number.isSafeInteger(value) && String(value) === source) return value
    try {
      return parseLossless(source)
    } catch {
      return this.#fail(offset, `${source} is ambiguous: write a plain decimal number, or put it in quotes`, path)
    }
  }

  #mapping(node: YamlNode, path: Path): Record<string, unknown> {
    const entries = new Map<string, unknown>()
    const own = new Map<string, number>()
    for (const { key, value } of entriesOf(node)) {
      // A key is always its text, so that topics can be named 0123 or null.
      const { kind, source: name, offset } = key
      if (kind !== 'plain' && kind !== 'scalar') this.#fail(offset, 'expected a name as the key', path)
      else if (isMerge(key)) this.#merge(value, path, entries)
      else {
        const first = own.get(name)
        if (first !== undefined) this.#fail(offset, `duplicate key; the first is in line ${this.#at(first, '').line}`, [...path, name])
        own.set(name, first ?? offset)
        entries.set(name, this.#convert(value, [...path, name], offset))
      }
    }
    // Top-level keys that start with x- only hold anchors, as in Compose files.
    return Object.fromEntries(path.length > 0 ? entries : [...entries].filter(([name]) => !name.startsWith('x-')))
  }

  /** Applies a merge key. A mapping's own keys take precedence over merged ones, and earlier merged mappings over later ones. */
  #merge(node: YamlNode, path: Path, entries: Map<string, unknown>): void {
    for (const source of mergedBy(node)) {
      const merged = this.#convert(source, path)
      if (merged === undefined) continue
      if ((source.target ?? source).kind !== 'map') this.#fail(source.offset, 'a merge key (<<) expects a mapping', path)
      else for (const [name, value] of Object.entries(merged as object)) if (!entries.has(name)) entries.set(name, value)
    }
  }
}

function* entriesOf({ kind, children = [] }: YamlNode): Generator<Entry> {
  if (kind !== 'map') return
  for (let at = 0; at < children.length; at += 2) yield { key: children[at] as YamlNode, value: children[at + 1] as YamlNode }
}

function isMerge({ kind, source }: YamlNode): boolean {
  return kind === 'plain' && source === '<<'
}

function mergedBy(node: YamlNode): readonly YamlNode[] {
  return node.kind === 'list' ? (node.children ?? []) : [node]
}

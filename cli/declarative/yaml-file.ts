/** Parses a YAML file to plain values, and finds the line and column of any field. Numbers keep their exact text. */
import { isAlias, isMap, isScalar, isSeq, LineCounter, type Node, parseAllDocuments, type Scalar, type YAMLError, type YAMLMap } from 'yaml'
import { formatProblem } from '../../client/admin/declarative/errors.ts'
import type { ConfigurationProblem } from '../../client/admin/declarative/types.ts'
import { parseLossless } from '../../client/lossless-json.ts'

type Path = ConfigurationProblem['path']

export interface FileProblem {
  readonly line: number
  readonly column: number
  readonly message: string
}

/** The maximum number of values that aliases may expand to. Nested aliases can otherwise expand a small file exponentially. */
const ALIASED_VALUES_MAX = 1_000_000
const DEPTH_MAX = 100

/** Booleans in YAML 1.1, but strings in YAML 1.2. */
const AMBIGUOUS_WORD = /^(yes|no|on|off)$/i
const QUOTE_HINT = 'put a value that starts with * or @ in quotes'

export class YamlFile {
  readonly problems: FileProblem[] = []
  /** The content. Undefined if the file has a syntax error. */
  readonly value: unknown
  readonly #text: string
  readonly #lines = new LineCounter()
  /** For each converted mapping and list, the offsets of its keys or items. */
  readonly #offsets = new WeakMap<object, Map<string | number, number>>()
  readonly #anchors = new Map<string, Node>()
  /** The node that each alias refers to. An anchor name can be reused, so an alias is resolved where it first appears. */
  readonly #targets = new Map<Node, Node | undefined>()
  readonly #expanding = new Set<Node>()
  #aliasedValues = 0

  constructor(text: string) {
    this.#text = text
    // The library's check for duplicate keys takes quadratic time, so `#mapping` has its own.
    const options = { lineCounter: this.#lines, prettyErrors: false, uniqueKeys: false, schema: 'core', resolveKnownTags: false }
    const documents = parseAllDocuments(text, options)
    const errors = documents.flatMap((one) => [...one.errors, ...one.warnings.filter(({ code }) => code === 'TAG_RESOLVE_FAILED')])
    for (const error of errors) this.#syntaxError(error)
    const [root, second] = documents.flatMap(({ contents }) => (contents === null || isEmpty(contents) ? [] : [contents]))
    if (second !== undefined) this.#fail(offsetOf(second), 'the file has more than one YAML document: merge them, or apply each on its own')
    if (root === undefined && errors.length === 0) this.#fail(0, 'the file is empty; expected sections such as topics')
    this.value = root === undefined || this.problems.length > 0 ? undefined : this.#convert(root, [])
  }

  /** Positions a problem at its field or, if the field is absent, at the closest enclosing one. */
  locate(problem: ConfigurationProblem): FileProblem {
    let [value, offset] = [this.value, 0]
    for (const key of problem.path) {
      const found = typeof value === 'object' && value !== null ? this.#offsets.get(value)?.get(key) : undefined
      if (found === undefined) break
      offset = found
      value = (value as Record<string | number, unknown>)[key]
    }
    return this.#at(offset, formatProblem(problem))
  }

  #at(offset: number, message: string): FileProblem {
    const { line, col } = this.#lines.linePos(offset)
    return { line: Math.max(1, line), column: Math.max(1, col), message }
  }

  #fail(offset: number, message: string, path: Path = []): undefined {
    this.problems.push(this.#at(offset, formatProblem({ path, message })))
    return undefined
  }

  /** Reports only the first syntax error of a line, because the others follow from it. */
  #syntaxError({ pos: [offset], message, code }: YAMLError): void {
    const { line } = this.#lines.linePos(offset)
    if (this.problems.at(-1)?.line === line) return
    const text = this.#text.slice(this.#lines.lineStarts[line - 1], this.#lines.lineStarts[line])
    this.#fail(offset, `invalid YAML: ${message}${hintFor(text, code)}`)
  }

  #convert(node: unknown, path: Path, offset = offsetOf(node)): unknown {
    if (path.length > DEPTH_MAX) return this.#fail(offset, `the file is nested more than ${DEPTH_MAX} levels deep`)
    if (this.#expanding.size > 0 && this.#aliasedValues++ >= ALIASED_VALUES_MAX) {
      if (this.#aliasedValues === ALIASED_VALUES_MAX + 1) this.#fail(offset, `aliases expand to more than ${ALIASED_VALUES_MAX} values`)
      return undefined
    }
    if (isAlias(node)) return this.#alias(node, node.source, path, offset)
    if (node === null || isEmpty(node)) return this.#empty(path, offset)
    const { anchor } = node as Node
    if (anchor !== undefined && this.#expanding.size === 0) this.#anchors.set(anchor, node as Node)
    if (isMap(node)) return this.#mapping(node, path)
    if (!isSeq(node)) return this.#scalar(node as Scalar, path, offset)
    const items = node.items.map((item, at) => this.#convert(item, [...path, at]))
    this.#offsets.set(items, new Map(node.items.map((item, at) => [at, offsetOf(item)])))
    return items
  }

  #alias(node: Node, name: string, path: Path, offset: number): unknown {
    if (!this.#targets.has(node)) this.#targets.set(node, this.#anchors.get(name))
    const target = this.#targets.get(node)
    if (target === undefined) return this.#fail(offset, `no anchor is named ${JSON.stringify(name)}; ${QUOTE_HINT}`, path)
    if (this.#expanding.has(target)) return this.#fail(offsetOf(node), `the alias *${name} contains itself`)
    this.#expanding.add(target)
    const value = this.#convert(target, path, offset)
    this.#expanding.delete(target)
    return value
  }

  /** An empty section or topic is valid. An empty setting is not read as null, because that would reset it. */
  #empty(path: Path, offset: number): unknown {
    if (path.length === 1) return undefined
    if (path.length === 2 && typeof path[1] === 'string') return {}
    return this.#fail(offset, 'the value is missing; to reset a setting, write null', path)
  }

  #scalar({ value, source = '', type, tag }: Scalar, path: Path, offset: number): unknown {
    const isRecord = path[0] === 'schedules' && (path[2] === 'value' || path[2] === 'key')
    if (isRecord && type === 'PLAIN' && tag === undefined && AMBIGUOUS_WORD.test(source))
      this.#fail(offset, `${source} is ambiguous: write true or false, or put it in quotes`, path)
    if (typeof value !== 'number') return value
    try {
      return parseLossless(source)
    } catch {
      return this.#fail(offset, `${source} is ambiguous: write a plain decimal number, or put it in quotes`, path)
    }
  }

  #mapping(node: YAMLMap, path: Path): Record<string, unknown> {
    const entries = new Map<string, unknown>()
    const offsets = new Map<string | number, number>()
    const own = new Map<string, number>()
    for (const { key, value } of node.items) {
      const offset = offsetOf(key)
      // A key is always its text, so that topics can be named 0123 or null.
      const name = isScalar(key) && !isEmpty(key) ? (key.source ?? '') : this.#fail(offset, 'expected a name as the key', path)
      if (name === undefined) continue
      if (name === '<<' && isScalar(key) && key.type === 'PLAIN') {
        this.#merge(value, path, entries, offsets)
        continue
      }
      const first = own.get(name)
      if (first !== undefined) this.#fail(offset, `duplicate key; the first is in line ${this.#at(first, '').line}`, [...path, name])
      own.set(name, first ?? offset)
      offsets.set(name, offset)
      entries.set(name, this.#convert(value, [...path, name], offset))
    }
    // Top-level keys that start with x- only hold anchors, as in Compose files.
    const mapping = Object.fromEntries([...entries].filter(([name]) => path.length > 0 || !name.startsWith('x-')))
    this.#offsets.set(mapping, offsets)
    return mapping
  }

  /** Applies a merge key. A mapping's own keys take precedence over merged ones, and earlier merged mappings over later ones. */
  #merge(node: unknown, path: Path, entries: Map<string, unknown>, offsets: Map<string | number, number>): void {
    for (const source of isSeq(node) ? node.items : [node]) {
      const merged = this.#convert(source, path)
      const positions = typeof merged === 'object' && merged !== null && !Array.isArray(merged) ? this.#offsets.get(merged) : undefined
      if (positions === undefined && merged !== undefined) this.#fail(offsetOf(source), 'a merge key (<<) expects a mapping', path)
      for (const [name, offset] of positions ?? []) {
        if (offsets.has(name)) continue
        offsets.set(name, offset)
        entries.set(String(name), (merged as Record<string, unknown>)[name])
      }
    }
  }
}

function hintFor(line: string, code: YAMLError['code']): string {
  if (line.includes('\u00a0')) return '; the line contains a no-break space: replace it with a space'
  if (/[:,[-] *[*@]/.test(line)) return `; ${QUOTE_HINT}`
  return code === 'TAG_RESOLVE_FAILED' ? '; put text that starts with ! in quotes' : ''
}

function isEmpty(node: unknown): boolean {
  return isScalar(node) && node.value === null && node.source === ''
}

function offsetOf(node: unknown): number {
  return (node as Node | null)?.range?.[0] ?? 0
}

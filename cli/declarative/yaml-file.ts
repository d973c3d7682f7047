/** Parses a YAML file to plain values, and finds the line and column of any field. Numbers keep their exact text. */
import { LineCounter } from 'yaml'
import { formatProblem } from '../../client/admin/declarative/errors.ts'
import type { ConfigurationProblem } from '../../client/admin/declarative/types.ts'
import { parseLossless } from '../../client/lossless-json.ts'
import { childrenOf, DEPTH_MAX, MERGE, type SyntaxProblem, type YamlNode, YamlTree } from './yaml-tree.ts'

type Path = ConfigurationProblem['path']

export interface FileProblem {
  readonly line: number
  readonly column: number
  readonly message: string
}

/** The maximum number of values that aliases may expand to. Nested aliases can otherwise expand a small file exponentially. */
const ALIASED_VALUES_MAX = 1_000_000

/** Booleans in YAML 1.1, but strings in YAML 1.2. */
const AMBIGUOUS_WORD = /^(yes|no|on|off)$/i
const QUOTE_HINT = 'put a value that starts with * or @ in quotes'

export class YamlFile {
  readonly problems: FileProblem[] = []
  /** The content. Undefined if the file has a syntax error. */
  readonly value: unknown
  readonly #text: string
  readonly #lines = new LineCounter()
  readonly #root: YamlNode | undefined
  /** The children of a mapping by key, including merged ones. Built only for the mappings that contain a problem. */
  readonly #indexes = new Map<YamlNode, Map<string | number, YamlNode>>()
  readonly #anchors = new Map<string, YamlNode>()
  /** The node that each alias refers to. An anchor name can be reused, so an alias is resolved where it first appears. */
  readonly #targets = new Map<YamlNode, YamlNode | undefined>()
  readonly #expanding = new Set<YamlNode>()
  #aliasedValues = 0

  constructor(text: string) {
    this.#text = text
    const { roots, problems } = new YamlTree(text, this.#lines.addNewLine)
    for (const problem of problems) this.#syntaxError(problem)
    const [root, second] = roots
    if (second !== undefined) this.#fail(second.offset, 'the file has more than one YAML document: merge them, or apply each on its own')
    if (root === undefined && problems.length === 0) this.#fail(0, 'the file is empty; expected sections such as topics')
    this.#root = root
    this.value = root === undefined || this.problems.length > 0 ? undefined : this.#convert(root, [])
  }

  /** Positions a problem at its field or, if the field is absent, at the closest enclosing one. */
  locate(problem: ConfigurationProblem): FileProblem {
    let [node, offset] = [this.#root, 0]
    for (const key of problem.path) {
      const parent = node && this.#resolved(node)
      node = parent?.kind === 'list' && typeof key === 'number' ? childrenOf(parent)[key] : parent && this.#indexOf(parent).get(key)
      if (node === undefined) break
      offset = node.key === undefined ? node.offset : node.keyOffset
    }
    return this.#at(offset, formatProblem(problem))
  }

  #resolved(node: YamlNode): YamlNode {
    return this.#targets.get(node) ?? node
  }

  #indexOf(node: YamlNode): ReadonlyMap<string | number, YamlNode> {
    const known = this.#indexes.get(node)
    if (known !== undefined) return known
    const index = new Map<string | number, YamlNode>()
    // Stored before it is filled, because a mapping can merge itself.
    this.#indexes.set(node, index)
    for (const child of childrenOf(node)) {
      if (typeof child.key === 'string') index.set(child.key, child)
      for (const source of child.key === MERGE ? mergedBy(child) : [])
        for (const [key, merged] of this.#indexOf(this.#resolved(source))) if (!index.has(key)) index.set(key, merged)
    }
    return index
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
  #syntaxError({ offset, message, code }: SyntaxProblem): void {
    if (code === undefined) return this.#fail(offset, message)
    const { line } = this.#lines.linePos(offset)
    if (this.problems.at(-1)?.line === line) return
    const text = this.#text.slice(this.#lines.lineStarts[line - 1], this.#lines.lineStarts[line])
    // The library quotes an unexpected token, which may be a secret.
    const cause = code === 'UNEXPECTED_TOKEN' ? message.replace(/: ".*/s, '') : message
    this.#fail(offset, `invalid YAML: ${cause}${hintFor(text, code)}`)
  }

  #convert(node: YamlNode, path: Path, offset = node.offset): unknown {
    if (path.length > DEPTH_MAX) return this.#fail(offset, `the file is nested more than ${DEPTH_MAX} levels deep`)
    if (this.#expanding.size > 0 && this.#aliasedValues++ >= ALIASED_VALUES_MAX) {
      if (this.#aliasedValues === ALIASED_VALUES_MAX + 1) this.#fail(offset, `aliases expand to more than ${ALIASED_VALUES_MAX} values`)
      return undefined
    }
    if (node.kind === 'alias') return this.#alias(node, node.source, path, offset)
    if (node.kind === 'empty') return this.#empty(path, offset)
    if (node.anchor !== undefined && this.#expanding.size === 0) this.#anchors.set(node.anchor, node)
    if (node.kind === 'map') return this.#mapping(node, path)
    return node.kind === 'list' ? childrenOf(node).map((item, at) => this.#convert(item, [...path, at])) : this.#scalar(node, path, offset)
  }

  #alias(node: YamlNode, name: string, path: Path, offset: number): unknown {
    if (!this.#targets.has(node)) this.#targets.set(node, this.#anchors.get(name))
    const target = this.#targets.get(node)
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
    for (const child of childrenOf(node)) {
      const { key, keyOffset: offset } = child
      if (key === undefined) this.#fail(offset, 'expected a name as the key', path)
      else if (key === MERGE) this.#merge(child, path, entries)
      else {
        const first = own.get(key)
        if (first !== undefined) this.#fail(offset, `duplicate key; the first is in line ${this.#at(first, '').line}`, [...path, key])
        own.set(key, first ?? offset)
        entries.set(key, this.#convert(child, [...path, key], offset))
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
      if (this.#resolved(source).kind !== 'map') this.#fail(source.offset, 'a merge key (<<) expects a mapping', path)
      else for (const [name, value] of Object.entries(merged as object)) if (!entries.has(name)) entries.set(name, value)
    }
  }
}

function mergedBy(node: YamlNode): readonly YamlNode[] {
  return node.kind === 'list' ? childrenOf(node) : [node]
}

function hintFor(line: string, code: SyntaxProblem['code']): string {
  if (line.includes('\u00a0')) return '; the line contains a no-break space: replace it with a space'
  if (line.startsWith('```')) return '; remove the Markdown code fence'
  if (/^\s*\/[/*]/.test(line)) return '; a comment starts with #, also in a JSON file'
  if (/[:,[-] *[*@]/.test(line)) return `; ${QUOTE_HINT}`
  if (line.includes('${')) return '; the line contains a ${...} placeholder, which is not expanded'
  return code === 'TAG_RESOLVE_FAILED' ? '; put text that starts with ! in quotes' : ''
}

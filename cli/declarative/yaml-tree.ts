/**
 * Parses YAML, and therefore JSON, to a compact tree with offsets.
 *
 * The library keeps an object for every token, including each space, until the document ends, and then builds a second tree. That takes
 * over 100 times the size of the file. So the finished items of the open collections are taken out of its parser at intervals, and only their
 * compact form is kept.
 */
import { Composer, CST, type Document, isAlias, isMap, isScalar, isSeq, Lexer, type Node, Parser, type YAMLError } from 'yaml'
import { SECTION_LIMITS } from '../../client/admin/declarative/limits.ts'

export const DEPTH_MAX = 100
/** Above the size of a file with every resource that a cluster can store. */
const VALUES_MAX = 4_000_000
/** Only a long run of comments or blank lines has this many tokens without finishing an item. */
const HELD_TOKENS_MAX = 1_000_000
const ERRORS_MAX = 100
const TOKENS_PER_FLUSH = 10_000
/** The parser can still modify the last items of a collection. */
const OPEN_ITEMS = 3

/** The name of a merge key (`<<`). */
export const MERGE: unique symbol = Symbol('merge')

export interface YamlNode {
  /** `plain` is a scalar without quotes or a tag, and `empty` is a missing value. */
  readonly kind: 'map' | 'list' | 'alias' | 'plain' | 'scalar' | 'empty'
  readonly offset: number
  readonly anchor: string | undefined
  /** The text of a scalar, or the name of an alias. */
  readonly source: string
  /** The value of a scalar, or the children of a collection. */
  readonly value: unknown
  /** The key of a mapping's child. Undefined if that key is not a name. */
  readonly key: string | typeof MERGE | undefined
  readonly keyOffset: number
}

export interface SyntaxProblem {
  readonly offset: number
  readonly message: string
  /** Undefined if the file exceeds a limit. */
  readonly code?: YAMLError['code']
}

type Collection = CST.BlockMap | CST.BlockSequence | CST.FlowCollection

// The library's check for duplicate keys takes quadratic time, so `YamlFile` has its own.
const OPTIONS = { keepSourceTokens: true, uniqueKeys: false, schema: 'core', resolveKnownTags: false }

export function childrenOf({ kind, value }: YamlNode): readonly YamlNode[] {
  return kind === 'map' || kind === 'list' ? (value as readonly YamlNode[]) : []
}

export class YamlTree {
  /** The contents of the first two documents that are not empty. */
  readonly roots: YamlNode[] = []
  /** Sorted by offset. If there are any, `roots` may be incomplete. */
  readonly problems: SyntaxProblem[] = []
  /** The children that were taken out of each collection. */
  readonly #flushed = new Map<CST.Token, YamlNode[]>()
  /** One copy of each key, because most keys repeat. */
  readonly #keys = new Map<string, string>()
  #valueCount = 0

  constructor(text: string, onNewLine: (offset: number) => void, tokensPerFlush = TOKENS_PER_FLUSH) {
    const composer = new Composer(OPTIONS)
    for (const document of composer.compose(this.#tokens(text, onNewLine, tokensPerFlush))) {
      const root = this.#contentsOf(document)
      if (root.kind !== 'empty') this.roots.push(root)
      if (this.roots.length > 1) break
    }
    this.problems.sort((a, b) => a.offset - b.offset)
    this.#keys.clear()
  }

  *#tokens(text: string, onNewLine: (offset: number) => void, tokensPerFlush: number): Generator<CST.Token> {
    const parser = new Parser(onNewLine)
    let [heldCount, errorCount] = [0, 0]
    onNewLine(0)
    for (const lexeme of new Lexer().lex(text)) {
      for (const token of parser.next(lexeme)) {
        if (token.type === 'error') errorCount++
        yield token
      }
      if (++heldCount % tokensPerFlush === 0 && this.#flush(parser.stack)) {
        heldCount = 0
        const problem = this.#oversizedSection(parser.stack)
        if (problem !== undefined) return void this.problems.push(problem)
      }
      const excess = this.#excess(parser.stack.length, heldCount)
      if (excess !== undefined) return void this.problems.push({ offset: parser.offset, message: excess })
      if (errorCount + this.problems.length >= ERRORS_MAX) break
    }
    // After too many errors, the unfinished document is dropped unless it is needed to report them.
    if (this.problems.length < ERRORS_MAX) yield* parser.end()
  }

  #excess(depth: number, heldCount: number): string | undefined {
    // Besides the collections, the parser's stack holds the document and a scalar.
    if (depth > DEPTH_MAX + 2) return `the file is nested more than ${DEPTH_MAX} levels deep`
    if (heldCount > HELD_TOKENS_MAX) return 'the file has too many comments or blank lines in a row'
    return this.#valueCount > VALUES_MAX ? `the file has more than ${VALUES_MAX} values: split it into several files` : undefined
  }

  /** The rest of the file is not parsed once a section has more entries than a cluster can store. */
  #oversizedSection([, root, section]: readonly CST.Token[]): SyntaxProblem | undefined {
    const key = root !== undefined && 'items' in root ? root.items.at(-1)?.key : undefined
    const name = CST.resolveAsScalar(key, false, () => {})?.value ?? ''
    const max = new Map(Object.entries(SECTION_LIMITS)).get(name)
    if (max === undefined || section === undefined || (this.#flushed.get(section)?.length ?? 0) <= max) return undefined
    return {
      offset: key?.offset ?? 0,
      message: `${name}: the section has more than ${max} entries, but the limit is ${max}`,
    }
  }

  /** Moves the finished items of the open collections to `#flushed`. Returns whether there were any. */
  #flush(stack: readonly CST.Token[]): boolean {
    let hasFlushed = false
    for (const token of stack) {
      const part = 'items' in token ? takeFinished(token) : undefined
      if (part === undefined) continue
      // A parser of its own completes the part as if it were a whole document.
      const parser = new Parser()
      parser.stack = [{ type: 'document', offset: part.offset, start: [] }, part]
      const children = this.#flushed.get(token) ?? []
      for (const document of new Composer(OPTIONS).compose(parser.end()))
        for (const child of childrenOf(this.#contentsOf(document))) children.push(child)
      this.#flushed.set(token, children)
      hasFlushed = true
    }
    return hasFlushed
  }

  #contentsOf({ contents, errors, warnings }: Document.Parsed): YamlNode {
    for (const { pos, message, code } of [...errors, ...warnings.filter((warning) => warning.code === 'TAG_RESOLVE_FAILED')])
      this.problems.push({ offset: pos[0], message, code })
    return this.#compact(contents, undefined, 0)
  }

  #compact(node: unknown, key: YamlNode['key'], keyOffset: number): YamlNode {
    this.#valueCount++
    const source = isScalar(node) || isAlias(node) ? (node.source ?? '') : ''
    const value = isScalar(node) ? node.value : this.#children(node)
    return { kind: kindOf(node), offset: offsetOf(node), anchor: (node as Node | null)?.anchor, source, value, key, keyOffset }
  }

  #children(node: unknown): YamlNode[] | undefined {
    if (!isMap(node) && !isSeq(node)) return undefined
    const children = isMap(node)
      ? node.items.map(({ key, value }) => this.#compact(value, this.#keyOf(key), offsetOf(key)))
      : node.items.map((item) => this.#compact(item, undefined, 0))
    const token = node.srcToken as CST.Token
    const flushed = this.#flushed.get(token)
    this.#flushed.delete(token)
    return flushed === undefined ? children : flushed.concat(children)
  }

  /** A key is always its text, so that topics can be named 0123 or null. */
  #keyOf(key: unknown): YamlNode['key'] {
    if (!isScalar(key) || kindOf(key) === 'empty') return undefined
    const name = key.source ?? ''
    if (name === '<<' && key.type === 'PLAIN') return MERGE
    if (!this.#keys.has(name)) this.#keys.set(name, name)
    return this.#keys.get(name)
  }
}

/** Removes the finished items from an open collection, and returns them as a collection of their own. */
function takeFinished(token: Collection): Collection | undefined {
  const count = token.items.length - OPEN_ITEMS
  if (count <= 0) return undefined
  if (token.type !== 'flow-collection') return { ...token, items: token.items.splice(0, count) } as Collection
  // The item that becomes the first one must lose its comma. If it has none, it stays, so that the library reports the error.
  const { start } = token.items[count] as CST.CollectionItem
  const comma = start.findIndex(({ type }) => type === 'comma')
  if (comma < 0) return undefined
  const isMapping = token.start.source === '{'
  const [{ offset, indent }] = start.splice(comma, 1) as [CST.SourceToken]
  const end: CST.SourceToken = { type: isMapping ? 'flow-map-end' : 'flow-seq-end', source: isMapping ? '}' : ']', offset, indent }
  return { ...token, items: token.items.splice(0, count), end: [end] }
}

function kindOf(node: unknown): YamlNode['kind'] {
  if (isMap(node)) return 'map'
  if (isSeq(node)) return 'list'
  if (isAlias(node)) return 'alias'
  if (!isScalar(node) || (node.value === null && node.source === '')) return 'empty'
  return node.type === 'PLAIN' && node.tag === undefined ? 'plain' : 'scalar'
}

function offsetOf(node: unknown): number {
  return (node as Node | null)?.range?.[0] ?? 0
}

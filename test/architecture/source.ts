/** Parses a source file into the form that the rules check: text, imports, comments and syntax tree. */
import { parseSync } from 'vite'

/** A node of the syntax tree (ESTree with TypeScript). Its other properties depend on its type. */
export interface SyntaxNode {
  readonly type: string
  readonly start: number
  readonly end: number
  readonly [key: string]: unknown
}

export interface Import {
  /** The module specifier as written in the source, not resolved. */
  readonly specifier: string
  readonly isTypeOnly: boolean
  readonly isDynamic: boolean
  /** The imported names, before any `as`. Empty if the whole module is imported. */
  readonly names: readonly string[]
  /** The names that are not types. `*` stands for the whole module, a default import or a re-export. */
  readonly valueNames: readonly string[]
  readonly line: number
}

export interface Source {
  /** Relative to the repository root, with `/` as separator. */
  readonly path: string
  readonly text: string
  readonly imports: readonly Import[]
  readonly comments: readonly { readonly text: string; readonly line: number }[]
  readonly nodes: readonly SyntaxNode[]
  lineAt(position: number): number
}

export interface Finding {
  readonly path: string
  readonly line: number
  /** Describes the violation and how to fix it. */
  readonly message: string
}

export function describeFinding(finding: Finding): string {
  return `${finding.path}:${finding.line}: ${finding.message}`
}

export function parseSource(path: string, text: string): Source {
  const parsed = parseSync(path, text)
  if (parsed.errors[0] !== undefined) throw new Error(`${path} does not parse: ${parsed.errors[0].message}`)
  const lineAt = (position: number): number => text.slice(0, position).split('\n').length
  const nodes = [...nodesOf(parsed.program)]
  const comments = parsed.comments.map((comment) => ({ text: comment.value, line: lineAt(comment.start) }))
  return { path, text, nodes, comments, lineAt, imports: nodes.flatMap((node) => importsOf(node, lineAt)) }
}

function* nodesOf(value: unknown): Generator<SyntaxNode> {
  if (Array.isArray(value)) for (const item of value) yield* nodesOf(item)
  else if (isNode(value)) {
    yield value
    for (const child of Object.values(value)) yield* nodesOf(child)
  }
}

export function isNode(value: unknown): value is SyntaxNode {
  return typeof value === 'object' && value !== null && 'type' in value && typeof value.type === 'string'
}

/** Returns the imports that a syntax node declares. Recognizes `import`, `export … from`, `import()` and `import()` types. */
function importsOf(node: SyntaxNode, lineAt: (position: number) => number): Import[] {
  const from = node.type === 'TSImportType' ? (node.source ?? node.argument) : node.source
  if (!['ImportDeclaration', 'ExportNamedDeclaration', 'ExportAllDeclaration', 'ImportExpression', 'TSImportType'].includes(node.type))
    return []
  if (!isNode(from) || typeof from.value !== 'string') return []
  const specifiers = Array.isArray(node.specifiers) ? node.specifiers.filter(isNode) : []
  const isTypeOnly =
    node.type === 'TSImportType' ||
    node.importKind === 'type' ||
    node.exportKind === 'type' ||
    (specifiers.length > 0 && specifiers.every((specifier) => specifier.importKind === 'type' || specifier.exportKind === 'type'))
  const names = specifiers.flatMap((specifier) => (isNode(specifier.imported) ? [String(specifier.imported.name)] : []))
  const values = specifiers
    .filter(({ importKind }) => importKind !== 'type')
    .map(({ imported }) => (isNode(imported) ? String(imported.name) : '*'))
  const valueNames = isTypeOnly ? [] : specifiers.length === 0 ? ['*'] : values
  return [{ specifier: from.value, isTypeOnly, isDynamic: node.type === 'ImportExpression', names, valueNames, line: lineAt(node.start) }]
}

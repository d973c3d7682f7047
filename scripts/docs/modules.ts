/** Parses source files on demand, and resolves names through their imports and re-exports. */
import { posix } from 'node:path'
import { type ESTree, parseSync } from 'rolldown/utils'

export interface Module {
  readonly path: string
  slice(span: { readonly start: number; readonly end: number }): string
  /** The text of the doc comment that directly precedes `position`, or an empty string. */
  commentBefore(position: number): string
}

export interface Definition {
  readonly name: string
  readonly module: Module
  /** The declaration or its overloads. `start` includes the `export` keyword. */
  readonly nodes: { readonly node: ESTree.Node; readonly start: number }[]
}

interface Scope {
  readonly statements: ESTree.Program['body']
  readonly definitions: ReadonlyMap<string, Definition>
}

export class Modules {
  readonly #scopes = new Map<string, Scope>()
  readonly #read: (path: string) => string

  constructor(read: (path: string) => string) {
    this.#read = read
  }

  /** Throws for an export that it cannot follow, so that none is silently omitted. */
  exportsOf(path: string): { readonly definition: Definition; readonly isValue: boolean }[] {
    return this.#scope(path).statements.flatMap((statement) => {
      if (!statement.type.startsWith('Export')) return []
      if (statement.type !== 'ExportNamedDeclaration') throw new Error(`${path} may have only named exports`)
      const types = statement.specifiers.filter(({ exportKind }) => exportKind === 'type').map(({ exported }) => nameOf(exported))
      const names = [...statement.specifiers.map(({ exported }) => nameOf(exported)), ...declaredBy(statement).map(({ name }) => name)]
      return names.map((name) => {
        const definition = this.resolve(path, name)
        if (definition?.name !== name) throw new Error(`${path} exports ${name}, but no declaration has that name`)
        return { definition, isValue: statement.exportKind !== 'type' && !types.includes(name) }
      })
    })
  }

  /** Returns undefined for globals, type parameters and the names of other packages. */
  resolve(path: string, name: string): Definition | undefined {
    const { statements, definitions } = this.#scope(path)
    for (const statement of statements) {
      if (statement.type !== 'ImportDeclaration' && statement.type !== 'ExportNamedDeclaration') continue
      if (!statement.source?.value.startsWith('.')) continue
      const source = posix.join(path, '..', statement.source.value)
      for (const specifier of statement.specifiers) {
        if (specifier.type === 'ImportSpecifier' && specifier.local.name === name) return this.resolve(source, nameOf(specifier.imported))
        if (specifier.type === 'ExportSpecifier' && nameOf(specifier.exported) === name)
          return this.resolve(source, nameOf(specifier.local))
      }
    }
    return definitions.get(name)
  }

  #scope(path: string): Scope {
    const scope = this.#scopes.get(path) ?? parse(path, this.#read(path))
    this.#scopes.set(path, scope)
    return scope
  }
}

function parse(path: string, text: string): Scope {
  const { program, comments } = parseSync(path, text)
  const module: Module = {
    path,
    slice: ({ start, end }) => text.slice(start, end).trim(),
    commentBefore(position) {
      const comment = comments.findLast(({ end }) => end <= position)
      if (!comment?.value.startsWith('*') || !/^\n? *$/.test(text.slice(comment.end, position))) return ''
      return comment.value.replaceAll(/^ *\* ?/gm, '').trim()
    },
  }
  const definitions = new Map<string, Definition>()
  for (const statement of program.body) {
    for (const { name, node } of declaredBy(statement)) {
      const definition = definitions.get(name) ?? { name, module, nodes: [] }
      definitions.set(name, definition)
      // The implementation of overloads is not public, and neither is the codec that shares the name of a generated message.
      if (definition.nodes.every((earlier) => earlier.node.type === node.type)) definition.nodes.push({ node, start: statement.start })
    }
  }
  return { statements: program.body, definitions }
}

function declaredBy(node: ESTree.Node): { readonly name: string; readonly node: ESTree.Node }[] {
  if (node.type === 'ExportNamedDeclaration') return node.declaration === null ? [] : declaredBy(node.declaration)
  if (node.type === 'VariableDeclaration') return node.declarations.flatMap(declaredBy)
  return 'id' in node && node.id?.type === 'Identifier' ? [{ name: node.id.name, node }] : []
}

function nameOf(node: ESTree.ModuleExportName): string {
  return node.type === 'Identifier' ? node.name : node.value
}

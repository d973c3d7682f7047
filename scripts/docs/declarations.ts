/**
 * Reads the public API from the source: the exports of the entry points, and the types that their signatures mention. Members with
 * `@internal` in their comment are omitted. This uses the bundler's parser, because TypeScript 7 has no stable compiler API.
 */
import type { ESTree } from 'rolldown/utils'
import { type Definition, type Module, Modules } from './modules.ts'

export interface Member {
  readonly name: string
  readonly isMethod: boolean
  readonly isOptional: boolean
  /** The signature of a method, or the type of a property. */
  readonly text: string
  readonly comment: string
}

export interface Declaration {
  readonly name: string
  readonly path: string
  /** The entry point that exports it. Undefined for a type that only appears in signatures. */
  readonly entry: string | undefined
  /** One for each overload. The signature of a class or interface excludes its body. */
  readonly signatures: readonly { readonly text: string; readonly comment: string }[]
  /** Includes the members of base interfaces that are not exported. */
  readonly members: readonly Member[]
  readonly references: Declaration[]
}

type Exports = ReadonlyMap<Definition, { readonly entry: string; readonly isValue: boolean }>

/** `entries` maps the name of each entry point to its source file. */
export function readDeclarations(entries: Readonly<Record<string, string>>, read: (path: string) => string): Declaration[] {
  const modules = new Modules(read)
  const exports: Exports = new Map(
    Object.entries(entries).flatMap(([entry, path]) =>
      modules.exportsOf(path).map(({ definition, isValue }) => [definition, { entry, isValue }] as const),
    ),
  )
  const declarations = new Map<Definition, Declaration>()
  const visit = (definition: Definition): Declaration => {
    const known = declarations.get(definition)
    if (known !== undefined) return known
    const { name, module, nodes } = definition
    const { entry, isValue = false } = exports.get(definition) ?? {}
    const owners = withHiddenBases(definition, modules, exports)
    const parts = owners.map((owner) => ({ owner, members: membersOf(owner, isValue) }))
    const signatures = nodes.map(({ node, start }) => ({ text: signatureOf(node, module), comment: module.commentBefore(start) }))
    // A member overrides the inherited members with its name.
    const members = parts.reduce<Member[]>(
      (own, part) => [...own, ...part.members.filter((inherited) => own.every((member) => member.name !== inherited.name))],
      [],
    )
    const declaration: Declaration = { name, path: module.path, entry, signatures, members, references: [] }
    declarations.set(definition, declaration)
    const mentioned = parts.flatMap(({ owner, members }) =>
      [...owner.nodes.map(({ node }) => signatureOf(node, owner.module)), ...members.map(({ text }) => text)]
        .flatMap(typeNamesIn)
        .flatMap((type) => modules.resolve(owner.module.path, type) ?? []),
    )
    // `tidemark/testing` picks a few fields from the node's configuration, whose other types are not public.
    const types = [...new Set(mentioned)].filter((type) => !owners.includes(type) && !type.module.path.startsWith('broker/'))
    declaration.references.push(...types.map(visit))
    return declaration
  }
  const exported = [...exports.keys()].map(visit)
  return [...new Set([...exported, ...declarations.values()])]
}

/** Names the exports and the public methods that have no doc comment. Each overload needs its own. */
export function undocumented(declarations: readonly Declaration[]): string[] {
  return declarations.flatMap(({ name, path, entry, signatures, members }) => [
    ...(entry !== undefined && signatures.some(({ comment }) => comment === '') ? [`${path}: ${name}`] : []),
    ...members
      .filter((member) => member.isMethod && member.name !== 'constructor' && member.comment === '')
      .map((member) => `${path}: ${name}.${member.name}`),
  ])
}

function typeNamesIn(text: string): string[] {
  return text.replaceAll(/\/\*.*?\*\/|'[^']*'/gs, '').match(/(?<=typeof )\w+|\b[A-Z]\w*[a-z]\w*/g) ?? []
}

function withHiddenBases(definition: Definition, modules: Modules, exports: Exports): Definition[] {
  const bases = definition.nodes
    .flatMap(({ node }) => (node.type === 'TSInterfaceDeclaration' ? node.extends : []))
    .flatMap(({ expression }) => modules.resolve(definition.module.path, definition.module.slice(expression)) ?? [])
    .filter((base) => !exports.has(base) && base.nodes[0]?.node.type === 'TSInterfaceDeclaration')
  return [definition, ...bases.flatMap((base) => withHiddenBases(base, modules, exports))]
}

function signatureOf(node: ESTree.Node, module: Module): string {
  if (node.type === 'VariableDeclarator') {
    // A list of literals is shown, because types are derived from it.
    const isList = node.init !== null && module.slice(node.init).startsWith('[')
    return `const ${module.slice(isList ? node : node.id)}`
  }
  const hasBody = node.type === 'ClassDeclaration' || node.type === 'TSInterfaceDeclaration' || node.type === 'FunctionDeclaration'
  return module.slice({ start: node.start, end: (hasBody ? node.body?.start : undefined) ?? node.end }).replace(/^async /, '')
}

function membersOf({ nodes, module }: Definition, isConstructible: boolean): Member[] {
  const elements = nodes.flatMap(({ node }): readonly ESTree.Node[] =>
    node.type === 'ClassDeclaration' || node.type === 'TSInterfaceDeclaration' ? node.body.body : [],
  )
  const overloaded = elements.flatMap((node) =>
    node.type === 'MethodDefinition' && node.value.body === null ? module.slice(node.key) : [],
  )
  return elements
    .filter((node) => !(node.type === 'MethodDefinition' && node.value.body !== null && overloaded.includes(module.slice(node.key))))
    .flatMap((node) => memberOf(node, module) ?? [])
    .filter(({ name, comment }) => !comment.includes('@internal') && (isConstructible || name !== 'constructor'))
}

function memberOf(node: ESTree.Node, module: Module): Member | undefined {
  const isProperty = node.type === 'PropertyDefinition' || node.type === 'TSPropertySignature'
  if (!isProperty && node.type !== 'MethodDefinition' && node.type !== 'TSMethodSignature') return undefined
  if (node.key.type === 'PrivateIdentifier' || (node.accessibility ?? 'public') !== 'public') return undefined
  const key = module.slice(node.key)
  const common = { name: node.computed ? `[${key}]` : key, isOptional: node.optional === true, comment: module.commentBefore(node.start) }
  if (isProperty) {
    const type = node.typeAnnotation?.typeAnnotation ?? ('value' in node ? node.value : null)
    return { ...common, isMethod: false, text: type === null ? 'unknown' : module.slice(type) }
  }
  const method = node.type === 'MethodDefinition' ? node.value : undefined
  if ('kind' in node && node.kind === 'get' && method?.returnType)
    return { ...common, isMethod: false, text: module.slice(method.returnType.typeAnnotation) }
  const text = module.slice({ start: node.start, end: method?.body?.start ?? node.end })
  return { ...common, isMethod: true, text: text.replace(/^(async )?\*?/, '').replaceAll('\n  ', '\n') }
}

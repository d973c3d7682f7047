/** The names that a set of files declares, and Protobuf's scoping rules for references to them. */
import type { FileDescriptorProto } from '@bufbuild/protobuf/wkt'
import { messagesOf, qualify, scopesOf } from './descriptors.ts'

export type SymbolKind = 'package' | 'message' | 'enum' | 'extension' | 'member'

export class Symbols {
  readonly #declared = new Map<string, { readonly kind: SymbolKind; readonly files: Set<string> }>()

  /** Throws if the file declares a name that exists already. */
  add(file: FileDescriptorProto): void {
    const declare = (kind: SymbolKind, name: string): void => {
      const other = this.#declared.get(name)
      if (other === undefined) this.#declared.set(name, { kind, files: new Set([file.name]) })
      else if (kind === 'package' && other.kind === 'package') other.files.add(file.name)
      else throw new Error(`${name} is already defined${other.files.has(file.name) ? '' : ` in ${[...other.files][0]}`}`)
    }
    for (let name = file.package; name !== ''; name = parentOf(name)) declare('package', name)
    for (const [scope, message] of messagesOf(file)) {
      declare('message', scope)
      for (const { name } of [...message.field, ...message.oneofDecl]) declare('member', qualify(scope, name))
    }
    for (const [scope, { enumType, extension }] of scopesOf(file)) {
      for (const { name } of extension) declare('extension', qualify(scope, name))
      for (const { name } of enumType) declare('enum', qualify(scope, name))
      for (const { name } of enumType.flatMap(({ value }) => value)) declare('member', qualify(scope, name))
    }
    for (const service of file.service) {
      declare('member', qualify(file.package, service.name))
      for (const { name } of service.method) declare('member', qualify(file.package, `${service.name}.${name}`))
    }
  }

  /** Returns what a full name declares in the `visible` files. */
  kindOf(name: string, visible: ReadonlySet<string>): SymbolKind | undefined {
    const symbol = this.#declared.get(name)
    for (const file of symbol?.files ?? []) if (visible.has(file)) return symbol?.kind
    return undefined
  }

  /** Returns the full name of a reference. The innermost scope that declares its first component determines the result. */
  find(name: string, scope: string, kinds: readonly SymbolKind[], visible: ReadonlySet<string>): string | undefined {
    const isOneOf = (fullName: string, wanted: readonly (SymbolKind | undefined)[]) => wanted.includes(this.kindOf(fullName, visible))
    const [first = ''] = name.split('.', 1)
    let base = first === '' ? '' : scope
    while (base !== '' && !isOneOf(qualify(base, first), first === name ? kinds : ['package', 'message', 'enum'])) base = parentOf(base)
    const fullName = qualify(base, name.replace(/^\./, ''))
    return isOneOf(fullName, kinds) ? fullName : undefined
  }

  /** Like `find`, but throws if there is no result. */
  resolve(name: string, scope: string, kinds: readonly SymbolKind[], visible: ReadonlySet<string>): string {
    const fullName = this.find(name, scope, kinds, visible)
    if (fullName !== undefined) return fullName
    throw new Error(`${scope === '' ? '' : `${scope}: `}the ${kinds.join(' or ')} ${name} is not defined or not imported`)
  }
}

function parentOf(name: string): string {
  return name.slice(0, Math.max(0, name.lastIndexOf('.')))
}

/**
 * Finds the reader's counterpart of a writer's type or field. As in Java, an alias renames the writer's type or field before names are
 * compared. It does not if the writer has already made that change and reuses the old name.
 */
import type { Type } from './avsc.ts'
import { shortName } from './names.ts'
import { type FixedType, type NamedType, underlyingOf } from './scalars.ts'
import { branchesOf, type RecordType, UnionType } from './types.ts'

const PROMOTIONS: Readonly<Record<string, readonly string[]>> = {
  int: ['long', 'float', 'double'],
  long: ['float', 'double'],
  float: ['double'],
  string: ['bytes'],
  bytes: ['string'],
}

/** The best matches for `writer`, which is `whole` or one of its branches. More than one means that the choice is ambiguous. */
export function matchingBranches(reader: Type, writer: Type, whole: Type): Type[] {
  const { name, typeName } = writer
  const branches = branchesOf(reader).filter((branch) => branch.typeName === typeName)
  if (name === undefined)
    return [...branches, ...branchesOf(reader).filter((branch) => PROMOTIONS[typeName]?.includes(branch.typeName))].slice(0, 1)
  const hasAlias = (branch: Type): boolean => branch.aliases?.includes(name) === true
  const hasShortName = (branch: Type): boolean => shortName(branch.branchName) === shortName(name)
  const isNew = (branch: Type): boolean => !(whole instanceof UnionType && whole.branchNamed(branch.branchName))
  const preferences: ((branch: Type) => boolean)[] = [
    (branch) => hasAlias(branch) && isNew(branch),
    (branch) => branch.name === name,
    hasAlias,
    (branch) => hasShortName(branch) && isNew(branch),
    // An alias that lacks its namespace is still a better match than a namesake that the writer also has.
    (branch) => declaredAliases(branch).includes(shortName(name)) && isNew(branch) && branches.some(hasShortName),
    hasShortName,
  ]
  const best = preferences.find((preference) => branches.some(preference))
  return branches.filter((branch) => best?.(branch) && haveSameSize(branch, writer))
}

/** Version 0.3.0 ignored the namespace of an alias. Its records stay readable wherever there is no other type to confuse them with. */
export function matchOfShortAlias(reader: Type, writer: Type, whole: Type): Type | undefined {
  const name = shortName(writer.branchName)
  if (branchesOf(whole).some((branch) => branch !== writer && shortName(branch.branchName) === name)) return undefined
  const branches = branchesOf(reader).filter((branch) => branch.typeName === writer.typeName && haveSameSize(branch, writer))
  const matches = branches.filter((branch) =>
    declaredAliases(branch).some((alias) => (branches.length === 1 ? shortName(alias) : alias) === name),
  )
  return matches.length === 1 ? matches[0] : undefined
}

function declaredAliases(type: Type): readonly string[] {
  return (underlyingOf(type) as Type & NamedType).declaredAliases
}

function haveSameSize(reader: Type, writer: Type): boolean {
  return reader.typeName !== 'fixed' || (underlyingOf(reader) as FixedType).size === (underlyingOf(writer) as FixedType).size
}

/** For each field of the reader, the positions of the writer's fields that match it. */
export function matchingFields(reader: RecordType, writer: RecordType): Set<number>[] {
  const positions = new Map(writer.fields.map(({ name }, position) => [name, position]))
  const formerNames = (name: string) => writer.fields[positions.get(name) ?? -1]?.aliases.filter((alias) => alias !== name) ?? []
  const newAliases = reader.fields.map(({ name, aliases }) => {
    const known = new Set([name, ...aliases].flatMap(formerNames))
    return aliases.filter((alias) => !known.has(alias))
  })
  const renamed = new Set(newAliases.flat())
  return reader.fields.map(({ name }, at) => {
    const names = [...(renamed.has(name) ? [] : [name]), ...(newAliases[at] ?? [])]
    return new Set(names.flatMap((each) => positions.get(each) ?? []))
  })
}

/** Naming rules and traversal for Protobuf descriptors. */
import { type DescriptorProto, type FileDescriptorProto, FieldDescriptorProto_Type as Type } from '@bufbuild/protobuf/wkt'

export const FIELD_NUMBER_MAX: number = 2 ** 29 - 1
export const ENUM_NUMBER_MAX: number = 2 ** 31 - 1

export interface Range {
  readonly start: number
  readonly end: number
}

export function keywordOf(type: Type): string {
  return Type[type].toLowerCase()
}

export const SCALAR_TYPES: ReadonlyMap<string, Type> = new Map(
  Object.values(Type)
    .filter((type) => typeof type === 'number')
    .filter((type) => ![Type.GROUP, Type.MESSAGE, Type.ENUM].includes(type))
    .map((type) => [keywordOf(type), type]),
)

export function qualify(scope: string, name: string): string {
  return scope === '' ? name : `${scope}.${name}`
}

export function defaultJsonName(fieldName: string): string {
  return fieldName.replace(/_+(.?)/g, (_match, next: string) => next.toUpperCase())
}

export function mapEntryName(fieldName: string): string {
  return `${defaultJsonName(`_${fieldName}`)}Entry`
}

/** Lists the messages of a file, including nested ones, with their full names. */
export function messagesOf(file: FileDescriptorProto): [string, DescriptorProto][] {
  const all = file.messageType.map((message): [string, DescriptorProto] => [qualify(file.package, message.name), message])
  for (const [name, { nestedType }] of all) for (const nested of nestedType) all.push([qualify(name, nested.name), nested])
  return all
}

/** Lists everything in a file that can declare enums and extensions: the file itself and its messages. */
export function scopesOf(file: FileDescriptorProto): [string, FileDescriptorProto | DescriptorProto][] {
  return [[file.package, file], ...messagesOf(file)]
}

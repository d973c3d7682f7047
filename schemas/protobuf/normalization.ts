/** Sorts the parts of a descriptor whose order has no meaning. Messages keep their indexes, and enums keep their default value. */
import { clone } from '@bufbuild/protobuf'
import {
  type DescriptorProto,
  type FileDescriptorProto,
  FileDescriptorProtoSchema,
  FieldDescriptorProto_Type as Type,
} from '@bufbuild/protobuf/wkt'
import { mapEntryName, messagesOf, type Range, scopesOf } from './descriptors.ts'

const byName = (a: { name: string }, b: { name: string }): number => (a.name < b.name ? -1 : 1)
const byNumber = (a: { number: number }, b: { number: number }): number => a.number - b.number
const byStart = (a: Range, b: Range): number => a.start - b.start

export function normalize(original: FileDescriptorProto): FileDescriptorProto {
  const file = clone(FileDescriptorProtoSchema, original)
  file.dependency.sort()
  for (const key of ['publicDependency', 'weakDependency'] as const)
    file[key] = file[key].map((index) => file.dependency.indexOf(original.dependency[index] as string))
  for (const service of file.service.sort(byName)) service.method.sort(byName)
  for (const [, { enumType, extension }] of scopesOf(file)) {
    extension.sort(byName)
    for (const type of enumType.sort(byName)) {
      type.value = [...type.value.slice(0, 1), ...type.value.slice(1).sort(byNumber)]
      type.reservedRange = merged(type.reservedRange, 1)
      type.reservedName.sort()
    }
  }
  for (const [, message] of messagesOf(file)) {
    message.reservedRange = merged(message.reservedRange, 0)
    message.reservedName.sort()
    message.extensionRange.sort(byStart)
    // Moving a group would change its message index.
    if (message.field.every(({ type }) => type !== Type.GROUP)) sortFields(message)
  }
  return file
}

/** Map entries exchange positions to follow their fields. No record refers to the index of an entry. */
function sortFields(message: DescriptorProto): void {
  const numbers = new Map(message.field.sort(byNumber).map(({ name, number }) => [mapEntryName(name), number]))
  const entries = message.nestedType
    .filter(({ options }) => options?.mapEntry)
    .sort((a, b) => (numbers.get(a.name) ?? 0) - (numbers.get(b.name) ?? 0))
  let next = 0
  message.nestedType = message.nestedType.map((nested) => (nested.options?.mapEntry ? (entries[next++] as DescriptorProto) : nested))
}

/** Joins adjacent ranges. `gap` is 1 if their ends are inclusive. */
function merged<R extends { start: number; end: number }>(ranges: R[], gap: number): R[] {
  const result: R[] = []
  for (const range of ranges.sort(byStart)) {
    const last = result.at(-1)
    if (last?.end === range.start - gap) last.end = range.end
    else result.push(range)
  }
  return result
}

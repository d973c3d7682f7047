/**
 * Makes the message indexes of stored text unambiguous. A descriptor gives an index to the implicit message of each map and group, but
 * Confluent's Java client counts only the `message` declarations of the text. So where an implicit message precedes a declared one, an empty
 * placeholder takes its index, and its field moves below the declarations. An explicit entry message would also take an index, but protoc
 * refuses it, and protobufjs reads its field as a list.
 */
import { clone, create } from '@bufbuild/protobuf'
import {
  type DescriptorProto,
  DescriptorProtoSchema,
  type FileDescriptorProto,
  FileDescriptorProtoSchema,
  FieldDescriptorProto_Type as Type,
} from '@bufbuild/protobuf/wkt'
import { mapEntryName, messagesOf } from './descriptors.ts'

const SUFFIX = '_IndexPlaceholder'

/** Returns the same object if it needs no placeholders. */
export function withPlaceholders(original: FileDescriptorProto): FileDescriptorProto {
  if (messagesOf(original).every(([, message]) => leadingImplicitTypes(message).size === 0)) return original
  const file = clone(FileDescriptorProtoSchema, original)
  for (const [, message] of messagesOf(file)) {
    const moved = leadingImplicitTypes(message)
    const implicit = implicitTypes(message)
    const declared = message.nestedType
      .map((nested) => (moved.has(nested) ? create(DescriptorProtoSchema, { name: nested.name + SUFFIX }) : nested))
      .filter((nested) => !implicit.has(nested))
    message.nestedType = [...declared, ...implicit]
  }
  return file
}

/** The inverse of `withPlaceholders`. Returns whether the file had any. */
export function removePlaceholders(file: FileDescriptorProto): boolean {
  let hasRemoved = false
  for (const [, message] of messagesOf(file)) {
    const { nestedType } = message
    if (!nestedType.some(({ name }) => name.endsWith(SUFFIX))) continue
    const replacements = new Map([...implicitTypes(message)].map((nested) => [nested.name + SUFFIX, nested]))
    message.nestedType = [...new Set(nestedType.map((nested) => (nested.field.length === 0 && replacements.get(nested.name)) || nested))]
    hasRemoved ||= message.nestedType.length < nestedType.length
  }
  return hasRemoved
}

function implicitTypes({ field, nestedType }: DescriptorProto): Set<DescriptorProto> {
  const entries = new Set(field.map(({ name }) => mapEntryName(name)))
  const groups = new Set(field.filter(({ type }) => type === Type.GROUP).map(({ typeName }) => typeName.split('.').at(-1)))
  return new Set(nestedType.filter(({ name, options }) => (options?.mapEntry ? entries : groups).has(name)))
}

/** The implicit messages that precede a declared one. */
function leadingImplicitTypes(message: DescriptorProto): Set<DescriptorProto> {
  const implicit = implicitTypes(message)
  const end = message.nestedType.findLastIndex((nested) => !implicit.has(nested))
  return new Set(message.nestedType.filter((nested, at) => at < end && implicit.has(nested)))
}

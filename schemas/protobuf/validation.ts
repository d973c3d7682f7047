/** The rules of the Protobuf language beyond syntax and name resolution. A client's runtime would refuse a descriptor that breaks them. */
import type { DescEnum, DescExtension, DescField, DescFile, DescMessage, Registry } from '@bufbuild/protobuf'
import { nestedTypes } from '@bufbuild/protobuf/reflect'
import { type DescriptorProto, Edition, FieldDescriptorProto_Label as Label } from '@bufbuild/protobuf/wkt'
import { FIELD_NUMBER_MAX, keywordOf, type Range } from './descriptors.ts'

export function validate(file: DescFile, registry: Registry): void {
  const { dependency } = file.proto
  if (file.edition > Edition.EDITION_2023) throw new Error('editions after 2023 are not supported')
  if (new Set(dependency).size < dependency.length) throw new Error('a file is imported twice')
  for (const type of nestedTypes(file)) {
    if (type.kind === 'message') validateMessage(type)
    else if (type.kind === 'enum') validateEnum(type)
    else if (type.kind === 'extension') {
      const { typeName, extendee, number } = type
      validateField(type, typeName, file)
      check(type.proto.label !== Label.REQUIRED, typeName, 'an extension cannot be required')
      const isInRange = extendee.proto.extensionRange.some(({ start, end }) => start <= number && number < end)
      check(isInRange, typeName, `${extendee.typeName} has no extension number ${number}`)
      check(registry.getExtensionFor(extendee, number) === type, typeName, `the extension number ${number} is used twice`)
    }
  }
}

/** Checks the entry type of a map. */
export function validateMapEntry(path: string, { field: [key, value, ...others] }: DescriptorProto): void {
  check(key?.number === 1 && value?.number === 2 && others.length === 0, path, 'a map entry must have exactly the fields 1 and 2')
  check(/\d|bool|string/.test(keywordOf(key.type)), path, 'a map key must be an integer, bool or string')
}

function check(isValid: boolean, path: string, problem: string): asserts isValid {
  if (!isValid) throw new Error(`${path}: ${problem}`)
}

function validateMessage({ typeName, proto, fields, file }: DescMessage): void {
  check(proto.options?.messageSetWireFormat !== true, typeName, 'the MessageSet wire format is not supported')
  const ranges = [...proto.reservedRange, ...proto.extensionRange]
  check(
    ranges.every(({ start, end }) => start > 0 && end <= FIELD_NUMBER_MAX + 1),
    typeName,
    `ranges must be within 1 to ${FIELD_NUMBER_MAX}`,
  )
  checkNumbers(
    typeName,
    fields.map(({ number }) => number),
    ranges,
  )
  checkNames(typeName, fields, proto.reservedName)
  check(file.proto.syntax !== 'proto3' || proto.extensionRange.length === 0, typeName, 'proto3 has no extension ranges')
  const oneofs = new Set(proto.field.filter((field) => Object.hasOwn(field, 'oneofIndex')).map(({ oneofIndex }) => oneofIndex))
  check(oneofs.size === proto.oneofDecl.length, typeName, 'a oneof has no fields')
  const jsonNames = new Set<string>()
  for (const field of fields) {
    const path = `${typeName}.${field.name}`
    validateField(field, path, file)
    check(file.proto.syntax === '' || !jsonNames.has(field.jsonName), path, `another field has the JSON name ${field.jsonName}`)
    jsonNames.add(field.jsonName)
  }
}

function validateField(field: DescField | DescExtension, path: string, file: DescFile): void {
  const { proto, number, fieldKind } = field
  const isProto3 = file.proto.syntax === 'proto3'
  check(number > 0 && number <= FIELD_NUMBER_MAX, path, `the field number must be from 1 to ${FIELD_NUMBER_MAX}`)
  check(number < 19_000 || number > 19_999, path, 'Protobuf reserves the field numbers 19000 to 19999')
  check(!isProto3 || proto.label !== Label.REQUIRED, path, 'proto3 has no required fields')
  check(!isProto3 || field.kind === 'extension' || field.enum?.open !== false, path, 'a proto3 field cannot use a closed enum')
  const isPackable = fieldKind === 'list' && !/string|bytes|message|group/.test(keywordOf(proto.type))
  check(isPackable || proto.options?.packed !== true, path, 'only repeated numeric fields can be packed')
  if (!Object.hasOwn(proto, 'defaultValue')) return
  check(!isProto3 && (fieldKind === 'scalar' || fieldKind === 'enum'), path, 'proto3, repeated and message fields cannot have a default')
  check(field.enum?.values.some(({ name }) => name === proto.defaultValue) ?? true, path, `the enum has no value ${proto.defaultValue}`)
}

function validateEnum({ typeName, proto, values, open }: DescEnum): void {
  const numbers = values.map(({ number }) => number)
  check(numbers.length > 0, typeName, 'an enum needs at least one value')
  check(!open || numbers[0] === 0, typeName, 'the first value must be 0')
  const reserved = proto.reservedRange.map(({ start, end }) => ({ start, end: end + 1 }))
  checkNumbers(typeName, proto.options?.allowAlias ? [...new Set(numbers)] : numbers, reserved)
  checkNames(typeName, values, proto.reservedName)
}

/** The ends of the ranges are exclusive. */
function checkNumbers(path: string, numbers: readonly number[], ranges: readonly Range[]): void {
  let previousEnd = Number.NEGATIVE_INFINITY
  for (const { start, end } of [...ranges, ...numbers.map((number) => ({ start: number, end: number + 1 }))].sort(
    (a, b) => a.start - b.start,
  )) {
    check(start < end, path, `the range from ${start} is empty`)
    check(start >= previousEnd, path, `the number ${start} is already used or reserved`)
    previousEnd = end
  }
}

function checkNames(path: string, members: readonly { readonly name: string }[], reservedNames: readonly string[]): void {
  const reserved = new Set(reservedNames)
  for (const { name } of members) check(!reserved.has(name), path, `the name ${name} is reserved`)
}

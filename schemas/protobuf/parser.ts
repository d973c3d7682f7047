/**
 * Parses `.proto` text with protobufjs, and converts the result to a descriptor whose type names and options are not resolved yet. Map
 * entries and groups get the positions that protoc gives them among the nested messages, because records select a message by its position.
 */
import { create, type DescMessage } from '@bufbuild/protobuf'
import * as pb from '@bufbuild/protobuf/wkt'
import { FieldDescriptorProto_Label as Label, FieldDescriptorProto_Type as Type } from '@bufbuild/protobuf/wkt'
import protobufjs from 'protobufjs'
import { ENUM_NUMBER_MAX, FIELD_NUMBER_MAX, mapEntryName, qualify, type Range, SCALAR_TYPES } from './descriptors.ts'
import { bytesOf, escapeBytes, int32Of, stringOf } from './literals.ts'
import { type Mask, MaskedText, type Option, positionOf } from './masking.ts'
import type { OptionStatement } from './options.ts'

const GROUP_PROBLEM = 'groups are supported only as fields of proto2 messages, outside oneofs'

export interface ParsedFile {
  readonly proto: pb.FileDescriptorProto
  readonly options: readonly OptionStatement[]
  /** Whether the text has a `map<>` field or a group. */
  readonly hasImplicitTypes: boolean
}

export function parseProto(text: string): ParsedFile {
  const masked = new MaskedText(text)
  return new Conversion(masked).file(parse(masked))
}

function parse(masked: MaskedText): protobufjs.IParserResult {
  // protobufjs would make such a group a field of the enclosing message, or fail without a reason.
  if (/\b(extend|oneof)\s+[\w.]+\s*\{[^{}]*\sgroup\s/.test(masked.text)) throw new Error(GROUP_PROBLEM)
  try {
    return withoutNumberCheck(() => protobufjs.parse(masked.text, { keepCase: true }))
  } catch (cause) {
    throw new Error(
      (cause as Error).message.replace(/Mask_\d+|(?<=')\d+(?=')/g, (mask) => masked.original(mask)),
      { cause },
    )
  }
}

/** protobufjs rebuilds a message's index of field numbers for every field, which takes quadratic time. Masked numbers are always unique. */
function withoutNumberCheck<T>(action: () => T): T {
  const prototype: { add: (member: protobufjs.ReflectionObject) => unknown } = protobufjs.Type.prototype
  const { add } = prototype
  prototype.add = function (member) {
    return add.call(Object.assign(this, { _fieldsById: {} }), member)
  }
  try {
    return action()
  } finally {
    prototype.add = add
  }
}

function syntaxOf(masked: MaskedText): { syntax?: string; edition?: pb.Edition } {
  const version = `${masked.original(0)} ${masked.original(2).replaceAll("'", '"')}`
  if (version === 'syntax "proto3"') return { syntax: 'proto3' }
  if (version === 'edition "2023"') return { syntax: 'editions', edition: pb.Edition.EDITION_2023 }
  if (version === 'syntax "proto2"' || !/^(syntax|edition) /.test(version)) return {}
  throw new Error(`${version} is not supported: use proto2, proto3 or edition 2023`)
}

class Conversion {
  readonly #masked: MaskedText
  readonly #file: pb.FileDescriptorProto
  readonly #options: OptionStatement[] = []

  constructor(masked: MaskedText) {
    this.#masked = masked
    this.#file = create(pb.FileDescriptorProtoSchema, syntaxOf(masked))
  }

  file({ root, package: scope = '', imports = [], weakImports = [] }: protobufjs.IParserResult): ParsedFile {
    const file = this.#file
    const namespace = scope === '' ? root : root.define(scope)
    if (scope !== '') file.package = scope
    for (const position of [...imports, ...weakImports].map(positionOf).sort((a, b) => a - b)) {
      const modifier = this.#masked.original(position - 1)
      if (modifier === 'public' || modifier === 'weak') file[`${modifier}Dependency`].push(file.dependency.length)
      file.dependency.push(stringOf(this.#masked.original(position)))
    }
    this.#withOptions(file, pb.FileOptionsSchema, { ...root.options, ...namespace.options }, scope)
    for (const node of namespace.nestedArray) {
      if (node instanceof protobufjs.Type) file.messageType.push(this.#message(node, scope))
      else if (node instanceof protobufjs.Enum) file.enumType.push(this.#enum(node, scope))
      else if (node instanceof protobufjs.Field) file.extension.push(this.#field(node, scope))
      else if (node instanceof protobufjs.Service) file.service.push(this.#service(node, scope))
    }
    const [dropped] = this.#masked.options.values()
    if (dropped !== undefined) throw new Error(`option ${dropped.path.join('.')}: options on ranges of field numbers are not supported`)
    return { proto: file, options: this.#options, hasImplicitTypes: /\bmap\s*<|\bgroup\s+Mask_/.test(this.#masked.text) }
  }

  #message(node: protobufjs.Type, outerScope: string): pb.DescriptorProto {
    const name = this.#masked.original(node.name)
    const scope = qualify(outerScope, name)
    const exclusive = ({ start, end }: Range): Range => ({ start, end: end + 1 })
    const message = create(pb.DescriptorProtoSchema, {
      name,
      extensionRange: this.#ranges(node.extensions, FIELD_NUMBER_MAX).map(exclusive),
      reservedRange: this.#ranges(node.reserved, FIELD_NUMBER_MAX).map(exclusive),
      reservedName: this.#reservedNames(node.reserved),
    })
    const oneofs = node.oneofsArray.filter(({ fieldsArray }) => !fieldsArray.some(isProto3Optional))
    for (const member of [...oneofs, ...node.fieldsArray, ...node.nestedArray].sort((a, b) => positionOf(a.name) - positionOf(b.name))) {
      if (member instanceof protobufjs.Type) message.nestedType.push(this.#message(member, scope))
      else if (member instanceof protobufjs.Enum) message.enumType.push(this.#enum(member, scope))
      else if (member instanceof protobufjs.OneOf) {
        const oneof = create(pb.OneofDescriptorProtoSchema, { name: this.#masked.original(member.name) })
        message.oneofDecl.push(this.#withOptions(oneof, pb.OneofOptionsSchema, member.options, scope))
      } else if (member instanceof protobufjs.Field) {
        const field = this.#field(member, scope)
        if (member.partOf !== null && !field.proto3Optional) field.oneofIndex = message.oneofDecl.length - 1
        message[member.extend === undefined ? 'field' : 'extension'].push(field)
        if (member instanceof protobufjs.MapField) message.nestedType.push(mapEntry(field.typeName, member))
      } else throw new Error(`${scope}: a message cannot contain a service`)
    }
    addSyntheticOneofs(message)
    return this.#withOptions(message, pb.MessageOptionsSchema, node.options, outerScope)
  }

  #field(node: protobufjs.Field, scope: string): pb.FieldDescriptorProto {
    const name = this.#masked.original(node.name)
    const field = newField(name, this.#number(node.id), node.map ? mapEntryName(name) : node.type)
    if (node.repeated || node.map) field.label = Label.REPEATED
    else if ('rule' in node && node.rule === 'required') field.label = Label.REQUIRED
    if (isProto3Optional(node)) field.proto3Optional = true
    if (node.extend !== undefined) field.extendee = node.extend
    if (this.#masked.original(positionOf(node.name) - 1) === 'group') {
      if (this.#file.syntax !== '') throw new Error(GROUP_PROBLEM)
      Object.assign(field, { name: name.toLowerCase(), type: Type.GROUP, typeName: name })
    }
    for (const { path, value } of this.#takeOptions(node.options)) {
      if (path.join() === 'json_name' && !Object.hasOwn(field, 'jsonName')) field.jsonName = stringOf(value)
      else if (path.join() === 'default' && !Object.hasOwn(field, 'defaultValue'))
        field.defaultValue = field.type === Type.BYTES ? escapeBytes(bytesOf(value)) : field.type === Type.STRING ? stringOf(value) : value
      else this.#options.push({ owner: field, schema: pb.FieldOptionsSchema, scope, path, value })
    }
    return field
  }

  #enum(node: protobufjs.Enum, scope: string): pb.EnumDescriptorProto {
    const type = create(pb.EnumDescriptorProtoSchema, {
      name: this.#masked.original(node.name),
      reservedRange: this.#ranges(node.reserved, ENUM_NUMBER_MAX),
      reservedName: this.#reservedNames(node.reserved),
    })
    for (const [name, number] of Object.entries(node.values)) {
      const value = create(pb.EnumValueDescriptorProtoSchema, { name: this.#masked.original(name), number: this.#number(number) })
      type.value.push(this.#withOptions(value, pb.EnumValueOptionsSchema, node.valuesOptions?.[name], scope))
    }
    return this.#withOptions(type, pb.EnumOptionsSchema, node.options, scope)
  }

  #service(node: protobufjs.Service, scope: string): pb.ServiceDescriptorProto {
    const service = create(pb.ServiceDescriptorProtoSchema, { name: this.#masked.original(node.name) })
    if (node.nestedArray.length > 0) throw new Error(`${service.name}: a service can contain only methods and options`)
    for (const { name, requestType: inputType, requestStream, responseType: outputType, responseStream, options } of node.methodsArray) {
      const method = create(pb.MethodDescriptorProtoSchema, { name: this.#masked.original(name), inputType, outputType })
      if (requestStream) method.clientStreaming = true
      if (responseStream) method.serverStreaming = true
      service.method.push(this.#withOptions(method, pb.MethodOptionsSchema, options, scope))
    }
    return this.#withOptions(service, pb.ServiceOptionsSchema, node.options, scope)
  }

  /** The ends are inclusive. */
  #ranges(entries: readonly (number[] | string)[] | undefined, max: number): Range[] {
    return (entries ?? [])
      .filter((entry) => typeof entry !== 'string')
      .map(([start = 0, end = 0]) => ({ start: this.#number(start), end: this.#masked.original(end) === 'max' ? max : this.#number(end) }))
  }

  #reservedNames(entries: readonly (number[] | string)[] = []): string[] {
    const names = entries.filter((entry) => typeof entry === 'string')
    return this.#file.syntax === 'editions' ? names : names.map((mask) => stringOf(this.#masked.original(mask)))
  }

  /** The only number without a mask is a misplaced `max`. */
  #number(mask: Mask): number {
    return int32Of(this.#masked.original(mask) || 'max')
  }

  #withOptions<T extends OptionStatement['owner']>(owner: T, schema: DescMessage, masks: object | undefined, scope: string): T {
    for (const option of this.#takeOptions(masks)) this.#options.push({ ...option, owner, schema, scope })
    return owner
  }

  /** Removes the options that it returns, so that only those remain that protobufjs has dropped. */
  #takeOptions(masks: object | undefined): Option[] {
    return Object.keys(masks ?? {}).flatMap((mask) => {
      const option = this.#masked.options.get(mask)
      this.#masked.options.delete(mask)
      return option ?? []
    })
  }
}

function isProto3Optional({ options }: protobufjs.Field): boolean {
  return options?.['proto3_optional'] === true
}

function newField(name: string, number: number, typeName: string): pb.FieldDescriptorProto {
  const type = SCALAR_TYPES.get(typeName)
  return create(pb.FieldDescriptorProtoSchema, { name, number, label: Label.OPTIONAL, ...(type === undefined ? { typeName } : { type }) })
}

function mapEntry(name: string, { keyType, type }: protobufjs.MapField): pb.DescriptorProto {
  const field = [newField('key', 1, keyType), newField('value', 2, type)]
  return create(pb.DescriptorProtoSchema, { name, field, options: { mapEntry: true } })
}

/** A descriptor represents each `optional` field of proto3 as a oneof with one member. */
function addSyntheticOneofs(message: pb.DescriptorProto): void {
  const names = new Set([...message.field, ...message.oneofDecl].map(({ name }) => name))
  for (const field of message.field.filter(({ proto3Optional }) => proto3Optional)) {
    let name = field.name.replace(/^_?/, '_')
    while (names.has(name)) name = `X${name}`
    names.add(name)
    field.oneofIndex = message.oneofDecl.push(create(pb.OneofDescriptorProtoSchema, { name })) - 1
  }
}

/**
 * Converts `.proto` text to a descriptor whose type names and options are not resolved yet. Map entries and groups get the positions that
 * protoc gives them among the nested messages, because records select a message by its position.
 */
import { create, type DescMessage } from '@bufbuild/protobuf'
import * as pb from '@bufbuild/protobuf/wkt'
import { FieldDescriptorProto_Label as Label, FieldDescriptorProto_Type as Type } from '@bufbuild/protobuf/wkt'
import { ENUM_NUMBER_MAX, FIELD_NUMBER_MAX, mapEntryName, qualify, type Range, SCALAR_TYPES } from './descriptors.ts'
import type { OptionStatement } from './options.ts'
import { escapeBytes, Tokens } from './tokens.ts'

const LABELS = new Map([
  ['optional', Label.OPTIONAL],
  ['required', Label.REQUIRED],
  ['repeated', Label.REPEATED],
])

export interface ParsedFile {
  readonly proto: pb.FileDescriptorProto
  readonly options: readonly OptionStatement[]
}

export function parseProto(text: string): ParsedFile {
  return new Parser(text).parse()
}

class Parser {
  readonly #tokens: Tokens
  readonly #file = create(pb.FileDescriptorProtoSchema)
  readonly #options: OptionStatement[] = []
  /** The name of the current message, without the package. */
  #scope = ''

  constructor(text: string) {
    this.#tokens = new Tokens(text)
  }

  parse(): ParsedFile {
    const [tokens, file] = [this.#tokens, this.#file]
    if (tokens.current === 'syntax' || tokens.current === 'edition') this.#syntax()
    while (tokens.current !== '') {
      if (tokens.accept('import')) {
        if (tokens.accept('public')) file.publicDependency.push(file.dependency.length)
        else if (tokens.accept('weak')) file.weakDependency.push(file.dependency.length)
        file.dependency.push(tokens.string())
        tokens.expect(';')
      } else if (file.package === '' && tokens.accept('package')) {
        file.package = tokens.qualifiedName()
        tokens.expect(';')
      } else if (tokens.accept('option')) {
        this.#option(file, pb.FileOptionsSchema)
        tokens.expect(';')
      } else if (tokens.accept('service')) file.service.push(this.#service())
      else if (!this.#declaration(file, file.messageType) && !tokens.accept(';')) tokens.unexpected('a declaration such as "message"')
    }
    return { proto: file, options: this.#options }
  }

  #syntax(): void {
    const keyword = this.#tokens.take()
    this.#tokens.expect('=')
    const version = `${keyword} "${this.#tokens.string()}"`
    if (version === 'syntax "proto3"') this.#file.syntax = 'proto3'
    else if (version === 'edition "2023"') Object.assign(this.#file, { syntax: 'editions', edition: pb.Edition.EDITION_2023 })
    else if (version !== 'syntax "proto2"') this.#tokens.fail(`${version} is not supported: use proto2, proto3 or edition 2023`)
    this.#tokens.expect(';')
  }

  /** Parses a message, enum or extension if one is next. */
  #declaration(parent: pb.FileDescriptorProto | pb.DescriptorProto, messages: pb.DescriptorProto[]): boolean {
    const tokens = this.#tokens
    if (tokens.accept('message')) messages.push(this.#message(tokens.identifier()))
    else if (tokens.accept('enum')) parent.enumType.push(this.#enum())
    else if (tokens.accept('extend')) {
      const extendee = tokens.qualifiedName()
      tokens.expect('{')
      while (!tokens.accept('}')) if (!tokens.accept(';')) parent.extension.push(Object.assign(this.#field(undefined), { extendee }))
    } else return false
    return true
  }

  /** Parses the statements in braces, and calls `statement` for those that are not options. */
  #block(owner: OptionStatement['owner'], schema: DescMessage, statement: () => void): void {
    this.#tokens.expect('{')
    while (!this.#tokens.accept('}')) {
      if (this.#tokens.accept('option')) {
        this.#option(owner, schema)
        this.#tokens.expect(';')
      } else if (!this.#tokens.accept(';')) statement()
    }
  }

  #message(name: string): pb.DescriptorProto {
    const [tokens, outerScope] = [this.#tokens, this.#scope]
    const message = create(pb.DescriptorProtoSchema, { name })
    this.#scope = qualify(outerScope, name)
    this.#block(message, pb.MessageOptionsSchema, () => {
      if (tokens.accept('oneof')) {
        const oneof = create(pb.OneofDescriptorProtoSchema, { name: tokens.identifier() })
        const index = message.oneofDecl.push(oneof) - 1
        this.#block(oneof, pb.OneofOptionsSchema, () => message.field.push(this.#field(message, index)))
      } else if (tokens.accept('reserved')) {
        for (const { start, end } of this.#reserved(message.reservedName, FIELD_NUMBER_MAX))
          message.reservedRange.push(create(pb.DescriptorProto_ReservedRangeSchema, { start, end: end + 1 }))
      } else if (tokens.accept('extensions')) this.#extensionRanges(message)
      else if (!this.#declaration(message, message.nestedType)) message.field.push(this.#field(message))
    })
    this.#scope = outerScope
    addSyntheticOneofs(message)
    return message
  }

  #extensionRanges(message: pb.DescriptorProto): void {
    const ranges = this.#list(() => this.#range(FIELD_NUMBER_MAX))
    const first = this.#options.length
    this.#bracketed(() => this.#option({}, pb.ExtensionRangeOptionsSchema))
    this.#tokens.expect(';')
    const shared = this.#options.splice(first)
    for (const { start, end } of ranges) {
      const owner = create(pb.DescriptorProto_ExtensionRangeSchema, { start, end: end + 1 })
      message.extensionRange.push(owner)
      for (const option of shared) this.#options.push({ ...option, owner })
    }
  }

  /** `message` is undefined for an extension. */
  #field(message: pb.DescriptorProto | undefined, oneofIndex?: number): pb.FieldDescriptorProto {
    const tokens: Tokens = this.#tokens
    const { syntax } = this.#file
    const label = LABELS.has(tokens.current) ? LABELS.get(tokens.take()) : undefined
    const type = tokens.qualifiedName()
    const entryFields =
      type === 'map' && tokens.accept('<') ? [this.#entryField('key', 1, ','), this.#entryField('value', 2, '>')] : undefined
    const name = tokens.identifier()
    const isUnlabeled = entryFields !== undefined || oneofIndex !== undefined
    if (label === undefined && !isUnlabeled && syntax === '') tokens.fail(`the proto2 field ${name} must be optional, required or repeated`)
    if (label !== undefined && (isUnlabeled || (syntax === 'editions' && label !== Label.REPEATED)))
      tokens.fail(`the field ${name} cannot be declared ${Label[label].toLowerCase()}`)
    tokens.expect('=')
    const field = newField(name, tokens.int32(), type, label)
    if (oneofIndex !== undefined) field.oneofIndex = oneofIndex
    if (label === Label.OPTIONAL && syntax === 'proto3') field.proto3Optional = true
    this.#bracketed(() => this.#fieldOption(field))
    if (type === 'group' && tokens.current === '{') {
      if (message === undefined || syntax !== '') tokens.fail('groups are supported only as fields of proto2 messages')
      message.nestedType.push(this.#message(name))
      return Object.assign(field, { name: name.toLowerCase(), type: Type.GROUP, typeName: name })
    }
    if (entryFields !== undefined) {
      if (message === undefined || oneofIndex !== undefined) tokens.fail(`the map ${name} cannot be an extension or part of a oneof`)
      Object.assign(field, { label: Label.REPEATED, typeName: mapEntryName(name) })
      message.nestedType.push(create(pb.DescriptorProtoSchema, { name: field.typeName, field: entryFields, options: { mapEntry: true } }))
    }
    tokens.expect(';')
    return field
  }

  #entryField(name: string, number: number, terminator: string): pb.FieldDescriptorProto {
    const field = newField(name, number, this.#tokens.qualifiedName())
    this.#tokens.expect(terminator)
    return field
  }

  #fieldOption(field: pb.FieldDescriptorProto): void {
    const tokens = this.#tokens
    if (!Object.hasOwn(field, 'jsonName') && tokens.accept('json_name')) {
      tokens.expect('=')
      field.jsonName = tokens.string()
    } else if (!Object.hasOwn(field, 'defaultValue') && tokens.accept('default')) {
      tokens.expect('=')
      if (field.type === Type.BYTES) field.defaultValue = escapeBytes(tokens.bytes())
      else field.defaultValue = field.type === Type.STRING ? tokens.string() : tokens.literal()
    } else this.#option(field, pb.FieldOptionsSchema)
  }

  #enum(): pb.EnumDescriptorProto {
    const tokens = this.#tokens
    const type = create(pb.EnumDescriptorProtoSchema, { name: tokens.identifier() })
    this.#block(type, pb.EnumOptionsSchema, () => {
      if (tokens.accept('reserved')) {
        for (const range of this.#reserved(type.reservedName, ENUM_NUMBER_MAX))
          type.reservedRange.push(create(pb.EnumDescriptorProto_EnumReservedRangeSchema, range))
        return
      }
      const value = create(pb.EnumValueDescriptorProtoSchema, { name: tokens.identifier() })
      tokens.expect('=')
      value.number = tokens.int32()
      this.#bracketed(() => this.#option(value, pb.EnumValueOptionsSchema))
      tokens.expect(';')
      type.value.push(value)
    })
    return type
  }

  #service(): pb.ServiceDescriptorProto {
    const tokens = this.#tokens
    const service = create(pb.ServiceDescriptorProtoSchema, { name: tokens.identifier() })
    this.#block(service, pb.ServiceOptionsSchema, () => {
      tokens.expect('rpc')
      const method = create(pb.MethodDescriptorProtoSchema, { name: tokens.identifier() })
      tokens.expect('(')
      if (tokens.accept('stream')) method.clientStreaming = true
      method.inputType = tokens.qualifiedName()
      for (const token of [')', 'returns', '(']) tokens.expect(token)
      if (tokens.accept('stream')) method.serverStreaming = true
      method.outputType = tokens.qualifiedName()
      tokens.expect(')')
      if (!tokens.accept(';')) this.#block(method, pb.MethodOptionsSchema, () => tokens.unexpected('"option"'))
      service.method.push(method)
    })
    return service
  }

  /** Adds the reserved names to `names`, and returns the reserved ranges with inclusive ends. */
  #reserved(names: string[], max: number): Range[] {
    const tokens = this.#tokens
    const ranges = /^[-\d]/.test(tokens.current) ? this.#list(() => this.#range(max)) : []
    if (ranges.length === 0) this.#list(() => names.push(this.#file.syntax === 'editions' ? tokens.identifier() : tokens.string()))
    tokens.expect(';')
    return ranges
  }

  #range(max: number): Range {
    const start = this.#tokens.int32()
    if (!this.#tokens.accept('to')) return { start, end: start }
    return { start, end: this.#tokens.accept('max') ? max : this.#tokens.int32() }
  }

  #option(owner: OptionStatement['owner'], schema: DescMessage): void {
    const tokens = this.#tokens
    const path = this.#list(() => {
      if (!tokens.accept('(')) return tokens.identifier()
      const name = tokens.qualifiedName()
      tokens.expect(')')
      return `(${name})`
    }, '.')
    tokens.expect('=')
    this.#options.push({ owner, schema, scope: this.#scope, path, value: tokens.literal() })
  }

  #bracketed(item: () => void): void {
    if (!this.#tokens.accept('[')) return
    this.#list(item)
    this.#tokens.expect(']')
  }

  #list<T>(item: () => T, separator = ','): T[] {
    const items = [item()]
    while (this.#tokens.accept(separator)) items.push(item())
    return items
  }
}

function newField(name: string, number: number, typeName: string, label = Label.OPTIONAL): pb.FieldDescriptorProto {
  const type = SCALAR_TYPES.get(typeName)
  return create(pb.FieldDescriptorProtoSchema, { name, number, label, ...(type === undefined ? { typeName } : { type }) })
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

/**
 * Finds the differences that make a reader reject, truncate or misinterpret a writer's data. A record's message is matched by name. From
 * there, fields are matched by number and their types are compared by structure, including imported types.
 */
import type { DescEnum, DescExtension, DescField, DescMessage, Registry } from '@bufbuild/protobuf'
import { nestedTypes } from '@bufbuild/protobuf/reflect'
import { FeatureSet_FieldPresence as Presence, type FieldDescriptorProto_Type as Type } from '@bufbuild/protobuf/wkt'
import type { CompiledSchema } from './compiler.ts'
import { keywordOf } from './descriptors.ts'
import { escapeBytes } from './literals.ts'

type Field = DescField | DescExtension

/** The type of a single value. */
interface ValueType {
  readonly keyword: string
  readonly message?: DescMessage | undefined
  readonly enum?: DescEnum | undefined
}

/** For a written type, the other types that have the same encoding and can represent all its values. */
const WIDER_TYPES: Readonly<Record<string, readonly string[]>> = {
  bool: ['int32', 'int64', 'uint32', 'uint64', 'enum'],
  int32: ['int64', 'enum'],
  uint32: ['int64', 'uint64'],
  sint32: ['sint64'],
  enum: ['int32', 'int64'],
  string: ['bytes'],
  message: ['bytes'],
}

export function incompatibilities(reader: CompiledSchema, writer: CompiledSchema): string[] {
  const embedded = embeddedMessages(reader, writer)
  const comparison = new Comparison(reader.registry, writer.registry)
  const missing: string[] = []
  for (const written of nestedTypes(writer.file)) {
    const path = written.typeName
    const read = reader.registry.get(path)
    if (written.kind === 'enum' && read?.kind === 'enum') comparison.enums(path, read, written)
    if (written.kind !== 'message') continue
    if (read?.kind === 'message') comparison.enqueue(path, read, written)
    else if (!embedded.has(written)) missing.push(`${path}: a record can have this type, but the reader has no such message`)
  }
  return [...missing, ...comparison.finish(), ...comparison.closedEnums]
}

/** Compares only one message, which both schemas must have. */
export function messageIncompatibilities(reader: CompiledSchema, writer: CompiledSchema, name: string): string[] {
  const comparison = new Comparison(reader.registry, writer.registry)
  comparison.enqueue(name, reader.registry.getMessage(name) as DescMessage, writer.registry.getMessage(name) as DescMessage)
  return comparison.finish()
}

class Comparison {
  /** These concern only records with an undeclared number, so they do not stop a codec. */
  readonly closedEnums: string[] = []
  readonly #problems: string[] = []
  /** The pairs of messages to compare. Each pair is queued once, which ends the recursion of recursive types. */
  readonly #pairs = new Map<string, [path: string, reader: DescMessage, writer: DescMessage]>()
  readonly #readerFields: (message: DescMessage) => Field[]
  readonly #writerFields: (message: DescMessage) => Field[]

  constructor(reader: Registry, writer: Registry) {
    this.#readerFields = fieldLister(reader)
    this.#writerFields = fieldLister(writer)
  }

  finish(): string[] {
    for (const pair of this.#pairs.values()) this.#messages(...pair)
    return this.#problems
  }

  enqueue(path: string, reader: DescMessage, writer: DescMessage): void {
    const key = `${reader.typeName} ${writer.typeName}`
    if (!this.#pairs.has(key)) this.#pairs.set(key, [path, reader, writer])
  }

  #messages(parent: string, reader: DescMessage, writer: DescMessage): void {
    const byNumber = new Map(this.#writerFields(writer).map((field) => [field.number, field]))
    const byName = new Map(this.#writerFields(writer).map((field) => [nameOf(field), field]))
    for (const field of this.#readerFields(reader)) {
      const path = `${parent}.${nameOf(field)}`
      const written = byNumber.get(field.number)
      const { number } = byName.get(nameOf(field)) ?? field
      if (number !== field.number) this.#problems.push(`${path}: written as field ${number}, but read as field ${field.number}`)
      if (isRequired(field) && !isRequired(written)) this.#problems.push(`${path}: the reader requires it, but the writer can omit it`)
      if (written !== undefined) this.#fields(path, field, written)
    }
    for (const oneof of reader.oneofs) {
      const [first, ...others] = oneof.fields.flatMap(({ number }) => byNumber.get(number) ?? [])
      const second = others.find((field) => field.oneof === undefined || field.oneof !== first?.oneof)
      if (second !== undefined)
        this.#problems.push(
          `${parent}.${oneof.name}: the writer can set both ${first?.name} and ${second.name}, but the reader's oneof keeps only one`,
        )
    }
  }

  #fields(path: string, reader: Field, writer: Field): void {
    const [read, written] = [cardinalityOf(reader), cardinalityOf(writer)]
    const count = this.#problems.length
    const [readEntry, writtenEntry] = [entryOf(reader), entryOf(writer)]
    if (writer.fieldKind === 'map' && readEntry !== undefined && writtenEntry !== undefined) {
      this.#types(`${path}.key`, readEntry[0], writtenEntry[0])
      this.#types(`${path}.value`, readEntry[1], writtenEntry[1])
    } else if (read === written || (reader.fieldKind === 'list' && writer.fieldKind !== 'map'))
      this.#types(path, typeOf(reader), typeOf(writer))
    else this.#problems.push(`${path}: written as ${written}, but read as ${read}`)
    if (this.#problems.length > count || isRequired(writer)) return
    const [readDefault, writtenDefault] = [defaultOf(reader), defaultOf(writer)]
    if (readDefault !== undefined && writtenDefault !== undefined && readDefault !== writtenDefault)
      this.#problems.push(`${path}: the writer's default is ${writtenDefault}, but the reader's is ${readDefault}`)
  }

  #types(path: string, reader: ValueType, writer: ValueType): void {
    const [read = '', written = ''] = [reader, writer].map((type) =>
      `${type.keyword} ${(type.message ?? type.enum)?.typeName ?? ''}`.trim(),
    )
    const isWider = WIDER_TYPES[writer.keyword]?.includes(reader.keyword) === true && reader.enum?.open !== false
    // These two have the same fields, but not the same meaning.
    const confusesTimes = read !== written && [read, written].every((name) => / google\.protobuf\.(Timestamp|Duration)$/.test(name))
    if ((reader.keyword !== writer.keyword && !isWider) || confusesTimes)
      this.#problems.push(`${path}: written as ${written}, but read as ${read}`)
    else if (reader.message !== undefined && writer.message !== undefined) this.enqueue(path, reader.message, writer.message)
    else if (reader.enum !== undefined && writer.enum !== undefined) this.enums(path, reader.enum, writer.enum)
    if (writer.enum?.open && reader.enum?.open === false)
      this.closedEnums.push(`${path}: the writer's open enum can hold any number, but the reader's enum is closed`)
  }

  enums(path: string, reader: DescEnum, writer: DescEnum): void {
    const numbers = new Map(reader.values.map(({ name, number }) => [name, number]))
    for (const { name, number } of writer.values) {
      const read = numbers.get(name) ?? number
      if (read !== number) this.#problems.push(`${path}: ${name} is ${number} for the writer, but ${read} for the reader`)
      else if (!reader.open && reader.value[number] === undefined)
        this.#problems.push(`${path}: the reader's closed enum has no value ${number} (${name})`)
    }
  }
}

/**
 * The writer's messages that are reachable from those that the reader also has. They count as field types, not as record types, so they
 * can be added and removed with their fields. The first message is the default record type, and is never among them.
 */
function embeddedMessages(reader: CompiledSchema, { file }: CompiledSchema): Set<DescMessage> {
  const messages = [...nestedTypes(file)].filter((type) => type.kind === 'message')
  const reachable = new Set(messages.filter(({ typeName }) => reader.registry.getMessage(typeName) !== undefined))
  for (const { fields } of reachable) for (const { message } of fields) if (message !== undefined) reachable.add(message)
  reachable.delete(file.messages[0] as DescMessage)
  return reachable
}

/** Returns a function that lists a message's fields and known extensions. */
function fieldLister(registry: Registry): (message: DescMessage) => Field[] {
  const extensions = Map.groupBy(
    [...registry].filter((type) => type.kind === 'extension'),
    ({ extendee }) => extendee.typeName,
  )
  return (message) => [...message.fields, ...(extensions.get(message.typeName) ?? [])]
}

function nameOf(field: Field): string {
  return field.kind === 'extension' ? `[${field.typeName}]` : field.name
}

function isRequired(field: Field | undefined): boolean {
  return field?.presence === Presence.LEGACY_REQUIRED
}

function cardinalityOf({ fieldKind }: Field): string {
  return fieldKind === 'map' ? 'a map' : fieldKind === 'list' ? 'a repeated field' : 'a single value'
}

function typeOf(field: Field): ValueType {
  if (field.message !== undefined) return { keyword: field.delimitedEncoding ? 'group' : 'message', message: field.message }
  return field.enum === undefined ? { keyword: keywordOf(field.scalar as number as Type) } : { keyword: 'enum', enum: field.enum }
}

/** The key and value types of a map, or of a repeated message that has the encoding of a map. */
function entryOf(field: Field): [ValueType, ValueType] | undefined {
  if (field.fieldKind === 'map') return [{ keyword: keywordOf(field.mapKey as number as Type) }, typeOf(field)]
  if (field.fieldKind !== 'list' || field.message === undefined || field.delimitedEncoding || field.message.oneofs.length > 0)
    return undefined
  const { fields } = field.message
  const [key, value] = [1, 2].map((wanted) => fields.find(({ number, fieldKind }) => number === wanted && fieldKind !== 'map'))
  return key === undefined || value === undefined || fields.some(isRequired) ? undefined : [typeOf(key), typeOf(value)]
}

/** The value of an absent field, spelled alike for types that can read each other. */
function defaultOf(field: Field): string | undefined {
  if (field.fieldKind === 'enum') return String(field.getDefaultValue() ?? field.enum.values[0]?.number)
  if (field.fieldKind !== 'scalar') return undefined
  const [keyword, { defaultValue }] = [keywordOf(field.proto.type), field.proto]
  if (keyword === 'string') return `"${escapeBytes(Buffer.from(defaultValue))}"`
  if (keyword === 'bool') return defaultValue === 'true' ? '1' : '0'
  return keyword === 'bytes' ? `"${defaultValue}"` : defaultValue || '0'
}

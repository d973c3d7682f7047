/** Loads a schema and its imports from text or descriptors, resolves their names and options, and validates them. */
import {
  clearField,
  create,
  createFileRegistry,
  createMutableRegistry,
  type DescFile,
  type DescMessage,
  fromBinary,
  type Registry,
} from '@bufbuild/protobuf'
import { nestedTypes } from '@bufbuild/protobuf/reflect'
import {
  FieldOptionsSchema,
  type FileDescriptorProto,
  FileDescriptorProtoSchema,
  FieldDescriptorProto_Type as Type,
} from '@bufbuild/protobuf/wkt'
import { TidemarkError } from '../../protocol/errors.ts'
import type { SchemaSource } from '../format.ts'
import { builtInFile, META_FILE } from './built-in-files.ts'
import { canonicalDefault } from './literals.ts'
import { defaultJsonName, messagesOf, qualify, scopesOf } from './descriptors.ts'
import { applyOptions, isCustom, keepAsText } from './options.ts'
import { type ParsedFile, parseProto } from './parser.ts'
import { removePlaceholders } from './placeholders.ts'
import { type SymbolKind, Symbols } from './symbols.ts'
import { validate, validateMapEntry } from './validation.ts'

/** A registered schema has no file name, but a descriptor needs one. */
const ROOT_NAME = 'default'

export interface CompiledSchema {
  readonly file: DescFile
  /** The types of the file and of all its imports. */
  readonly registry: Registry
  /** Whether map entries have an index in the source itself: in a descriptor, as explicit messages, or through placeholders. */
  readonly indexesEntries: boolean
}

/** Converts any error of `action` to `INVALID_SCHEMA`. */
export function orInvalidSchema<T>(action: () => T): T {
  try {
    return action()
  } catch (cause) {
    if (cause instanceof TidemarkError) throw cause
    throw new TidemarkError('INVALID_SCHEMA', `invalid Protobuf schema: ${(cause as Error).message}`, { cause })
  }
}

/**
 * The custom options to keep. A decoder needs none, because they do not affect the wire format. Text keeps all, because other registries
 * accept options that no file declares. A serialized descriptor has no field number for those.
 */
type CustomOptions = 'none' | 'declared' | 'all'

export function compile(source: SchemaSource, customOptions: CustomOptions = 'none'): CompiledSchema {
  return orInvalidSchema(() => new Compiler(source, customOptions).load(ROOT_NAME, source.text))
}

class Compiler {
  readonly registry = createMutableRegistry()
  readonly #symbols = new Symbols()
  /** A file is undefined while its imports are loading. */
  readonly #files = new Map<string, DescFile | undefined>()
  readonly #texts: ReadonlyMap<string, string>
  readonly #customOptions: CustomOptions

  constructor({ dependencies }: SchemaSource, customOptions: CustomOptions) {
    this.#texts = new Map(dependencies.map(({ name, text }) => [name, text]))
    this.#customOptions = customOptions
  }

  load(name: string, text: string): CompiledSchema {
    const { proto, options, hasImplicitTypes } = read(text)
    const indexesEntries = removePlaceholders(proto) || !hasImplicitTypes
    proto.name = name
    for (const path of proto.dependency) this.#import(path)
    this.#symbols.add(proto)
    // Schemas from Kafka Connect can use these options without importing them.
    const usesMeta = options.some(({ path }) => /^\(confluent\.\w+_meta\)$/.test(path[0] ?? ''))
    if (usesMeta && this.#symbols.kindOf('confluent.Meta', this.#visibleFrom(proto)) === undefined) {
      proto.dependency.push(META_FILE)
      this.#import(META_FILE)
    }
    const visible = this.#visibleFrom(proto)
    const resolve = (option: string, scope: string) => this.#symbols.resolve(option, scope, ['extension'], visible)
    this.#link(proto, visible)
    applyOptions(
      options.filter((option) => !isCustom(option)),
      this.registry,
      resolve,
    )
    for (const [path, message] of messagesOf(proto)) if (message.options?.mapEntry) validateMapEntry(path, message)
    copyMapFeatures(proto)
    const file = createFileRegistry(proto, (path) => this.#files.get(path)).getFile(name) as DescFile
    for (const type of nestedTypes(file)) {
      if (type.kind === 'message') separateLocalNames(type)
      this.registry.add(type)
    }
    const { declared = [], undeclared = [] } = Object.groupBy(options.filter(isCustom), ({ path: [first = ''], scope }) =>
      first.startsWith('(') && this.#symbols.find(first.slice(1, -1), scope, ['extension'], visible) === undefined
        ? 'undeclared'
        : 'declared',
    )
    if (this.#customOptions !== 'none') applyOptions(declared, this.registry, resolve)
    if (this.#customOptions === 'all') undeclared.forEach(keepAsText)
    validate(file, this.registry)
    return { file, registry: this.registry, indexesEntries }
  }

  #import(name: string): void {
    if (this.#files.get(name) !== undefined) return
    if (this.#files.has(name) || name === ROOT_NAME) throw new Error(`the import of "${name}" is circular`)
    this.#files.set(name, undefined)
    const builtIn = builtInFile(name)
    if (typeof builtIn === 'object') {
      for (const { proto } of builtIn.dependencies) this.#import(proto.name)
      this.#symbols.add(builtIn.proto)
      for (const type of nestedTypes(builtIn)) this.registry.add(type)
      this.#files.set(name, builtIn)
      return
    }
    const text = this.#texts.get(name) ?? builtIn
    if (text === undefined) throw new Error(`the import "${name}" is not among the schema's references`)
    try {
      this.#files.set(name, this.load(name, text).file)
    } catch (cause) {
      throw new Error(`${name}: ${(cause as Error).message}`, { cause })
    }
  }

  /** The file itself, its imports, and their public imports. */
  #visibleFrom(file: FileDescriptorProto): Set<string> {
    const visible = new Set(file.dependency)
    for (const name of visible) {
      const { proto } = this.#files.get(name) as DescFile
      for (const index of proto.publicDependency) visible.add(proto.dependency[index] as string)
    }
    return visible.add(file.name)
  }

  #link(file: FileDescriptorProto, visible: ReadonlySet<string>): void {
    const resolve = (name: string, scope: string, ...kinds: SymbolKind[]) => `.${this.#symbols.resolve(name, scope, kinds, visible)}`
    for (const [scope, parent] of scopesOf(file)) {
      for (const field of parent.extension) field.extendee = resolve(field.extendee, scope, 'message')
      for (const field of [...('field' in parent ? parent.field : []), ...parent.extension]) {
        const path = qualify(scope, field.name)
        if (field.typeName !== '') {
          field.typeName = resolve(field.typeName, path, 'message', 'enum')
          if (this.#symbols.kindOf(field.typeName.slice(1), visible) === 'enum') field.type = Type.ENUM
          else if (field.type !== Type.GROUP) field.type = Type.MESSAGE
        } else if (!Object.hasOwn(field, 'type')) throw new Error(`${path}: the field has no type`)
        if (!Object.hasOwn(field, 'jsonName')) field.jsonName = defaultJsonName(field.name)
        if (Object.hasOwn(field, 'defaultValue')) field.defaultValue = canonicalDefault(field, path)
      }
    }
    for (const method of file.service.flatMap((service) => service.method)) {
      method.inputType = resolve(method.inputType, file.package, 'message')
      method.outputType = resolve(method.outputType, file.package, 'message')
    }
  }
}

/** `a_1` and `a1` would be one property of a value, and overwrite each other. The later field gets its number as a suffix. */
function separateLocalNames(type: DescMessage): void {
  for (const members of [type.members, ...type.oneofs.map(({ fields }) => fields)]) {
    const taken = new Set<string>()
    for (const member of members) {
      const number = member.kind === 'oneof' ? member.fields[0]?.number : member.number
      if (taken.has(member.localName)) Object.assign(member, { localName: `${member.localName}$${number}` })
      taken.add(member.localName)
      if (member.kind === 'field' && member.oneof === undefined) type.field[member.localName] = member
    }
  }
}

/** The key and value of a map have the edition features of the map's field. */
function copyMapFeatures(file: FileDescriptorProto): void {
  const messages = new Map(messagesOf(file))
  for (const { typeName, options } of messages.values().flatMap(({ field }) => field)) {
    const entry = messages.get(typeName.slice(1))
    if (options?.features !== undefined && entry?.options?.mapEntry)
      for (const field of entry.field) field.options = create(FieldOptionsSchema, { features: options.features })
  }
}

/** Every `.proto` statement has punctuation that base64 lacks, so the two forms cannot be confused. */
function read(text: string): ParsedFile {
  if (text.trim() === '') throw new Error('it is empty')
  if (!/^[A-Za-z\d+/\r\n]+={0,2}$/.test(text.trim())) return parseProto(text)
  try {
    const proto = fromBinary(FileDescriptorProtoSchema, Buffer.from(text, 'base64'))
    if (proto.$unknown !== undefined || Buffer.byteLength(text, 'base64') < 2) throw new Error('it has unknown fields')
    if (proto.syntax === 'proto2') clearField(proto, FileDescriptorProtoSchema.field.syntax)
    clearField(proto, FileDescriptorProtoSchema.field.sourceCodeInfo)
    return { proto, options: [], hasImplicitTypes: false }
  } catch (cause) {
    throw new Error('it is neither .proto text nor a base64 FileDescriptorProto', { cause })
  }
}

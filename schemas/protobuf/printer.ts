/** Converts a linked descriptor to `.proto` text in which every message keeps its index. */
import type { Message, Registry } from '@bufbuild/protobuf'
import type {
  DescriptorProto,
  EnumDescriptorProto,
  FieldDescriptorProto,
  FileDescriptorProto,
  ServiceDescriptorProto,
} from '@bufbuild/protobuf/wkt'
import { FieldDescriptorProto_Label as Label, FieldDescriptorProto_Type as Type } from '@bufbuild/protobuf/wkt'
import { defaultJsonName, ENUM_NUMBER_MAX, FIELD_NUMBER_MAX, keywordOf, mapEntryName, qualify } from './descriptors.ts'
import { printOptions } from './options.ts'
import { quote } from './literals.ts'

export function printProto(file: FileDescriptorProto, registry: Registry): string {
  return new Printer(file, registry).print()
}

class Printer {
  readonly #file: FileDescriptorProto
  readonly #registry: Registry
  readonly #syntax: string

  constructor(file: FileDescriptorProto, registry: Registry) {
    this.#file = file
    this.#registry = registry
    this.#syntax = file.syntax || 'proto2'
  }

  print(): string {
    const file = this.#file
    const modifier = (at: number) => (file.publicDependency.includes(at) ? 'public ' : file.weakDependency.includes(at) ? 'weak ' : '')
    const sections = [
      [
        this.#syntax === 'editions' ? 'edition = "2023";' : `syntax = "${this.#syntax}";`,
        ...(file.package === '' ? [] : [`package ${file.package};`]),
      ],
      file.dependency.map((name, at) => `import ${modifier(at)}${quote(name)};`),
      this.#statements(file.options),
      // Messages come first, because some clients use the first declaration as the record's type.
      file.messageType.flatMap((message) => this.#message(message, file.package)),
      file.enumType.flatMap((type) => this.#enum(type)),
      this.#extensions(file.extension),
      file.service.flatMap((service) => this.#service(service)),
    ]
    return sections
      .filter((lines) => lines.length > 0)
      .map((lines) => `${lines.join('\n')}\n`)
      .join('\n')
  }

  #message(message: DescriptorProto, scope: string, head = `message ${message.name}`): string[] {
    return block(head, [
      ...this.#statements(message.options),
      ...message.reservedRange.map(({ start, end }) => `reserved ${range(start, end - 1, FIELD_NUMBER_MAX)};`),
      ...this.#reservedNames(message.reservedName),
      ...this.#members(message, qualify(scope, message.name)),
      ...message.enumType.flatMap((type) => this.#enum(type)),
      ...message.extensionRange.map(
        ({ start, end, options }) => `extensions ${range(start, end - 1, FIELD_NUMBER_MAX)}${this.#brackets(options)};`,
      ),
      ...this.#extensions(message.extension),
    ])
  }

  /** Prints the fields and nested messages. A map or group declares a nested message, so those with lower indexes must precede it. */
  #members({ field: fields, nestedType, oneofDecl }: DescriptorProto, scope: string): string[] {
    const indexes = new Map(nestedType.map(({ name }, index) => [`.${scope}.${name}`, index]))
    const parts: string[][] = []
    let next = 0
    const printNestedBefore = (end: number): void => {
      for (const nested of nestedType.slice(next, end)) parts.push(this.#message(nested, scope))
      next = end + 1
    }
    const print = (field: FieldDescriptorProto): string[] => {
      const index = indexes.get(field.typeName) ?? -1
      const nested = index >= next ? nestedType[index] : undefined
      const isMap = nested?.options?.mapEntry === true && nested.name === mapEntryName(field.name)
      if (nested === undefined || !(isMap || field.type === Type.GROUP)) return [this.#field(field)]
      printNestedBefore(index)
      if (isMap) return [`map<${nested.field.map(typeOf).join(', ')}> ${field.name}${this.#assignment(field)};`]
      return this.#message(nested, scope, `${this.#label(field)}group ${nested.name}${this.#assignment(field)}`)
    }
    for (const [key, members] of Map.groupBy(fields, (field) => (isInOneof(field) ? field.oneofIndex : field))) {
      const oneof = typeof key === 'number' ? oneofDecl[key] : undefined
      const lines = members.flatMap(print)
      parts.push(oneof === undefined ? lines : block(`oneof ${oneof.name}`, [...this.#statements(oneof.options), ...lines]))
    }
    printNestedBefore(nestedType.length)
    return parts.flat()
  }

  #field(field: FieldDescriptorProto): string {
    if (field.type === Type.GROUP) throw new Error(`${field.name}: groups are supported only as fields of proto2 messages`)
    return `${this.#label(field)}${typeOf(field)} ${field.name}${this.#assignment(field)};`
  }

  #label(field: FieldDescriptorProto): string {
    const isExplicit = field.label !== Label.OPTIONAL || field.proto3Optional || (this.#syntax === 'proto2' && !isInOneof(field))
    return isExplicit ? `${Label[field.label].toLowerCase()} ` : ''
  }

  #assignment(field: FieldDescriptorProto): string {
    const { type, defaultValue, jsonName } = field
    const pseudoOptions: string[] = []
    if (Object.hasOwn(field, 'defaultValue'))
      pseudoOptions.push(
        `default = ${type === Type.STRING ? quote(defaultValue) : type === Type.BYTES ? `"${defaultValue}"` : defaultValue}`,
      )
    if (jsonName !== defaultJsonName(field.name)) pseudoOptions.push(`json_name = ${quote(jsonName)}`)
    return ` = ${field.number}${this.#brackets(field.options, pseudoOptions)}`
  }

  #enum(type: EnumDescriptorProto): string[] {
    return block(`enum ${type.name}`, [
      ...this.#statements(type.options),
      ...type.reservedRange.map(({ start, end }) => `reserved ${range(start, end, ENUM_NUMBER_MAX)};`),
      ...this.#reservedNames(type.reservedName),
      ...type.value.map(({ name, number, options }) => `${name} = ${number}${this.#brackets(options)};`),
    ])
  }

  #extensions(fields: readonly FieldDescriptorProto[]): string[] {
    return fields.flatMap((field) => block(`extend ${field.extendee}`, [this.#field(field)]))
  }

  #service(service: ServiceDescriptorProto): string[] {
    const methods = service.method.flatMap(({ name, clientStreaming, inputType, serverStreaming, outputType, options }) => {
      const head = `rpc ${name}(${clientStreaming ? 'stream ' : ''}${inputType}) returns (${serverStreaming ? 'stream ' : ''}${outputType})`
      const statements = this.#statements(options)
      return statements.length === 0 ? [`${head};`] : block(head, statements)
    })
    return block(`service ${service.name}`, [...this.#statements(service.options), ...methods])
  }

  #reservedNames(names: readonly string[]): string[] {
    return names.map((name) => `reserved ${this.#syntax === 'editions' ? name : quote(name)};`)
  }

  #statements(options: Message | undefined): string[] {
    return printOptions(options, this.#registry).map((option) => `option ${option};`)
  }

  #brackets(options: Message | undefined, pseudoOptions: readonly string[] = []): string {
    const all = [...pseudoOptions, ...printOptions(options, this.#registry)]
    return all.length === 0 ? '' : ` [${all.join(', ')}]`
  }
}

function block(head: string, lines: readonly string[]): string[] {
  return lines.length === 0 ? [`${head} {}`] : [`${head} {`, ...lines.map((line) => `  ${line}`), '}']
}

function range(start: number, end: number, max: number): string {
  return start === end ? String(start) : `${start} to ${end === max ? 'max' : end}`
}

function typeOf({ type, typeName }: FieldDescriptorProto): string {
  return typeName || keywordOf(type)
}

function isInOneof(field: FieldDescriptorProto): boolean {
  return Object.hasOwn(field, 'oneofIndex') && !field.proto3Optional
}

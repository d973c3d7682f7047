/** Converts options between their `.proto` statements and the messages of a descriptor, by way of the Protobuf text format. */
import {
  create,
  type DescExtension,
  type DescField,
  type DescMessage,
  type Message,
  mergeFromBinary,
  type Registry,
  toBinary,
} from '@bufbuild/protobuf'
import { fromText, toText } from '@bufbuild/protobuf/txtpb'
import { file_google_protobuf_descriptor, type UninterpretedOption, UninterpretedOptionSchema } from '@bufbuild/protobuf/wkt'
import type { Option } from './masking.ts'

type Options = Message & { uninterpretedOption: UninterpretedOption[] }

export interface OptionStatement extends Option {
  readonly owner: { options?: Message | undefined }
  /** The type of `owner.options`. */
  readonly schema: DescMessage
  /** The full name of the enclosing message or package. */
  readonly scope: string
}

/** Whether an option uses an extension, so that it can be interpreted only after the file is linked. */
export function isCustom({ path, value }: OptionStatement): boolean {
  return path.some((part) => part.startsWith('(')) || /^\{.*\[/s.test(value)
}

/** Stores each option in its owner. `resolve` returns the full name of an extension. */
export function applyOptions(
  statements: readonly OptionStatement[],
  registry: Registry,
  resolve: (name: string, scope: string) => string,
): void {
  const assigned = new Map<object, Set<string>>()
  for (const { owner, schema, scope, path, value } of statements) {
    try {
      let field: DescField | DescExtension | undefined
      const names = path.map((part) => {
        const parent = field === undefined ? schema : field.message
        field = part.startsWith('(')
          ? registry.getExtension(resolve(part.slice(1, -1), scope))
          : parent?.fields.find(({ name }) => name === part)
        if (field === undefined) throw new Error('there is no such option')
        return field.kind === 'extension' ? `[${field.typeName}]` : part
      })
      const key = names.join(' { ')
      const keys = assigned.get(owner) ?? new Set()
      if (keys.has(key) && field?.fieldKind !== 'list' && field?.fieldKind !== 'map') throw new Error('it is set twice')
      assigned.set(owner, keys.add(key))
      const option = fromText(schema, `${key}: ${value}${' }'.repeat(names.length - 1)}`, { registry })
      owner.options = mergeFromBinary(schema, owner.options ?? create(schema), toBinary(schema, option))
    } catch (cause) {
      throw new Error(`option ${path.join('.')}: ${(cause as Error).message}`, { cause })
    }
  }
}

/** Stores an undeclared option so that `printOptions` reproduces it. */
export function keepAsText({ owner, schema, path, value }: OptionStatement): void {
  owner.options ??= create(schema)
  const { uninterpretedOption } = owner.options as Options
  uninterpretedOption.push(create(UninterpretedOptionSchema, { identifierValue: path.join('.'), aggregateValue: value }))
}

/** Returns `name = value` for each option, in a fixed order. */
export function printOptions(options: Message | undefined, registry: Registry): string[] {
  if (options === undefined) return []
  const schema = file_google_protobuf_descriptor.messages.find(({ typeName }) => typeName === options.$typeName) as DescMessage
  const undeclared = (options as Options).uninterpretedOption
    .toSorted((a, b) => Number(a.identifierValue > b.identifierValue) - Number(a.identifierValue < b.identifierValue))
    .map(({ identifierValue, aggregateValue }) => `${identifierValue} = ${aggregateValue}`)
  const text = toText(schema, { ...options, uninterpretedOption: [] } as Options, { registry, printUnknownFields: true })
  const unknown = /^ *(\d+)/m.exec(text)
  if (unknown !== null) throw new Error(`no imported file declares the option with number ${unknown[1]} in ${schema.name}`)
  return text
    .split(/\n(?![ }])/)
    .filter((entry) => entry !== '')
    .map((entry) =>
      entry
        .replace(/\n */g, ' ')
        .replace(/^\[(.+?)\]/, '($1)')
        .replace(/:? /, ' = '),
    )
    .concat(undeclared)
}

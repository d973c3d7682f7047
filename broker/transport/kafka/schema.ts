/**
 * A notation for Kafka message schemas, from which the TypeScript types and a codec per version are derived.
 *
 * ```ts
 * { groupId: 'string', memberId: 'string? 3+', rackId: 'string? 11+', epoch: 'int32 9+ = -1' }
 * ```
 *
 * A field's rule is its type, `?` if it is nullable, the versions that have it (`3+`, `0-7`), `tagN` for a tagged field, and its default.
 * An array is `[element]`, or `['? 1+', element]` with a rule. A struct is an object, with its own rule under `$`:
 * `{ $: '12+ tag0', … }`.
 *
 * In a version that lacks a field, the field is not written, and it is read as its default: the value in the schema, or else null, empty or
 * 0. A nullable field is nullable in all versions.
 */
import { invariant } from '../../../runtime/invariant.ts'
import { malformed, type WireReader, WireWriter } from './wire.ts'

interface Scalars {
  bool: boolean
  int8: number
  int16: number
  uint16: number
  int32: number
  /** An int64 is represented as a JavaScript number, so it must be a safe integer. */
  int64: number
  float64: number
  string: string
  bytes: Buffer
  /** Record batches. They are written from a list of buffers, without concatenating them. */
  records: Buffer
  /** A UUID is represented as 22 characters of URL-safe base64. */
  uuid: string
}

export type Field = string | readonly [Field] | readonly [string, Field] | Fields
export interface Fields {
  readonly [name: string]: Field
}

export interface Schema {
  readonly key: number
  /** The first version with compact lengths and tagged fields. Infinity if there is none. */
  readonly flexible: number
  readonly request: Fields
  readonly response: Fields
}

type TypeOf<Rule extends string> = Rule extends `${infer Type} ${string}` ? Type : Rule
type Plain<Type extends string> = Type extends `${infer Name}?` ? Name : Type
type OrNull<Rule extends string> = TypeOf<Rule> extends `${string}?` ? null : never
type Named<F> = Exclude<keyof F, '$'>
type Flat<T> = { [Name in keyof T]: T[Name] }

type ReadScalar<Rule extends string> = Plain<TypeOf<Rule>> extends infer Name extends keyof Scalars ? Scalars[Name] | OrNull<Rule> : never

/** The type of a decoded message. */
export type Message<F> = F extends string
  ? ReadScalar<F>
  : F extends readonly [infer Element]
    ? readonly Message<Element>[]
    : F extends readonly [infer Rule extends string, infer Element]
      ? readonly Message<Element>[] | OrNull<Rule>
      : { readonly [Name in Named<F>]: Message<F[Name]> }

type WrittenScalar<Rule extends string> = Plain<TypeOf<Rule>> extends 'records' ? readonly Buffer[] | OrNull<Rule> : ReadScalar<Rule>

type RuleOf<F> = F extends string
  ? F
  : F extends readonly [infer Rule extends string, unknown]
    ? Rule
    : F extends { readonly $: infer Rule }
      ? Rule
      : ''
type IsOptional<F> = RuleOf<F> extends `${string}= ${string}` | `${string}tag${string}` | `${string}?${string}` ? true : false
type Optional<F> = { [Name in Named<F>]: IsOptional<F[Name]> extends true ? Name : never }[Named<F>]

/** The type of a message to encode. Fields that are tagged, nullable or have a default are optional. */
export type Draft<F> = F extends string
  ? WrittenScalar<F>
  : F extends readonly [infer Element]
    ? readonly Draft<Element>[]
    : F extends readonly [infer Rule extends string, infer Element]
      ? readonly Draft<Element>[] | OrNull<Rule>
      : Flat<
          { readonly [Name in Exclude<Named<F>, Optional<F>>]: Draft<F[Name]> } & {
            readonly [Name in Optional<F>]?: Draft<F[Name]> | undefined
          }
        >

export interface Codec<F> {
  read(reader: WireReader): Message<F>
  write(writer: WireWriter, message: Draft<F>): void
}

/** An untyped codec, from which the codecs of structs and arrays are composed. */
interface AnyCodec {
  /** The minimum encoded size of a value. */
  readonly bytesMin: number
  read(reader: WireReader): unknown
  write(writer: WireWriter, value: unknown): void
}

interface Rule {
  readonly type: string
  readonly isNullable: boolean
  readonly from: number
  readonly to: number
  readonly tag: number | undefined
  readonly fallback: unknown
}

const RULE = /^([a-z]+\d*)?(\?)?(?:(?:^| )(\d+)(?:\+|-(\d+)))?(?: tag(\d+))?(?: = (\S+))?$/

function ruleOf(text: string): Rule {
  const parts = RULE.exec(text)
  invariant(parts !== null, `cannot parse the schema rule ${JSON.stringify(text)}`)
  const [, type = '', nullable, from, to, tag, fallback] = parts
  return {
    type,
    isNullable: nullable !== undefined,
    from: Number(from ?? 0),
    to: to === undefined ? Number.POSITIVE_INFINITY : Number(to),
    tag: tag === undefined ? undefined : Number(tag),
    fallback: fallback === undefined ? undefined : JSON.parse(fallback),
  }
}

function ruleOfField(field: Field): Rule {
  if (typeof field === 'string') return ruleOf(field)
  if (isArray(field)) return ruleOf(field.length === 2 ? field[0] : '')
  const own = field['$']
  return ruleOf(typeof own === 'string' ? own : '')
}

function isArray(field: Field): field is readonly [Field] | readonly [string, Field] {
  return Array.isArray(field)
}

const codecs = new WeakMap<Fields, AnyCodec[]>()

/** Returns the codec for one version of a message. Codecs are cached. */
export function codecOf<const F extends Fields>(fields: F, version: number, isFlexible: boolean): Codec<F> {
  let versions = codecs.get(fields)
  if (versions === undefined) codecs.set(fields, (versions = []))
  return (versions[version] ??= structCodec(fields, { version, isFlexible })) as unknown as Codec<F>
}

interface Encoding {
  readonly version: number
  readonly isFlexible: boolean
}

interface Member {
  readonly name: string
  readonly codec: AnyCodec
  readonly fallback: unknown
}

function structCodec(fields: Fields, encoding: Encoding): AnyCodec {
  const plain: Member[] = []
  const tagged: (Member & { readonly tag: number })[] = []
  const absent: Member[] = []
  for (const [name, field] of Object.entries(fields)) {
    if (name === '$') continue
    const rule = ruleOfField(field)
    const member = { name, codec: codecOfField(field, rule, encoding), fallback: fallbackOf(field, rule) }
    if (encoding.version < rule.from || encoding.version > rule.to) absent.push(member)
    else if (rule.tag === undefined) plain.push(member)
    else tagged.push({ ...member, tag: rule.tag })
  }
  const defaults = Object.fromEntries([...tagged, ...absent].map(({ name, fallback }) => [name, fallback]))
  return {
    bytesMin: plain.reduce((sum, { codec }) => sum + codec.bytesMin, encoding.isFlexible ? 1 : 0),
    read(reader) {
      const message: Record<string, unknown> = {}
      for (const { name, codec } of plain) message[name] = codec.read(reader)
      Object.assign(message, defaults)
      if (encoding.isFlexible)
        reader.tags((tag) => {
          const member = tagged.find((one) => one.tag === tag)
          if (member !== undefined) message[member.name] = member.codec.read(reader)
        })
      return message
    },
    write(writer, value) {
      const message = value as Readonly<Record<string, unknown>>
      for (const { name, codec, fallback } of plain) codec.write(writer, message[name] ?? fallback)
      if (encoding.isFlexible) writeTags(writer, message, tagged)
    },
  }
}

function writeTags(
  writer: WireWriter,
  message: Readonly<Record<string, unknown>>,
  tagged: readonly (Member & { readonly tag: number })[],
): void {
  const present = tagged.filter(({ name, fallback }) => message[name] !== undefined && !equalsDefault(message[name], fallback))
  writer.uvarint(present.length)
  for (const { name, codec, tag } of present) {
    const field = new WireWriter()
    codec.write(field, message[name])
    writer.tag(tag, field)
  }
}

/** Compares a value with its default. A tagged field that equals its default is omitted. */
function equalsDefault(value: unknown, fallback: unknown): boolean {
  if (value === fallback) return true
  if (Array.isArray(value)) return value.length === 0 && Array.isArray(fallback)
  if (typeof value !== 'object' || value === null || typeof fallback !== 'object' || fallback === null) return false
  return Object.entries(fallback).every(([name, one]) => equalsDefault((value as Readonly<Record<string, unknown>>)[name], one))
}

function fallbackOf(field: Field, { type, isNullable, fallback }: Rule): unknown {
  if (fallback !== undefined) return fallback
  if (isNullable) return null
  if (typeof field === 'string') return SCALARS[type as keyof Scalars].fallback
  if (isArray(field)) return []
  return Object.fromEntries(
    Object.entries(field).flatMap(([name, member]) => (name === '$' ? [] : [[name, fallbackOf(member, ruleOfField(member))]])),
  )
}

function codecOfField(field: Field, rule: Rule, encoding: Encoding): AnyCodec {
  if (typeof field === 'string') return scalarCodec(rule, encoding)
  if (isArray(field)) {
    const element = field[field.length - 1] as Field
    return arrayCodec(codecOfField(element, ruleOfField(element), encoding), rule, encoding)
  }
  const struct = structCodec(field, encoding)
  return rule.isNullable ? nullableStruct(struct) : struct
}

function arrayCodec(element: AnyCodec, { isNullable }: Rule, { isFlexible }: Encoding): AnyCodec {
  const elementBytesMin = Math.max(1, element.bytesMin)
  return {
    bytesMin: isFlexible ? 1 : 4,
    read(reader) {
      const count = reader.arrayLength(isFlexible, elementBytesMin)
      if (count < 0) return isNullable ? null : throwUnexpectedNull('an array')
      const elements: unknown[] = []
      for (let index = 0; index < count; index++) elements.push(element.read(reader))
      return elements
    },
    write(writer, value) {
      const elements = value as readonly unknown[] | null
      writer.arrayLength(elements === null ? -1 : elements.length, isFlexible)
      for (const one of elements ?? []) element.write(writer, one)
    },
  }
}

/** A nullable struct is preceded by one byte: 1 if it is present, -1 for null. */
function nullableStruct(struct: AnyCodec): AnyCodec {
  return {
    bytesMin: 1,
    read: (reader) => (reader.int8() < 0 ? null : struct.read(reader)),
    write(writer, value) {
      writer.int8(value === null ? -1 : 1)
      if (value !== null) struct.write(writer, value)
    },
  }
}

interface ScalarKind {
  readonly bytesMin: (isFlexible: boolean) => number
  readonly fallback: unknown
  read(reader: WireReader, isFlexible: boolean): unknown
  write(writer: WireWriter, value: never, isFlexible: boolean): void
}

/** Kafka's zero UUID, which means "no id". */
export const NO_ID = 'AAAAAAAAAAAAAAAAAAAAAA'

const SCALARS: Readonly<Record<keyof Scalars, ScalarKind>> = {
  bool: {
    bytesMin: () => 1,
    fallback: false,
    read: (reader) => reader.int8() !== 0,
    write: (writer, value: boolean) => writer.int8(value ? 1 : 0),
  },
  int8: { bytesMin: () => 1, fallback: 0, read: (reader) => reader.int8(), write: (writer, value: number) => writer.int8(value) },
  int16: { bytesMin: () => 2, fallback: 0, read: (reader) => reader.int16(), write: (writer, value: number) => writer.int16(value) },
  uint16: { bytesMin: () => 2, fallback: 0, read: (reader) => reader.uint16(), write: (writer, value: number) => writer.uint16(value) },
  int32: { bytesMin: () => 4, fallback: 0, read: (reader) => reader.int32(), write: (writer, value: number) => writer.int32(value) },
  int64: { bytesMin: () => 8, fallback: 0, read: (reader) => reader.int64(), write: (writer, value: number) => writer.int64(value) },
  float64: { bytesMin: () => 8, fallback: 0, read: (reader) => reader.float64(), write: (writer, value: number) => writer.float64(value) },
  uuid: { bytesMin: () => 16, fallback: NO_ID, read: (reader) => reader.uuid(), write: (writer, value: string) => writer.uuid(value) },
  string: {
    bytesMin: (isFlexible) => (isFlexible ? 1 : 2),
    fallback: '',
    read: (reader, isFlexible) => reader.string(isFlexible),
    write: (writer, value: string | null, isFlexible) => writer.string(value, isFlexible),
  },
  bytes: {
    bytesMin: (isFlexible) => (isFlexible ? 1 : 4),
    fallback: Buffer.alloc(0),
    read: (reader, isFlexible) => reader.bytes(isFlexible),
    write: (writer, value: Buffer | null, isFlexible) => writer.bytes(value === null ? null : [value], isFlexible),
  },
  records: {
    bytesMin: (isFlexible) => (isFlexible ? 1 : 4),
    fallback: [],
    read: (reader, isFlexible) => reader.bytes(isFlexible),
    write: (writer, value: readonly Buffer[] | null, isFlexible) => writer.bytes(value, isFlexible),
  },
}

function scalarCodec({ type, isNullable }: Rule, { isFlexible }: Encoding): AnyCodec {
  invariant(type in SCALARS, `a schema has the unknown type ${JSON.stringify(type)}`)
  const kind = SCALARS[type as keyof Scalars]
  return {
    bytesMin: kind.bytesMin(isFlexible),
    read(reader) {
      const value = kind.read(reader, isFlexible)
      return value === null && !isNullable ? throwUnexpectedNull(`a field of type ${type}`) : value
    },
    write: (writer, value) => kind.write(writer, value as never, isFlexible),
  }
}

function throwUnexpectedNull(what: string): never {
  throw malformed(`${what} is null but is not nullable`)
}

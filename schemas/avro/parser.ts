/** Parses a schema and its references with avsc, and accepts the spellings that Apache Avro's Java library accepts. */
import { TidemarkError } from '../../protocol/errors.ts'
import { isJsonObject, type JsonObject, parseExact, sortedJson } from '../exact-json.ts'
import type { SchemaSource } from '../format.ts'
import { avsc, type ParseOptions, type Type, type TypeClass } from './avsc.ts'
import {
  ArrayType,
  BigIntLongType,
  defaultOf,
  definitions,
  EnumType,
  FixedType,
  FloatType,
  LongType,
  MapType,
  PlainUnion,
  RecordType,
  StringType,
  WrappedUnion,
} from './types.ts'

const { NullType, BooleanType, IntType, DoubleType, BytesType } = avsc.builtins
const PRIMITIVES = new Map<unknown, TypeClass>(
  Object.entries({
    null: NullType,
    boolean: BooleanType,
    int: IntType,
    long: LongType,
    float: FloatType,
    double: DoubleType,
    bytes: BytesType,
    string: StringType,
  }),
)
const COLLECTIONS = new Map<unknown, TypeClass>(Object.entries({ array: ArrayType, map: MapType }))
export const NAMED_TYPES = new Map<unknown, TypeClass>(
  Object.entries({ record: RecordType, error: RecordType, enum: EnumType, fixed: FixedType }),
)

/** With `bigints`, every long is decoded as a bigint. */
export function parseAvro(source: SchemaSource, bigints = false): Type {
  const parser = new Parser(bigints)
  for (const { name, text } of source.dependencies) parser.parse(text, ` in the reference ${name}`)
  return parser.parse(source.text, '')
}

export function fullName(name: string, namespace: unknown): string {
  if (name.includes('.')) return name.replace(/^\./, '')
  return typeof namespace === 'string' && namespace !== '' ? `${namespace}.${name}` : name
}

export function shortName(name: string): string {
  return name.slice(name.lastIndexOf('.') + 1)
}

export function namespaceOf(name: string): string {
  return name.slice(0, Math.max(0, name.lastIndexOf('.')))
}

/** Java has long accepted hyphens in namespaces, and connectors derive such namespaces from server names. avsc refuses them. */
function avscName(name: string, namespace: unknown): string {
  const full = fullName(name, namespace)
  return fullName(shortName(full), namespaceOf(full).replaceAll('-', '_'))
}

class Parser {
  private readonly registry: Record<string, Type> = Object.create(null)
  /** The names that the current text defines. */
  private readonly defined = new Set<string>()
  private readonly bigints: boolean

  constructor(bigints: boolean) {
    this.bigints = bigints
  }

  parse(text: string, location: string): Type {
    this.defined.clear()
    try {
      const typeHook = this.typeOf.bind(this)
      const root = avsc.Type.forSchema(parseExact(text), {
        registry: this.registry,
        noAnonymousTypes: true,
        omitRecordMethods: true,
        typeHook,
      })
      for (const name of this.defined) checkDefaultsAreFinite(this.registry[name])
      return root
    } catch (cause) {
      throw new TidemarkError('INVALID_SCHEMA', `invalid Avro schema${location}: ${(cause as Error).message.slice(0, 300)}`, { cause })
    }
  }

  private typeOf(schema: unknown, options: ParseOptions): Type | undefined {
    if (typeof schema === 'string') {
      if (PRIMITIVES.has(schema)) this.registry[schema] ??= this.typeOf({ type: schema }, options) as Type
      return this.registry[avscName(schema, options.namespace)] ?? this.registry[schema]
    }
    if (Array.isArray(schema)) {
      const branches = schema.map((branch) => avsc.Type.forSchema(branch, options))
      const isAmbiguous = new Set(branches.map((branch) => avsc.getTypeBucket(branch))).size < branches.length
      return new (isAmbiguous ? WrappedUnion : PlainUnion)(branches, options)
    }
    if (!isJsonObject(schema) || typeof schema.type !== 'string')
      throw new Error(`expected a type name, a union or an object whose "type" is a string, got ${JSON.stringify(schema)}`)
    const Named = NAMED_TYPES.get(schema.type)
    const Class =
      this.bigints && schema.type === 'long' ? BigIntLongType : (Named ?? PRIMITIVES.get(schema.type) ?? COLLECTIONS.get(schema.type))
    if (Class === undefined) return avsc.Type.forSchema(schema.type, options)
    const type = Named === undefined ? new Class(schema, options) : this.namedType(Named, schema, options)
    definitions.set(type, schema)
    return type
  }

  private namedType(Class: TypeClass, schema: JsonObject, options: ParseOptions): Type {
    if (typeof schema.name !== 'string') throw new Error(`a type "${String(schema.type)}" needs a "name" that is a string`)
    if (typeof (schema.namespace ?? '') !== 'string') throw new Error(`the namespace of ${schema.name} is not a string`)
    const name = avscName(schema.name, schema.namespace ?? options.namespace)
    // Several references may contain the same definition.
    const earlier = this.defined.has(name) ? undefined : this.registry[name]
    if (earlier !== undefined && sortedJson(definitions.get(earlier)) === sortedJson(schema)) return earlier
    this.defined.add(name)
    const fields = Class === RecordType ? fieldsOf(schema, name) : []
    const type = new Class(
      {
        ...schema,
        name,
        namespace: namespaceOf(name),
        aliases: aliasesOf(schema, name).map(shortName),
        // avsc rounds long defaults and matches a union's default only against the first branch, so `defaultOf` reads them instead.
        fields: fields.map((field) => ({ ...field, default: undefined, aliases: aliasesOf(field, `${name}.${String(field.name)}`) })),
      },
      options,
    )
    if (type instanceof RecordType) for (const [index, field] of type.fields.entries()) definitions.set(field, fields[index] as JsonObject)
    return type
  }
}

function fieldsOf({ fields }: JsonObject, record: string): JsonObject[] {
  if (!Array.isArray(fields) || !fields.every(isJsonObject)) throw new Error(`the record ${record} needs "fields", an array of objects`)
  const names = new Set<unknown>()
  for (const { name, type } of fields) {
    if (name === '__proto__') throw new Error(`the field name __proto__ in ${record} is not supported`)
    if (type === undefined) throw new Error(`the field ${record}.${String(name)} has no "type"`)
    if (names.has(name)) throw new Error(`the field ${record}.${String(name)} is declared twice`)
    names.add(name)
  }
  return fields
}

function aliasesOf({ aliases = [] }: JsonObject, owner: string): string[] {
  if (Array.isArray(aliases) && aliases.every((alias) => typeof alias === 'string')) return aliases
  throw new Error(`the aliases of ${owner} are not an array of strings`)
}

/** The default of a recursive field can omit that same field, which overflows the stack. */
function checkDefaultsAreFinite(type: Type | undefined): void {
  for (const field of type instanceof RecordType ? type.fields : []) {
    try {
      defaultOf(field)
    } catch (cause) {
      throw new Error(`the default of ${type?.name}.${field.name} contains itself`, { cause })
    }
  }
}

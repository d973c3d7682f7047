/** Parses a schema and its references, and accepts the spellings that Apache Avro's Java library accepts. */
import { TidemarkError } from '../../protocol/errors.ts'
import { isJsonObject, type JsonObject, parseExact, sortedJson } from '../exact-json.ts'
import type { SchemaSource } from '../format.ts'
import { avsc, type Type } from './avsc.ts'
import { withoutComments } from './comments.ts'
import { defaultOf } from './defaults.ts'
import { conversionOf } from './logical-types.ts'
import { fullName, NAMED_TYPES, namespaceOf, shortName, withoutHyphens } from './names.ts'
import {
  BigIntLongType,
  EnumType,
  FixedType,
  FloatType,
  IntType,
  LogicalType,
  LongType,
  type NamedType,
  StringType,
  underlyingOf,
} from './scalars.ts'
import { ArrayType, describeType, type Field, MapType, RecordType, UnionType } from './types.ts'

const { NullType, BooleanType, DoubleType, BytesType } = avsc.builtins
const PRIMITIVES = new Map(
  [NullType, BooleanType, IntType, LongType, FloatType, DoubleType, BytesType, StringType]
    .map((Class): Type => new Class())
    .map((type) => [type.typeName, type]),
)
const BIGINT_LONG = new BigIntLongType()
/** Namespaces are not checked: Java accepted any until 1.11, and connectors derive them from the names of servers and tables. */
const NAME = /^[\p{L}_][\p{L}\p{Nd}_]*$/u

/** How values are decoded. */
export interface Representation {
  readonly bigints?: boolean
  readonly logicalTypes?: boolean
}

export function parseAvro(source: SchemaSource, representation: Representation = {}): Type {
  const parser = new Parser(representation)
  for (const { name, text } of source.dependencies) parser.parse(text, ` in the reference ${name}`)
  return parser.parse(source.text, '')
}

class Parser {
  private readonly named = new Map<string, Type>()
  /** The records whose fields are being parsed. */
  private readonly incomplete = new Set<string>()
  /** The records that the current text defines. */
  private readonly records: RecordType[] = []
  private readonly representation: Representation

  constructor(representation: Representation) {
    this.representation = representation
  }

  parse(text: string, location: string): Type {
    try {
      const root = this.typeOf(parseExact(withoutComments(text)), '')
      for (const record of this.records.splice(0)) checkDefaultsAreFinite(record)
      return root
    } catch (cause) {
      throw new TidemarkError('INVALID_SCHEMA', `invalid Avro schema${location}: ${(cause as Error).message.slice(0, 300)}`, { cause })
    }
  }

  private typeOf(schema: unknown, namespace: string): Type {
    if (typeof schema === 'string') return this.find(schema, namespace)
    if (Array.isArray(schema)) return unionOf(schema.map((branch) => this.typeOf(branch, namespace)))
    if (!isJsonObject(schema) || typeof schema.type !== 'string')
      throw new Error(`expected a type name, a union or an object whose "type" is a string, got ${JSON.stringify(schema)}`)
    if (schema.type === 'array') return new ArrayType(this.typeOf(required(schema, 'items', 'an array'), namespace))
    if (schema.type === 'map') return new MapType(this.typeOf(required(schema, 'values', 'a map'), namespace))
    return NAMED_TYPES.has(schema.type) ? this.define(schema, namespace) : this.annotated(this.find(schema.type, namespace), schema)
  }

  private find(name: string, namespace: string): Type {
    const type = PRIMITIVES.get(shortName(name)) ?? this.named.get(qualified(name, namespace)) ?? this.named.get(name)
    if (type === undefined) throw new Error(`undefined type name: ${fullName(name, namespace)}`)
    return type instanceof LongType && this.representation.bigints ? BIGINT_LONG : type
  }

  private annotated(type: Type, schema: JsonObject): Type {
    const conversion = conversionOf(schema)
    return conversion === undefined ? type : new LogicalType(type, conversion, this.representation.logicalTypes === true)
  }

  private define(schema: JsonObject, enclosing: string): Type {
    if (typeof schema.name !== 'string') throw new Error(`a type "${String(schema.type)}" needs a "name" that is a string`)
    if (typeof (schema.namespace ?? '') !== 'string') throw new Error(`the namespace of ${schema.name} is not a string`)
    checkNames([shortName(schema.name)], 'type name', '')
    const name = qualified(schema.name, schema.namespace ?? enclosing)
    if (PRIMITIVES.has(shortName(name))) throw new Error(`the type ${name} has the name of a primitive type`)
    if (this.incomplete.has(name)) throw new Error(`the record ${name} contains another definition of ${name}`)
    const earlier = this.named.get(name)
    const type = this.create(schema, name)
    const named = underlyingOf(type) as Type & NamedType
    named.declaredAliases = aliasesOf(schema, name)
    for (const alias of named.declaredAliases) named.aliases.push(qualified(alias, namespaceOf(name)))
    if (earlier === undefined) this.named.set(name, type)
    else mergeDefinition(earlier, type)
    return earlier ?? type
  }

  private create(schema: JsonObject, name: string): Type {
    if (schema.type === 'enum') return enumOf(schema, name)
    if (schema.type === 'fixed') return this.annotated(fixedOf(schema, name), schema)
    this.incomplete.add(name)
    const record = new RecordType(name, (self) => {
      if (!this.named.has(name)) this.named.set(name, self)
      return fieldsOf(schema, name).map((field) => this.field(field, name))
    })
    this.incomplete.delete(name)
    this.records.push(record)
    return record
  }

  private field(schema: JsonObject, record: string): Field {
    const { name, order = 'ascending', default: defaultJson } = schema as JsonObject & { readonly name: string }
    const owner = `the field ${record}.${name}`
    if (name === '__proto__') throw new Error(`the field name __proto__ in ${record} is not supported`)
    if (typeof order !== 'string' || !/^(ascending|descending|ignore)$/i.test(order)) throw new Error(`${owner} has an invalid "order"`)
    const type = this.typeOf(required(schema, 'type', owner), namespaceOf(record))
    return { name, type, aliases: aliasesOf(schema, owner), defaultJson, defaultValue: () => defaultOf(type, defaultJson) }
  }
}

function qualified(name: string, namespace: unknown): string {
  return withoutHyphens(fullName(name, namespace)).replace(/^\./, '')
}

function required(schema: JsonObject, attribute: string, owner: string): unknown {
  if (schema[attribute] === undefined) throw new Error(`${owner} has no "${attribute}"`)
  return schema[attribute]
}

function checkNames(names: readonly unknown[], kind: string, prefix: string): void {
  const seen = new Set<string>()
  for (const name of names) {
    if (typeof name !== 'string' || !NAME.test(name))
      throw new Error(`invalid ${kind} ${prefix}${JSON.stringify(name)}: use letters, digits and _, and do not start with a digit`)
    if (seen.has(name)) throw new Error(`the ${kind} ${prefix}${name} is declared twice`)
    seen.add(name)
  }
}

function unionOf(branches: readonly Type[]): Type {
  if (branches.some((branch) => branch instanceof UnionType)) throw new Error('a union cannot directly contain another union')
  const names = new Set<string>()
  for (const { branchName } of branches) {
    if (names.has(branchName)) throw new Error(`a union contains ${branchName} twice`)
    names.add(branchName)
  }
  return new UnionType(branches)
}

function enumOf({ symbols, default: symbol }: JsonObject, name: string): Type {
  if (!Array.isArray(symbols)) throw new Error(`the enum ${name} needs "symbols", an array of strings`)
  checkNames(symbols, 'symbol', `${name}.`)
  // Java ignores a default that is not a string. Version 0.3.0 also stored schemas with a default such as "toString".
  if (typeof symbol === 'string' && !symbols.includes(symbol) && !(symbol in {}))
    throw new Error(`the default of the enum ${name} is not one of its symbols`)
  return new EnumType(name, symbols, symbols.includes(symbol) ? (symbol as string) : undefined)
}

function fixedOf({ size }: JsonObject, name: string): Type {
  if (typeof size === 'number' && size === (size | 0) && size >= 0) return new FixedType(name, size)
  throw new Error(`the fixed type ${name} needs a "size" that is a non-negative integer`)
}

function fieldsOf({ fields }: JsonObject, record: string): JsonObject[] {
  if (!Array.isArray(fields) || !fields.every(isJsonObject)) throw new Error(`the record ${record} needs "fields", an array of objects`)
  const names = fields.map(({ name }) => name)
  checkNames(names, 'field name', `${record}.`)
  return fields
}

function aliasesOf({ aliases = [] }: JsonObject, owner: string): string[] {
  if (Array.isArray(aliases) && aliases.every((alias) => typeof alias === 'string')) return aliases
  throw new Error(`the aliases of ${owner} are not an array of strings`)
}

/** Several references may define the same type, if the definitions give every value the same meaning. The aliases of all of them apply. */
function mergeDefinition(earlier: Type, later: Type): void {
  if (sortedJson(structureOf(earlier)) !== sortedJson(structureOf(later)))
    throw new Error(`${earlier.name} has two different definitions; make all references use the same version of it`)
  earlier.aliases?.push(...(later.aliases ?? []))
  if (earlier instanceof RecordType && later instanceof RecordType)
    for (const [at, { aliases }] of later.fields.entries()) earlier.fields[at]?.aliases.push(...aliases)
}

function structureOf(type: Type): unknown {
  const nested = (inner: Type): unknown => inner.name ?? structureOf(inner)
  if (type instanceof RecordType) return type.fields.map((field) => [field.name, nested(field.type), { default: field.defaultJson }])
  if (type instanceof EnumType) return { symbols: type.symbols, default: type.default }
  if (type instanceof ArrayType) return { items: nested(type.itemsType) }
  if (type instanceof MapType) return { values: nested(type.valuesType) }
  if (type instanceof UnionType) return type.types.map(nested)
  return { type: describeType(type), logical: type instanceof LogicalType ? type.conversion.description : undefined }
}

/** The default of a recursive field can omit that same field, which overflows the stack. */
function checkDefaultsAreFinite(type: RecordType): void {
  for (const field of type.fields) {
    try {
      field.defaultValue()
    } catch (cause) {
      throw new Error(`the default of ${type.name}.${field.name} contains itself`, { cause })
    }
  }
}

/** Arrays, maps, records and unions. avsc's own classes refuse names that Java accepts, and drop undeclared fields. */
import { isDate } from 'node:util/types'
import { compileFunction } from 'node:vm'
import type { JsonObject } from '../exact-json.ts'
import { avsc, Tap, type Type } from './avsc.ts'
import type { Decoder, Input } from './input.ts'
import { withoutHyphens } from './names.ts'
import { FixedType, LogicalType, NamedType, refuse, underlyingOf } from './scalars.ts'

/** Counts array items and record fields as `Input` does, so that the encoder can refuse a payload that would be unreadable. */
export class Output extends Tap {
  values = 0
}

export class ArrayType implements Type {
  readonly typeName = 'array'
  readonly branchName = 'array'
  readonly itemsType: Type

  constructor(itemsType: Type) {
    this.itemsType = itemsType
  }

  _check(value: unknown): value is unknown[] {
    return Array.isArray(value)
  }

  _read(input: Input): unknown {
    return input.readArray(this.itemsType)
  }

  _write(output: Output, value: unknown): void {
    if (!this._check(value)) refuse()
    const { length } = value
    output.values += length
    if (length > 0) output.writeLong(length)
    for (let index = 0; index < length; index++) this.itemsType._write(output, value[index])
    output.writeLong(0)
  }
}

export class MapType implements Type {
  readonly typeName = 'map'
  readonly branchName = 'map'
  readonly valuesType: Type

  constructor(valuesType: Type) {
    this.valuesType = valuesType
  }

  _check(value: unknown): value is JsonObject {
    return hasProperties(value) && Object.keys(value).every((key) => key.isWellFormed())
  }

  _read(input: Input): unknown {
    return input.readMap(this.valuesType)
  }

  _write(tap: Tap, value: unknown): void {
    if (!this._check(value)) refuse()
    const keys = Object.keys(value)
    if (keys.length > 0) tap.writeLong(keys.length)
    for (const key of keys) {
      tap.writeString(key)
      this.valuesType._write(tap, value[key])
    }
    tap.writeLong(0)
  }
}

export interface Field {
  readonly name: string
  readonly aliases: string[]
  readonly type: Type
  /** The default as the schema spells it. */
  readonly defaultJson: unknown
  /** Returns a new copy of the default, or undefined if there is no valid one. */
  defaultValue(): unknown
}

export class RecordType extends NamedType implements Type {
  readonly typeName = 'record'
  readonly fields: readonly Field[]
  readonly fieldNames: ReadonlySet<string>
  // With `declare`, each of these is assigned only once, which lets V8 inline the function.
  declare readonly _read: Decoder['_read']
  declare readonly _write: Type['_write']

  /** `fieldsOf` gets the incomplete record, because a field can refer to it. */
  constructor(name: string, fieldsOf: (record: Type) => readonly Field[]) {
    super(name)
    this.fields = fieldsOf(this)
    this.fieldNames = new Set(this.fields.map((field) => field.name))
    const types = this.fields.map(({ type }) => type)
    this._read = recordReader(this, types, [...types.keys()], types.length)
    this._write = recordWriter(this)
  }

  _check(value: unknown): boolean {
    return hasProperties(value)
  }
}

/** Runs the steps, and builds a record from the results that `order` selects. A loop is much slower than generated code. */
export function recordReader(
  { fields }: RecordType,
  steps: readonly Decoder[],
  order: readonly number[],
  fieldCount: number,
): Decoder['_read'] {
  const code = `${steps.map((_, step) => `const d${step} = steps[${step}];`).join('')}
    return (input) => {
      input.countValues(${fieldCount});
      ${steps.map((_, step) => `const v${step} = d${step}._read(input);`).join('')}
      return { ${fields.map(({ name }, at) => `${JSON.stringify(name)}: v${order[at]}`).join()} };
    }`
  return compileFunction(code, ['steps'])(steps)
}

function recordWriter({ fields, fieldNames }: RecordType): Type['_write'] {
  const names = [...fieldNames]
  const hasAllFields = (value: unknown): boolean => {
    if (!hasProperties(value)) refuse()
    let present = 0
    for (const name in value) {
      if (value[name] === undefined) continue
      if (name !== names[present++] && !fieldNames.has(name)) refuse()
    }
    return present === names.length
  }
  const code = `${names.map((_, at) => `const t${at} = fields[${at}].type;`).join('')}
    return (output, value) => {
      const all = hasAllFields(value);
      output.values += ${names.length};
      ${names.map((name, at) => `t${at}._write(output, all ? value[${JSON.stringify(name)}] : fieldValue(fields[${at}], value));`).join('')}
    }`
  return compileFunction(code, ['fields', 'hasAllFields', 'fieldValue'])(fields, hasAllFields, fieldValue)
}

export class UnionType implements Type {
  readonly typeName = 'union'
  readonly branchName = 'union'
  readonly types: readonly Type[]
  /** Whether two branches have the same kind of JavaScript value. All values except null then have the form `{ [branchName]: value }`. */
  readonly isWrapped: boolean
  private readonly byName: ReadonlyMap<string, number>
  private readonly byBucket: ReadonlyMap<string, number>

  constructor(types: readonly Type[]) {
    const buckets = types.flatMap((type, index) => bucketsOf(type).map((bucket) => [bucket, index] as const))
    this.types = types
    this.byName = new Map(types.map(({ branchName }, index) => [branchName, index]))
    this.byBucket = new Map(buckets)
    this.isWrapped = this.byBucket.size < buckets.length
  }

  branchNamed(name: string): Type | undefined {
    return this.types[this.indexOfName(name) ?? -1]
  }

  wrap(branch: Type, value: unknown): unknown {
    return this.isWrapped && value !== null ? { [branch.branchName]: value } : value
  }

  /** The branch that a value selects, if any, and the value of that branch. */
  unwrap(value: unknown): [Type | undefined, unknown] {
    const index = this.indexOf(value)
    return index === undefined ? [undefined, value] : [this.types[index], this.contentOf(value)]
  }

  _check(value: unknown): boolean {
    return this.indexOf(value) !== undefined
  }

  _read(input: Input): unknown {
    const branch = input.readChoice(this.types)
    return this.wrap(branch, branch._read(input))
  }

  _write(tap: Tap, value: unknown): void {
    const index = this.indexOf(value) ?? refuse()
    tap.writeLong(index)
    if (value !== null) this.types[index]?._write(tap, this.contentOf(value))
  }

  private contentOf(value: unknown): unknown {
    return this.isWrapped && value !== null ? Object.values(value as object)[0] : value
  }

  private indexOfName(name: string): number | undefined {
    return this.byName.get(name) ?? this.byName.get(withoutHyphens(name))
  }

  private indexOf(value: unknown): number | undefined {
    if (!this.isWrapped || value === null) return this.byBucket.get(bucketOf(value)) ?? this.indexOfLogical(value)
    const keys = Object.keys(value ?? {})
    return keys.length === 1 ? this.indexOfName(keys[0] as string) : undefined
  }

  private indexOfLogical(value: unknown): number | undefined {
    const index = this.types.findIndex((type) => type instanceof LogicalType && type._check(value))
    return index < 0 ? undefined : index
  }
}

function bucketsOf(type: Type): string[] {
  return [avsc.getTypeBucket(type), ...(type instanceof LogicalType && type.isConverted ? [type.conversion.bucket] : [])]
}

function bucketOf(value: unknown): string {
  const bucket = typeof value === 'bigint' ? 'number' : avsc.getValueBucket(value)
  return bucket === 'object' && (value as object).constructor !== Object && isDate(value) ? 'date' : bucket
}

/** The branches of a union, or else the type itself. */
export function branchesOf(type: Type): readonly Type[] {
  return type instanceof UnionType ? type.types : [type]
}

/** False for objects such as a `Map` or a `Date`, whose content would be dropped because it is not in properties. */
function hasProperties(value: unknown): value is JsonObject {
  if (typeof value !== 'object' || value === null) return false
  return value.constructor === Object || Object.prototype.toString.call(value) === '[object Object]'
}

/** The value to encode for a field. Inherited methods such as `valueOf` are not values. */
export function fieldValue(field: Field, record: JsonObject): unknown {
  const value = record[field.name]
  return value === undefined || (typeof value === 'function' && !Object.hasOwn(record, field.name)) ? field.defaultValue() : value
}

/** The type as error messages name it. */
export function describeType(type: Type): string {
  if (type instanceof UnionType) return `[${type.types.map(({ branchName }) => branchName).join(', ')}]`
  const underlying = underlyingOf(type)
  if (underlying instanceof FixedType) return `fixed ${type.name} of ${underlying.size} bytes`
  return type.name === undefined ? type.typeName : `${type.typeName} ${type.name}`
}

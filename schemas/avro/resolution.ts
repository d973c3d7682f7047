/**
 * Schema resolution as the Avro specification defines it. One traversal yields both the incompatibilities and the decoder, so they agree.
 *
 * avsc's `createResolver` is unsuitable: it reports no paths, reads a long as a double if that branch of a union comes first, and refuses
 * every record of a writer that has one unknown symbol or branch.
 */
import type { Field, Type, UnionType } from './avsc.ts'
import type { Read } from './input.ts'
import { shortName } from './parser.ts'
import {
  ArrayType,
  defaultOf,
  definitions,
  describeType,
  EnumType,
  FixedType,
  isUnion,
  LongType,
  MapType,
  RecordType,
  wrap,
} from './types.ts'

const PROMOTIONS: Readonly<Record<string, readonly string[]>> = {
  int: ['long', 'float', 'double'],
  long: ['float', 'double'],
  float: ['double'],
  string: ['bytes'],
  bytes: ['string'],
}

/** `read` throws only for the values that one of the `problems` affects. */
export function resolve(reader: Type, writer: Type): { readonly read: Read; readonly problems: string[] } {
  const resolver = new Resolver()
  return { read: resolver.resolve(reader, writer, rootPath(reader)), problems: resolver.problems }
}

export function rootPath(type: Type): string {
  return shortName(type.name ?? '$')
}

class Resolver {
  readonly problems: string[] = []
  /** Each pair of named types is resolved once, which also ends recursion. */
  private readonly named = new Map<string, Read>()

  resolve(reader: Type, writer: Type, path: string): Read {
    if (isUnion(writer)) {
      const branches = writer.types.map((branch) => this.resolve(reader, branch, path))
      return (input) => input.readChoice(branches)(input)
    }
    const target = isUnion(reader) ? selectBranch(reader, writer) : reader
    if (target === undefined || !matches(target, writer))
      return this.fail(path, `the writer's ${describeType(writer)} cannot be read as ${describeType(reader)}`)
    const read = this.named.get(pairKey(target, writer)) ?? this.matching(target, writer, path)
    return isUnion(reader) ? (input) => wrap(reader, target, read(input)) : read
  }

  private matching(reader: Type, writer: Type, path: string): Read {
    if (reader instanceof RecordType) return this.record(reader, writer as RecordType, path)
    if (reader instanceof EnumType) return this.enum(reader, writer as EnumType, path)
    if (reader instanceof ArrayType) {
      const items = { _read: this.resolve(reader.itemsType, (writer as ArrayType).itemsType, `${path}[]`) }
      return (input) => input.readArray(items)
    }
    if (reader instanceof MapType) {
      const values = { _read: this.resolve(reader.valuesType, (writer as MapType).valuesType, `${path}.*`) }
      return (input) => input.readMap(values)
    }
    const [readerUnit, writerUnit] = [unitOf(reader), unitOf(writer)]
    if (readerUnit !== undefined && writerUnit !== undefined && readerUnit !== writerUnit)
      return this.fail(path, `the writer's ${writerUnit} would be misread as ${readerUnit}`)
    if (reader.typeName !== 'float' && reader.typeName !== 'double') return (input) => reader._read(input)
    if (!(writer instanceof LongType)) return (input) => writer._read(input)
    return (input) => {
      const long = input.readExactLong()
      if (typeof long === 'bigint' && BigInt(Number(long)) !== long)
        throw new Error(`${path}: reading ${long} as a ${reader.typeName} would round it`)
      return Number(long)
    }
  }

  private record(reader: RecordType, writer: RecordType, path: string): Read {
    const { length } = reader.fields
    // Fields that the reader lacks go to an extra slot, which the constructor ignores.
    const steps = writer.fields.map(({ type }): { slot: number; read: Read } => ({ slot: length, read: (input) => type._read(input) }))
    const read: Read = (input) => {
      input.countValues(writer.fields.length)
      const values = new Array<unknown>(length + 1)
      for (const step of steps) values[step.slot] = step.read(input)
      return new reader.recordConstructor(...values)
    }
    this.named.set(pairKey(reader, writer), read)
    const positions = new Map(writer.fields.map(({ name }, position) => [name, position]))
    for (const [slot, field] of reader.fields.entries()) {
      const fieldPath = `${path}.${field.name}`
      const [position, other] = new Set([field.name, ...field.aliases].flatMap((name) => positions.get(name) ?? []))
      if (position === undefined) steps.push({ slot, read: this.missing(field, fieldPath) })
      else if (other !== undefined || steps[position]?.slot !== length)
        steps.push({ slot, read: this.fail(fieldPath, "the reader's aliases do not match the writer's fields one to one") })
      else steps[position] = { slot, read: this.resolve(field.type, (writer.fields[position] as Field).type, fieldPath) }
    }
    return read
  }

  private missing(field: Field, path: string): Read {
    const value = defaultOf(field)
    if (value !== undefined) return typeof value === 'object' && value !== null ? () => defaultOf(field) : () => value
    const lack = definitions.get(field)?.default === undefined ? 'no default' : `a default that is not a valid ${describeType(field.type)}`
    return this.fail(path, `the writer lacks this field, and the reader has ${lack}`)
  }

  private enum(reader: EnumType, writer: EnumType, path: string): Read {
    const symbols = writer.symbols.map((written): Read => {
      const symbol = reader.isValid(written) ? written : reader.default
      return symbol === undefined
        ? this.fail(path, `the reader's ${describeType(reader)} lacks the symbol ${written} and has no default`)
        : () => symbol
    })
    const read: Read = (input) => input.readChoice(symbols)(input)
    this.named.set(pairKey(reader, writer), read)
    return read
  }

  private fail(path: string, problem: string): Read {
    this.problems.push(`${path}: ${problem}`)
    return () => {
      throw new Error(`${path}: ${problem}`)
    }
  }
}

function pairKey(reader: Type, writer: Type): string {
  return `${reader.name}:${writer.name}`
}

/** Prefers the writer's own type to one that needs a promotion, an alias or another namespace. */
function selectBranch(reader: UnionType, writer: Type): Type | undefined {
  const same = reader.types[reader._branchIndices[writer.branchName] ?? -1]
  return same !== undefined && matches(same, writer) ? same : reader.types.find((branch) => matches(branch, writer))
}

/** Compares the types without their content. Namespaces do not matter. */
function matches(reader: Type, writer: Type): boolean {
  if (reader.name === undefined || writer.name === undefined)
    return reader.typeName === writer.typeName || PROMOTIONS[writer.typeName]?.includes(reader.typeName) === true
  if (reader instanceof FixedType && writer instanceof FixedType && reader.size !== writer.size) return false
  return (
    reader.constructor === writer.constructor && [reader.name, ...(reader.aliases ?? [])].map(shortName).includes(shortName(writer.name))
  )
}

/** Resolution does not convert numbers, so a change of the unit would change every value. */
function unitOf(type: Type): string | undefined {
  const { logicalType, scale = 0 } = definitions.get(type) ?? {}
  if (logicalType === 'decimal') return `decimal with scale ${JSON.stringify(scale)}`
  return typeof logicalType === 'string' ? /^(?:local-)?(date|time(?:stamp)?-(?:millis|micros|nanos))$/.exec(logicalType)?.[1] : undefined
}

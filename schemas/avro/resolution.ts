/**
 * Schema resolution as the Avro specification defines it. One traversal yields both the incompatibilities and the decoder, so they agree.
 *
 * avsc's `createResolver` is unsuitable: it reports no paths, reads a long as a double if that branch of a union comes first, and refuses
 * every record of a writer that has one unknown symbol or branch.
 */
import { compileFunction } from 'node:vm'
import type { Field, Type, UnionType } from './avsc.ts'
import type { Decoder } from './input.ts'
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
  WrappedUnion,
  wrap,
} from './types.ts'

const PROMOTIONS: Readonly<Record<string, readonly string[]>> = {
  int: ['long', 'float', 'double'],
  long: ['float', 'double'],
  float: ['double'],
  string: ['bytes'],
  bytes: ['string'],
}

/** The decoder throws only for the values that one of the problems affects. It is the reader itself wherever the encoding is unchanged. */
export function resolve(reader: Type, writer: Type): { readonly decoder: Decoder; readonly problems: string[] } {
  const resolver = new Resolver()
  return { decoder: resolver.resolve(reader, writer, rootPath(reader)), problems: resolver.problems }
}

export function rootPath(type: Type): string {
  return shortName(type.name ?? '$')
}

class Resolver {
  readonly problems: string[] = []
  /** Each pair of named types is resolved once, which also ends recursion. */
  private readonly named = new Map<string, Decoder>()

  resolve(reader: Type, writer: Type, path: string): Decoder {
    const branches = (isUnion(writer) ? writer.types : [writer]).map((branch) => this.branch(reader, branch, path))
    if (!isUnion(writer)) return branches[0] as Decoder
    return isUnion(reader) && areEqual(branches, reader.types) ? reader : choice(branches)
  }

  private branch(reader: Type, writer: Type, path: string): Decoder {
    const target = isUnion(reader) ? selectBranch(reader, writer) : reader
    if (target === undefined || !matches(target, writer))
      return this.fail(path, `the writer's ${describeType(writer)} cannot be read as ${describeType(reader)}`)
    const decoder = this.named.get(pairKey(target, writer)) ?? this.matching(target, writer, path)
    if (target.name !== undefined) this.named.set(pairKey(target, writer), decoder)
    return reader instanceof WrappedUnion ? { _read: (input) => wrap(reader, target, decoder._read(input)) } : decoder
  }

  private matching(reader: Type, writer: Type, path: string): Decoder {
    if (reader instanceof RecordType) return this.record(reader, writer as RecordType, path)
    if (reader instanceof EnumType) return this.enum(reader, writer as EnumType, path)
    if (reader instanceof ArrayType) {
      const items = this.resolve(reader.itemsType, (writer as ArrayType).itemsType, `${path}[]`)
      return items === reader.itemsType ? reader : { _read: (input) => input.readArray(items) }
    }
    if (reader instanceof MapType) {
      const values = this.resolve(reader.valuesType, (writer as MapType).valuesType, `${path}.*`)
      return values === reader.valuesType ? reader : { _read: (input) => input.readMap(values) }
    }
    const [readerUnit, writerUnit] = [unitOf(reader), unitOf(writer)]
    if (readerUnit !== undefined && writerUnit !== undefined && readerUnit !== writerUnit)
      return this.fail(path, `the writer's ${writerUnit} would be misread as ${readerUnit}`)
    // Only a promotion to floating point changes the encoding.
    if (reader.typeName === writer.typeName || (reader.typeName !== 'float' && reader.typeName !== 'double')) return reader
    return writer instanceof LongType ? { _read: (input) => exactDouble(input.readExactLong(), path) } : writer
  }

  private record(reader: RecordType, writer: RecordType, path: string): Decoder {
    // A recursive field needs the decoder before it is complete.
    const decoder = {} as Decoder
    this.named.set(pairKey(reader, writer), decoder)
    const steps = writer.fields.map(({ type }): Decoder => type)
    const positions = new Map(writer.fields.map(({ name }, position) => [name, position]))
    const used = new Set<number>()
    const order = reader.fields.map((field) => {
      const fieldPath = `${path}.${field.name}`
      const [step = steps.length, other] = new Set([field.name, ...field.aliases].flatMap((name) => positions.get(name) ?? []))
      const written = writer.fields[step]
      if (written === undefined) steps[step] = this.missing(field, fieldPath)
      else if (other === undefined && !used.has(step)) steps[step] = this.resolve(field.type, written.type, fieldPath)
      else steps[step] = this.fail(fieldPath, "the reader's aliases do not match the writer's fields one to one")
      used.add(step)
      return step
    })
    decoder._read = recordReader(reader, steps, order, writer.fields.length)
    return steps.every((each, step) => order[step] === step && each === reader.fields[step]?.type) ? reader : decoder
  }

  private missing(field: Field, path: string): Decoder {
    const value = defaultOf(field)
    if (value !== undefined) return { _read: typeof value === 'object' && value !== null ? () => defaultOf(field) : () => value }
    const lack = definitions.get(field)?.default === undefined ? 'no default' : `a default that is not a valid ${describeType(field.type)}`
    return this.fail(path, `the writer lacks this field, and the reader has ${lack}`)
  }

  private enum(reader: EnumType, writer: EnumType, path: string): Decoder {
    if (areEqual(reader.symbols, writer.symbols)) return reader
    const symbols = writer.symbols.map((written) => {
      const symbol = reader.isValid(written) ? written : reader.default
      if (symbol !== undefined) return { _read: () => symbol }
      return this.fail(path, `the reader's ${describeType(reader)} lacks the symbol ${written} and has no default`)
    })
    return choice(symbols)
  }

  private fail(path: string, problem: string): Decoder {
    this.problems.push(`${path}: ${problem}`)
    return {
      _read() {
        throw new Error(`${path}: ${problem}`)
      },
    }
  }
}

/** Runs the steps, and builds a record from the results that `order` selects. A loop is much slower. The code contains no schema text. */
function recordReader(reader: RecordType, steps: readonly Decoder[], order: readonly number[], fieldCount: number): Decoder['_read'] {
  const code = `${steps.map((_, step) => `const d${step} = steps[${step}];`).join('')}
    return (input) => {
      input.countValues(${fieldCount});
      ${steps.map((_, step) => `const v${step} = d${step}._read(input);`).join('')}
      return new Record(${order.map((step) => `v${step}`).join()});
    }`
  return compileFunction(code, ['Record', 'steps'])(reader.recordConstructor, steps)
}

function choice(decoders: readonly Decoder[]): Decoder {
  return { _read: (input) => input.readChoice(decoders)._read(input) }
}

function areEqual(a: readonly unknown[], b: readonly unknown[]): boolean {
  return a.length === b.length && a.every((item, index) => item === b[index])
}

function exactDouble(long: number | bigint, path: string): number {
  if (typeof long === 'bigint' && BigInt(Number(long)) !== long) throw new Error(`${path}: floating point would round the long ${long}`)
  return Number(long)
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

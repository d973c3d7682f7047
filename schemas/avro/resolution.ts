/**
 * Schema resolution as the Avro specification defines it. One traversal yields both the incompatibilities and the decoder, so they agree.
 *
 * avsc's `createResolver` is unsuitable: it reports no paths, reads a long as a double if that branch of a union comes first, and refuses
 * every record of a writer that has one unknown symbol or branch.
 */
import type { Type } from './avsc.ts'
import type { Decoder } from './input.ts'
import { matchingBranches, matchingFields, matchOfShortAlias } from './matching.ts'
import { shortName } from './names.ts'
import { EnumType, isFloatingPoint, LogicalType } from './scalars.ts'
import { ArrayType, branchesOf, describeType, type Field, MapType, RecordType, recordReader, UnionType } from './types.ts'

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
    const branches = branchesOf(writer).map((branch) => this.branch(reader, branch, writer, path))
    if (!(writer instanceof UnionType)) return branches[0] as Decoder
    return reader instanceof UnionType && areEqual(branches, reader.types) ? reader : choice(branches)
  }

  /** `writer` is `whole` or one of its branches. */
  private branch(reader: Type, writer: Type, whole: Type, path: string): Decoder {
    const [match, other] = matchingBranches(reader, writer, whole)
    const subject = `the writer's ${describeType(writer)}`
    if (other !== undefined)
      return this.fail(path, `${subject} matches both ${match?.name} and ${other.name}; make it an alias of exactly one`)
    const target = match ?? matchOfShortAlias(reader, writer, whole)
    if (target === undefined) return this.fail(path, `${subject} cannot be read as ${describeType(reader)}`)
    if (match === undefined) this.problems.push(`${path}: the alias of ${target.name} must be the full name of ${subject}`)
    const decoder = this.named.get(pairKey(target, writer)) ?? this.matching(target, writer, path)
    if (target.name !== undefined) this.named.set(pairKey(target, writer), decoder)
    return reader instanceof UnionType && reader.isWrapped ? { _read: (input) => reader.wrap(target, decoder._read(input)) } : decoder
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
    if (reader.typeName === writer.typeName || !isFloatingPoint(reader)) return reader
    return writer.typeName === 'long' ? { _read: (input) => exactDouble(input.readExactLong(), path) } : writer
  }

  private record(reader: RecordType, writer: RecordType, path: string): Decoder {
    // A recursive field needs the decoder before it is complete.
    const decoder = {} as Decoder
    this.named.set(pairKey(reader, writer), decoder)
    const steps = writer.fields.map(({ type }): Decoder => type)
    const positions = matchingFields(reader, writer)
    const used = new Set<number>()
    const order = reader.fields.map((field, at) => {
      const fieldPath = `${path}.${field.name}`
      const [step = steps.length, other] = positions[at] ?? []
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
    const value = field.defaultValue()
    if (value !== undefined) return { _read: typeof value === 'object' && value !== null ? field.defaultValue : () => value }
    const lack = field.defaultJson === undefined ? 'no default' : `a default that is not a valid ${describeType(field.type)}`
    return this.fail(path, `the writer lacks this field, and the reader has ${lack}`)
  }

  private enum(reader: EnumType, writer: EnumType, path: string): Decoder {
    if (areEqual(reader.symbols, writer.symbols)) return reader
    const symbols = writer.symbols.map((written) => {
      const symbol = reader._check(written) ? written : reader.default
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
  return JSON.stringify([reader.name, writer.name])
}

/** Resolution does not convert values, so a change of the unit would change every value. Plain numbers and bytes have no unit. */
function unitOf(type: Type): string | undefined {
  if (type instanceof LogicalType) return type.conversion.unit
  return type.typeName === 'string' ? 'string' : undefined
}

/** Encodes and decodes the bytes after a record's schema id. If the schema is `bytes`, Confluent's serializers omit the length. */
import { inspect } from 'node:util'
import type { JsonObject } from '../exact-json.ts'
import type { Type } from './avsc.ts'
import { checkValueCount, Input } from './input.ts'
import { resolve, rootPath } from './resolution.ts'
import { LogicalType, LongType } from './scalars.ts'
import { ArrayType, branchesOf, describeType, fieldValue, MapType, Output, RecordType, UnionType } from './types.ts'

const scratch = Buffer.allocUnsafeSlow(64 * 1024)

export function payloadDecoder(reader: Type, writer: Type): (bytes: Buffer, start: number) => unknown {
  const decoder = reader === writer ? reader : resolve(reader, writer).decoder
  const lacksLength = writer.typeName === 'bytes'
  return (bytes, start) => {
    const input = lacksLength ? new Input(write(writer, bytes.subarray(start), Buffer.alloc(0))) : new Input(bytes, start)
    const value = decoder._read(input)
    input.checkBounds()
    if (input.pos < input.buf.length) throw new Error(`the Avro payload has ${input.buf.length - input.pos} trailing bytes`)
    return value
  }
}

/** Returns the prefix followed by the payload. The error for an invalid value names the field. */
export function encodePayload(type: Type, value: unknown, prefix: Uint8Array): Buffer {
  if (type.typeName === 'bytes' && type._check(value))
    return Buffer.concat([prefix, (type instanceof LogicalType ? type.underlyingValue(value) : value) as Buffer])
  try {
    return write(type, value, prefix)
  } catch (error) {
    checkValue(type, value, rootPath(type))
    throw error
  }
}

function write(type: Type, value: unknown, prefix: Uint8Array): Buffer {
  const tap = new Output(scratch, prefix.length)
  type._write(tap, value)
  checkValueCount(tap.values, tap.pos - prefix.length)
  const bytes = Buffer.allocUnsafe(tap.pos)
  if (tap.pos <= scratch.length) scratch.copy(bytes, 0, 0, tap.pos)
  else type._write(new Output(bytes, prefix.length), value)
  bytes.set(prefix)
  return bytes
}

function checkValue(type: Type, value: unknown, path: string): void {
  if (!type._check(value))
    throw new Error(`${path}: expected ${expectation(type)}, got ${inspect(value, { depth: -1, maxStringLength: 40 })}`)
  if (type instanceof UnionType) checkValue(...(type.unwrap(value) as [Type, unknown]), path)
  if (type instanceof RecordType) checkRecord(type, value as JsonObject, path)
  if (type instanceof MapType)
    for (const [key, item] of Object.entries(value as object)) checkValue(type.valuesType, item, `${path}.${key}`)
  if (type instanceof ArrayType)
    for (const [index, item] of (value as unknown[]).entries()) checkValue(type.itemsType, item, `${path}[${index}]`)
}

function checkRecord(type: RecordType, value: JsonObject, path: string): void {
  for (const name in value)
    if (value[name] !== undefined && !type.fieldNames.has(name)) throw new Error(`${path}.${name}: the schema has no such field`)
  for (const field of type.fields) checkValue(field.type, fieldValue(field, value), `${path}.${field.name}`)
}

function expectation(type: Type): string {
  let expected = describeType(type)
  if (type instanceof UnionType && type.isWrapped) return `an object whose only key is one of ${expected}`
  if (type instanceof LongType) expected += ' (a safe integer or a 64-bit bigint)'
  if (type.typeName === 'bytes' || type.typeName === 'fixed') expected += ' (a Buffer)'
  for (const branch of branchesOf(type)) if (branch instanceof LogicalType) expected += ` or ${branch.conversion.description}`
  return expected
}

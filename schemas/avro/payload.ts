/** Encodes and decodes the bytes after a record's schema id. If the schema is `bytes`, Confluent's serializers omit the length. */
import { inspect } from 'node:util'
import type { Type } from './avsc.ts'
import { checkValueCount, Input } from './input.ts'
import { resolve, rootPath } from './resolution.ts'
import {
  ArrayType,
  describeType,
  fieldValue,
  hasProperties,
  isMapValue,
  isUnion,
  LongType,
  MapType,
  Output,
  RecordType,
  unwrap,
  WrappedUnion,
} from './types.ts'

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
  if (Buffer.isBuffer(value) && type.typeName === 'bytes') return Buffer.concat([prefix, value])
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
  if (isUnion(type)) {
    const [branch, content] = unwrap(type, value)
    checkValue(branch ?? mismatch(type, value, path), content, path)
  } else if (type instanceof RecordType) checkRecord(type, value, path)
  else if (type instanceof MapType) {
    if (!isMapValue(value)) mismatch(type, value, path)
    for (const [key, item] of Object.entries(value)) checkValue(type.valuesType, item, `${path}.${key}`)
  } else if (type instanceof ArrayType && Array.isArray(value)) {
    for (const [index, item] of value.entries()) checkValue(type.itemsType, item, `${path}[${index}]`)
  } else if (!type.isValid(value)) mismatch(type, value, path)
}

function checkRecord(type: RecordType, value: unknown, path: string): void {
  if (!hasProperties(value)) mismatch(type, value, path)
  const declared = new Set(type.fields.map(({ name }) => name))
  for (const name in value)
    if (value[name] !== undefined && !declared.has(name)) throw new Error(`${path}.${name}: the schema has no such field`)
  for (const field of type.fields) checkValue(field.type, fieldValue(field, value), `${path}.${field.name}`)
}

function mismatch(type: Type, value: unknown, path: string): never {
  let expected = describeType(type)
  if (type instanceof LongType) expected += ' (a safe integer or a 64-bit bigint)'
  if (type instanceof WrappedUnion) expected = `an object whose only key is one of ${expected}`
  if (type.typeName === 'bytes' || type.typeName === 'fixed') expected += ' (a Buffer)'
  throw new Error(`${path}: expected ${expected}, got ${inspect(value, { depth: -1, maxStringLength: 40 })}`)
}

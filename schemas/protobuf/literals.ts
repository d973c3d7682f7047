/** Reads and writes the literals of `.proto` text. The text format of `@bufbuild/protobuf` has the same literals, and reads them exactly. */
import { isUtf8 } from 'node:buffer'
import { fromText } from '@bufbuild/protobuf/txtpb'
import * as pb from '@bufbuild/protobuf/wkt'
import { shortestFloat } from '../floats.ts'
import { keywordOf } from './descriptors.ts'

const ESCAPES: Readonly<Record<string, string>> = { '\n': '\\n', '\r': '\\r', '\t': '\\t', '"': '\\"', "'": "\\'", '\\': '\\\\' }

export function int32Of(literal: string): number {
  try {
    return fromText(pb.Int32ValueSchema, `value: ${literal}`).value
  } catch (cause) {
    throw new Error(`${literal} is not a 32-bit integer`, { cause })
  }
}

export function bytesOf(literal: string): Buffer {
  try {
    return Buffer.from(fromText(pb.BytesValueSchema, `value: ${literal}`).value)
  } catch (cause) {
    throw new Error(`${literal} is not a valid string`, { cause })
  }
}

export function stringOf(literal: string): string {
  const bytes = bytesOf(literal)
  if (!isUtf8(bytes)) throw new Error(`${literal} is not valid UTF-8`)
  return bytes.toString()
}

function escapeCharacter(character: string): string {
  return ESCAPES[character] ?? `\\${character.charCodeAt(0).toString(8).padStart(3, '0')}`
}

/** Escapes bytes as in C, which is how a descriptor stores the default of a `bytes` field. */
export function escapeBytes(bytes: Uint8Array): string {
  return Buffer.from(bytes)
    .toString('latin1')
    .replace(/[^ -~]|["'\\]/g, escapeCharacter)
}

export function quote(text: string): string {
  return `"${text.replace(/[^ -~\u0080-\uffff]|["\\]/g, escapeCharacter)}"`
}

/** Validates the default value of a field, and gives it one spelling. */
export function canonicalDefault({ type, defaultValue }: pb.FieldDescriptorProto, path: string): string {
  try {
    return respell(keywordOf(type), defaultValue)
  } catch (cause) {
    throw new Error(`${path}: ${defaultValue} is not a valid default for the type ${keywordOf(type)}`, { cause })
  }
}

function respell(type: string, value: string): string {
  const text = `value: ${value}`
  if (type === 'bytes') return escapeBytes(bytesOf(`"${value}"`))
  if (type === 'bool') return String(fromText(pb.BoolValueSchema, text).value)
  const isUnsigned = /^(uint|fixed)/.test(type)
  if (type.endsWith('32')) return String(fromText(isUnsigned ? pb.UInt32ValueSchema : pb.Int32ValueSchema, text).value)
  if (type.endsWith('64')) return String(fromText(isUnsigned ? pb.UInt64ValueSchema : pb.Int64ValueSchema, text).value)
  if (type !== 'float' && type !== 'double') return value
  // Unlike `.proto` text, the text format has no hexadecimal or octal floats.
  const decimal = value.replace(/(?<=^-?)0(x[\da-f]+|[0-7]+)$/i, (digits) => respell('uint64', digits))
  const number = fromText(pb.DoubleValueSchema, `value: ${decimal}`).value
  if (Object.is(number, -0)) return '-0'
  return String(type === 'float' ? shortestFloat(number) : number)
    .replace('Infinity', 'inf')
    .toLowerCase()
}

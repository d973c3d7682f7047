/** Validates the default value of a field, and gives it one spelling. */
import { fromText } from '@bufbuild/protobuf/txtpb'
import * as pb from '@bufbuild/protobuf/wkt'
import { keywordOf, shortestFloat } from './descriptors.ts'
import { escapeBytes } from './tokens.ts'

export function canonicalDefault({ type, defaultValue }: pb.FieldDescriptorProto, path: string): string {
  try {
    return respell(keywordOf(type), defaultValue)
  } catch (cause) {
    throw new Error(`${path}: ${defaultValue} is not a valid default for the type ${keywordOf(type)}`, { cause })
  }
}

function respell(type: string, value: string): string {
  const text = `value: ${value}`
  if (type === 'bytes') return escapeBytes(fromText(pb.BytesValueSchema, `value: "${value}"`).value)
  if (type === 'bool') return String(fromText(pb.BoolValueSchema, text).value)
  const isUnsigned = /^(uint|fixed)/.test(type)
  if (type.endsWith('32')) return String(fromText(isUnsigned ? pb.UInt32ValueSchema : pb.Int32ValueSchema, text).value)
  if (type.endsWith('64')) return String(fromText(isUnsigned ? pb.UInt64ValueSchema : pb.Int64ValueSchema, text).value)
  if (type !== 'float' && type !== 'double') return value
  const number = fromText(pb.DoubleValueSchema, text).value
  if (Object.is(number, -0)) return '-0'
  return String(type === 'float' ? shortestFloat(number) : number)
    .replace('Infinity', 'inf')
    .toLowerCase()
}

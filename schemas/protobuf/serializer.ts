/** Converts between an application's values and the payloads of one message type. */
import { create, type DescField, type DescMessage, type Message, ScalarType, toBinary } from '@bufbuild/protobuf'
import { scalarZeroValue } from '@bufbuild/protobuf/reflect'
import { isWrapperDesc } from '@bufbuild/protobuf/wkt'
import type { SchemaSource } from '../format.ts'
import { messageIncompatibilities } from './compatibility.ts'
import { compile } from './compiler.ts'
import { check } from './json-scalars.ts'
import { decodeMessage, MESSAGE_DEPTH_MAX, messageIndexes, messageNamed, selectMessage } from './payload.ts'

export interface MessageSerializer {
  encode(value: unknown, prefix: Buffer): Buffer
  decoderOf(writer: SchemaSource): (bytes: Buffer, start: number) => Message
}

export function serializerOf(source: SchemaSource, name: string | undefined): MessageSerializer {
  const reader = compile(source)
  const type = messageNamed(reader.file, name)
  const indexes = messageIndexes(type)
  return {
    encode(value, prefix) {
      checkMessage(type, value, type.name, 1)
      return Buffer.concat([prefix, indexes, toBinary(type, create(type, value))])
    },
    decoderOf(writerSource) {
      const writer = compile(writerSource)
      const written = writer.registry.getMessage(type.typeName)
      if (written?.file !== writer.file) throw new Error(`it has no message ${type.typeName}`)
      const problems = messageIncompatibilities(reader, writer, type.typeName)
      if (problems.length > 0) throw new Error(problems.join('; '))
      return (bytes, start) => {
        const selected = selectMessage(writer, bytes.subarray(start), written)
        if (selected.type !== written) throw new Error(`the record has the type ${selected.type.typeName}, expected ${type.typeName}`)
        return decodeMessage(type, selected.bytes)
      }
    },
  }
}

/** `create` and `toBinary` alone would drop misspelled fields, and convert values of the wrong type. */
function checkMessage(type: DescMessage, value: unknown, path: string, depth: number): asserts value is Record<string, unknown> {
  if (depth > MESSAGE_DEPTH_MAX) throw new Error(`messages are nested more than ${MESSAGE_DEPTH_MAX} deep`)
  check(isObject(value) && (value['$typeName'] ?? type.typeName) === type.typeName, path, `a ${type.typeName} message`)
  for (const [name, item] of Object.entries(value)) {
    if (item === undefined || item === null || name === '$typeName' || name === '$unknown') continue
    const field = Object.hasOwn(type.field, name) ? type.field[name] : undefined
    if (field !== undefined && field.oneof === undefined) {
      checkField(field, item, `${path}.${name}`, depth)
      continue
    }
    const oneof = type.oneofs.find(({ localName }) => localName === name)
    if (oneof === undefined) throw new Error(`${path}.${name}: the fields are ${type.members.map(({ localName }) => localName).join(', ')}`)
    check(isObject(item), `${path}.${name}`, '{ case, value }')
    const selected = oneof.fields.find(({ localName }) => localName === item['case'])
    if (selected !== undefined) checkValue(selected, item['value'], `${path}.${name}.value`, depth)
    else
      check(
        Object.values(item).every((one) => one === undefined),
        `${path}.${name}`,
        '{ case, value } with a field of the oneof as the case',
      )
  }
}

function checkField(field: DescField, value: unknown, path: string, depth: number): void {
  if (field.fieldKind === 'list') {
    check(Array.isArray(value), path, 'an array')
    for (const [at, item] of value.entries()) checkValue(field, item, `${path}[${at}]`, depth)
  } else if (field.fieldKind === 'map') {
    check(isObject(value), path, 'an object')
    const keyPattern = field.mapKey === ScalarType.BOOL ? /^(true|false)$/ : /^(0|-?[1-9]\d*)$/
    for (const [key, item] of Object.entries(value)) {
      check(field.mapKey === ScalarType.STRING ? key.isWellFormed() : keyPattern.test(key), `${path}.${key}`, "a key of the map's key type")
      checkValue(field, item, `${path}.${key}`, depth)
    }
  } else checkValue(field.message !== undefined && isWrapperDesc(field.message) ? field.message.fields[0] : field, value, path, depth)
}

/** `toBinary` checks the ranges of numbers. */
function checkValue({ message, scalar = ScalarType.INT32, parent }: DescField, value: unknown, path: string, depth: number): void {
  const expected = typeof scalarZeroValue(scalar, false)
  if (message?.typeName === 'google.protobuf.Struct' && parent.typeName !== 'google.protobuf.Value')
    check(isObject(value) && isJson(value), path, 'a JSON object')
  else if (message !== undefined) checkMessage(message, value, path, depth + 1)
  else if (expected === 'object') check(ArrayBuffer.isView(value), path, 'a Uint8Array')
  else if (expected === 'string') check(typeof value === 'string' && value.isWellFormed(), path, 'a string of valid Unicode')
  else if (expected !== 'bigint') check(typeof value === expected, path, `a ${expected}`)
  else check(typeof value === 'number' ? Number.isSafeInteger(value) : /^-?\d+$/.test(String(value)), path, 'a bigint or a safe integer')
}

/** Excludes arrays, maps and dates. */
function isObject(value: unknown): value is Record<string, unknown> {
  return Object.prototype.toString.call(value) === '[object Object]'
}

function isJson(value: unknown): boolean {
  if (isObject(value) || Array.isArray(value)) return Object.values(value).every(isJson)
  return value === null || ['string', 'number', 'boolean'].includes(typeof value)
}

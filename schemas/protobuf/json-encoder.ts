/**
 * The inverse of `json.ts`, which also accepts ProtoJSON. Like the Protobuf runtimes, it writes fields in the order of their numbers and omits
 * implicit defaults, so that a key has the same bytes as from other clients.
 */
import { type DescExtension, type DescField, type DescMessage, fromJson, type Registry, ScalarType, toBinary } from '@bufbuild/protobuf'
import { BinaryWriter, WireType } from '@bufbuild/protobuf/wire'
import { EmptySchema, isWrapperDesc, FeatureSet_FieldPresence as Presence } from '@bufbuild/protobuf/wkt'
import { isJsonObject, isSameNumber, type JsonObject, numberText, parseExact } from '../exact-json.ts'
import { base64Bytes, check, enumNumber, isZero, type Scalar, scalarOf, writeScalar } from './json-scalars.ts'
import { typeOfUrl, wellKnownName } from './json.ts'
import { decodeMessage, MESSAGE_DEPTH_MAX, wireTypeOf } from './payload.ts'

type Field = DescField | DescExtension

const STRING_FORMS: Readonly<Record<string, string>> = {
  Timestamp: 'an RFC 3339 time, such as "2026-01-31T12:00:00Z"',
  Duration: 'seconds, such as "1.5s"',
  FieldMask: 'camelCase paths that are separated by commas',
}

export function encodeJson(type: DescMessage, json: string, registry: Registry): Uint8Array {
  const bytes = new Encoder(registry).encode(type, parseExact(json), type.name)
  // The bytes of `$unknown` can contradict the schema.
  decodeMessage(type, bytes)
  return bytes
}

class Encoder {
  readonly #registry: Registry
  readonly #writer = new BinaryWriter()
  #depth: number

  constructor(registry: Registry, depth = 0) {
    this.#registry = registry
    this.#depth = depth
  }

  encode(type: DescMessage, json: unknown, path: string): Uint8Array {
    this.#message(type, json, path)
    return this.#writer.finish()
  }

  #message(type: DescMessage, json: unknown, path: string): void {
    // The content of an `Any` has a limit of its own. `decodeMessage` enforces the exact one.
    if (++this.#depth > 2 * MESSAGE_DEPTH_MAX) throw new Error(`messages are nested more than ${MESSAGE_DEPTH_MAX} deep`)
    const name = wellKnownName(type)
    const unwrapped = unwrappedField(type, json, path)
    if (unwrapped !== undefined) this.#field(unwrapped, json, path)
    else if (!isJsonObject(json)) this.#writer.raw(stringFormBytes(type, json, path))
    else if (name === 'Any' && '@type' in json) this.#any(json, path)
    else this.#members(type, json, path)
    this.#depth--
  }

  #any({ '@type': url, ...members }: JsonObject, path: string): void {
    const type = typeOfUrl(String(url), this.#registry)
    check(typeof url === 'string' && type !== undefined, `${path}.@type`, 'a message that the schema declares or imports')
    const isSpecial = wellKnownName(type) !== undefined && Object.keys(members).join() === 'value'
    const bytes = new Encoder(this.#registry, this.#depth).encode(type, isSpecial ? members['value'] : members, path)
    this.#writer.tag(1, WireType.LengthDelimited).string(url)
    if (bytes.length > 0) this.#writer.tag(2, WireType.LengthDelimited).bytes(bytes)
  }

  #members(type: DescMessage, { $unknown, ...members }: JsonObject, path: string): void {
    const assigned = new Map<object, { field: Field; name: string }>()
    for (const [name, json] of Object.entries(members)) {
      const field = this.#fieldNamed(type, name, path)
      if (json === null && !canHoldNull(field)) continue
      const other = assigned.get(field.oneof ?? field)
      if (other !== undefined) throw new Error(`${path}.${name}: it cannot be set together with ${other.name}`)
      assigned.set(field.oneof ?? field, { field, name })
    }
    for (const { field, name } of [...assigned.values()].sort((a, b) => a.field.number - b.field.number))
      this.#field(field, members[name], `${path}.${name}`)
    const missing = type.fields.find((field) => field.presence === Presence.LEGACY_REQUIRED && !assigned.has(field))
    if ($unknown !== undefined) this.#writer.raw(unknownBytes($unknown, `${path}.$unknown`))
    else if (missing !== undefined) throw new Error(`${path}.${missing.name}: the required field is missing`)
  }

  #fieldNamed({ fields, typeName }: DescMessage, name: string, path: string): Field {
    const exact = fields.find((field) => field.name === name)
    if (exact !== undefined) return exact
    const extension = /^\[.+\]$/.test(name) ? this.#registry.getExtension(name.slice(1, -1)) : undefined
    if (extension?.extendee.typeName === typeName) return extension
    const [field, other] = fields.filter(({ jsonName }) => jsonName === name)
    if (field !== undefined && other === undefined) return field
    throw new Error(`${path}.${name}: there is no such field; the fields are ${fields.map((one) => one.name).join(', ') || 'none'}`)
  }

  #field(field: Field, json: unknown, path: string): void {
    if (field.fieldKind === 'map') this.#map(field, json, path)
    else if (field.fieldKind === 'list') {
      check(Array.isArray(json), path, 'an array')
      if (field.packed && json.length > 0) {
        this.#writer.tag(field.number, WireType.LengthDelimited).fork()
        for (const [at, item] of json.entries())
          writeScalar(this.#writer, field.scalar ?? ScalarType.INT32, fieldScalar(field, item, `${path}[${at}]`))
        this.#writer.join()
      } else for (const [at, item] of json.entries()) this.#value(field, field.number, item, `${path}[${at}]`)
    } else if (field.presence !== Presence.IMPLICIT || !isZero(fieldScalar(field, json, path))) this.#value(field, field.number, json, path)
  }

  #map(field: DescField & { fieldKind: 'map' }, json: unknown, path: string): void {
    const { mapKey, number } = field
    check(isJsonObject(json), path, 'an object')
    for (const [name, item] of Object.entries(json)) {
      const key = mapKey === ScalarType.BOOL ? name === 'true' : scalarOf(mapKey, name, `${path}.${name}`)
      check(String(key) === name, `${path}.${name}`, "a key of the map's key type")
      writeScalar(this.#writer.tag(number, WireType.LengthDelimited).fork().tag(1, wireTypeOf(mapKey)), mapKey, key)
      this.#value(field, 2, item, `${path}.${name}`)
      this.#writer.join()
    }
  }

  #value(field: Field, number: number, json: unknown, path: string): void {
    if (field.message === undefined) {
      const scalar = field.scalar ?? ScalarType.INT32
      writeScalar(this.#writer.tag(number, wireTypeOf(scalar)), scalar, fieldScalar(field, json, path))
    } else if (field.delimitedEncoding) {
      this.#writer.tag(number, WireType.StartGroup)
      this.#message(field.message, json, path)
      this.#writer.tag(number, WireType.EndGroup)
    } else {
      this.#writer.tag(number, WireType.LengthDelimited).fork()
      this.#message(field.message, json, path)
      this.#writer.join()
    }
  }
}

/** Decoded lists and maps can contain numbers that their closed enum does not declare. */
function fieldScalar(field: Field, json: unknown, path: string): Scalar {
  if (field.enum === undefined) return scalarOf(field.scalar as ScalarType, json, path)
  return enumNumber(field.enum, field.enum.open || field.fieldKind !== 'enum', json, path)
}

/** For any other field, null means that it is not set. */
function canHoldNull(field: Field): boolean {
  if (field.fieldKind === 'enum') return field.enum.typeName === 'google.protobuf.NullValue'
  return field.fieldKind === 'message' && wellKnownName(field.message) === 'Value'
}

/** If the JSON of a well-known type is that of one of its fields, returns that field. */
function unwrappedField(type: DescMessage, json: unknown, path: string): DescField | undefined {
  const [name, isObject] = [wellKnownName(type), isJsonObject(json)]
  if (name === undefined || (isJsonObject(json) && '$unknown' in json)) return undefined
  if (name !== 'Value')
    return name === 'Struct' || (!isObject && (name === 'ListValue' || isWrapperDesc(type))) ? type.fields[0] : undefined
  if (isObject || Array.isArray(json)) return type.field[isObject ? 'structValue' : 'listValue']
  const number = numberText(json)
  if (number === undefined) return type.field[json === null ? 'nullValue' : typeof json === 'string' ? 'stringValue' : 'boolValue']
  if (/^-?\d{16,308}$/.test(number) && !isSameNumber(Number(number), number) && BigInt(Number(number)) !== BigInt(number))
    throw new Error(`${path}: a double would round ${number}; write it as a string`)
  return type.field['numberValue']
}

/** `fromJson` alone would read 30 February as a day in March, and ignore text after a duration. */
function stringFormBytes(type: DescMessage, json: unknown, path: string): Uint8Array {
  const name = wellKnownName(type) ?? ''
  const expected = STRING_FORMS[name]
  check(expected !== undefined && typeof json === 'string' && json.isWellFormed(), path, expected ?? 'an object')
  check(name !== 'Duration' || /^-?\d+(\.\d{1,9})?s$/.test(json), path, expected)
  check(name !== 'Timestamp' || new Date(json.slice(0, 10)).getUTCDate() === Number(json.slice(8, 10)), path, expected)
  try {
    return toBinary(type, fromJson(type, json))
  } catch (cause) {
    throw new Error(`${path}: expected ${expected}`, { cause })
  }
}

function unknownBytes(json: unknown, path: string): Uint8Array {
  try {
    const bytes = base64Bytes(json, path)
    decodeMessage(EmptySchema, bytes)
    return bytes
  } catch (cause) {
    throw new Error(`${path}: expected Protobuf fields in base64`, { cause })
  }
}

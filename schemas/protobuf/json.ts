/**
 * Converts a message to JSON for display and filters. It differs from ProtoJSON in that it uses the `.proto` field names, includes implicit
 * defaults, writes 64-bit integers as exact numbers, and keeps undeclared fields as base64 in `$unknown`.
 */
import {
  type DescExtension,
  type DescField,
  type DescMessage,
  equals,
  fromJsonString,
  isMessage,
  type Message,
  type Registry,
  ScalarType,
  toJsonString,
} from '@bufbuild/protobuf'
import { isReflectMessage, type ReflectMap, type ReflectMessage, reflect } from '@bufbuild/protobuf/reflect'
import { BinaryWriter } from '@bufbuild/protobuf/wire'
import { AnySchema, isWrapperDesc, FeatureSet_FieldPresence as Presence, StructSchema, ValueSchema } from '@bufbuild/protobuf/wkt'
import { shortestFloat } from '../floats.ts'
import { decodeMessage, MESSAGE_DEPTH_MAX } from './payload.ts'

const HAS_SPECIAL_JSON = /^google\.protobuf\.(Any|Timestamp|Duration|FieldMask|Struct|Value|ListValue)$/

/** The name of a well-known type that has a special JSON form. */
export function wellKnownName(type: DescMessage): string | undefined {
  return HAS_SPECIAL_JSON.test(type.typeName) || isWrapperDesc(type) ? type.name : undefined
}

export function typeOfUrl(url: string, registry: Registry): DescMessage | undefined {
  return registry.getMessage(url.slice(url.lastIndexOf('/') + 1))
}

export function messageJson(message: ReflectMessage, registry: Registry, depth = 1): string {
  return wellKnownJson(message, registry, depth) ?? `{${membersOf(message, registry, depth).join(',')}}`
}

/** Returns undefined for other types, and for values that the special form cannot represent, such as a timestamp after the year 9999. */
function wellKnownJson(reflected: ReflectMessage, registry: Registry, depth: number): string | undefined {
  const { desc, message } = reflected
  const name = wellKnownName(desc)
  if (name === undefined || needsFields(message)) return undefined
  try {
    if (name === 'Struct' || name.endsWith('Value')) {
      const field = (desc.fields.find((one) => reflected.isSet(one)) ?? desc.fields[0]) as DescField
      return field.enum === undefined ? fieldJson(field, reflected.get(field), registry, depth) : 'null'
    }
    if (!isMessage(message, AnySchema)) {
      const json = toJsonString(desc, message)
      return name !== 'FieldMask' || equals(desc, message, fromJsonString(desc, json)) ? json : undefined
    }
    const type = depth > MESSAGE_DEPTH_MAX ? undefined : typeOfUrl(message.typeUrl, registry)
    if (type === undefined) return undefined
    const content = reflect(type, decodeMessage(type, message.value))
    const special = wellKnownJson(content, registry, depth + 1)
    const members = special === undefined ? membersOf(content, registry, depth + 1) : [`"value":${special}`]
    return `{${[`"@type":${JSON.stringify(message.typeUrl)}`, ...members].join(',')}}`
  } catch {
    return undefined
  }
}

/** Whether the special form would lose a part of the message, or be read as another value. */
function needsFields(message: Message): boolean {
  if (message.$unknown !== undefined) return true
  if (isMessage(message, StructSchema)) return Object.hasOwn(message.fields, '$unknown')
  if (!isMessage(message, ValueSchema)) return false
  const { case: kind, value } = message.kind
  if (typeof value === 'number') return kind === 'nullValue' ? value !== 0 : !Number.isFinite(value)
  return typeof value === 'object' ? needsFields(value) : value === undefined
}

function membersOf(message: ReflectMessage, registry: Registry, depth: number): string[] {
  const members = message.fields
    .filter((field) => field.presence === Presence.IMPLICIT || message.isSet(field))
    .map((field) => `"${field.name}":${fieldJson(field, message.get(field), registry, depth)}`)
  // Any other object would be taken for the special form of these two types.
  let unknown = /^google\.protobuf\.(Struct|Value)$/.test(message.desc.typeName) ? new BinaryWriter() : undefined
  for (const [number, occurrences] of Map.groupBy(message.getUnknown() ?? [], ({ no }) => no)) {
    const extension = registry.getExtensionFor(message.desc, number)
    const writer = new BinaryWriter()
    for (const { wireType, data } of occurrences) writer.tag(number, wireType).raw(data)
    const bytes = writer.finish()
    const json = extension === undefined ? undefined : extensionJson(extension, bytes, registry, depth)
    if (json === undefined) unknown = (unknown ?? new BinaryWriter()).raw(bytes)
    else members.push(`"[${extension?.typeName}]":${json}`)
  }
  if (unknown !== undefined) members.push(`"$unknown":${bytesJson(unknown.finish())}`)
  return members
}

/** For each extension, a message type that has it as its only field. `getExtension` would not check the bytes. */
const containers = new WeakMap<DescExtension, DescMessage>()

/** Returns undefined if the bytes are not a value of the extension's type. */
function extensionJson(extension: DescExtension, bytes: Uint8Array, registry: Registry, depth: number): string | undefined {
  if (depth > MESSAGE_DEPTH_MAX) return undefined
  let type = containers.get(extension)
  if (type === undefined) {
    const fields = [{ ...extension, kind: 'field', parent: extension.extendee, localName: 'value' } as DescField]
    type = { ...extension.extendee, fields, members: fields, oneofs: [] }
    containers.set(extension, type)
  }
  try {
    const [field, container] = [type.fields[0] as DescField, reflect(type, decodeMessage(type, bytes))]
    return container.getUnknown() === undefined ? fieldJson(field, container.get(field), registry, depth) : undefined
  } catch {
    return undefined
  }
}

function fieldJson(field: DescField, value: unknown, registry: Registry, depth: number): string {
  const json = (item: unknown): string => valueJson(field, item, registry, depth)
  if (field.fieldKind === 'list') return `[${Array.from(value as Iterable<unknown>, json).join(',')}]`
  if (field.fieldKind !== 'map') return json(value)
  return `{${Array.from(value as ReflectMap, ([key, item]) => `${JSON.stringify(String(key))}:${json(item)}`).join(',')}}`
}

function valueJson(field: DescField, value: unknown, registry: Registry, depth: number): string {
  if (isReflectMessage(value)) return messageJson(value, registry, depth + 1)
  if (field.enum !== undefined) return JSON.stringify(field.enum.values.find(({ number }) => number === value)?.name ?? value)
  if (typeof value === 'bigint') return String(value)
  if (ArrayBuffer.isView(value)) return bytesJson(value as Uint8Array)
  if (typeof value !== 'number') return JSON.stringify(value)
  if (!Number.isFinite(value)) return `"${value}"`
  return Object.is(value, -0) ? '-0' : String(field.scalar === ScalarType.FLOAT ? shortestFloat(value) : value)
}

function bytesJson(bytes: Uint8Array): string {
  return `"${Buffer.from(bytes).toString('base64')}"`
}

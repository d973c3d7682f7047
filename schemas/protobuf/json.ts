/**
 * Converts a message to JSON for display and filters. It differs from ProtoJSON in that it uses the `.proto` field names, includes implicit
 * defaults, writes 64-bit integers as exact numbers, and keeps undeclared fields as base64 in `$unknown`.
 */
import { type DescExtension, type DescField, getExtension, isMessage, type Registry, ScalarType, toJsonString } from '@bufbuild/protobuf'
import { isReflectMessage, type ReflectMap, type ReflectMessage, reflect } from '@bufbuild/protobuf/reflect'
import { BinaryWriter } from '@bufbuild/protobuf/wire'
import { AnySchema, isWrapperDesc, FeatureSet_FieldPresence as Presence } from '@bufbuild/protobuf/wkt'
import { shortestFloat } from './descriptors.ts'
import { decodeMessage, MESSAGE_DEPTH_MAX } from './payload.ts'

const HAS_SPECIAL_JSON = /^google\.protobuf\.(Timestamp|Duration|FieldMask|Struct|Value|ListValue)$/

export function messageJson(message: ReflectMessage, registry: Registry, depth = 1): string {
  return wellKnownJson(message, registry, depth) ?? `{${membersOf(message, registry, depth).join(',')}}`
}

/** Returns undefined for other types, and for values that the special form cannot represent, such as a timestamp after the year 9999. */
function wellKnownJson(reflected: ReflectMessage, registry: Registry, depth: number): string | undefined {
  const { desc, message } = reflected
  if (!desc.typeName.startsWith('google.protobuf.') || message.$unknown !== undefined) return undefined
  try {
    if (HAS_SPECIAL_JSON.test(desc.typeName)) return toJsonString(desc, message)
    if (isWrapperDesc(desc)) return valueJson(desc.fields[0], reflected.get(desc.fields[0]), registry, depth)
    if (!isMessage(message, AnySchema) || depth > MESSAGE_DEPTH_MAX) return undefined
    const type = registry.getMessage(message.typeUrl.slice(message.typeUrl.lastIndexOf('/') + 1))
    if (type === undefined) return undefined
    const content = reflect(type, decodeMessage(type, message.value))
    const special = wellKnownJson(content, registry, depth + 1)
    const members = special === undefined ? membersOf(content, registry, depth + 1) : [`"value":${special}`]
    return `{${[`"@type":${JSON.stringify(message.typeUrl)}`, ...members].join(',')}}`
  } catch {
    return undefined
  }
}

function membersOf(message: ReflectMessage, registry: Registry, depth: number): string[] {
  const members = message.fields
    .filter((field) => field.presence === Presence.IMPLICIT || message.isSet(field))
    .map((field) => `"${field.name}":${fieldJson(field, message.get(field), registry, depth)}`)
  let unknown: BinaryWriter | undefined
  for (const [number, occurrences] of Map.groupBy(message.getUnknown() ?? [], ({ no }) => no)) {
    const extension = registry.getExtensionFor(message.desc, number)
    if (extension === undefined) {
      unknown ??= new BinaryWriter()
      for (const { wireType, data } of occurrences) unknown.tag(number, wireType).raw(data)
    } else members.push(`"[${extension.typeName}]":${fieldJson(extension, getExtension(message.message, extension), registry, depth)}`)
  }
  if (unknown !== undefined) members.push(`"$unknown":${bytesJson(unknown.finish())}`)
  return members
}

function fieldJson(field: DescField | DescExtension, value: unknown, registry: Registry, depth: number): string {
  const json = (item: unknown): string => valueJson(field, item, registry, depth)
  if (field.fieldKind === 'list') return `[${Array.from(value as Iterable<unknown>, json).join(',')}]`
  if (field.fieldKind !== 'map') return json(value)
  return `{${Array.from(value as ReflectMap, ([key, item]) => `${JSON.stringify(String(key))}:${json(item)}`).join(',')}}`
}

function valueJson(field: DescField | DescExtension, value: unknown, registry: Registry, depth: number): string {
  if (isReflectMessage(value)) return messageJson(value, registry, depth + 1)
  if (field.message !== undefined && isMessage(value)) return messageJson(reflect(field.message, value), registry, depth + 1)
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

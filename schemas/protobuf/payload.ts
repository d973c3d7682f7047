/** The part of a record after the schema id: the indexes that select a message of the schema, and then that message. */
import { isUtf8 } from 'node:buffer'
import { type DescField, type DescFile, type DescMessage, fromBinary, type Message, ScalarType } from '@bufbuild/protobuf'
import { nestedTypes } from '@bufbuild/protobuf/reflect'
import { BinaryReader, BinaryWriter, WireType } from '@bufbuild/protobuf/wire'
import { FeatureSet_FieldPresence as Presence } from '@bufbuild/protobuf/wkt'
import { TidemarkError } from '../../protocol/errors.ts'
import type { CompiledSchema } from './compiler.ts'
import { qualify } from './descriptors.ts'

/** The maximum nesting depth of messages in a record, as in the Protobuf runtimes. */
export const MESSAGE_DEPTH_MAX = 100
/** The tag of field 1 with wire type 0. No message starts with a smaller byte. */
const TAG_MIN = 8

/** Finds a message by its name, with or without the package. The default is the first message. */
export function messageNamed(file: DescFile, name: string | undefined): DescMessage {
  const withName = (fullName: string) => Iterator.from(nestedTypes(file)).find(({ typeName }) => typeName === fullName)
  const type = name === undefined ? file.messages[0] : (withName(name) ?? withName(qualify(file.proto.package, name)))
  if (type?.kind !== 'message') throw new Error(`the Protobuf schema has no ${name === undefined ? 'messages' : `message ${name}`}`)
  return type
}

/** Indexes count map entries, which `nestedMessages` omits. */
export function messageIndexes(message: DescMessage): Uint8Array {
  const indexes: number[] = []
  for (let type: DescMessage | undefined = message; type !== undefined; type = type.parent)
    indexes.unshift((type.parent?.proto.nestedType ?? type.file.proto.messageType).indexOf(type.proto))
  const writer = new BinaryWriter()
  for (const value of indexes.join() === '0' ? [0] : [indexes.length, ...indexes]) writer.sint32(value)
  return writer.finish()
}

/** Returns the type that a payload selects, and the bytes of the message. `expected` is the codec's type, which resolves some ambiguous payloads. */
export function selectMessage(
  { file, indexesEntries }: CompiledSchema,
  payload: Uint8Array,
  expected?: DescMessage,
): { type: DescMessage; bytes: Uint8Array } {
  const reader = new BinaryReader(payload)
  const [standard, alternative] = readIndexes(file, reader)
  const bytes = payload.subarray(reader.pos)
  if (standard !== undefined && alternative !== undefined && standard !== alternative) {
    const [isStandardFit, isAlternativeFit] = expected === standard ? [true, false] : [fits(standard, bytes), fits(alternative, bytes)]
    const isAlternative = isStandardFit === isAlternativeFit ? !indexesEntries && expected === alternative : isAlternativeFit
    return { type: isAlternative ? alternative : standard, bytes }
  }
  const type = standard ?? alternative
  if (type !== undefined) return { type, bytes }
  // The registry client of kafkajs writes no indexes. Its first tag reads as a negative count, or a path through four or more messages.
  const assumed = expected ?? file.messages[0]
  if (assumed !== undefined && (payload[0] ?? TAG_MIN) >= TAG_MIN) return { type: assumed, bytes: payload }
  throw new Error('the message indexes select no message of the schema')
}

/** Returns the selected message if map entries are counted, and the one if they are skipped, as Confluent's JavaScript client does. */
function readIndexes(file: DescFile, reader: BinaryReader): (DescMessage | undefined)[] {
  const count = readIndex(reader)
  let standard = count < 0 ? undefined : file.messages[count === 0 ? 0 : readIndex(reader)]
  let alternative = standard
  for (let depth = 1; depth < count && (standard ?? alternative) !== undefined; depth++) {
    const index = readIndex(reader)
    const proto = standard?.proto.nestedType[index]
    standard = standard?.nestedMessages.find((nested) => nested.proto === proto)
    alternative = alternative?.nestedMessages[index]
  }
  return [standard, alternative]
}

/** Returns -1 if the next bytes are not a varint. */
function readIndex(reader: BinaryReader): number {
  try {
    return reader.sint32()
  } catch {
    return -1
  }
}

function fits(type: DescMessage, bytes: Uint8Array): boolean {
  try {
    return decodeMessage(type, bytes).$unknown === undefined
  } catch {
    return false
  }
}

/** Decodes a message. `fromBinary` alone would ignore wire types, truncate integers and replace invalid UTF-8. */
export function decodeMessage(type: DescMessage, bytes: Uint8Array): Message {
  checkFields(layoutOf(type), new BinaryReader(bytes), 1)
  return fromBinary(type, bytes)
}

interface Slot {
  readonly path: string
  readonly wireType: WireType
  readonly scalar: ScalarType | undefined
  readonly isRepeated: boolean
  readonly nested: (() => Layout) | undefined
}

interface Layout {
  readonly slots: ReadonlyMap<number, Slot>
  readonly required: readonly number[]
}

const layouts = new WeakMap<DescMessage, Layout>()

function layoutOf(type: DescMessage): Layout {
  let layout = layouts.get(type)
  if (layout === undefined) {
    const required = type.fields.filter(({ presence }) => presence === Presence.LEGACY_REQUIRED).map(({ number }) => number)
    layout = { slots: new Map(type.fields.map((field) => [field.number, slotOf(field)])), required }
    layouts.set(type, layout)
  }
  return layout
}

function slotOf(field: DescField): Slot {
  const base = { path: `${field.parent.typeName}.${field.name}`, isRepeated: field.fieldKind === 'list' }
  const scalarSlot = (scalar: ScalarType): Slot => ({ ...base, wireType: wireTypeOf(scalar), scalar, nested: undefined })
  const wireType = field.message !== undefined && field.delimitedEncoding ? WireType.StartGroup : WireType.LengthDelimited
  const messageSlot = (nested: () => Layout): Slot => ({ ...base, wireType, scalar: undefined, nested })
  const { message } = field
  const value = message === undefined ? scalarSlot(field.scalar ?? ScalarType.INT32) : messageSlot(() => layoutOf(message))
  if (field.fieldKind !== 'map') return value
  const entry = { slots: new Map<number, Slot>().set(1, scalarSlot(field.mapKey)).set(2, value), required: [] }
  return messageSlot(() => entry)
}

export function wireTypeOf(scalar: ScalarType): WireType {
  const name = ScalarType[scalar]
  if (/FIXED32|FLOAT/.test(name)) return WireType.Bit32
  if (/FIXED64|DOUBLE/.test(name)) return WireType.Bit64
  return /STRING|BYTES/.test(name) ? WireType.LengthDelimited : WireType.Varint
}

function checkFields({ slots, required }: Layout, reader: BinaryReader, depth: number, group?: number): void {
  // Map entries count as a level here. `fromBinary` enforces the exact limit.
  if (depth > 2 * MESSAGE_DEPTH_MAX) throw new TidemarkError('LIMIT_EXCEEDED', `messages are nested more than ${MESSAGE_DEPTH_MAX} deep`)
  const missing = required.length === 0 ? undefined : new Set(required)
  while (reader.pos < reader.len) {
    const [number, wireType] = reader.tag()
    if (wireType === WireType.EndGroup && number === group) break
    const slot = slots.get(number)
    missing?.delete(number)
    if (slot === undefined) reader.skip(wireType, number)
    else if (wireType !== slot.wireType) {
      if (wireType !== WireType.LengthDelimited || !slot.isRepeated || slot.nested !== undefined)
        throw new Error(`${slot.path}: expected wire type ${slot.wireType}, got ${wireType}`)
      for (const packed = new BinaryReader(reader.bytes()); packed.pos < packed.len;) checkScalar(slot, packed)
    } else if (slot.nested === undefined) checkScalar(slot, reader)
    else if (wireType === WireType.StartGroup) checkFields(slot.nested(), reader, depth + 1, number)
    else checkFields(slot.nested(), new BinaryReader(reader.bytes()), depth + 1)
  }
  const [absent] = missing ?? []
  if (absent !== undefined) throw new Error(`${slots.get(absent)?.path}: the required field is missing`)
}

function checkScalar({ path, scalar, wireType }: Slot, reader: BinaryReader): void {
  if (scalar === ScalarType.STRING) {
    if (!isUtf8(reader.bytes())) throw new Error(`${path}: the string is not valid UTF-8`)
  } else if (scalar === ScalarType.INT32 || scalar === ScalarType.UINT32 || scalar === ScalarType.SINT32 || scalar === ScalarType.BOOL) {
    const value = BigInt(reader.int64())
    const narrowed = scalar === ScalarType.INT32 ? BigInt.asIntN(32, value) : BigInt.asUintN(scalar === ScalarType.BOOL ? 1 : 32, value)
    if (narrowed !== value) throw new Error(`${path}: the value is out of range for ${ScalarType[scalar].toLowerCase()}`)
  } else reader.skip(wireType)
}

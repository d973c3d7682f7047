/** Builds a generated protobuf message from only the fields that matter to a test. */
import type { DescField, DescMessage } from '@bufbuild/protobuf'
import { ApiDescriptors } from '../../protocol/grpc/api-descriptors.ts'
import { emptyMessage, type MessageType } from '../../protocol/grpc/empty-message.ts'

export type DeepPartial<T> = T extends Uint8Array
  ? T
  : T extends readonly (infer Item)[]
    ? readonly DeepPartial<Item>[]
    : { [Key in keyof T]?: DeepPartial<T[Key]> }

type Fields = Record<string, unknown>

const types = new Map<DescMessage, MessageType<Fields>>()
const descriptors = new Map<MessageType<unknown>, DescMessage>()
for (const file of new ApiDescriptors().registry.files) {
  const generated = await import(new URL(`../../protocol/gen/${file.name}.ts`, import.meta.url).href)
  for (const descriptor of file.messages) {
    types.set(descriptor, generated[descriptor.name])
    descriptors.set(generated[descriptor.name], descriptor)
  }
}

/** Fills in the defaults of omitted fields, including those of nested messages. Ignores unknown fields, and does not validate values. */
export function fromPartial<T>(type: MessageType<T>, partial: NoInfer<DeepPartial<T>>): T {
  const descriptor = descriptors.get(type)
  if (descriptor === undefined) throw new Error('fromPartial requires a top-level message type from protocol/gen/')
  const message = emptyMessage(type) as Fields
  for (const field of descriptor.fields) {
    const name = (field.oneof ?? field).localName
    const given = (partial as Fields)[name]
    if (!isSet(given)) continue
    if (field.oneof === undefined) message[name] = fieldValue(field, given)
    else {
      const { $case, value } = given as Fields
      if ($case === field.localName && isSet(value)) message[name] = { $case, value: fieldValue(field, value) }
    }
  }
  return message as T
}

function fieldValue(field: DescField, given: unknown): unknown {
  const type = field.message && (types.get(field.message) as MessageType<Fields>)
  const complete = (value: unknown): unknown => (type === undefined ? value : fromPartial(type, value as DeepPartial<Fields>))
  if (field.fieldKind === 'list') return (given as unknown[]).map(complete)
  if (field.fieldKind !== 'map') return complete(given)
  return Object.fromEntries(Object.entries(given as Fields).flatMap(([key, value]) => (isSet(value) ? [[key, complete(value)]] : [])))
}

function isSet(value: unknown): boolean {
  return value !== undefined && value !== null
}

/** Generates JSON Schemas for the gRPC API messages, in the format that `json-messages.ts` reads and writes. */
import { COMMENTS } from '../gen/comments.ts'
import { type DescField, type DescMessage, ScalarType } from '@bufbuild/protobuf'
import type { ApiDescriptors } from '../grpc/api-descriptors.ts'

export type JsonSchema = Readonly<Record<string, unknown>>

export interface CallSchema {
  /** The full service name, such as `tidemark.v1.Cluster`. */
  readonly service: string
  readonly name: string
  readonly description: string | undefined
  /** The request and response message types, as keys of `ContractSchemas.schemas`. */
  readonly request: string
  readonly response: string
}

export interface ContractSchemas {
  /** The unary RPCs that `includesCall` selected. */
  readonly calls: readonly CallSchema[]
  /** The JSON Schema of each message, keyed by its type name without the package. */
  readonly schemas: Readonly<Record<string, JsonSchema>>
}

/** Generates the schemas of the unary RPCs that `includesCall` selects by name, such as `Cluster/DescribeTopics`. */
export function schemasOf({ registry }: ApiDescriptors, includesCall: (call: string) => boolean): ContractSchemas {
  const services = [...registry].filter((type) => type.kind === 'service')
  const methods = services.flatMap((service) =>
    service.methods.filter(({ name, methodKind }) => methodKind === 'unary' && includesCall(`${service.name}/${name}`)),
  )
  const requestMessages = withReferencedTypes(methods.map(({ input }) => input))
  const messages = withReferencedTypes(methods.flatMap(({ input, output }) => [input, output]))
  return {
    calls: methods.map(({ parent, name, input, output }) => ({
      service: parent.typeName,
      name,
      description: COMMENTS[`${parent.typeName}.${name}`],
      request: input.name,
      response: output.name,
    })),
    // Responses include fields with default values, so those fields are required. Requests may omit them.
    schemas: Object.fromEntries([...messages].map((message) => [message.name, messageSchema(message, !requestMessages.has(message))])),
  }
}

/** Returns the messages and all message types that they reference, transitively. */
function withReferencedTypes(messages: readonly DescMessage[]): ReadonlySet<DescMessage> {
  const all = new Set(messages)
  // Iterating over a Set also visits the elements added during the iteration.
  for (const { fields } of all) for (const { message } of fields) if (message !== undefined) all.add(message)
  return all
}

function messageSchema({ typeName, fields }: DescMessage, isComplete: boolean): JsonSchema {
  const required = isComplete ? fields.filter(isAlwaysPresent).map(({ jsonName }) => jsonName) : []
  return {
    type: 'object',
    description: COMMENTS[typeName],
    properties: Object.fromEntries(
      fields.map((field) => [field.jsonName, { ...fieldSchema(field), description: COMMENTS[`${typeName}.${field.name}`] }]),
    ),
    ...(required.length > 0 && { required }),
  }
}

function isAlwaysPresent({ fieldKind, oneof, proto }: DescField): boolean {
  return fieldKind === 'list' || fieldKind === 'map' || (fieldKind !== 'message' && oneof === undefined && !proto.proto3Optional)
}

function fieldSchema(field: DescField): JsonSchema {
  const type = field.message ?? field.enum ?? field.scalar
  const schema =
    type === undefined
      ? {}
      : typeof type === 'number'
        ? scalarSchema(type)
        : type.kind === 'enum'
          ? { type: 'string', enum: type.values.map(({ name }) => name) }
          : { $ref: `#/components/schemas/${type.name}` }
  if (field.fieldKind === 'list') return { type: 'array', items: schema }
  return field.fieldKind === 'map' ? { type: 'object', additionalProperties: schema } : schema
}

function scalarSchema(type: ScalarType): JsonSchema {
  switch (type) {
    case ScalarType.BOOL:
      return { type: 'boolean' }
    case ScalarType.STRING:
      return { type: 'string' }
    case ScalarType.BYTES:
      return { type: 'string', contentEncoding: 'base64' }
    case ScalarType.DOUBLE:
    case ScalarType.FLOAT:
      return { type: 'number' }
    case ScalarType.INT64:
    case ScalarType.UINT64:
    case ScalarType.SINT64:
    case ScalarType.FIXED64:
    case ScalarType.SFIXED64:
      // Protobuf JSON encodes 64-bit integers as strings.
      return { type: 'string', format: 'int64' }
    default:
      return { type: 'integer', format: 'int32' }
  }
}

/** Converts gRPC API messages between protobuf JSON and the binary encoding, which the types in `gen/` read and write. */
import { type DescMessage, type DescMethod, fromBinary, fromJson, type JsonValue, toBinary, toJson } from '@bufbuild/protobuf'
import { thrownMessage } from '../../runtime/identity.ts'
import { ApiDescriptors } from '../grpc/api-descriptors.ts'
import { TidemarkError } from '../errors.ts'

/** Finds the RPC at `path`, such as `/tidemark.v1.Cluster/DescribeTopics`. Undefined for unknown and streaming RPCs. */
export function unaryMethodAt(path: string): DescMethod | undefined {
  const [, service = '', call = ''] = path.split('/')
  return new ApiDescriptors().registry.getService(service)?.methods.find(({ name, methodKind }) => name === call && methodKind === 'unary')
}

/** Converts a JSON request to binary protobuf. If the JSON is invalid, throws `INVALID_REQUEST` with the name of the invalid field. */
export function requestFromJson({ input }: DescMethod, json: unknown): Buffer {
  try {
    return Buffer.from(toBinary(input, fromJson(input, json as JsonValue)))
  } catch (error) {
    throw new TidemarkError('INVALID_REQUEST', reasonOf(error, input), { cause: error, outcome: 'failed' })
  }
}

/** Converts a binary protobuf response to JSON. Includes fields with default values, which protobuf JSON normally omits. */
export function responseToJson({ output }: DescMethod, bytes: Uint8Array): unknown {
  return toJson(output, fromBinary(output, bytes), { alwaysEmitImplicit: true })
}

/** Shortens an error from the protobuf library, which names the message type and usually the field. */
function reasonOf(error: unknown, { name }: DescMessage): string {
  const message = thrownMessage(error)
  const [, what, where, reason] = /^cannot decode (message|field) tidemark\.v1\.(\S+) from JSON: (.*)$/s.exec(message) ?? []
  if (reason === undefined) return `the JSON is not a valid ${name}: ${message}`
  return what === 'field' ? `${where}: ${reason}` : `the JSON is not a valid ${where}: ${reason}`
}

/** Converts gRPC API messages between protobuf JSON and the binary encoding, which the types in `gen/` read and write. */
import { type DescMessage, type DescMethod, fromBinary, fromJson, type JsonValue, toBinary, toJson } from '@bufbuild/protobuf'
import { thrownMessage } from '../../runtime/identity.ts'
import type { ApiDescriptors } from '../grpc/api-descriptors.ts'
import { TidemarkError } from '../errors.ts'

/** JSON conversion for the request and response of one RPC. */
export class CallMessages {
  readonly #method: DescMethod

  constructor(method: DescMethod) {
    this.#method = method
  }

  /** Converts a JSON request to binary protobuf. If the JSON is invalid, throws `INVALID_REQUEST` with the name of the invalid field. */
  encodeRequest(json: unknown): Buffer {
    const { input } = this.#method
    try {
      return Buffer.from(toBinary(input, fromJson(input, json as JsonValue)))
    } catch (error) {
      throw new TidemarkError('INVALID_REQUEST', reasonOf(error, input), { cause: error, outcome: 'failed' })
    }
  }

  /** Converts a binary protobuf response to JSON. Includes fields with default values, which protobuf JSON normally omits. */
  decodeResponse(bytes: Uint8Array): unknown {
    const { output } = this.#method
    return toJson(output, fromBinary(output, bytes), { alwaysEmitImplicit: true })
  }
}

/**
 * Returns the JSON converter for the RPC at `path`, such as `/tidemark.v1.Cluster/DescribeTopics`. Undefined for unknown and streaming
 * RPCs.
 */
export function messagesOf({ registry }: ApiDescriptors, path: string): CallMessages | undefined {
  const [, service = '', call = ''] = path.split('/')
  const method = registry.getService(service)?.methods.find(({ name }) => name === call)
  return method?.methodKind === 'unary' ? new CallMessages(method) : undefined
}

/** Shortens an error from the protobuf library, which names the message type and usually the field. */
function reasonOf(error: unknown, { name }: DescMessage): string {
  const message = thrownMessage(error)
  const [, what, where, reason] = /^cannot decode (message|field) tidemark\.v1\.(\S+) from JSON: (.*)$/s.exec(message) ?? []
  if (reason === undefined) return `the JSON is not a valid ${name}: ${message}`
  return what === 'field' ? `${where}: ${reason}` : `the JSON is not a valid ${where}: ${reason}`
}

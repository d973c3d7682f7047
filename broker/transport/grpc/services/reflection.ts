/** Handles server reflection requests. */
import { ApiDescriptors } from '../../../../protocol/grpc/api-descriptors.ts'
import {
  type ServerReflectionRequest as Request,
  type ServerReflectionResponse as Response,
  ServerReflectionRequest,
  ServerReflectionResponse,
} from '../../../../protocol/gen/grpc/reflection/v1/reflection.ts'
import { NODE_SERVICES } from '../../../../protocol/gen/node-services.ts'
import { grpcJs } from '../grpc-js.ts'

/** The services that are omitted from the service list: those that only nodes call, and reflection itself. */
const HIDDEN: ReadonlySet<string> = new Set([
  'grpc.reflection.v1.ServerReflection',
  ...Object.keys(NODE_SERVICES).map((name) => `tidemark.v1.${name}`),
])

type MessageResponse = NonNullable<Response['messageResponse']>

export class Reflection {
  readonly #contract = new ApiDescriptors()

  /** Returns the encoded response to an encoded request. Throws a protobuf error if the request cannot be decoded. */
  respond(bytes: Uint8Array): Buffer {
    const request = ServerReflectionRequest.decode(bytes)
    const messageResponse = this.#responseTo(request.messageRequest)
    return Buffer.from(ServerReflectionResponse.encode({ validHost: request.host, originalRequest: request, messageResponse }).finish())
  }

  #responseTo(query: Request['messageRequest']): MessageResponse {
    switch (query?.$case) {
      case 'listServices': {
        const service = this.#contract.services.filter((name) => !HIDDEN.has(name)).map((name) => ({ name }))
        return { $case: 'listServicesResponse', value: { service } }
      }
      case 'fileByFilename':
        return files(this.#contract.fileNamed(query.value), `file ${query.value}`)
      case 'fileContainingSymbol':
        return files(this.#contract.fileOfSymbol(query.value), `symbol ${query.value}`)
      case 'fileContainingExtension':
        return errorResponse(grpcJs().status.NOT_FOUND, `no extension of ${query.value.containingType} exists`)
      case 'allExtensionNumbersOfType':
        return { $case: 'allExtensionNumbersResponse', value: { baseTypeName: query.value, extensionNumber: [] } }
      case undefined:
        return errorResponse(grpcJs().status.INVALID_ARGUMENT, 'unsupported reflection request type')
    }
  }
}

function files(found: readonly Uint8Array[] | undefined, what: string): MessageResponse {
  if (found === undefined) return errorResponse(grpcJs().status.NOT_FOUND, `unknown ${what}`)
  return { $case: 'fileDescriptorResponse', value: { fileDescriptorProto: found.map((file) => Buffer.from(file)) } }
}

function errorResponse(errorCode: number, errorMessage: string): MessageResponse {
  return { $case: 'errorResponse', value: { errorCode, errorMessage } }
}

/**
 * gRPC server reflection, by which grpcurl and similar tools discover the API. `@grpc/reflection` is not used, because it would load
 * protobufjs and a second copy of grpc-js into every node.
 */
import * as grpc from '@grpc/grpc-js'
import {
  type ServerReflectionRequest as Request,
  type ServerReflectionResponse as Response,
  ServerReflectionService,
} from '../../../../protocol/gen/grpc/reflection/v1/reflection.ts'
import { DEFINITIONS } from '../../../../protocol/gen/definitions.ts'
import type { ApiDescriptors } from '../../../../protocol/grpc/api-descriptors.ts'
import { decodable, isForNodes } from '../requests.ts'
import { statusOf } from '../status.ts'

/** Older tools support only `v1alpha`. Both versions use the same messages. */
const VERSIONS = ['v1', 'v1alpha']

/** The services that are omitted from the service list: those that only nodes call, and reflection itself. */
const HIDDEN: ReadonlySet<string> = new Set([
  'grpc.reflection.v1.ServerReflection',
  ...Object.values(DEFINITIONS).flatMap(({ path }) => (isForNodes(path) ? path.slice(1, path.lastIndexOf('/')) : [])),
])

type MessageResponse = NonNullable<Response['messageResponse']>

export function addReflection(server: Pick<grpc.Server, 'addService'>): void {
  for (const version of VERSIONS) {
    const path = `/grpc.reflection.${version}.ServerReflection/ServerReflectionInfo`
    server.addService(decodable({ serve: { ...ServerReflectionService.serverReflectionInfo, path } }), { serve })
  }
}

function serve(call: grpc.ServerDuplexStream<Request, Response>): void {
  call.on('error', () => {})
  // Reading the descriptors needs all of `@bufbuild/protobuf`, which is slow to load.
  import('../../../../protocol/grpc/api-descriptors.ts').then(
    ({ ApiDescriptors }) =>
      call.on('data', (request: Request) => call.write(reflect(new ApiDescriptors(), request))).on('end', () => call.end()),
    (error: unknown) => call.emit('error', statusOf(error)),
  )
}

export function reflect(descriptors: ApiDescriptors, request: Request): Response {
  return { validHost: request.host, originalRequest: request, messageResponse: responseTo(descriptors, request.messageRequest) }
}

function responseTo(descriptors: ApiDescriptors, query: Request['messageRequest']): MessageResponse {
  switch (query?.$case) {
    case 'listServices': {
      const service = descriptors.services.filter((name) => !HIDDEN.has(name)).map((name) => ({ name }))
      return { $case: 'listServicesResponse', value: { service } }
    }
    case 'fileByFilename':
      return files(descriptors.fileNamed(query.value), `file ${query.value}`)
    case 'fileContainingSymbol':
      return files(descriptors.fileOfSymbol(query.value), `symbol ${query.value}`)
    case 'fileContainingExtension':
      return errorResponse(grpc.status.NOT_FOUND, `no extension of ${query.value.containingType} exists`)
    case 'allExtensionNumbersOfType':
      return { $case: 'allExtensionNumbersResponse', value: { baseTypeName: query.value, extensionNumber: [] } }
    case undefined:
      return errorResponse(grpc.status.INVALID_ARGUMENT, 'unsupported reflection request type')
  }
}

function files(found: readonly Uint8Array[] | undefined, what: string): MessageResponse {
  if (found === undefined) return errorResponse(grpc.status.NOT_FOUND, `unknown ${what}`)
  return { $case: 'fileDescriptorResponse', value: { fileDescriptorProto: found.map((file) => Buffer.from(file)) } }
}

function errorResponse(errorCode: number, errorMessage: string): MessageResponse {
  return { $case: 'errorResponse', value: { errorCode, errorMessage } }
}

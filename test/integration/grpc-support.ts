/** gRPC calls without the client library. */
import * as grpc from '@grpc/grpc-js'
import { decodeErrorDetail, ERROR_TRAILER, errorOfStatus } from '../../protocol/grpc/error-wire.ts'
import type { TestNode } from './cluster-support.ts'
import { authority } from './tls-support.ts'
import type { Deployment } from './topologies.ts'

export interface GrpcTarget {
  readonly address: string
  /** The bearer token for the calls. Undefined if the node has neither TLS nor authentication. */
  readonly token?: string | undefined
}

/** Returns a target for calling a node of the deployment as the default user. */
export function targetOf(cluster: Deployment, node: TestNode = cluster.entry): GrpcTarget {
  return { address: node.address, token: cluster.user?.token }
}

/** Opens a dedicated connection. Every call must pass the returned `metadata`. */
export function dial({ address, token }: GrpcTarget): { readonly client: grpc.Client; readonly metadata: grpc.Metadata } {
  const metadata = new grpc.Metadata()
  if (token !== undefined) metadata.set('authorization', `Bearer ${token}`)
  const credentials = token === undefined ? grpc.credentials.createInsecure() : grpc.credentials.createSsl(Buffer.from(authority.cert))
  // Override the server name with `localhost`, because TLS SNI does not allow an IP address.
  const options = { 'grpc.use_local_subchannel_pool': 1, 'grpc.ssl_target_name_override': 'localhost' }
  return { client: new grpc.Client(address, credentials, options), metadata }
}

/** Makes a unary call. Rejects with a `TidemarkError`. */
export async function callGrpc<Request, Response>(
  target: GrpcTarget,
  {
    path,
    requestSerialize,
    responseDeserialize,
  }: Pick<grpc.MethodDefinition<Request, Response>, 'path' | 'requestSerialize' | 'responseDeserialize'>,
  request: Request,
): Promise<Response> {
  const { client, metadata } = dial(target)
  try {
    return await new Promise((resolve, reject) => {
      client.makeUnaryRequest(path, requestSerialize, responseDeserialize, request, metadata, (error, response) => {
        const [detail] = error?.metadata.get(ERROR_TRAILER) ?? []
        if (error === null) resolve(response as Response)
        else reject((Buffer.isBuffer(detail) ? decodeErrorDetail(detail) : undefined) ?? errorOfStatus(error.code, error.details, error))
      })
    })
  } finally {
    client.close()
  }
}

/**
 * All access to grpc-js internals.
 *
 * A new grpc-js version may change them. These functions then return undefined or false, and callers fall back to the public API, which is
 * slower or detects fewer failures. test/integration/transport/grpc-inside.test.ts tests that fallback.
 */
import type { Writable } from 'node:stream'
import { isMap } from 'node:util/types'
import type * as grpc from '@grpc/grpc-js'
import type { WatchedSocket } from './connection-watch.ts'

/** Calls `connected` with the socket of each connection that uses these credentials. Returns false if the hook is unavailable. */
export function observeConnections(credentials: grpc.ChannelCredentials, connected: (socket: WatchedSocket) => void): boolean {
  if (!hasConnector(credentials)) return false
  const create = credentials._createSecureConnector.bind(credentials)
  credentials._createSecureConnector = (...args) => {
    const connector = create(...args)
    const next = connector.connect.bind(connector)
    connector.connect = (socket) => {
      connected(socket)
      return next(socket)
    }
    return connector
  }
  return true
}

type Connect = ReturnType<grpc.ChannelCredentials['_createSecureConnector']>['connect']

/** The socket type that grpc-js passes to a connector. */
export type GrpcSocket = Parameters<Connect>[0]

/** Replaces the handshake of the credentials with `secure`. Returns false if the hook is unavailable. */
export function secureConnections(credentials: grpc.ChannelCredentials, secure: Connect): boolean {
  if (!hasConnector(credentials)) return false
  const create = credentials._createSecureConnector.bind(credentials)
  credentials._createSecureConnector = (...args) => Object.assign(create(...args), { connect: secure })
  return true
}

/** Whether the credentials expose the connector that runs between the TCP connect and the HTTP/2 handshake. */
function hasConnector(credentials: grpc.ChannelCredentials): boolean {
  try {
    const connector = credentials._createSecureConnector({ scheme: 'dns', path: 'localhost' }, {})
    connector.destroy()
    return typeof connector.connect === 'function'
  } catch {
    return false
  }
}

export interface ReceivingCallInternals {
  readonly stream: Pick<Writable, 'once'>
  /** Buffers the message that is arriving. */
  readonly decoder: { readonly readMessageSize: number; readonly readMessageRemaining: number; readPartialMessage: Buffer[] }
  handleDataFrame: (data: Buffer) => void
  /**
   * Decompresses a received message. `frame` includes the five-byte gRPC header. If the promise rejects, the error becomes the status of
   * the call.
   */
  decompressMessage: (frame: Buffer, encoding: string) => Buffer | Promise<Buffer>
}

/** The receive-side internals of the call object that the first server interceptor receives. */
export function receivingCallInternals(call: unknown): ReceivingCallInternals | undefined {
  const { stream, decoder, handleDataFrame, decompressMessage } = call as Partial<ReceivingCallInternals>
  const hasMethods = [stream?.once, handleDataFrame, decompressMessage].every((method) => typeof method === 'function')
  const hasSizes = [decoder?.readMessageSize, decoder?.readMessageRemaining].every((size) => typeof size === 'number')
  return hasMethods && hasSizes && Array.isArray(decoder?.readPartialMessage) ? (call as ReceivingCallInternals) : undefined
}

interface ServerInternals<Http2Server, Options> {
  readonly commonServerOptions?: Options
  readonly http2Servers?: Map<Http2Server, unknown>
}

/** The options with which the HTTP/2 servers of a gRPC server will be created. */
export function http2OptionsOf<Options extends object>(server: grpc.Server): Options | undefined {
  return (server as unknown as ServerInternals<unknown, Options>).commonServerOptions
}

/** The HTTP/2 servers that a gRPC server has created. */
export function http2ServersOf<Http2Server extends { on: unknown }>(server: grpc.Server): Http2Server[] {
  const { http2Servers } = server as unknown as ServerInternals<Http2Server, unknown>
  return isMap(http2Servers) ? [...http2Servers.keys()].filter((http2Server) => typeof http2Server.on === 'function') : []
}

interface InterceptedCall {
  readonly stream?: Writable
  readonly nextCall?: InterceptedCall
}

/** Finds the HTTP/2 stream of a handler's call object by unwrapping all interceptors. */
export function serverStreamOf(call: object): Writable | undefined {
  let layer = (call as { readonly call?: InterceptedCall }).call
  while (layer?.nextCall !== undefined) layer = layer.nextCall
  return layer?.stream
}

/**
 * Everything that is used of the internals of grpc-js, in one place.
 *
 * A new version of grpc-js may rename any of it. These functions then find nothing, and their callers use the public interface instead,
 * which is slower or less watchful. test/integration/grpc-inside.test.ts runs a node and a client that way.
 */
import type { Writable } from 'node:stream'
import type * as grpc from '@grpc/grpc-js'
import type { WatchedSocket } from './connection-watch.ts'

/** Calls `connected` with the socket of every connection that is made with these credentials. False when that is not possible. */
export function tellConnections(credentials: grpc.ChannelCredentials, connected: (socket: WatchedSocket) => void): boolean {
  if (!hasConnector(credentials)) return false
  const create = credentials._createSecureConnector.bind(credentials)
  credentials._createSecureConnector = (...about) => {
    const connector = create(...about)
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

/** A connection as grpc-js has made it. */
export type GrpcSocket = Parameters<Connect>[0]

/** Has `secure` prepare every connection for HTTP/2, instead of the credentials. False when that is not possible. */
export function secureConnections(credentials: grpc.ChannelCredentials, secure: Connect): boolean {
  if (!hasConnector(credentials)) return false
  const create = credentials._createSecureConnector.bind(credentials)
  credentials._createSecureConnector = (...about) => Object.assign(create(...about), { connect: secure })
  return true
}

/** Whether the credentials have the connector that stands between TCP and HTTP/2. */
function hasConnector(credentials: grpc.ChannelCredentials): boolean {
  try {
    const connector = credentials._createSecureConnector({ scheme: 'dns', path: 'localhost' }, {})
    connector.destroy()
    return typeof connector.connect === 'function'
  } catch {
    return false
  }
}

/** The calls inside a call: that of the application, of the resolved name, of the only attempt, of the chosen connection, of HTTP/2. */
interface ClientCallInside {
  readonly call?: { readonly call?: { readonly child?: { readonly underlyingCalls?: readonly AttemptInside[] } } }
}

interface AttemptInside {
  readonly call?: { readonly child?: { readonly http2Stream?: Writable } }
}

/** The HTTP/2 stream of a client's call. Undefined before the call has one. */
export function http2StreamOf(call: unknown): Writable | undefined {
  const attempts = (call as ClientCallInside).call?.call?.child?.underlyingCalls
  const stream = attempts?.length === 1 ? attempts[0]?.call?.child?.http2Stream : undefined
  return typeof stream?.write === 'function' ? stream : undefined
}

export interface ServerCallInside {
  readonly stream: Writable
  readonly handler: { readonly serialize: (message: unknown) => Buffer }
  /** Makes the frame that is then written to `stream`. */
  serializeMessage: (message: unknown) => Buffer
}

/** The inside of a call as the first interceptor of a server gets it. */
export function serverCallInside(call: unknown): ServerCallInside | undefined {
  const { stream, handler, serializeMessage } = call as Partial<ServerCallInside>
  const isKnown = typeof stream?.write === 'function' && typeof handler?.serialize === 'function' && typeof serializeMessage === 'function'
  return isKnown ? (call as ServerCallInside) : undefined
}

export interface ReceivingCallInside {
  readonly stream: Pick<Writable, 'once'>
  /** Buffers the message that is arriving. */
  readonly decoder: { readonly readMessageSize: number; readonly readMessageRemaining: number; readPartialMessage: Buffer[] }
  handleDataFrame: (data: Buffer) => void
  /** `frame` begins with the five bytes of its header. A rejection is sent as the status of the call. */
  decompressMessage: (frame: Buffer, encoding: string) => Buffer | Promise<Buffer>
}

/** The receiving side of a call as the first interceptor of a server gets it. */
export function receivingCallInside(call: unknown): ReceivingCallInside | undefined {
  const { stream, decoder, handleDataFrame, decompressMessage } = call as Partial<ReceivingCallInside>
  const hasMethods = [stream?.once, handleDataFrame, decompressMessage].every((method) => typeof method === 'function')
  return hasMethods && typeof decoder?.readMessageRemaining === 'number' ? (call as ReceivingCallInside) : undefined
}

interface ServerInside<Http2Server, Options> {
  readonly commonServerOptions?: Options
  readonly http2Servers?: Map<Http2Server, unknown>
}

/** The options with which the HTTP/2 servers of a gRPC server will be created. */
export function http2OptionsOf<Options extends object>(server: grpc.Server): Options | undefined {
  return (server as unknown as ServerInside<unknown, Options>).commonServerOptions
}

/** The HTTP/2 servers that a gRPC server has created. */
export function http2ServersOf<Http2Server extends { on: unknown }>(server: grpc.Server): Http2Server[] {
  const { http2Servers } = server as unknown as ServerInside<Http2Server, unknown>
  return http2Servers instanceof Map ? [...http2Servers.keys()].filter((one) => typeof one.on === 'function') : []
}

/** The HTTP/2 stream of a call as its handler gets it, below all interceptors. */
export function serverStreamOf(call: object): Writable | undefined {
  let layer = (call as { readonly call?: unknown }).call
  while (layer !== undefined && serverCallInside(layer) === undefined) layer = (layer as { readonly nextCall?: unknown }).nextCall
  return layer === undefined ? undefined : serverCallInside(layer)?.stream
}

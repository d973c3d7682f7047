/** The gRPC server behind the port. `port.ts` gives it its connections. All limits are set here. */
import type http2 from 'node:http2'
import type net from 'node:net'
import type * as grpc from '@grpc/grpc-js'
import { NEVER_MS, watchConnection } from '../../../protocol/connection-watch.ts'
import { http2OptionsOf, http2ServersOf } from '../../../protocol/grpc-inside.ts'
import type { Limits } from '../../config/config.ts'
import type { BudgetRuntime } from '../receive-budget.ts'
import { ARRIVED_AT_HEADER } from './calls.ts'
import { boundRequestMemory } from './request-memory.ts'
import { refuseUndecodable } from './requests.ts'
import { sendWithoutCopy } from './zero-copy-answers.ts'
import { grpcJs } from './grpc-js.ts'

export interface GrpcServer {
  readonly server: grpc.Server
  /** Takes over a connection that opened with the HTTP/2 preface. `place`: which port of the node it came to. */
  inject(socket: net.Socket, place: number): void
  /** Gives the calls under way `graceMs` to finish, and then ends them. Resolves when all are over. */
  shutdown(graceMs: number): Promise<void>
}

/** `identify`: finds out who calls. Undefined where everybody may do everything. */
export function createGrpcServer(limits: Limits, runtime: BudgetRuntime, portCount: number, identify?: grpc.ServerInterceptor): GrpcServer {
  const server = new (grpcJs().Server)({
    'grpc.max_receive_message_length': limits.requestBytesMax,
    // `limits.fetch_bytes` bounds the answers, except for a single batch that is larger.
    'grpc.max_send_message_length': -1,
    'grpc.max_concurrent_streams': limits.streamsPerConnectionMax,
    // No memory limit is set for an HTTP/2 session. Node counts the answers of cancelled calls there for ever, and would refuse calls once
    // the limit is reached.
    'grpc.keepalive_time_ms': limits.keepaliveIntervalMs,
    // `watchConnection` below decides whether a connection is alive, by the bytes that come on it.
    'grpc.keepalive_timeout_ms': NEVER_MS,
    'grpc.max_connection_idle_ms': limits.idleTimeoutMs,
    // Channelz would keep a trace of every connection and call, which nobody reads here.
    'grpc.enable_channelz': 0,
    interceptors: [sendWithoutCopy, boundRequestMemory(limits, runtime), ...(identify === undefined ? [] : [identify]), refuseUndecodable],
  })
  widenStreamWindow(server, limits.flowControlWindowBytes)
  const injectors = Array.from({ length: portCount }, () => server.createConnectionInjector(grpcJs().ServerCredentials.createInsecure()))
  widenSessionWindow(server, limits.flowControlWindowBytes)
  passOverEndedCalls(server)
  if (portCount > 1) noteArrival(server)
  const quietMs = limits.keepaliveIntervalMs + limits.keepaliveTimeoutMs
  return {
    server,
    inject: (socket, place) => {
      watchConnection(socket, { quietMs, sendingMs: quietMs, firstByteMs: quietMs, isAwaited: () => true })
      injectors[place]?.injectConnection(socket)
    },
    shutdown: (graceMs) => shutdown(server, injectors, graceMs),
  }
}

async function shutdown(server: grpc.Server, injectors: readonly grpc.ConnectionInjector[], graceMs: number): Promise<void> {
  for (const injector of injectors) injector.drain(graceMs)
  await new Promise<void>((resolve) => {
    server.tryShutdown(() => resolve())
  })
  for (const injector of injectors) injector.destroy()
}

/*
 * HTTP/2 gives a sender 64 KiB of credit per stream and per connection unless the receiver says otherwise, which
 * halves the throughput of large batches. grpc-js has an option for its clients (`grpc-node.flow_control_window`) but none for its
 * servers, so these two reach into the server it builds. Should a new version hide them, the windows
 * stay at their defaults and test/integration/flow-control.test.ts says so.
 */

function widenStreamWindow(server: grpc.Server, windowBytes: number): void {
  const options = http2OptionsOf<http2.ServerOptions>(server)
  if (options !== undefined) options.settings = { ...options.settings, initialWindowSize: windowBytes }
}

function widenSessionWindow(server: grpc.Server, windowBytes: number): void {
  for (const http2Server of http2ServersOf<http2.Http2Server>(server)) {
    http2Server.on('session', (session) => {
      session.setLocalWindowSize(windowBytes)
      confirmReceipt(session, windowBytes)
    })
  }
}

/**
 * Gives the sender of a large request a sign of life. Over a slow link it hears nothing for long, and cannot tell how much has arrived,
 * because much of the request waits in buffers on the way. So whenever bytes have come, it gets a byte of credit.
 */
function confirmReceipt(session: http2.ServerHttp2Session, windowBytes: number): void {
  const { socket } = session
  let creditBytes = windowBytes
  let heardBytes = 0
  socket.on('timeout', () => {
    if (session.destroyed || socket.bytesRead === heardBytes) return
    heardBytes = socket.bytesRead
    session.setLocalWindowSize(++creditBytes)
  })
}

type StreamListener = (stream: http2.ServerHttp2Stream, ...rest: unknown[]) => void

/**
 * Ignores calls that are over before the server hears of them, because their reset came together with them.
 *
 * grpc-js would answer such a call if it does not know the call or its content type. Nobody catches the error that this throws, so any
 * client could end the process. This function uses internals of the server. If they change, test/integration/bad-input.test.ts fails.
 */
function passOverEndedCalls(server: grpc.Server): void {
  for (const http2Server of http2ServersOf<http2.Http2Server>(server)) {
    const listeners = http2Server.listeners('stream') as StreamListener[]
    http2Server.removeAllListeners('stream')
    http2Server.on('stream', (stream, headers, ...rest) => {
      if (stream.destroyed || stream.closed) {
        stream.on('error', () => {})
        return
      }
      dropUnspeakable(headers)
      for (const listener of listeners) listener(stream, headers, ...rest)
    })
  }
}

/** Each port has an HTTP/2 server of its own inside that of grpc-js, in their order. */
function noteArrival(server: grpc.Server): void {
  for (const [place, http2Server] of http2ServersOf<http2.Http2Server>(server).entries())
    http2Server.prependListener('stream', (_, headers) => {
      headers[ARRIVED_AT_HEADER] = String(place)
    })
}

/** Removes headers that gRPC does not allow. grpc-js would write each of them to the error output, in full. */
function dropUnspeakable(headers: http2.IncomingHttpHeaders): void {
  for (const [name, value] of Object.entries(headers)) {
    const isSpeakable = /^[:0-9a-z_.-]+$/.test(name) && (name.endsWith('-bin') || /^[ -~]*$/.test(String(value)))
    if (!isSpeakable) delete headers[name]
  }
}

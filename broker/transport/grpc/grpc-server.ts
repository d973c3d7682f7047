/** Creates the gRPC server and sets all its limits. It does not listen itself: `port.ts` passes connections to it. */
import type http2 from 'node:http2'
import type net from 'node:net'
import * as grpc from '@grpc/grpc-js'
import { NEVER_MS, watchConnection } from '../../../protocol/grpc/connection-watch.ts'
import { http2OptionsOf, http2ServersOf } from '../../../protocol/grpc/grpc-inside.ts'
import { waitAtMost } from '../../../protocol/retry.ts'
import type { Timers } from '../../../runtime/runtime.ts'
import { TimeSlices } from '../../../runtime/turns.ts'
import type { Limits } from '../../config/node-config.ts'
import type { BudgetRuntime } from '../receive-budget.ts'
import { ARRIVED_AT_HEADER } from './calls.ts'
import { boundRequestMemory } from './request-memory.ts'
import { refuseUndecodable } from './requests.ts'

export interface GrpcServer {
  readonly server: grpc.Server
  /**
   * Takes over a connection that opened with the HTTP/2 preface. `listenerIndex` identifies the listener that accepted it. `onTimeout` is
   * called before the connection is closed because the client does not respond to pings.
   */
  inject(socket: net.Socket, listenerIndex: number, onTimeout?: () => void): void
  /** Gives calls in flight `graceMs` to finish, then cancels them. Resolves when all have ended. */
  shutdown(graceMs: number): Promise<void>
}

/** Short, because the first request of each call follows in the same turn, and takes several times as long. */
const ADMISSION_SLICE_MS = 5

/** How long a shutdown waits for the calls that it has cancelled. */
const CANCEL_WAIT_MS = 200

/** `admission` has the interceptors that may refuse a call because of its headers. */
export function createGrpcServer(
  limits: Limits,
  runtime: BudgetRuntime,
  portCount: number,
  admission: readonly grpc.ServerInterceptor[] = [],
): GrpcServer {
  const server = new grpc.Server({
    'grpc.max_receive_message_length': limits.requestBytesMax,
    // No limit here: `limits.fetch_bytes` already bounds the responses, and a single batch may exceed it.
    'grpc.max_send_message_length': -1,
    'grpc.max_concurrent_streams': limits.streamsPerConnectionMax,
    // No memory limit is set for HTTP/2 sessions. Node.js keeps counting the responses of cancelled calls against that limit, so a session
    // would eventually reach it and reject new calls.
    'grpc.keepalive_time_ms': limits.keepaliveIntervalMs,
    // The keepalive timeout is disabled. Instead, `watchConnection` below detects dead connections from the bytes received.
    'grpc.keepalive_timeout_ms': NEVER_MS,
    'grpc.max_connection_idle_ms': limits.idleTimeoutMs,
    // Channelz would keep an unused trace of every connection and call.
    'grpc.enable_channelz': 0,
    interceptors: [boundRequestMemory(limits, runtime), ...admission, refuseUndecodable],
  })
  widenStreamWindow(server, limits.flowControlWindowBytes)
  const injectors = Array.from({ length: portCount }, () => server.createConnectionInjector(grpc.ServerCredentials.createInsecure()))
  widenSessionWindow(server, limits.flowControlWindowBytes)
  admitCalls(server, new TimeSlices(runtime, ADMISSION_SLICE_MS))
  if (portCount > 1) addListenerHeader(server)
  const quietMs = limits.keepaliveIntervalMs + limits.keepaliveTimeoutMs
  return {
    server,
    inject: (socket, listenerIndex, onTimeout = () => {}) => {
      watchConnection(socket, { quietMs, sendingMs: quietMs, firstByteMs: quietMs, isAwaited: () => true, onTimeout })
      injectors[listenerIndex]?.injectConnection(socket)
    },
    shutdown: (graceMs) => shutdown(server, injectors, runtime.timers, graceMs),
  }
}

async function shutdown(
  server: grpc.Server,
  injectors: readonly grpc.ConnectionInjector[],
  timers: Timers,
  graceMs: number,
): Promise<void> {
  for (const injector of injectors) injector.drain(graceMs)
  // grpc-js never calls back if a session has been destroyed and has not emitted `close` yet.
  await waitAtMost(timers, graceMs + CANCEL_WAIT_MS, new Promise((resolve) => server.tryShutdown(resolve)))
  for (const injector of injectors) injector.destroy()
}

/*
 * The default HTTP/2 flow control window of 64 KiB per stream and per connection halves the throughput of large batches. grpc-js has
 * an option for clients (`grpc-node.flow_control_window`) but none for servers, so the next two functions use its internals. If a new
 * version changes them, the windows stay at their defaults and test/integration/memory/flow-control.test.ts fails.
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
 * Signals to the sender of a large request that the connection is alive. Whenever more bytes have arrived, the flow control window is
 * increased by one byte, which sends a window update.
 *
 * On a slow link the sender would otherwise receive nothing for a long time. It cannot measure its own progress either, because much of the
 * request is in network buffers.
 */
function confirmReceipt(session: http2.ServerHttp2Session, windowBytes: number): void {
  const { socket } = session
  let creditBytes = windowBytes
  let receivedBytes = 0
  socket.on('timeout', () => {
    if (session.destroyed || socket.bytesRead === receivedBytes) return
    receivedBytes = socket.bytesRead
    session.setLocalWindowSize(++creditBytes)
  })
}

type StreamListener = (stream: http2.ServerHttp2Stream, ...rest: unknown[]) => void

/**
 * Starts calls in time slices, because thousands arrive at once after a restart. Ignores calls that are already closed by then, such as
 * those whose reset arrived together with their headers.
 *
 * grpc-js would respond to such a call if its method or content type is unknown. That throws an uncaught error, so any client could crash
 * the process. This function uses internals of the server. If they change, test/integration/transport/bad-input.test.ts fails.
 */
function admitCalls(server: grpc.Server, slices: TimeSlices): void {
  for (const http2Server of http2ServersOf<http2.Http2Server>(server)) {
    const listeners = http2Server.listeners('stream') as StreamListener[]
    http2Server.removeAllListeners('stream')
    http2Server.on('stream', (stream: http2.ServerHttp2Stream, headers, ...rest) => {
      stream.on('error', () => {})
      slices.call(() => {
        if (stream.destroyed || stream.closed) return
        dropInvalidHeaders(headers)
        for (const listener of listeners) listener(stream, headers, ...rest)
        // A stream without messages, such as a peer's ping, ends even if nothing reads it. grpc-js would wait for that event forever.
        if (stream.readableEnded) stream.emit('end')
      })
    })
  }
}

/** Adds the listener index to each call. grpc-js has one internal HTTP/2 server per listener, in the same order. */
function addListenerHeader(server: grpc.Server): void {
  for (const [listenerIndex, http2Server] of http2ServersOf<http2.Http2Server>(server).entries())
    http2Server.prependListener('stream', (_, headers) => {
      headers[ARRIVED_AT_HEADER] = String(listenerIndex)
    })
}

/** Removes headers that gRPC does not allow. grpc-js would log each of them in full to stderr. */
function dropInvalidHeaders(headers: http2.IncomingHttpHeaders): void {
  for (const [name, value] of Object.entries(headers)) {
    const isValid = /^[:0-9a-z_.-]+$/.test(name) && (name.endsWith('-bin') || /^[ -~]*$/.test(String(value)))
    if (!isValid) delete headers[name]
  }
}

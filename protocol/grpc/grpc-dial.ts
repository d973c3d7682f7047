/** Creates gRPC clients. All connections from clients and nodes go through `Dial`, so that tests can substitute a simulated network. */
import * as grpc from '@grpc/grpc-js'
import { nodeTimers } from '../../runtime/node.ts'
import type { Clock } from '../../runtime/runtime.ts'
import { NEVER_MS, watchConnection, type WatchRules } from './connection-watch.ts'
import { type GrpcSocket, secureConnections, observeConnections } from './grpc-inside.ts'

type Call = 'makeUnaryRequest' | 'makeClientStreamRequest' | 'makeBidiStreamRequest'

/** The subset of the grpc-js client that tidemark uses. */
export type GrpcClient = Pick<grpc.Client, Call | 'close'>

/** Creates a gRPC client for `address` (`host:port`). The connection is opened lazily, on the first call. */
export type Dial = (address: string, options: grpc.ChannelOptions, clock: Clock) => GrpcClient

/** TLS for outgoing connections. */
export interface Security {
  /** Wraps the socket in TLS, or returns it unchanged. Called for each connection, because certificates can be rotated. */
  secure(socket: GrpcSocket, address: string): Promise<GrpcSocket>
  /**
   * Returns gRPC credentials with the current certificates. They are the fallback for grpc-js versions whose handshake cannot be replaced
   * with `secure`.
   */
  credentials(): grpc.ChannelCredentials
}

/** Options for all channels. While a call is pending, a hung or unreachable node is detected within eight seconds. */
export const CHANNEL_OPTIONS: grpc.ChannelOptions = {
  // Must fit the largest response: the node's fetch limit plus one batch that may exceed it.
  'grpc.max_receive_message_length': 256 * 1024 * 1024,
  'grpc.max_send_message_length': -1,
  // The HTTP/2 window per stream and connection. The default of 64 KiB halves the throughput of large responses.
  'grpc-node.flow_control_window': 8 * 1024 * 1024,
  'grpc.keepalive_time_ms': 5000,
  'grpc.keepalive_timeout_ms': 3000,
  'grpc.keepalive_permit_without_calls': 0,
  // Disable gRPC's own retries. Only the caller knows whether a request is safe to retry.
  'grpc.enable_retries': 0,
  'grpc.enable_channelz': 0,
  'grpc.initial_reconnect_backoff_ms': 50,
  'grpc.use_local_subchannel_pool': 1,
  // tidemark does not use gRPC service configs from DNS, and the lookup delays process exit if the name server does not respond.
  'grpc.service_config_disable_resolution': 1,
  // Allow a DNS lookup every second, to find a node that restarts with a new IP address. The default of 30 s exceeds the node session
  // timeout.
  'grpc.dns_min_time_between_resolutions_ms': 1000,
  // Proxy environment variables are usually meant for internet traffic; such a proxy cannot reach local or private nodes.
  'grpc.enable_http_proxy': 0,
}

/** The connect timeout. grpc-js has none, so calls would otherwise hang on a node that never accepts the connection or never responds. */
const CONNECT_MAX_MS = 5000

/** Multiplies the idle timeout while the socket has unsent data. */
const SENDING_TIMEOUT_FACTOR = 4

/** Derives the dead-connection timeouts from the keepalive options. */
export function watchRulesOf(options: grpc.ChannelOptions): Omit<WatchRules, 'isAwaited'> {
  const quietMs = (options['grpc.keepalive_time_ms'] ?? NEVER_MS) + (options['grpc.keepalive_timeout_ms'] ?? 0)
  return { quietMs, sendingMs: SENDING_TIMEOUT_FACTOR * quietMs, firstByteMs: CONNECT_MAX_MS }
}

/**
 * Creates a gRPC client without TLS. Calls fail with UNAVAILABLE if connecting times out, and the next call reconnects. A connection counts
 * as alive while data arrives, even if a ping acknowledgement is delayed behind that data.
 */
export const dialGrpc: Dial = (address, options, clock) => dial(address, options, clock)

/** Like `dialGrpc`, with TLS. */
export function dialSecurely(security: Security): Dial {
  return (address, options, clock) => dial(address, options, clock, security)
}

function dial(address: string, options: grpc.ChannelOptions, clock: Clock, security?: Security): GrpcClient {
  let openCalls = 0
  const rules = { ...watchRulesOf(options), isAwaited: () => openCalls > 0 }
  const create = (): grpc.Client => {
    const credentials = credentialsFor(address, security)
    // If the socket cannot be watched, fall back to gRPC keepalive pings. A connection that is abandoned while connecting then stays open
    // until the peer closes it.
    const isWatched = observeConnections(credentials, (socket) => watchConnection(socket, rules))
    return new grpc.Client(address, credentials, isWatched ? { ...options, 'grpc.keepalive_timeout_ms': NEVER_MS } : options)
  }
  let client = create()
  let isConnecting = false
  const stateOf = (): grpc.connectivityState => client.getChannel().getConnectivityState(false)
  const watch = (): void => {
    const watched = client
    isConnecting = true
    whenConnected(watched.getChannel(), clock.now() + CONNECT_MAX_MS, () => {
      isConnecting = false
      if (stateOf() !== grpc.connectivityState.CONNECTING) return
      client = create()
      closeForGood(watched)
    })
  }
  const ended = (): void => {
    openCalls--
  }
  const caller = <Name extends Call>(name: Name): grpc.Client[Name] =>
    ((...parameters: unknown[]): unknown => {
      const call = Reflect.apply(client[name], client, parameters) as grpc.ClientUnaryCall
      if (!isConnecting && stateOf() !== grpc.connectivityState.READY) watch()
      openCalls++
      return call.once('status', ended)
    }) as grpc.Client[Name]
  return {
    makeUnaryRequest: caller('makeUnaryRequest'),
    makeClientStreamRequest: caller('makeClientStreamRequest'),
    makeBidiStreamRequest: caller('makeBidiStreamRequest'),
    close: () => closeForGood(client),
  }
}

/** grpc-js resolves an address in a later tick, even if the channel has closed meanwhile. That revives it, and it then reconnects forever. */
function closeForGood(client: grpc.Client): void {
  client.close()
  nodeTimers.nextTurn(() => client.close())
}

/**
 * Keeps the channel connecting, and calls `done` when it is ready or closed, or at the deadline. `waitForReady` of grpc-js cannot be used:
 * it restarts a channel that is closed during the wait, which then reconnects forever.
 */
function whenConnected(channel: grpc.ChannelInterface, deadlineMs: number, done: () => void): void {
  const check = (timeout?: Error): void => {
    const state = channel.getConnectivityState(false)
    if (timeout !== undefined || state === grpc.connectivityState.READY || state === grpc.connectivityState.SHUTDOWN) return done()
    channel.getConnectivityState(true)
    channel.watchConnectivityState(channel.getConnectivityState(false), deadlineMs, check)
  }
  check()
}

function credentialsFor(address: string, security: Security | undefined): grpc.ChannelCredentials {
  if (security === undefined) return grpc.credentials.createInsecure()
  const credentials = security.credentials()
  secureConnections(credentials, async (socket) => {
    const secured = await security.secure(socket, address)
    return { socket: secured, secure: secured !== socket }
  })
  return credentials
}

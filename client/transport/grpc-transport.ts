/**
 * The production transport: gRPC channels per node address, with more channels as the number of streams grows. The first few streams to a
 * node bypass HTTP/2 if the node supports it (`direct-stream.ts`).
 */
import * as grpc from '@grpc/grpc-js'
import { decodeErrorDetail, ERROR_TRAILER, errorOfStatus } from '../../protocol/grpc/error-wire.ts'
import { TidemarkError, withOutcome } from '../../protocol/errors.ts'
import { OUTCOME_TRAILER } from '../../protocol/grpc/forwarding.ts'
import { CLUSTER_ID_HEADER } from '../../protocol/grpc/cluster-id.ts'
import type { DirectMethod } from '../../protocol/grpc/direct-stream.ts'
import { CHANNEL_OPTIONS, type Dial, dialGrpc, dialSecurely, type GrpcClient, watchRulesOf } from '../../protocol/grpc/grpc-dial.ts'
import { CLIENT_SERVICES } from '../../protocol/gen/client-services.ts'
import { ClusterService } from '../../protocol/gen/tidemark/v1/cluster.ts'
import { GroupsService } from '../../protocol/gen/tidemark/v1/groups.ts'
import { QuotasService } from '../../protocol/gen/tidemark/v1/quotas.ts'
import { QueuesService, type WorkRequest, type WorkResponse } from '../../protocol/gen/tidemark/v1/queues.ts'
import {
  type FetchRequestMessage,
  type FetchResponseMessage,
  logService,
  type ProduceRequestMessage,
  type ProduceResponseMessage,
} from '../../protocol/grpc/log-codec.ts'
import type { ServiceEntry } from '../../protocol/grpc/service-table.ts'
import type { Clock, Timers } from '../../runtime/runtime.ts'
import type { TlsClient } from '../../runtime/tls-client.ts'
import { CALL_STREAM_CODEC, CallStream, STREAMED_WAIT_MS_MAX } from '../../protocol/grpc/call-stream.ts'
import { type DirectCodec, DirectStream } from '../../protocol/grpc/direct-client.ts'
import { securityOf, tlsClientOf } from '../auth/tls.ts'
import type { TlsOptions } from '../types.ts'
import { ClusterPin } from './cluster-pin.ts'
import { isTlsError, unreachableText } from './unreachable.ts'
import type { CallOptions, Connection, MessageStream, StreamEvents, Transport, UnaryCalls } from './transport.ts'

/** A connection that is idle for this long can be evicted. grpc-js has closed its socket by then. */
const IDLE_MS = 5 * 60_000

/**
 * The maximum number of streams per gRPC channel. A node allows `limits.streams_per_connection` (256) concurrent calls per connection and
 * queues the rest. Streams are long-lived, so they must leave capacity for unary calls.
 */
const STREAMS_PER_CHANNEL_MAX = 100

/** The maximum number of direct streams per node. Each uses its own connection, so further streams are multiplexed over gRPC. */
const DIRECT_STREAMS_MAX = 8
/** The same for the streams of queue workers. They are counted separately, so that many workers do not push producers to gRPC. */
const DIRECT_WORK_STREAMS_MAX = 4

/**
 * How long to use only gRPC after a node turned out not to support direct streams. Direct streams are then tried again, in case the node
 * was upgraded.
 */
const DIRECT_RETRY_AFTER_MS = 60_000

const OPTIONS: grpc.ChannelOptions = {
  ...CHANNEL_OPTIONS,
  // Keep the reconnect backoff short, because callers apply their own. With a long one, calls would keep failing after the node has
  // recovered. A channel reconnects at this interval even while its callers wait, so a restarting node gets eight attempts per second
  // from each client.
  'grpc.max_reconnect_backoff_ms': 125,
  'grpc.client_idle_timeout_ms': IDLE_MS,
}

/** The calls on the path of every transaction, job result or workflow step. */
const STREAMED_CALLS = new Set<keyof UnaryCalls>(['endTransaction', 'sendToRuns', 'startRecordRuns', 'appendToRuns', 'writeJobOutput'])
const LONG_POLLS = new Set<keyof UnaryCalls>(['describeJobs', 'leaseRuns', 'readRuns', 'readJobOutput'])

type Definition = grpc.MethodDefinition<unknown, unknown>

/** The definitions of the loaded services, by method name. The services that few applications use are loaded on their first call. */
const CALLS = { ...ClusterService, ...GroupsService, ...QueuesService, ...QuotasService, ...logService } as unknown as Record<
  string,
  Definition | undefined
>

/** Adds the service that has this method to `CALLS`. */
async function loadServiceOf(name: keyof UnaryCalls): Promise<void> {
  const service = Object.values<ServiceEntry>(CLIENT_SERVICES).find(({ calls }) => calls.includes(name))
  Object.assign(CALLS, await service?.load())
}

export interface GrpcTransportOptions {
  /** Identifies the application in node logs. */
  readonly clientId?: string | undefined
  /** Connects through the HTTP proxy named in the environment, except to addresses on the local machine. */
  readonly proxy?: boolean
  /** The addresses configured by the user, as opposed to those advertised by nodes. */
  readonly bootstrap?: readonly string[]
  /** Enables TLS. Default: plaintext. */
  readonly tls?: boolean | TlsOptions | undefined
  /** Replaces the grpc-js client, for simulations. */
  readonly dial?: Dial
  /** Whether to use direct streams. Default: true unless `dial` is set. */
  readonly direct?: boolean
  /** Enables direct streams for the calls that end transactions. They need timers for their timeouts. */
  readonly timers?: Timers
}

const LOCAL_ADDRESS = /^(localhost|127(\.\d+){3}|\[::1\]):/i

export function createGrpcTransport(
  clock: Clock,
  { clientId, proxy = false, bootstrap, tls, dial: customDial, timers, direct = customDial === undefined }: GrpcTransportOptions = {},
): Transport {
  const tlsClient = tls ? tlsClientOf(tls) : undefined
  const dial = customDial ?? (tlsClient === undefined ? dialGrpc : dialSecurely(securityOf(tlsClient)))
  const options = clientId === undefined ? OPTIONS : { ...OPTIONS, 'grpc.primary_user_agent': clientId }
  const isProxied = (address: string): boolean => proxy && !LOCAL_ADDRESS.test(address)
  const optionsFor = (address: string): grpc.ChannelOptions => (isProxied(address) ? { ...options, 'grpc.enable_http_proxy': 1 } : options)
  const connections = new Map<string, GrpcConnection>()
  const tlsFailures = new TlsFailureTracker(bootstrap ?? [])
  const pin = new ClusterPin(bootstrap ?? [])
  let isClosed = false
  return {
    connection(address) {
      if (isClosed) throw new TidemarkError('CLOSED', 'the client is closed')
      let connection = connections.get(address)
      if (connection === undefined) {
        dropIdle(connections, clock.monotonic())
        connection = new GrpcConnection({
          address,
          clock,
          timers,
          clientId: clientId ?? '',
          isAdvertised: bootstrap?.includes(address) === false,
          isDirect: direct && !isProxied(address),
          tls: tlsClient,
          tlsFailures,
          pin,
          dial: () => dial(address, optionsFor(address), clock),
        })
        connections.set(address, connection)
      }
      return connection
    },
    close() {
      isClosed = true
      for (const connection of connections.values()) connection.close()
      connections.clear()
    },
  }
}

/**
 * Detects TLS misconfiguration, so that `connect` can fail fast: no node has ever responded, and TLS has failed for every bootstrap
 * address. After the first response, TLS errors stay retriable, because a bad certificate may be replaced.
 */
class TlsFailureTracker {
  hasConnected = false
  readonly #untried: Set<string>

  constructor(bootstrap: readonly string[]) {
    this.#untried = new Set(bootstrap)
  }

  /** Records a TLS failure at this address, and returns whether retrying is pointless. */
  recordFailure(address: string): boolean {
    this.#untried.delete(address)
    return !this.hasConnected && this.#untried.size === 0
  }
}

/** Evicts idle connections, for example to removed nodes. They are reopened on demand. */
function dropIdle(connections: Map<string, GrpcConnection>, nowMs: number): void {
  for (const [address, connection] of connections) {
    if (!connection.isIdle(nowMs)) continue
    connection.close()
    connections.delete(address)
  }
}

/**
 * The kinds of traffic, each of which has its own connections. On a shared connection, a heartbeat could be delayed behind a large record
 * on a slow link. In addition, Node.js does not read from a socket that has a large write backlog.
 */
type TrafficKind = 'calls' | 'produce' | 'fetch' | 'work'

interface Channel {
  readonly client: GrpcClient
  readonly use: TrafficKind
  readonly streams: Set<{ cancel(): void }>
}

interface ConnectionParts {
  readonly address: string
  readonly clock: Clock
  readonly timers: Timers | undefined
  readonly clientId: string
  readonly isAdvertised: boolean
  readonly isDirect: boolean
  readonly tls: TlsClient | undefined
  readonly tlsFailures: TlsFailureTracker
  readonly pin: ClusterPin
  readonly dial: () => GrpcClient
}

class GrpcConnection implements Connection {
  readonly #address: string
  readonly #clock: Clock
  readonly #timers: Timers | undefined
  readonly #clientId: string
  readonly #tls: TlsClient | undefined
  readonly #tlsFailures: TlsFailureTracker
  readonly #pin: ClusterPin
  readonly #dial: () => GrpcClient
  readonly #direct = new Map<MessageStream<never>, DirectMethod>()
  #callStream: CallStream | undefined
  /** The monotonic time from which direct streams may be used. */
  #directFromMs: number
  /** The same for those of workers, which older nodes serve only over gRPC. */
  #directWorkFromMs = 0
  /** The gRPC channels to this node. The first carries unary calls and stays open until `close`. */
  readonly #channels: [Channel, ...Channel[]]
  #openCalls = 0
  #usedMs: number
  /** The address was advertised by a node and has never responded, which suggests a wrong `advertise` setting. */
  #isUnverifiedAdvertised: boolean

  constructor({ address, clock, timers, clientId, isAdvertised, isDirect, tls, tlsFailures, pin, dial }: ConnectionParts) {
    this.#tls = tls
    this.#tlsFailures = tlsFailures
    this.#pin = pin
    this.#address = address
    this.#isUnverifiedAdvertised = isAdvertised
    this.#clock = clock
    this.#timers = timers
    this.#clientId = clientId
    this.#directFromMs = isDirect ? 0 : Number.POSITIVE_INFINITY
    this.#usedMs = clock.monotonic()
    this.#dial = dial
    this.#channels = [{ client: dial(), use: 'calls', streams: new Set() }]
  }

  /** Whether the connection has no open calls and has been unused for `IDLE_MS`. */
  isIdle(nowMs: number): boolean {
    const isUsed = this.#openCalls > 0 || this.#direct.size > 0 || this.#channels.some(({ streams }) => streams.size > 0)
    return !isUsed && nowMs - this.#usedMs > IDLE_MS
  }

  call<Name extends keyof UnaryCalls>(name: Name, request: UnaryCalls[Name][0], options: CallOptions): Promise<UnaryCalls[Name][1]> {
    const known = CALLS[name]
    const stream = isStreamable(name, request) ? this.#readyCallStream(options.authorization) : undefined
    if (known !== undefined && stream?.accepts(known) === true)
      return (stream.call(known, request, options.timeoutMs) as Promise<UnaryCalls[Name][1]>).catch((error: unknown) => {
        if (TidemarkError.from(error).code !== 'UNSUPPORTED') throw error
        return this.#call(known, name, request, options)
      })
    if (known !== undefined) return this.#call(known, name, request, options)
    return loadServiceOf(name).then(() => this.#call(CALLS[name] as Definition, name, request, options))
  }

  #call<Name extends keyof UnaryCalls>(
    definition: Definition,
    name: Name,
    request: UnaryCalls[Name][0],
    options: CallOptions,
  ): Promise<UnaryCalls[Name][1]> {
    this.#openCalls++
    return new Promise((resolve, reject) => {
      // Heartbeats and waits for jobs are long polls. Count them as streams, so that they cannot exhaust a channel and block other calls.
      const isLongPoll = name === 'heartbeat' || LONG_POLLS.has(name)
      const channel = isLongPoll ? this.#channelWithCapacity('calls') : this.#channels[0]
      const call = channel.client.makeUnaryRequest(
        definition.path,
        definition.requestSerialize,
        definition.responseDeserialize,
        request,
        this.#metadataOf(options.authorization),
        { deadline: this.#clock.now() + options.timeoutMs },
        (error, response) => {
          options.signal?.removeEventListener('abort', abort)
          this.#openCalls--
          this.#ended(channel, call)
          if (error === null) {
            this.#isUnverifiedAdvertised = false
            this.#tlsFailures.hasConnected = true
            const mismatch = this.#pin.responded(this.#address, name, response)
            if (mismatch === undefined) resolve(response as UnaryCalls[Name][1])
            else reject(mismatch)
          } else {
            const failure = this.#pin.explain(this.#address, this.#errorOf(error, options.timeoutMs))
            const isPartial = options.isChange === true && error.metadata?.get(OUTCOME_TRAILER)[0] === 'indeterminate'
            reject(isPartial ? withOutcome(failure, 'indeterminate') : failure)
          }
        },
      )
      if (isLongPoll) channel.streams.add(call)
      const abort = (): void => call.cancel()
      if (options.signal?.aborted) abort()
      options.signal?.addEventListener('abort', abort, { once: true })
    })
  }

  openProduce(events: StreamEvents<ProduceResponseMessage>, authorization?: string): MessageStream<ProduceRequestMessage> {
    return this.#openDirect('ProduceStream', logService.produceStream, events, authorization, () =>
      this.#openGrpc('produce', logService.produceStream, events, authorization),
    )
  }

  openFetch(events: StreamEvents<FetchResponseMessage>, authorization?: string): MessageStream<FetchRequestMessage> {
    return this.#openDirect('FetchStream', logService.fetchStream, events, authorization, () =>
      this.#openGrpc('fetch', logService.fetchStream, events, authorization),
    )
  }

  openWork(events: StreamEvents<WorkResponse>, authorization?: string): MessageStream<WorkRequest> {
    return this.#openDirect('WorkStream', QueuesService.workStream, events, authorization, () =>
      this.#openGrpc('work', QueuesService.workStream, events, authorization),
    )
  }

  /** Closes all streams and channels. The streams are cancelled first, because closing a channel does not end its calls. */
  close(): void {
    this.#callStream?.close(new TidemarkError('CLOSED', 'the client is closed'))
    for (const stream of this.#direct.keys()) stream.close()
    for (const { client, streams } of this.#channels) {
      for (const call of streams) call.cancel()
      client.close()
    }
  }

  /** Returns the call stream if it can carry a call with this authorization now. Otherwise opens one for later calls. */
  #readyCallStream(authorization: string | undefined): CallStream | undefined {
    if (this.#timers === undefined) return undefined
    const known = this.#callStream
    if (known !== undefined && !known.isClosed && known.authorization === authorization) return known.isReady ? known : undefined
    known?.closeWhenIdle()
    this.#callStream = new CallStream(this.#address, authorization, this.#timers, (events) =>
      // Without a direct stream, the test call is never answered, and all calls use gRPC.
      this.#openDirect('CallStream', CALL_STREAM_CODEC, events, authorization, () => ({ send: () => {}, close: () => {} })),
    )
    return undefined
  }

  /** Opens a direct stream if possible, and otherwise falls back to `viaGrpc`. */
  #openDirect<Out, In>(
    method: DirectMethod,
    codec: DirectCodec<Out, In>,
    events: StreamEvents<In>,
    authorization: string | undefined,
    viaGrpc: () => MessageStream<Out>,
  ): MessageStream<Out> {
    if (!this.#mayOpenDirect(method)) return viaGrpc()
    const ended = (): void => {
      this.#direct.delete(stream)
      this.#usedMs = this.#clock.monotonic()
    }
    let underlying: MessageStream<Out> = new DirectStream({
      method,
      address: this.#address,
      clientId: this.#clientId,
      authorization,
      clusterId: this.#pin.clusterId,
      tls: this.#tls,
      codec,
      watch: watchRulesOf(OPTIONS),
      maxBytes: OPTIONS['grpc.max_receive_message_length'] as number,
      events: {
        message: (message) => {
          this.#isUnverifiedAdvertised = false
          events.message(message)
        },
        closed: (error) => {
          ended()
          events.closed(this.#pin.explain(this.#address, error))
        },
      },
      onUnsupported: (unsent, isOnlyMethod) => {
        ended()
        const retryMs = this.#clock.monotonic() + DIRECT_RETRY_AFTER_MS
        if (isOnlyMethod && method === 'WorkStream') this.#directWorkFromMs = retryMs
        else if (!isOnlyMethod) this.#directFromMs = retryMs
        underlying = viaGrpc()
        for (const message of unsent) underlying.send(message)
      },
      unreachable: (details) => new TidemarkError('UNAVAILABLE', unreachableText(this.#address, details, this.#isUnverifiedAdvertised)),
    })
    const stream: MessageStream<Out> = {
      send: (message) => underlying.send(message),
      close: () => {
        ended()
        underlying.close()
      },
    }
    this.#direct.set(stream, method)
    return stream
  }

  #mayOpenDirect(method: DirectMethod): boolean {
    const nowMs = this.#clock.monotonic()
    if (nowMs < this.#directFromMs) return false
    const workCount = [...this.#direct.values()].filter((other) => other === 'WorkStream').length
    if (method !== 'WorkStream') return this.#direct.size - workCount < DIRECT_STREAMS_MAX
    return nowMs >= this.#directWorkFromMs && workCount < DIRECT_WORK_STREAMS_MAX
  }

  #channelWithCapacity(use: TrafficKind): Channel {
    const known = this.#channels.find((candidate) => candidate.use === use && candidate.streams.size < STREAMS_PER_CHANNEL_MAX)
    if (known !== undefined) return known
    const channel = { client: this.#dial(), use, streams: new Set<{ cancel(): void }>() }
    this.#channels.push(channel)
    return channel
  }

  #ended(channel: Channel, call: { cancel(): void }): void {
    channel.streams.delete(call)
    this.#usedMs = this.#clock.monotonic()
    const at = this.#channels.indexOf(channel)
    // Keep the first channel of each kind open for reuse.
    if (channel.streams.size > 0 || at === this.#channels.findIndex(({ use }) => use === channel.use)) return
    this.#channels.splice(at, 1)
    channel.client.close()
  }

  #openGrpc<Out, In>(
    use: TrafficKind,
    {
      path,
      requestSerialize,
      responseDeserialize,
    }: Pick<grpc.MethodDefinition<Out, In>, 'path' | 'requestSerialize' | 'responseDeserialize'>,
    events: StreamEvents<In>,
    authorization: string | undefined,
  ): MessageStream<Out> {
    const channel = this.#channelWithCapacity(use)
    const call = channel.client.makeBidiStreamRequest(path, requestSerialize, responseDeserialize, this.#metadataOf(authorization))
    let isClosed = false
    channel.streams.add(call)
    // Detect the end of the call by its `status` event, because a cancelled stream does not always emit `close`.
    call.on('status', () => this.#ended(channel, call))
    const closeWith = (error: TidemarkError): void => {
      if (isClosed) return
      isClosed = true
      call.cancel()
      events.closed(error)
    }
    call.on('data', (message: In) => {
      this.#isUnverifiedAdvertised = false
      if (!isClosed) events.message(message)
    })
    call.on('error', (error: grpc.ServiceError) => closeWith(this.#pin.explain(this.#address, this.#errorOf(error))))
    call.on('end', () => closeWith(new TidemarkError('UNAVAILABLE', `${this.#address} ended the stream`)))
    return {
      send: (message) => {
        if (!isClosed) call.write(message)
      },
      close: () => {
        isClosed = true
        call.cancel()
      },
    }
  }

  #metadataOf(authorization: string | undefined): grpc.Metadata {
    const metadata = new grpc.Metadata()
    if (authorization !== undefined) metadata.set('authorization', authorization)
    if (this.#pin.clusterId !== undefined) metadata.set(CLUSTER_ID_HEADER, this.#pin.clusterId)
    return metadata
  }

  #errorOf(error: grpc.ServiceError, timeoutMs?: number): TidemarkError {
    const [detail] = error.metadata?.get(ERROR_TRAILER) ?? []
    const known = Buffer.isBuffer(detail) ? decodeErrorDetail(detail) : undefined
    if (known !== undefined) return known
    const details = this.#detailsOf(error, timeoutMs)
    if (error.code === grpc.status.UNAVAILABLE && isTlsError(details) && this.#tlsFailures.recordFailure(this.#address))
      return new TidemarkError('UNAVAILABLE', details, { cause: error, retriable: false })
    return errorOfStatus(error.code, details, error)
  }

  /** Replaces grpc-js error details with a more helpful message. */
  #detailsOf({ code, details }: grpc.ServiceError, timeoutMs: number | undefined): string {
    if (code === grpc.status.UNAVAILABLE) return unreachableText(this.#address, details, this.#isUnverifiedAdvertised)
    if (code === grpc.status.DEADLINE_EXCEEDED && timeoutMs !== undefined)
      return `${this.#address} did not respond within ${(timeoutMs / 1000).toFixed(1)} s`
    return details
  }
}

/** Whether a call may use the call stream. It cannot be cancelled there, so a long poll must be short. */
function isStreamable(name: keyof UnaryCalls, request: unknown): boolean {
  return STREAMED_CALLS.has(name) || (LONG_POLLS.has(name) && (request as { readonly maxWaitMs: number }).maxWaitMs <= STREAMED_WAIT_MS_MAX)
}

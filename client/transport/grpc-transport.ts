/**
 * The real transport: a gRPC channel for each node address, and more when there are many streams to it. The first streams go past HTTP/2
 * where the node lets them (`direct-stream.ts`).
 */
import * as grpc from '@grpc/grpc-js'
import { decodeErrorDetail, ERROR_TRAILER, errorOfStatus } from '../../protocol/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { DirectMethod } from '../../protocol/direct-stream.ts'
import { CHANNEL_OPTIONS, type Dial, dialGrpc, dialSecurely, type GrpcClient, watchRulesOf } from '../../protocol/grpc-dial.ts'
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
} from '../../protocol/log-codec.ts'
import type { Clock } from '../../runtime/runtime.ts'
import type { TlsClient } from '../../runtime/tls-client.ts'
import { type DirectCodec, DirectStream } from './direct-stream.ts'
import { securityOf, tlsClientOf } from '../auth/tls.ts'
import type { TlsOptions } from '../types.ts'
import { isTlsTrouble, unreachableText } from './unreachable.ts'
import type { CallOptions, Connection, MessageStream, StreamEvents, Transport, UnaryCalls } from './transport.ts'
import { zeroCopyWriter } from './zero-copy-requests.ts'

/** A connection that was not used for so long may be dropped. Its socket is closed by then. */
const IDLE_MS = 5 * 60_000

/**
 * Streams on one channel. A node takes a number of calls on a connection (`limits.streams_per_connection`, 256), and others wait until one
 * ends. Streams do not end, so they must leave room for other calls.
 */
const STREAMS_PER_CHANNEL_MAX = 100

/** Direct streams to one node, each a connection. Hundreds of consumers share those of gRPC. */
const DIRECT_STREAMS_MAX = 8

/** How long gRPC carries all streams to a node that does not speak directly: it may be a newer one after that. */
const NOT_DIRECT_MS = 60_000

const OPTIONS: grpc.ChannelOptions = {
  ...CHANNEL_OPTIONS,
  // Whoever calls waits between two attempts. The channel would wait as well, and fail a call while a node is there.
  'grpc.max_reconnect_backoff_ms': 100,
  'grpc.client_idle_timeout_ms': IDLE_MS,
}

const CALLS = { ...ClusterService, ...GroupsService, ...QueuesService, ...QuotasService, ...logService }

type Definition = grpc.MethodDefinition<unknown, unknown>

/** The calls for authentication, ACLs, dead letters, delays, schedules and push subscriptions, which few applications need. */
async function loadRareCalls(): Promise<Readonly<Record<string, Definition>>> {
  const [{ AccessService }, { DeadLettersService }, { PushService }, { SchedulesService }] = await Promise.all([
    import('../../protocol/gen/tidemark/v1/access.ts'),
    import('../../protocol/gen/tidemark/v1/dead_letters.ts'),
    import('../../protocol/gen/tidemark/v1/push.ts'),
    import('../../protocol/gen/tidemark/v1/schedules.ts'),
  ])
  return { ...AccessService, ...DeadLettersService, ...PushService, ...SchedulesService } as unknown as Readonly<Record<string, Definition>>
}

export interface GrpcTransportOptions {
  /** Names the application in the node's logs. */
  readonly clientId?: string | undefined
  /** Connects through the proxy that the environment names, except to this machine. */
  readonly proxy?: boolean
  /** Addresses that the user gave. All others come from nodes. */
  readonly bootstrap?: readonly string[]
  /** Default: without TLS. */
  readonly tls?: boolean | TlsOptions | undefined
  /** Default: as gRPC does. */
  readonly dial?: Dial
  /** Whether streams may go past HTTP/2. Default: when nothing else dials. */
  readonly direct?: boolean
}

const THIS_MACHINE = /^(localhost|127(\.\d+){3}|\[::1\]):/i

export function createGrpcTransport(
  clock: Clock,
  { clientId, proxy = false, bootstrap, tls, dial: given, direct = given === undefined }: GrpcTransportOptions = {},
): Transport {
  const tlsClient = tls ? tlsClientOf(tls) : undefined
  const dial = given ?? (tlsClient === undefined ? dialGrpc : dialSecurely(securityOf(tlsClient)))
  const options = clientId === undefined ? OPTIONS : { ...OPTIONS, 'grpc.primary_user_agent': clientId }
  const isProxied = (address: string): boolean => proxy && !THIS_MACHINE.test(address)
  const optionsFor = (address: string): grpc.ChannelOptions => (isProxied(address) ? { ...options, 'grpc.enable_http_proxy': 1 } : options)
  const connections = new Map<string, GrpcConnection>()
  const trust = new Trust(bootstrap ?? [])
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
          clientId: clientId ?? '',
          isTold: bootstrap?.includes(address) === false,
          isDirect: direct && !isProxied(address),
          tls: tlsClient,
          trust,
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
 * Knows when trying again is in vain: no node has ever answered, and TLS has failed with all that the user named. Once one has answered,
 * a certificate that is wrong may be put right.
 */
class Trust {
  isFounded = false
  readonly #untried: Set<string>

  constructor(bootstrap: readonly string[]) {
    this.#untried = new Set(bootstrap)
  }

  /** TLS has failed at this address. */
  isHopeless(address: string): boolean {
    this.#untried.delete(address)
    return !this.isFounded && this.#untried.size === 0
  }
}

/** Drops connections that were not used for a while: nodes come and go. They are dialled again when they are needed. */
function dropIdle(connections: Map<string, GrpcConnection>, nowMs: number): void {
  for (const [address, connection] of connections) {
    if (!connection.isIdle(nowMs)) continue
    connection.close()
    connections.delete(address)
  }
}

/**
 * Each use has connections of its own. Otherwise a heartbeat could be late behind a large record on a slow link, and Node does not read
 * from a socket while it has much to write.
 */
type Use = 'calls' | 'produce' | 'fetch' | 'work'

interface Channel {
  readonly client: GrpcClient
  readonly use: Use
  readonly streams: Set<{ cancel(): void }>
}

interface ConnectionParts {
  readonly address: string
  readonly clock: Clock
  readonly clientId: string
  readonly isTold: boolean
  readonly isDirect: boolean
  readonly tls: TlsClient | undefined
  readonly trust: Trust
  readonly dial: () => GrpcClient
}

class GrpcConnection implements Connection {
  readonly #address: string
  readonly #clock: Clock
  readonly #clientId: string
  readonly #tls: TlsClient | undefined
  readonly #trust: Trust
  readonly #dial: () => GrpcClient
  readonly #direct = new Set<MessageStream<never>>()
  /** From when on streams may be direct. */
  #directFromMs: number
  /** The first is for calls, and always stays. */
  readonly #channels: [Channel, ...Channel[]]
  #openCalls = 0
  #usedMs: number
  /** The address came from a node, and nothing has answered there yet. */
  #isOnlyTold: boolean

  constructor({ address, clock, clientId, isTold, isDirect, tls, trust, dial }: ConnectionParts) {
    this.#tls = tls
    this.#trust = trust
    this.#address = address
    this.#isOnlyTold = isTold
    this.#clock = clock
    this.#clientId = clientId
    this.#directFromMs = isDirect ? 0 : Number.POSITIVE_INFINITY
    this.#usedMs = clock.monotonic()
    this.#dial = dial
    this.#channels = [{ client: dial(), use: 'calls', streams: new Set() }]
  }

  /** True when nothing is under way and was not for a while. */
  isIdle(nowMs: number): boolean {
    const isUsed = this.#openCalls > 0 || this.#direct.size > 0 || this.#channels.some(({ streams }) => streams.size > 0)
    return !isUsed && nowMs - this.#usedMs > IDLE_MS
  }

  call<Name extends keyof UnaryCalls>(name: Name, request: UnaryCalls[Name][0], options: CallOptions): Promise<UnaryCalls[Name][1]> {
    const known = (CALLS as unknown as Readonly<Record<string, Definition | undefined>>)[name]
    if (known !== undefined) return this.#call(known, name, request, options)
    return loadRareCalls().then((calls) => this.#call(calls[name] as Definition, name, request, options))
  }

  #call<Name extends keyof UnaryCalls>(
    definition: Definition,
    name: Name,
    request: UnaryCalls[Name][0],
    options: CallOptions,
  ): Promise<UnaryCalls[Name][1]> {
    this.#openCalls++
    return new Promise((resolve, reject) => {
      // Heartbeats wait on the node for news. Hundreds of them on one channel would leave no room for other calls.
      const isLong = name === 'heartbeat'
      const channel = isLong ? this.#channelWithRoom('calls') : this.#channels[0]
      const call = channel.client.makeUnaryRequest(
        definition.path,
        definition.requestSerialize,
        definition.responseDeserialize,
        request,
        metadataOf(options.authorization),
        { deadline: this.#clock.now() + options.timeoutMs },
        (error, response) => {
          options.signal?.removeEventListener('abort', abort)
          this.#openCalls--
          this.#ended(channel, call)
          if (error === null) {
            this.#isOnlyTold = false
            this.#trust.isFounded = true
            resolve(response as UnaryCalls[Name][1])
          } else reject(this.#errorOf(error, options.timeoutMs))
        },
      )
      if (isLong) channel.streams.add(call)
      const abort = (): void => call.cancel()
      if (options.signal?.aborted) abort()
      options.signal?.addEventListener('abort', abort, { once: true })
    })
  }

  openProduce(events: StreamEvents<ProduceResponseMessage>, authorization?: string): MessageStream<ProduceRequestMessage> {
    const { path, requestSerialize, responseDeserialize } = logService.produceStream
    return this.#openDirect('ProduceStream', logService.produceStream, events, authorization, () => {
      const channel = this.#channelWithRoom('produce')
      const call = channel.client.makeBidiStreamRequest(path, requestSerialize, responseDeserialize, metadataOf(authorization))
      return this.#open(channel, call, events, zeroCopyWriter(call, requestSerialize))
    })
  }

  openFetch(events: StreamEvents<FetchResponseMessage>, authorization?: string): MessageStream<FetchRequestMessage> {
    const { path, requestSerialize, responseDeserialize } = logService.fetchStream
    return this.#openDirect('FetchStream', logService.fetchStream, events, authorization, () => {
      const channel = this.#channelWithRoom('fetch')
      const call = channel.client.makeBidiStreamRequest(path, requestSerialize, responseDeserialize, metadataOf(authorization))
      return this.#open(channel, call, events)
    })
  }

  openWork(events: StreamEvents<WorkResponse>, authorization?: string): MessageStream<WorkRequest> {
    const { path, requestSerialize, responseDeserialize } = QueuesService.workStream
    const channel = this.#channelWithRoom('work')
    const call = channel.client.makeBidiStreamRequest(path, requestSerialize, responseDeserialize, metadataOf(authorization))
    return this.#open(channel, call, events)
  }

  /** Closing a channel would let its calls continue, so they are cancelled first. */
  close(): void {
    for (const stream of this.#direct) stream.close()
    for (const { client, streams } of this.#channels) {
      for (const call of streams) call.cancel()
      client.close()
    }
  }

  /** A direct stream, or what `viaGrpc` opens. */
  #openDirect<Out, In>(
    method: DirectMethod,
    codec: DirectCodec<Out, In>,
    events: StreamEvents<In>,
    authorization: string | undefined,
    viaGrpc: () => MessageStream<Out>,
  ): MessageStream<Out> {
    if (this.#clock.monotonic() < this.#directFromMs || this.#direct.size >= DIRECT_STREAMS_MAX) return viaGrpc()
    const ended = (): void => {
      this.#direct.delete(stream)
      this.#usedMs = this.#clock.monotonic()
    }
    let carrier: MessageStream<Out> = new DirectStream({
      method,
      address: this.#address,
      clientId: this.#clientId,
      authorization,
      tls: this.#tls,
      codec,
      watch: watchRulesOf(OPTIONS),
      maxBytes: OPTIONS['grpc.max_receive_message_length'] as number,
      events: {
        message: (message) => {
          this.#isOnlyTold = false
          events.message(message)
        },
        closed: (error) => {
          ended()
          events.closed(error)
        },
      },
      notSpoken: (unsent) => {
        ended()
        this.#directFromMs = this.#clock.monotonic() + NOT_DIRECT_MS
        carrier = viaGrpc()
        for (const message of unsent) carrier.send(message)
      },
      unreachable: (details) => new TidemarkError('UNAVAILABLE', unreachableText(this.#address, details, this.#isOnlyTold)),
    })
    const stream: MessageStream<Out> = {
      send: (message) => carrier.send(message),
      close: () => {
        ended()
        carrier.close()
      },
    }
    this.#direct.add(stream)
    return stream
  }

  #channelWithRoom(use: Use): Channel {
    const known = this.#channels.find((one) => one.use === use && one.streams.size < STREAMS_PER_CHANNEL_MAX)
    if (known !== undefined) return known
    const channel = { client: this.#dial(), use, streams: new Set<{ cancel(): void }>() }
    this.#channels.push(channel)
    return channel
  }

  #ended(channel: Channel, call: { cancel(): void }): void {
    channel.streams.delete(call)
    this.#usedMs = this.#clock.monotonic()
    const at = this.#channels.indexOf(channel)
    // The first channel of each use stays: there will be another consumer.
    if (channel.streams.size > 0 || at === this.#channels.findIndex(({ use }) => use === channel.use)) return
    this.#channels.splice(at, 1)
    channel.client.close()
  }

  #open<Out, In>(
    channel: Channel,
    call: grpc.ClientDuplexStream<Out, In>,
    events: StreamEvents<In>,
    write: (message: Out) => void = (message) => call.write(message),
  ): MessageStream<Out> {
    let isOver = false
    channel.streams.add(call)
    // A cancelled stream does not always emit `close`, but always a status.
    call.on('status', () => this.#ended(channel, call))
    const over = (error: TidemarkError): void => {
      if (isOver) return
      isOver = true
      call.cancel()
      events.closed(error)
    }
    call.on('data', (message: In) => {
      this.#isOnlyTold = false
      if (!isOver) events.message(message)
    })
    call.on('error', (error: grpc.ServiceError) => over(this.#errorOf(error)))
    call.on('end', () => over(new TidemarkError('UNAVAILABLE', `${this.#address} ended the stream`)))
    return {
      send: (message) => {
        if (!isOver) write(message)
      },
      close: () => {
        isOver = true
        call.cancel()
      },
    }
  }

  #errorOf(error: grpc.ServiceError, timeoutMs?: number): TidemarkError {
    const [detail] = error.metadata?.get(ERROR_TRAILER) ?? []
    const known = Buffer.isBuffer(detail) ? decodeErrorDetail(detail) : undefined
    if (known !== undefined) return known
    const details = this.#detailsOf(error, timeoutMs)
    if (error.code === grpc.status.UNAVAILABLE && isTlsTrouble(details) && this.#trust.isHopeless(this.#address))
      return new TidemarkError('UNAVAILABLE', details, { cause: error, retriable: false })
    return errorOfStatus(error.code, details, error)
  }

  /** Replaces the details of grpc-js by what helps a user. */
  #detailsOf({ code, details }: grpc.ServiceError, timeoutMs: number | undefined): string {
    if (code === grpc.status.UNAVAILABLE) return unreachableText(this.#address, details, this.#isOnlyTold)
    if (code === grpc.status.DEADLINE_EXCEEDED && timeoutMs !== undefined)
      return `${this.#address} has not answered within ${(timeoutMs / 1000).toFixed(1)} s`
    return details
  }
}

function metadataOf(authorization: string | undefined): grpc.Metadata {
  const metadata = new grpc.Metadata()
  if (authorization !== undefined) metadata.set('authorization', authorization)
  return metadata
}

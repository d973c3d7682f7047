/** Makes gRPC calls to other nodes over lazily created connections, one per address. */
import * as grpc from '@grpc/grpc-js'
import { formatAddress } from '../../protocol/naming/addresses.ts'
import { decodeErrorDetail, ERROR_TRAILER, errorOfStatus, isConnectFailure, isRefused } from '../../protocol/grpc/error-wire.ts'
import { TidemarkError, withOutcome } from '../../protocol/errors.ts'
import { CALLER_HEADER, FORWARDED_HEADER, OUTCOME_TRAILER, VERSION_TRAILER } from '../../protocol/grpc/forwarding.ts'
import { type QuorumMessage, QuorumService } from '../../protocol/gen/tidemark/v1/quorum.ts'
import { CHANNEL_OPTIONS, type Dial, dialGrpc, type GrpcClient } from '../../protocol/grpc/grpc-dial.ts'
import type { Clock, Timers } from '../../runtime/runtime.ts'

const OPTIONS: grpc.ChannelOptions = { ...CHANNEL_OPTIONS, 'grpc.max_reconnect_backoff_ms': 500 }

export interface PeerAddress {
  readonly host: string
  readonly port: number
}

export interface UnaryResult<Response> {
  readonly response: Response
  /** The metadata version that includes the call's changes, or 0 if the response has none. */
  readonly version: number
}

export interface CallOptions {
  readonly timeoutMs: number
  readonly isForwarded?: boolean
  /**
   * The client on whose behalf the request is made. If set, an error's `outcome` reports, where known, whether the request may have been
   * executed.
   */
  readonly caller?: string
  readonly signal?: AbortSignal
}

export type ProbeResult = 'served' | 'refused' | 'failed' | 'silent'

export class PeerChannels {
  readonly #clock: Clock
  readonly #dial: Dial
  readonly #clients = new Map<string, GrpcClient>()
  /** Aborts the probes and pings in flight. */
  readonly #roundTrips = new Set<AbortController>()
  #isClosed = false

  constructor(clock: Clock, dial: Dial = dialGrpc) {
    this.#clock = clock
    this.#dial = dial
  }

  /**
   * Returns the gRPC client for an address, creating it on first use. Throws `SHUTTING_DOWN` after `close`, because a closed gRPC client
   * would throw an error without a code.
   */
  client({ host, port }: PeerAddress): GrpcClient {
    if (this.#isClosed) throw new TidemarkError('SHUTTING_DOWN', undefined, { outcome: 'failed' })
    const address = formatAddress(host, port)
    let client = this.#clients.get(address)
    if (client === undefined) {
      client = this.#dial(address, OPTIONS, this.#clock)
      this.#clients.set(address, client)
    }
    return client
  }

  /** Makes a unary gRPC call to the node at `address`. Rejects with a `TidemarkError` if the call fails. */
  call<Request, Response>(
    address: PeerAddress,
    { path, requestSerialize, responseDeserialize }: grpc.MethodDefinition<Request, Response>,
    request: Request,
    { timeoutMs, isForwarded = false, caller, signal }: CallOptions,
  ): Promise<UnaryResult<Response>> {
    const metadata = new grpc.Metadata()
    if (isForwarded) metadata.set(FORWARDED_HEADER, '1')
    if (caller !== undefined) metadata.set(CALLER_HEADER, caller)
    return new Promise((resolve, reject) => {
      let received: Response | undefined
      const call = this.client(address).makeUnaryRequest(
        path,
        requestSerialize,
        responseDeserialize,
        request,
        metadata,
        { deadline: this.#clock.now() + timeoutMs },
        (error, response) => {
          signal?.removeEventListener('abort', abort)
          if (error === null) received = response
          else reject(caller === undefined ? this.errorOf(error) : withKnownOutcome(this.errorOf(error), error))
        },
      )
      const abort = (): void => call.cancel()
      if (signal?.aborted) abort()
      signal?.addEventListener('abort', abort, { once: true })
      // Resolve on the status event, because the metadata version is in the trailers, which arrive after the response message.
      call.on('status', ({ metadata: trailers }) => {
        if (received !== undefined) resolve({ response: received, version: Number(trailers.get(VERSION_TRAILER)[0] ?? 0) })
      })
    })
  }

  /**
   * Opens a new connection to a node, and keeps it open until it breaks or `signal` aborts. Resolves with the error, or with undefined if
   * the node ended the call normally.
   */
  holdConnection(address: PeerAddress, signal: AbortSignal): Promise<TidemarkError | undefined> {
    return this.#withNewClient(address, (client) => this.#emptyStream(client, signal, () => {}))
  }

  /** Tests whether a node serves a new connection. The result is `silent` if the attempt has neither succeeded nor failed in time. */
  probe(address: PeerAddress, timers: Timers, timeoutMs: number): Promise<ProbeResult> {
    return this.#withNewClient(address, (client) => this.#roundTrip(client, timers, timeoutMs))
  }

  /** Like `probe`, but uses the shared connection, which takes one round trip. */
  async ping(address: PeerAddress, timers: Timers, timeoutMs: number): Promise<ProbeResult> {
    return this.#roundTrip(this.client(address), timers, timeoutMs)
  }

  /** The shared client is not suitable for testing connections: in reconnect backoff, it reports the result of an earlier attempt. */
  async #withNewClient<Result>({ host, port }: PeerAddress, use: (client: GrpcClient) => Promise<Result>): Promise<Result> {
    if (this.#isClosed) throw new TidemarkError('SHUTTING_DOWN', undefined, { outcome: 'failed' })
    const client = this.#dial(formatAddress(host, port), OPTIONS, this.#clock)
    return use(client).finally(() => client.close())
  }

  async #roundTrip(client: GrpcClient, timers: Timers, timeoutMs: number): Promise<ProbeResult> {
    const timeout = new AbortController()
    const timer = timers.after(timeoutMs, () => timeout.abort())
    this.#roundTrips.add(timeout)
    const error = await this.#emptyStream(client, timeout.signal, (stream) => stream.end()).finally(() => {
      timer.cancel()
      this.#roundTrips.delete(timeout)
    })
    if (error === undefined) return 'served'
    if (timeout.signal.aborted) return 'silent'
    return isRefused(error) ? 'refused' : 'failed'
  }

  /** Opens a `Quorum.Send` stream without messages, which nodes of every role and version accept. */
  #emptyStream(
    client: GrpcClient,
    signal: AbortSignal,
    opened: (stream: grpc.ClientWritableStream<QuorumMessage>) => void,
  ): Promise<TidemarkError | undefined> {
    const { path, requestSerialize, responseDeserialize } = QuorumService.send
    return new Promise((resolve) => {
      const stream = client.makeClientStreamRequest(path, requestSerialize, responseDeserialize, (error) => {
        signal.removeEventListener('abort', abort)
        resolve(error === null ? undefined : this.errorOf(error))
      })
      const abort = (): void => stream.cancel()
      signal.addEventListener('abort', abort, { once: true })
      // The callback above handles the error. Without a listener, the event would crash the process.
      stream.on('error', () => {})
      opened(stream)
    })
  }

  /** Returns the error that the peer sent, or one derived from the gRPC status. */
  errorOf(error: grpc.ServiceError): TidemarkError {
    const [detail] = error.metadata?.get(ERROR_TRAILER) ?? []
    return (Buffer.isBuffer(detail) ? decodeErrorDetail(detail) : undefined) ?? errorOfStatus(error.code, error.details, error)
  }

  close(): void {
    this.#isClosed = true
    for (const roundTrip of this.#roundTrips) roundTrip.abort()
    for (const client of this.#clients.values()) client.close()
    this.#clients.clear()
  }
}

function withKnownOutcome(error: TidemarkError, { metadata }: grpc.ServiceError): TidemarkError {
  const outcome = isConnectFailure(error) ? 'failed' : metadata?.get(OUTCOME_TRAILER)[0]
  return outcome === 'failed' || outcome === 'indeterminate' ? withOutcome(error, outcome) : error
}

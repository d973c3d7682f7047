/** Makes gRPC calls to other nodes over lazily created connections, one per address. */
import * as grpc from '@grpc/grpc-js'
import { formatAddress } from '../protocol/addresses.ts'
import { decodeErrorDetail, ERROR_TRAILER, errorOfStatus, isConnectFailure } from '../protocol/error-wire.ts'
import { TidemarkError, withOutcome } from '../protocol/errors.ts'
import { CALLER_HEADER, FORWARDED_HEADER, OUTCOME_TRAILER, VERSION_TRAILER } from '../protocol/forwarding.ts'
import { CHANNEL_OPTIONS, type Dial, dialGrpc, type GrpcClient } from '../protocol/grpc-dial.ts'
import type { Clock } from '../runtime/runtime.ts'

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

export class PeerChannels {
  readonly #clock: Clock
  readonly #dial: Dial
  readonly #clients = new Map<string, GrpcClient>()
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

  /** Returns the error that the peer sent, or one derived from the gRPC status. */
  errorOf(error: grpc.ServiceError): TidemarkError {
    const [detail] = error.metadata?.get(ERROR_TRAILER) ?? []
    return (Buffer.isBuffer(detail) ? decodeErrorDetail(detail) : undefined) ?? errorOfStatus(error.code, error.details, error)
  }

  close(): void {
    this.#isClosed = true
    for (const client of this.#clients.values()) client.close()
    this.#clients.clear()
  }
}

function withKnownOutcome(error: TidemarkError, { metadata }: grpc.ServiceError): TidemarkError {
  const outcome = isConnectFailure(error) ? 'failed' : metadata?.get(OUTCOME_TRAILER)[0]
  return outcome === 'failed' || outcome === 'indeterminate' ? withOutcome(error, outcome) : error
}

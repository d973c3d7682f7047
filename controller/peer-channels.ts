/** Connections to other nodes, one for each address, made when first needed; and calls over them. */
import * as grpc from '@grpc/grpc-js'
import { formatAddress } from '../protocol/addresses.ts'
import { decodeErrorDetail, ERROR_TRAILER, errorOfStatus, isUnreached } from '../protocol/error-wire.ts'
import { TidemarkError, withOutcome } from '../protocol/errors.ts'
import { CALLER_HEADER, FORWARDED_HEADER, OUTCOME_TRAILER, VERSION_TRAILER } from '../protocol/forwarding.ts'
import { CHANNEL_OPTIONS, type Dial, dialGrpc, type GrpcClient } from '../protocol/grpc-dial.ts'
import type { Clock } from '../runtime/runtime.ts'

const OPTIONS: grpc.ChannelOptions = { ...CHANNEL_OPTIONS, 'grpc.max_reconnect_backoff_ms': 500 }

export interface PeerAddress {
  readonly host: string
  readonly port: number
}

export interface UnaryAnswer<Response> {
  readonly response: Response
  /** The metadata version that has what the call changed; 0: the answer does not say. */
  readonly version: number
}

export interface CallOptions {
  readonly timeoutMs: number
  readonly isForwarded?: boolean
  /** On whose behalf the call is made. The error of such a call has an `outcome` where that is known. */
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

  /** Throws `SHUTTING_DOWN` after `close`: a call on a client that is closed would throw an error without a code. */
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

  /** Rejects with a `TidemarkError`. */
  call<Request, Response>(
    address: PeerAddress,
    { path, requestSerialize, responseDeserialize }: grpc.MethodDefinition<Request, Response>,
    request: Request,
    { timeoutMs, isForwarded = false, caller, signal }: CallOptions,
  ): Promise<UnaryAnswer<Response>> {
    const metadata = new grpc.Metadata()
    if (isForwarded) metadata.set(FORWARDED_HEADER, '1')
    if (caller !== undefined) metadata.set(CALLER_HEADER, caller)
    return new Promise((resolve, reject) => {
      let answer: Response | undefined
      const call = this.client(address).makeUnaryRequest(
        path,
        requestSerialize,
        responseDeserialize,
        request,
        metadata,
        { deadline: this.#clock.now() + timeoutMs },
        (error, response) => {
          signal?.removeEventListener('abort', abort)
          if (error === null) answer = response
          else reject(caller === undefined ? this.errorOf(error) : withKnownOutcome(this.errorOf(error), error))
        },
      )
      const abort = (): void => call.cancel()
      if (signal?.aborted) abort()
      signal?.addEventListener('abort', abort, { once: true })
      // The status, which has the version, comes after the answer.
      call.on('status', ({ metadata: trailers }) => {
        if (answer !== undefined) resolve({ response: answer, version: Number(trailers.get(VERSION_TRAILER)[0] ?? 0) })
      })
    })
  }

  /** The error that another node answered with, or else what became of the call. */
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
  const outcome = isUnreached(error) ? 'failed' : metadata?.get(OUTCOME_TRAILER)[0]
  return outcome === 'failed' || outcome === 'indeterminate' ? withOutcome(error, outcome) : error
}

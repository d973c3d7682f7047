/** Connects calls of grpc-js with operations: it finds out who calls, and makes handlers of unary calls from async functions. */
import type * as grpc from '@grpc/grpc-js'
import { CALLER_HEADER, FORWARDED_HEADER, VERSION_TRAILER } from '../../../protocol/forwarding.ts'
import { serverStreamOf } from '../../../protocol/grpc-inside.ts'
import type { Access } from '../../access/access.ts'
import { decodeCaller, type ForwardedCaller, unauthenticatedAccess } from '../../access/forwarded-caller.ts'
import type { ByteBudget } from '../../limits/backpressure.ts'
import type { Broker } from '../../broker.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { grpcJs } from './grpc-js.ts'
import { accessOfCall } from './call-access.ts'
import { statusOf } from './status.ts'

/** What the server adds to a call where the node has several ports: which of them the caller came to. */
export const ARRIVED_AT_HEADER = 'tidemark-arrived-at'

/** What all kinds of calls have in common. */
interface Call extends Pick<grpc.ServerUnaryCall<unknown, unknown>, 'getPeer' | 'getHost' | 'getDeadline' | 'metadata' | 'cancelled'> {
  once(event: 'cancelled', listener: () => void): unknown
}

/** The caller of a unary call or a stream. */
export class GrpcContext implements RequestContext {
  /** Read at once, because a call that is over does not know its connection any more. */
  readonly peer: string
  readonly #call: Call
  readonly #broker: Broker
  /** Undefined: the client has called this node itself. */
  readonly #forwarded: ForwardedCaller | undefined
  #signal: AbortSignal | undefined
  #budget: ByteBudget | undefined

  constructor(call: Call, broker: Broker) {
    this.peer = call.getPeer()
    this.#call = call
    this.#broker = broker
    this.#forwarded = forwardedCallerOf(call)
  }

  get listener(): string {
    return this.#call.getHost()
  }

  get arrivedAt(): number {
    return Number(this.#call.metadata.get(ARRIVED_AT_HEADER)[0] ?? 0)
  }

  get clientId(): string | undefined {
    return this.#forwarded === undefined ? clientIdOf(this.#call.metadata.get('user-agent')[0]) : this.#forwarded.clientId
  }

  get access(): Access {
    return (
      accessOfCall(this.#call.metadata) ?? (this.#forwarded ? unauthenticatedAccess(this.#forwarded) : this.#broker.accessOf(this.peer))
    )
  }

  get signal(): AbortSignal {
    this.#signal ??= signalOf(this.#call)
    return this.#signal
  }

  get deadlineMs(): number {
    return Number(this.#call.getDeadline())
  }

  get budget(): ByteBudget {
    this.#budget ??= this.#broker.connectionBudget(this.peer)
    return this.#budget
  }

  get electionWaitMs(): number {
    return 0
  }

  get isForwarded(): boolean {
    return isForwarded(this.#call)
  }
}

/** The name of an application stands in its user agent before that of its gRPC library: `billing grpc-node-js/1.14.0`. */
function clientIdOf(userAgent: grpc.MetadataValue | undefined): string | undefined {
  return /^(?!grpc-)(.+?)(?: grpc-|$)/.exec(userAgent?.toString() ?? '')?.[1]
}

/** Where nodes authenticate each other, `identifyCallers` has removed the header from the calls of clients. */
function forwardedCallerOf({ metadata }: Pick<Call, 'metadata'>): ForwardedCaller | undefined {
  const [header] = metadata.get(CALLER_HEADER)
  return header === undefined ? undefined : decodeCaller(header.toString())
}

/** Aborts when the caller gives up, or its connection is lost. */
export function signalOf(call: Pick<Call, 'cancelled' | 'once'>): AbortSignal {
  const abort = new AbortController()
  if (call.cancelled) abort.abort()
  else call.once('cancelled', () => abort.abort())
  return abort.signal
}

/** Resets the HTTP/2 stream of a call. Unlike a status, that does not wait behind unsent messages. */
export function abortCall(call: object): void {
  serverStreamOf(call)?.destroy(new Error('the client does not read its responses'))
}

function isForwarded({ metadata }: Pick<Call, 'metadata'>): boolean {
  return metadata.get(FORWARDED_HEADER).length > 0
}

/** Makes the handler of a unary call. A rejection becomes a status. */
export function unary<Request, Response>(
  handle: (request: Request, call: grpc.ServerUnaryCall<Request, Response>) => Promise<Response>,
  /** The version of the metadata that has what the call changed. A node that has passed the call on needs it. */
  version?: () => number,
): grpc.handleUnaryCall<Request, Response> {
  return (call, callback) => {
    handle(call.request, call).then(
      (response) => callback(null, response, version !== undefined && isForwarded(call) ? versionTrailer(version()) : undefined),
      (error: unknown) => callback(statusOf(error)),
    )
  }
}

function versionTrailer(version: number): grpc.Metadata {
  const metadata = new (grpcJs().Metadata)()
  metadata.set(VERSION_TRAILER, String(version))
  return metadata
}

export type Operation<Request, Result> = (context: RequestContext, broker: Broker, request: Request) => Promise<Result>

/** Makes operations of `broker` handlers of unary calls, each with the functions that decode its requests and encode its results. */
export function handlersFor(broker: Broker) {
  return <Message, Request, Result, Response>(
    decode: (message: Message) => Request,
    operation: Operation<Request, Result>,
    encode: (result: Result, message: Message) => Response,
    version?: () => number,
  ): grpc.handleUnaryCall<Message, Response> =>
    unary(async (message, call) => encode(await operation(new GrpcContext(call, broker), broker, decode(message)), message), version)
}

/** For messages that an operation takes or returns unchanged. */
export function same<Value>(value: Value): Value {
  return value
}

/** Adapts grpc-js calls to operations: builds the request context, and turns async functions into unary handlers. */
import * as grpc from '@grpc/grpc-js'
import { CALLER_HEADER, FORWARDED_HEADER, VERSION_TRAILER } from '../../../protocol/grpc/forwarding.ts'
import { serverStreamOf } from '../../../protocol/grpc/grpc-inside.ts'
import type { Access } from '../../access/access.ts'
import { decodeCaller, type ForwardedCaller, unauthenticatedAccess } from '../../access/forwarded-caller.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { Broker } from '../../broker.ts'
import type { ByteBudget } from '../../limits/backpressure.ts'
import { accessOfCall } from './call-access.ts'
import { statusOf } from './status.ts'

/** The header that holds the index of the listener that received the call. The server adds it if the node has several listeners. */
export const ARRIVED_AT_HEADER = 'tidemark-arrived-at'

/** The members that unary and streaming calls have in common. */
interface AnyServerCall
  extends Pick<grpc.ServerUnaryCall<unknown, unknown>, 'getPeer' | 'getHost' | 'getDeadline' | 'metadata' | 'cancelled'> {
  once(event: 'cancelled', listener: () => void): unknown
}

/** The request context of a unary call or a stream. */
export class GrpcContext implements RequestContext {
  /** The client's address. It is read in the constructor, because a finished call no longer has its connection. */
  readonly peer: string
  readonly #call: AnyServerCall
  readonly #broker: Broker
  /** The original caller of a forwarded request. Undefined if the client called this node directly. */
  readonly #forwarded: ForwardedCaller | undefined
  #signal: AbortSignal | undefined
  #budget: ByteBudget | undefined

  constructor(call: AnyServerCall, broker: Broker) {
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

/** Extracts the application name, which precedes the gRPC library in the user agent: `billing grpc-node-js/1.14.0`. */
export function clientIdOf(userAgent: grpc.MetadataValue | undefined): string | undefined {
  return /^(?!grpc-)(.+?)(?: grpc-|$)/.exec(userAgent?.toString() ?? '')?.[1]
}

/**
 * Returns the original caller of a forwarded call, or undefined if the call has no caller header. If nodes authenticate each other, clients
 * cannot forge the header, because `identifyCallers` removes it from their calls.
 */
function forwardedCallerOf({ metadata }: Pick<AnyServerCall, 'metadata'>): ForwardedCaller | undefined {
  const [header] = metadata.get(CALLER_HEADER)
  return header === undefined ? undefined : decodeCaller(header.toString())
}

/** Returns a signal that aborts when the call is cancelled or its connection is lost. */
export function signalOf(call: Pick<AnyServerCall, 'cancelled' | 'once'>): AbortSignal {
  const abort = new AbortController()
  if (call.cancelled) abort.abort()
  else call.once('cancelled', () => abort.abort())
  return abort.signal
}

/**
 * Ends a call by resetting its HTTP/2 stream. A reset takes effect immediately, whereas a gRPC status would be queued behind unsent
 * messages.
 */
export function abortCall(call: object): void {
  serverStreamOf(call)?.destroy(new Error('the client does not read its responses'))
}

function isForwarded({ metadata }: Pick<AnyServerCall, 'metadata'>): boolean {
  return metadata.get(FORWARDED_HEADER).length > 0
}

/** Creates the handler of a unary call. A rejection becomes a gRPC status. */
export function unary<Request, Response>(
  handle: (request: Request, call: grpc.ServerUnaryCall<Request, Response>) => Promise<Response>,
  /**
   * Returns the metadata version that includes the change made by the call. If another node forwarded the call, the version is sent to that
   * node in a trailer.
   */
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
  const metadata = new grpc.Metadata()
  metadata.set(VERSION_TRAILER, String(version))
  return metadata
}

/** An HTTP request with its response, and helpers to authenticate the caller and to respond. */
import type http from 'node:http'
import type { TidemarkError } from '../../../protocol/errors.ts'
import { CALLER_HEADER, FORWARDED_FOR_HEADER, NODE_PROOF_HEADER } from '../../../protocol/grpc/forwarding.ts'
import { routineAbort } from '../../../runtime/abort.ts'
import type { Timers } from '../../../runtime/runtime.ts'
import { type Access, FULL_ACCESS } from '../../access/access.ts'
import type { Guard } from '../../access/guard.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { Broker } from '../../broker.ts'
import { peerOf } from '../port.ts'
import { errorBody, httpStatusOf } from './status.ts'

/**
 * How long the node keeps discarding the request body after it has responded without reading all of it. Closing the connection immediately
 * could make the client lose the response.
 */
const LINGER_MS = 5000

/** Longer than clients and load balancers keep an idle connection. Otherwise they could send a request on one that the node is closing. */
const KEEP_ALIVE_SECONDS = 120

export interface Exchange {
  readonly request: http.IncomingMessage
  readonly response: http.ServerResponse
  readonly timers: Timers
  /** The listener that received the request, as an index into the `listen` setting. */
  readonly listenerIndex: number
  /**
   * The client's address, for authorization: the remote end of the connection or, if another node has relayed the request, the original
   * client.
   */
  readonly peer: string
  /** The `WWW-Authenticate` header of a 401 response. */
  readonly challenge: string
}

/**
 * Returns the client's address: the original client if another node has relayed the request, otherwise the remote end of the connection.
 */
export function clientAddressOf(guard: Guard | undefined, request: http.IncomingMessage): string {
  return relayedFor(guard, request) ?? peerOf(request.socket)
}

/** The address of the client, if another node has relayed the request. */
function relayedFor(guard: Guard | undefined, { headers }: http.IncomingMessage): string | undefined {
  const { [FORWARDED_FOR_HEADER]: forwardedFor, [NODE_PROOF_HEADER]: proof } = headers
  return typeof forwardedFor === 'string' && guard?.isNode(String(proof)) === true ? forwardedFor : undefined
}

/**
 * Returns the `WWW-Authenticate` header for a 401 response. Basic authentication makes a browser show a password dialog. It is therefore
 * not offered on a connection where a password would be rejected, or to scripts such as the console, which have their own login form.
 */
export function challengeOf(guard: Guard | undefined, { socket, headers }: http.IncomingMessage): string {
  const offersBasic = headers['x-requested-with'] === undefined && guard?.isPrivate(peerOf(socket)) !== false
  return offersBasic ? 'Bearer realm="tidemark", Basic realm="tidemark"' : 'Bearer realm="tidemark"'
}

/** The request path without the query string, not decoded. */
export function pathOf({ url = '/' }: http.IncomingMessage): string {
  return url.split('?')[0] ?? '/'
}

/**
 * Authenticates the caller and returns its permissions. It uses the `Authorization` header, the client certificate, or the identity sent by
 * a node that relayed the request. Rejects with `UNAUTHENTICATED` if authentication fails.
 */
export async function accessOf({ guard }: Broker, exchange: Exchange): Promise<Access> {
  const access = guard === undefined ? FULL_ACCESS : await authenticate(guard, exchange)
  extendKeepAlive(exchange)
  return access
}

/** Keeps the connection of an admitted caller open for longer than the server's default. */
export function extendKeepAlive({ request: { socket }, response }: Exchange): void {
  if (!response.shouldKeepAlive || response.headersSent || response.hasHeader('keep-alive')) return
  response.setHeader('keep-alive', `timeout=${KEEP_ALIVE_SECONDS}`)
  // The server's own listener, which sets its shorter timeout, runs first. It sets none while a pipelined request is in progress.
  response.on('finish', () => {
    if (socket.timeout) socket.setTimeout((KEEP_ALIVE_SECONDS + 1) * 1000)
  })
}

function authenticate(guard: Guard, { request, peer }: Exchange): Access | Promise<Access> {
  const { authorization, [CALLER_HEADER]: caller } = request.headers
  if (relayedFor(guard, request) === undefined) return guard.admit(peer, authorization)
  return typeof caller === 'string' ? guard.forwarded(caller) : guard.admit(peer, authorization, peerOf(request.socket))
}

/** Throws unless the node can serve requests for any partition. */
export function checkForwarding(broker: Broker): void {
  broker.checkServing()
  const error = broker.status.forwardingError()
  if (error !== undefined) throw error
}

export function contextOf(exchange: Exchange, broker: Broker, access: Access): RequestContext {
  return new HttpContext(exchange, broker, access)
}

/** A class, because an object literal with getters is slow to create. */
class HttpContext implements RequestContext {
  readonly peer: string
  readonly listener: string
  readonly arrivedAt: number
  readonly clientId: string | undefined
  readonly access: Access
  readonly deadlineMs = Number.POSITIVE_INFINITY
  readonly electionWaitMs = 0
  readonly isForwarded = false
  readonly #response: http.ServerResponse
  readonly #broker: Broker
  #signal: AbortSignal | undefined

  constructor({ response, listenerIndex, peer }: Exchange, broker: Broker, access: Access) {
    const { headers } = response.req
    this.peer = peer
    this.listener = headers.host ?? ''
    this.arrivedAt = listenerIndex
    this.clientId = headers['user-agent']
    this.access = access
    this.#response = response
    this.#broker = broker
  }

  get signal(): AbortSignal {
    return (this.#signal ??= signalOf(this.#response))
  }

  get budget(): RequestContext['budget'] {
    return this.#broker.connectionBudget(this.peer)
  }
}

/** Returns a signal that aborts when the response closes, which also happens when the client disconnects. */
export function signalOf(response: http.ServerResponse): AbortSignal {
  const abort = new AbortController()
  if (response.closed) abort.abort()
  else response.once('close', () => abort.abort(routineAbort()))
  return abort.signal
}

export function reply(exchange: Exchange, status: number, contentType: string, body: string | Buffer): void {
  const { request, response, timers } = exchange
  const isEarly = !request.complete && hasBody(request)
  if (isEarly) response.setHeader('connection', 'close')
  response.writeHead(status, { 'content-type': contentType, 'content-length': Buffer.byteLength(body), 'cache-control': 'no-store' })
  if (!isEarly) {
    response.end(body)
    return
  }
  response.write(body)
  const finish = (): void => {
    timer.cancel()
    response.end()
  }
  const timer = timers.after(LINGER_MS, finish)
  request.once('close', finish).once('end', finish).resume()
}

export function replyJson(exchange: Exchange, status: number, body: unknown): void {
  reply(exchange, status, 'application/json', `${JSON.stringify(body)}\n`)
}

/** Responds with the HTTP status and the JSON body of an error. `extraFields` are added to the body. */
export function replyError(exchange: Exchange, error: TidemarkError, extraFields: Readonly<Record<string, unknown>> = {}): void {
  setErrorHeaders(exchange, error)
  const status = httpStatusOf(error)
  replyJson(exchange, status, { ...errorBody(error), ...registryFields(exchange, status), ...extraFields })
}

export function isRegistryRequest({ url = '' }: http.IncomingMessage): boolean {
  return /^\/+(subjects|schemas|compatibility|config|mode|contexts|associations)([/?]|$)/.test(url)
}

/** Clients of the schema registry need `error_code` in every error. */
export function registryFields({ request }: Exchange, status: number): { readonly error_code?: number } {
  return isRegistryRequest(request) ? { error_code: status } : {}
}

/** Sets the headers that HTTP clients act on automatically. */
export function setErrorHeaders({ response, challenge }: Exchange, { code, retryAfterMs = 0 }: TidemarkError): void {
  if (code === 'UNAUTHENTICATED') response.setHeader('www-authenticate', challenge)
  if (retryAfterMs > 0 || code === 'BUSY') response.setHeader('retry-after', Math.ceil(retryAfterMs / 1000))
}

function hasBody({ headers }: http.IncomingMessage): boolean {
  return headers['transfer-encoding'] !== undefined || Number(headers['content-length'] ?? 0) > 0
}

/** One request over HTTP with its answer, and who asks. */
import type http from 'node:http'
import type { TidemarkError } from '../../../protocol/errors.ts'
import { CALLER_HEADER, FORWARDED_FOR_HEADER, NODE_PROOF_HEADER } from '../../../protocol/forwarding.ts'
import type { Timers } from '../../../runtime/runtime.ts'
import { type Access, FULL_ACCESS } from '../../access/access.ts'
import type { Guard } from '../../access/guard.ts'
import type { Broker } from '../../broker.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { peerOf } from '../port.ts'
import { errorBody, httpStatusOf } from './status.ts'

/** Who is answered before it has sent everything may go on for so long. If it were cut off at once, it could lose the answer. */
const LINGER_MS = 5000

export interface Exchange {
  readonly request: http.IncomingMessage
  readonly response: http.ServerResponse
  readonly timers: Timers
  /** At which port of the node the request came in: its place in `listen`. */
  readonly place: number
  /** Whose rights count: the other end of the connection, or whoever another node passes the request on for. */
  readonly peer: string
  /** The `WWW-Authenticate` header of a 401 response. */
  readonly challenge: string
}

/** The `peer` of a request. */
export function askerOf(guard: Guard | undefined, request: http.IncomingMessage): string {
  return relayedFor(guard, request) ?? peerOf(request.socket)
}

/** The address of the client, if another node has relayed the request. */
function relayedFor(guard: Guard | undefined, { headers }: http.IncomingMessage): string | undefined {
  const { [FORWARDED_FOR_HEADER]: forwardedFor, [NODE_PROOF_HEADER]: proof } = headers
  return typeof forwardedFor === 'string' && guard?.isNode(String(proof)) === true ? forwardedFor : undefined
}

/**
 * The `challenge` of a request. A browser answers Basic with a password dialog, so it is offered neither on a connection where the password
 * would be refused, nor to scripts such as the console, which have their own form.
 */
export function challengeOf(guard: Guard | undefined, { socket, headers }: http.IncomingMessage): string {
  const offersBasic = headers['x-requested-with'] === undefined && guard?.isPrivate(peerOf(socket)) !== false
  return offersBasic ? 'Bearer realm="tidemark", Basic realm="tidemark"' : 'Bearer realm="tidemark"'
}

/** The path as it was asked for, without what follows the `?`. */
export function pathOf({ url = '/' }: http.IncomingMessage): string {
  return url.split('?')[0] ?? '/'
}

/** Authenticates the caller by `Authorization`, by its certificate, or as a relaying node describes it. Rejects with `UNAUTHENTICATED`. */
export async function accessOf({ guard }: Broker, { request, peer }: Exchange): Promise<Access> {
  if (guard === undefined) return FULL_ACCESS
  const { authorization, [CALLER_HEADER]: caller } = request.headers
  if (relayedFor(guard, request) === undefined) return guard.admit(peer, authorization)
  return typeof caller === 'string' ? guard.forwarded(caller) : guard.admit(peer, authorization, peerOf(request.socket))
}

export function contextOf({ response, place, peer }: Exchange, broker: Broker, access: Access): RequestContext {
  const { headers } = response.req
  let signal: AbortSignal | undefined
  return {
    peer,
    listener: headers.host ?? '',
    arrivedAt: place,
    clientId: headers['user-agent'],
    access,
    get signal() {
      signal ??= signalOf(response)
      return signal
    },
    deadlineMs: Number.POSITIVE_INFINITY,
    get budget() {
      return broker.connectionBudget(peer)
    },
    electionWaitMs: 0,
    isForwarded: false,
  }
}

/** Aborts when the connection is lost before everything is said. */
export function signalOf(response: http.ServerResponse): AbortSignal {
  const abort = new AbortController()
  if (response.closed) abort.abort()
  else response.once('close', () => abort.abort())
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
  const hangUp = (): void => {
    timer.cancel()
    response.end()
  }
  const timer = timers.after(LINGER_MS, hangUp)
  request.once('close', hangUp).once('end', hangUp).resume()
}

export function replyJson(exchange: Exchange, status: number, body: unknown): void {
  reply(exchange, status, 'application/json', `${JSON.stringify(body)}\n`)
}

/** `more`: what else there is to say about it. */
export function replyError(exchange: Exchange, error: TidemarkError, more: Readonly<Record<string, unknown>> = {}): void {
  setErrorHeaders(exchange, error)
  replyJson(exchange, httpStatusOf(error), { ...errorBody(error), ...more })
}

/** What clients do about an error by themselves. */
export function setErrorHeaders({ response, challenge }: Exchange, { code, retryAfterMs = 0 }: TidemarkError): void {
  if (code === 'UNAUTHENTICATED') response.setHeader('www-authenticate', challenge)
  if (retryAfterMs > 0 || code === 'BUSY') response.setHeader('retry-after', Math.ceil(retryAfterMs / 1000))
}

function hasBody({ headers }: http.IncomingMessage): boolean {
  return headers['transfer-encoding'] !== undefined || Number(headers['content-length'] ?? 0) > 0
}

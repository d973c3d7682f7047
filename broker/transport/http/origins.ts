/**
 * CORS and DNS rebinding protection. Browsers may access the node from its own pages and from the origins in `http.cors_origins`.
 *
 * With DNS rebinding, an attacker points the host name of their own page at the node, so that the page's requests appear same-origin. Such
 * a page can send any `Authorization` header, but has no valid credentials. Therefore, if anonymous access is possible, a request must have
 * either a `Host` that an attacker cannot control, or credentials that this node has verified.
 */
import type http from 'node:http'
import { isIP } from 'node:net'
import type { Broker } from '../../broker.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { accessOf, type Exchange, isRegistryRequest, pathOf, registryFields, replyJson } from './exchange.ts'
import { errorBody } from './status.ts'

/** Names that cannot be registered in public DNS. */
const PRIVATE_NAMES = /^[^.]+$|\.(localhost|internal|local)$/

/** An IPv4 address or a name without dots, which needs no URL parser. */
const PLAIN_PRIVATE_HOST = /^(\d+\.\d+\.\d+\.\d+|[\w-]+)(:\d+)?$/

/** A path that is forwarded to another node, except that node's monitoring endpoints, which accept any host name. */
const FORWARDED_PATH = /^\/nodes\/(?!\d+\/(livez|readyz|healthz|metrics)$)/

const ALLOWED_HEADERS =
  'authorization, content-type, content-encoding, if-match, last-event-id, connect-protocol-version, connect-timeout-ms, traceparent, tracestate, baggage'
const EXPOSED_HEADERS = 'retry-after, www-authenticate'
const PREFLIGHT_MAX_AGE_SECONDS = 600

/**
 * Checks the `Host` and `Origin` headers, and sets the CORS headers. Returns true if it has already responded: to a CORS preflight, or
 * because the origin or host is not allowed. Rejects with `UNAUTHENTICATED` if an unknown host requires credentials and they are invalid.
 */
export async function handleOrigin(exchange: Exchange, broker: Broker): Promise<boolean> {
  const { request } = exchange
  const { authorization } = request.headers
  const { guard } = broker
  if (isHostTrusted(request, broker)) return handleCors(exchange, broker)
  const requiresLogin = guard?.control.allowsAnonymous === false
  if (!requiresLogin && (guard === undefined || authorization === undefined)) {
    replyForbidden(exchange, unknownHostProblem(request))
    return true
  }
  if (handleCors(exchange, broker)) return true
  // Not every handler authenticates. The gateway replaces the `Host` header, and its target may have another `auth.mode`.
  if (!requiresLogin || FORWARDED_PATH.test(pathOf(request))) await accessOf(broker, exchange)
  return false
}

/** Checks the `Origin` header and sets the CORS headers. Returns true if it has responded. */
function handleCors(exchange: Exchange, broker: Broker): boolean {
  const { request, response } = exchange
  const { origin } = request.headers
  if (origin === undefined) return false
  const problem = originProblem(request, broker)
  if (problem !== undefined) {
    replyForbidden(exchange, problem)
    return true
  }
  response.setHeader('access-control-allow-origin', origin)
  response.setHeader('access-control-expose-headers', EXPOSED_HEADERS)
  response.setHeader('vary', 'origin')
  if (request.method !== 'OPTIONS') return false
  response.writeHead(204, {
    'access-control-allow-methods': isRegistryRequest(request) ? 'GET, POST, PUT, DELETE' : 'GET, POST',
    'access-control-allow-headers': ALLOWED_HEADERS,
    'access-control-max-age': String(PREFLIGHT_MAX_AGE_SECONDS),
  })
  response.end()
  return true
}

export function originProblem(request: http.IncomingMessage, broker: Broker): string | undefined {
  if (isOriginListed(request, broker) || broker.config.corsOrigins.includes('*')) return undefined
  return `the origin ${request.headers.origin} is not allowed: add it to \`http.cors_origins\``
}

/** Whether the request is allowed without the origin `*`. */
export function isOriginListed({ headers: { host, origin } }: http.IncomingMessage, { config }: Broker): boolean {
  if (origin === undefined || config.corsOrigins.includes(origin)) return true
  return URL.parse(origin)?.host === URL.parse(`${origin.split(':')[0]}://${host}`)?.host
}

function replyForbidden(exchange: Exchange, problem: string): void {
  replyJson(exchange, 403, { ...errorBody(invalidRequest(problem)), ...registryFields(exchange, 403) })
}

/** Whether the request cannot be the result of DNS rebinding. With TLS, the node's certificate would not match the attacker's host name. */
export function isHostTrusted({ headers: { host }, socket }: http.IncomingMessage, broker: Broker): boolean {
  return host === undefined || 'encrypted' in socket || PLAIN_PRIVATE_HOST.test(host) || isOwnName(hostnameOf(host), broker)
}

export function unknownHostProblem({ headers: { host } }: http.IncomingMessage): string {
  return `the host ${host} is not a known name of this node: add it to \`advertise\` or \`http.cors_origins\``
}

function hostnameOf(host: string): string {
  return (URL.parse(`http://${host}`)?.hostname ?? '').replace(/^\[|\]$/g, '').replace(/\.$/, '')
}

function isOwnName(name: string, broker: Broker): boolean {
  if (isIP(name) !== 0 || PRIVATE_NAMES.test(name)) return true
  return isNodeName(name, broker) || broker.config.corsOrigins.some((origin) => URL.parse(origin)?.hostname === name)
}

/** `name` must be in lower case. */
function isNodeName(name: string, { config, view }: Broker): boolean {
  const { listen, advertise, voters } = config
  const known = [...listen, ...advertise, ...voters, ...view.image.nodes.values()].map(({ host }) => host.toLowerCase())
  return known.includes(name)
}

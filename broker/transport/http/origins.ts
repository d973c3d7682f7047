/**
 * CORS and DNS rebinding protection. Browsers may access the node from its own pages and from the origins in `http.cors_origins`.
 *
 * With DNS rebinding, an attacker points the host name of their own page at the node, so that the page's requests appear same-origin. Such
 * a page has no credentials. Therefore, if the node allows anonymous access, a request without credentials must have a `Host` that an
 * attacker cannot control.
 */
import type http from 'node:http'
import { isIP } from 'node:net'
import type { Broker } from '../../broker.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { type Exchange, replyJson } from './exchange.ts'
import { errorBody } from './status.ts'

/** Names that cannot be registered in public DNS. */
const PRIVATE_NAMES = /^[^.]+$|\.(localhost|internal|local)$/

const ALLOWED_HEADERS =
  'authorization, content-type, content-encoding, if-match, last-event-id, connect-protocol-version, connect-timeout-ms, traceparent, tracestate, baggage'
const EXPOSED_HEADERS = 'retry-after, www-authenticate'
const PREFLIGHT_MAX_AGE_SECONDS = 600

/**
 * Checks the `Host` and `Origin` headers, and sets the CORS headers. Returns true if it has already responded: to a CORS preflight, or
 * because the origin or host is not allowed.
 */
export function handleOrigin(exchange: Exchange, broker: Broker): boolean {
  const { request, response } = exchange
  const { host, origin } = request.headers
  const { corsOrigins } = broker.config
  if (!isHostAllowed(request, broker)) {
    replyForbidden(exchange, `the host ${host} is not a known name of this node: add it to \`advertise\` or \`http.cors_origins\``)
    return true
  }
  if (origin === undefined) return false
  const isSameOrigin = URL.parse(origin)?.host === URL.parse(`${origin.split(':')[0]}://${host}`)?.host
  if (!isSameOrigin && !corsOrigins.includes(origin) && !corsOrigins.includes('*')) {
    replyForbidden(exchange, `the origin ${origin} is not allowed: add it to \`http.cors_origins\``)
    return true
  }
  response.setHeader('access-control-allow-origin', origin)
  response.setHeader('access-control-expose-headers', EXPOSED_HEADERS)
  response.setHeader('vary', 'origin')
  if (request.method !== 'OPTIONS') return false
  response.writeHead(204, {
    'access-control-allow-methods': 'GET, POST',
    'access-control-allow-headers': ALLOWED_HEADERS,
    'access-control-max-age': String(PREFLIGHT_MAX_AGE_SECONDS),
  })
  response.end()
  return true
}

function replyForbidden(exchange: Exchange, problem: string): void {
  replyJson(exchange, 403, errorBody(invalidRequest(problem)))
}

/**
 * Checks the `Host` header, to prevent DNS rebinding. Requests with credentials or TLS are exempt: an attacker's page has no credentials,
 * and the node's certificate does not match the attacker's host name.
 */
function isHostAllowed({ headers, socket }: http.IncomingMessage, broker: Broker): boolean {
  const { host, authorization } = headers
  if (host === undefined || authorization !== undefined || 'encrypted' in socket) return true
  return broker.guard?.control.allowsAnonymous === false || isOwnName(hostnameOf(host), broker)
}

function hostnameOf(host: string): string {
  return (URL.parse(`http://${host}`)?.hostname ?? '').replace(/^\[|\]$/g, '').replace(/\.$/, '')
}

function isOwnName(name: string, { config, view }: Broker): boolean {
  if (isIP(name) !== 0 || PRIVATE_NAMES.test(name)) return true
  const { listen, advertise, voters, corsOrigins } = config
  const known = [...listen, ...advertise, ...voters, ...view.image.nodes.values()].map(({ host }) => host.toLowerCase())
  return known.includes(name) || corsOrigins.some((origin) => URL.parse(origin)?.hostname === name)
}

/**
 * Which web pages may use the node: its own, and those of `http.cors_origins`.
 *
 * A browser names the origin of a page, unless the page pretends to be one of the node: its name was first the address of its own server and
 * then that of the node (DNS rebinding). So a request that shows no credentials, which such a page cannot have, must ask for the node by a
 * name that nobody else can own, unless the node lets nobody in without them.
 */
import type http from 'node:http'
import { isIP } from 'node:net'
import type { Broker } from '../../broker.ts'
import { type Exchange, replyJson } from './exchange.ts'
import { badRequest } from './json.ts'
import { errorBody } from './status.ts'

/** Names that only the own network or machine gives. */
const OWN_NAMES = /^[^.]+$|\.(localhost|internal|local)$/

const ALLOWED_HEADERS =
  'authorization, content-type, content-encoding, if-match, last-event-id, connect-protocol-version, connect-timeout-ms'
const EXPOSED_HEADERS = 'retry-after, www-authenticate'
const REMEMBERED_SECONDS = 600

/** Returns true when the request is answered: it was only the question of a browser, or the page or the name is not allowed. */
export function answerOrigin(exchange: Exchange, broker: Broker): boolean {
  const { request, response } = exchange
  const { host, origin } = request.headers
  const { corsOrigins } = broker.config
  if (!isAskedByName(request, broker)) {
    refuse(exchange, `the node does not know itself as ${host}: \`advertise\` and \`http.cors_origins\` say which names it has`)
    return true
  }
  if (origin === undefined) return false
  const isOwn = URL.parse(origin)?.host === URL.parse(`${origin.split(':')[0]}://${host}`)?.host
  if (!isOwn && !corsOrigins.includes(origin) && !corsOrigins.includes('*')) {
    refuse(exchange, `pages of ${origin} may not use the node: \`http.cors_origins\` says which may`)
    return true
  }
  response.setHeader('access-control-allow-origin', origin)
  response.setHeader('access-control-expose-headers', EXPOSED_HEADERS)
  response.setHeader('vary', 'origin')
  if (request.method !== 'OPTIONS') return false
  response.writeHead(204, {
    'access-control-allow-methods': 'GET, POST',
    'access-control-allow-headers': ALLOWED_HEADERS,
    'access-control-max-age': String(REMEMBERED_SECONDS),
  })
  response.end()
  return true
}

function refuse(exchange: Exchange, problem: string): void {
  replyJson(exchange, 403, errorBody(badRequest(problem)))
}

/** A page cannot show credentials of the node, nor a certificate with its own name. */
function isAskedByName({ headers, socket }: http.IncomingMessage, broker: Broker): boolean {
  const { host, authorization } = headers
  if (host === undefined || authorization !== undefined || 'encrypted' in socket) return true
  return broker.guard?.control.admitsStrangers === false || isOwnName(nameIn(host), broker)
}

/** Without the port. */
function nameIn(host: string): string {
  return (URL.parse(`http://${host}`)?.hostname ?? '').replace(/^\[|\]$/g, '').replace(/\.$/, '')
}

function isOwnName(name: string, { config, view }: Broker): boolean {
  if (isIP(name) !== 0 || OWN_NAMES.test(name)) return true
  const { listen, advertise, voters, corsOrigins } = config
  const known = [...listen, ...advertise, ...voters, ...view.image.nodes.values()].map(({ host }) => host.toLowerCase())
  return known.includes(name) || corsOrigins.some((origin) => URL.parse(origin)?.hostname === name)
}

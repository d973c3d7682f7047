/**
 * The node's HTTP server. It handles `/livez`, `/readyz`, `/healthz`, `/metrics` and `/metrics/targets`; any other path goes to `api.ts`.
 * A WebSocket at `/ws` carries STOMP.
 *
 * When ACLs are enforced, the status in `/healthz` is public. Its details, and `/metrics`, require `describe` on the cluster.
 */
import type http from 'node:http'
import { createRequire } from 'node:module'
import type net from 'node:net'
import { TidemarkError } from '../../../protocol/errors.ts'
import { SLICE_MS, TimeSlices } from '../../../runtime/turns.ts'
import { type Access, ANONYMOUS, CLUSTER_NAME, FULL_ACCESS } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { Broker } from '../../broker.ts'
import { featureWarnings } from '../../monitoring/features.ts'
import { isNodeReady, type NodeHealth, nodeHealth } from '../../monitoring/operations/health.ts'
import { renderMetrics } from '../../monitoring/operations/metrics.ts'
import { peerOf } from '../port.ts'
import { Api } from './api.ts'
import { accessOf, challengeOf, clientAddressOf, contextOf, type Exchange, pathOf, reply, replyJson, setErrorHeaders } from './exchange.ts'
import type { HttpNode } from './http-node.ts'
import { renderMetricTargets } from './metric-targets.ts'
import { httpStatusOf } from './status.ts'
import { acceptWebSocket } from './web-sockets.ts'

/**
 * `node:http` is loaded with `require`, because `import` reads every property of the module, and one of those properties loads the whole
 * `fetch` implementation. That would add 13 ms and about 5 MB to startup.
 */
const { createServer } = createRequire(import.meta.url)('node:http') as typeof http

const HEADERS_MAX_BYTES = 16 * 1024
const HEADERS_TIMEOUT_MS = 10_000
/** For callers that were not admitted. See `extendKeepAlive`. */
const KEEP_ALIVE_MS = 5000
/** A thousand clients that reconnect together must not delay the node's heartbeats. */
const REQUESTS_PER_TURN = 100
/** How often connections are checked for a header timeout. */
const CHECK_EVERY_MS = 1000

const METRICS_CONTENT_TYPE = 'text/plain; version=0.0.4; charset=utf-8'

const STARTING_HEALTH = { status: 'unhealthy', state: 'starting', reasons: [{ code: 'NOT_SERVING', message: 'the node is starting' }] }

const HEALTH_PAGES: ReadonlySet<string> = new Set(['/livez', '/readyz', '/healthz', '/metrics', '/metrics/targets'])

/** Limits the `upgrade` event to WebSockets at `/ws`. Other offers, such as the `h2c` of Java's client, stay ordinary requests. */
function isWebSocketRequest(request: http.IncomingMessage): boolean {
  return pathOf(request) === '/ws' && request.headers.upgrade?.toLowerCase() === 'websocket'
}

export interface HttpServer {
  /** Takes over a connection. `listenerIndex` is the index in `listen` of the listener that accepted it. */
  inject(socket: net.Socket, listenerIndex: number): void
  close(): void
}

export function createHttpServer(node: HttpNode): HttpServer {
  const { broker, timers } = node
  const listenerIndexes = new WeakMap<net.Socket, number>()
  const slices = new TimeSlices(node, SLICE_MS, REQUESTS_PER_TURN)
  const api = new Api(node)
  const server = createServer(
    {
      shouldUpgradeCallback: isWebSocketRequest,
      maxHeaderSize: HEADERS_MAX_BYTES,
      // The request timeout of Node.js is disabled, because `RequestBody` applies its own timeouts.
      requestTimeout: 0,
      headersTimeout: HEADERS_TIMEOUT_MS,
      keepAliveTimeout: KEEP_ALIVE_MS,
      connectionsCheckingInterval: CHECK_EVERY_MS,
    },
    (request, response) => {
      const current = broker()
      // A load balancer chooses a node for each connection, so a client would otherwise stay with one that is not ready.
      if (current !== undefined && !isNodeReady(current)) response.shouldKeepAlive = false
      const guard = current?.guard
      const listenerIndex = listenerIndexes.get(request.socket) ?? 0
      const peer = clientAddressOf(guard, request)
      const exchange: Exchange = { request, response, timers, listenerIndex, peer, challenge: challengeOf(guard, request) }
      // If another node has relayed the request, the client has no connection to this node whose closing would release its per-connection
      // state. Release that state when the response closes.
      if (exchange.peer !== peerOf(request.socket)) response.once('close', () => broker()?.connectionClosed(exchange.peer))
      const handled = HEALTH_PAGES.has(pathOf(request)) ? serveHealthPage(broker(), exchange) : slices.run(() => api.handle(exchange))
      handled.catch((error: unknown) => {
        broker()?.runtime.log.error('http.failed', { path: request.url, error })
        if (!response.headersSent) reply(exchange, 500, 'text/plain', 'internal error\n')
      })
    },
  )
  server.on('upgrade', (request, _socket, head) => upgrade(node, request, head, listenerIndexes.get(request.socket) ?? 0))
  // Node.js checks for timeouts only after `listening`. This server never listens, because `port.ts` injects its connections.
  server.emit('listening')
  return {
    inject: (socket, listenerIndex) => {
      listenerIndexes.set(socket, listenerIndex)
      server.emit('connection', socket)
    },
    close: () => {
      server.closeAllConnections()
      server.close()
    },
  }
}

function upgrade(node: HttpNode, request: http.IncomingMessage, head: Buffer, listenerIndex: number): void {
  const { socket } = request
  const { serveWebSocket } = node
  const broker = node.broker()
  if (broker === undefined || serveWebSocket === undefined) return void socket.destroy()
  try {
    acceptWebSocket(broker, request, head, (wire) => serveWebSocket(socket, listenerIndex, wire))
  } catch (error) {
    broker.runtime.log.error('http.failed', { path: pathOf(request), error })
    socket.destroy()
  }
}

async function serveHealthPage(broker: Broker | undefined, exchange: Exchange): Promise<void> {
  const { request, response } = exchange
  request.resume()
  if (request.method !== 'GET' && request.method !== 'HEAD') {
    response.setHeader('allow', 'GET, HEAD')
    reply(exchange, 405, 'text/plain', 'only GET and HEAD are allowed\n')
    return
  }
  switch (pathOf(request)) {
    case '/livez':
      // Any response shows that the event loop is running.
      return reply(exchange, 200, 'text/plain', 'ok\n')
    case '/readyz': {
      if (broker !== undefined && isNodeReady(broker)) return reply(exchange, 200, 'text/plain', 'ok\n')
      const state = broker?.state === 'serving' ? 'fenced, isolated or behind a broken link' : (broker?.state ?? 'starting')
      return reply(exchange, 503, 'text/plain', `${state}\n`)
    }
    case '/healthz': {
      if (broker === undefined) return replyJson(exchange, 503, STARTING_HEALTH)
      const health = nodeHealth(contextOf(exchange, broker, FULL_ACCESS), broker)
      return replyJson(exchange, health.isHealthy ? 200 : 503, await healthFor(broker, exchange, health))
    }
    case '/metrics':
      if (broker === undefined) return reply(exchange, 200, METRICS_CONTENT_TYPE, '')
      return serveMonitoring(broker, exchange, METRICS_CONTENT_TYPE, renderMetrics)
    case '/metrics/targets':
      // After an error, Prometheus keeps its previous targets. An empty list would remove them.
      if (broker === undefined) return reply(exchange, 503, 'text/plain', 'starting\n')
      return serveMonitoring(broker, exchange, 'application/json', renderMetricTargets)
  }
}

async function serveMonitoring(
  broker: Broker,
  exchange: Exchange,
  contentType: string,
  render: (context: RequestContext, broker: Broker) => string | Promise<string>,
): Promise<void> {
  let access: Access
  try {
    access = await accessOf(broker, exchange)
    const refusal = access.refusal('describe', 'cluster', CLUSTER_NAME)
    if (refusal !== undefined) throw access.principal === ANONYMOUS ? new TidemarkError('UNAUTHENTICATED', refusal.message) : refusal
  } catch (caught) {
    const error = TidemarkError.from(caught)
    setErrorHeaders(exchange, error)
    return reply(exchange, httpStatusOf(error), 'text/plain', `${error.message}\n`)
  }
  reply(exchange, 200, contentType, await render(contextOf(exchange, broker, access), broker))
}

/**
 * Returns the body of `/healthz`, with only the status unless the caller has `describe` on the cluster. A reason that names a partition
 * also requires `describe` on its topic.
 */
async function healthFor(broker: Broker, exchange: Exchange, { isHealthy, isReady, ...health }: NodeHealth): Promise<object> {
  const status = isHealthy ? 'healthy' : 'unhealthy'
  const access = await accessOf(broker, exchange).catch(() => undefined)
  if (!access?.allows('describe', 'cluster', CLUSTER_NAME)) return { status }
  const reasons = health.reasons.map(({ code, message }) => {
    const topics = [...message.matchAll(/([\w.-]+)-\d+\b/g)].map(([, topic = '']) => topic)
    const isHidden = topics.some((topic) => broker.view.image.topics.has(topic) && !access.allows('describe', 'topic', topic))
    return { code, message: isHidden ? `the details name a topic that ${access.principal} may not describe` : message }
  })
  return { status, ready: isReady, ...health, reasons, warnings: [...health.warnings, ...featureWarnings(access, broker)] }
}

/**
 * HTTP on the port of the node. `/livez`, `/readyz`, `/healthz` and `/metrics` are here; whatever else is asked for loads the rest.
 *
 * Where rights count, `/healthz` tells everybody whether the node is healthy, and why not only to those who may describe the cluster. Only
 * they get `/metrics`.
 */
import type http from 'node:http'
import { createRequire } from 'node:module'
import type net from 'node:net'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Timers } from '../../../runtime/runtime.ts'
import { Lazy } from '../../../runtime/lazy.ts'
import { type Access, ANONYMOUS, CLUSTER_NAME, FULL_ACCESS } from '../../access/access.ts'
import { isNodeReady, type NodeHealth, nodeHealth, queueWarnings } from '../../monitoring/operations/health.ts'
import type { Broker } from '../../broker.ts'
import type { ServedConsole } from '../node-network.ts'
import { peerOf } from '../port.ts'
import type { NodeTls } from '../tls/node-tls.ts'
import { accessOf, askerOf, challengeOf, contextOf, type Exchange, pathOf, reply, setErrorHeaders } from './exchange.ts'
import { METRICS_CONTENT_TYPE, renderMetrics } from './metrics.ts'
import { httpStatusOf } from './status.ts'

/**
 * Loaded by `require`. An `import` reads every property of the module, and one of them loads all of `fetch`, which costs a start 13 ms and
 * some 5 MB.
 */
const { createServer } = createRequire(import.meta.url)('node:http') as typeof http

/** Requests with more bytes of headers are refused. */
const HEADERS_MAX_BYTES = 16 * 1024
const HEADERS_TIMEOUT_MS = 10_000
const KEEP_ALIVE_MS = 5000
/** How often connections are checked for requests that take too long to arrive. */
const CHECK_EVERY_MS = 1000

const HEALTH_PAGES: ReadonlySet<string> = new Set(['/livez', '/readyz', '/healthz', '/metrics'])

/** What HTTP shows of a node. */
export interface HttpNode {
  /** Returns undefined until the node has got far enough to have one. */
  readonly broker: () => Broker | undefined
  readonly console: ServedConsole | undefined
  readonly tls: NodeTls | undefined
  readonly timers: Timers
}

export interface HttpServer {
  /** `place`: which port of the node the connection came to. */
  inject(socket: net.Socket, place: number): void
  close(): void
}

export function createHttpServer(node: HttpNode): HttpServer {
  const { broker, timers } = node
  const places = new WeakMap<net.Socket, number>()
  const api = new Lazy(async () => new (await import('./api.ts')).Api(node))
  const server = createServer(
    {
      maxHeaderSize: HEADERS_MAX_BYTES,
      // Whoever reads a body bounds the time it takes.
      requestTimeout: 0,
      headersTimeout: HEADERS_TIMEOUT_MS,
      keepAliveTimeout: KEEP_ALIVE_MS,
      connectionsCheckingInterval: CHECK_EVERY_MS,
    },
    (request, response) => {
      const guard = broker()?.guard
      const place = places.get(request.socket) ?? 0
      const exchange = { request, response, timers, place, peer: askerOf(guard, request), challenge: challengeOf(guard, request) }
      // Nobody else hears when somebody is gone for whom another node has passed a request on.
      if (exchange.peer !== peerOf(request.socket)) response.once('close', () => broker()?.connectionClosed(exchange.peer))
      const answered = HEALTH_PAGES.has(pathOf(request)) ? answer(broker(), exchange) : api.load().then((loaded) => loaded.answer(exchange))
      answered.catch((error: unknown) => {
        broker()?.runtime.log.error('http.failed', { path: request.url, error })
        if (!response.headersSent) reply(exchange, 500, 'text/plain', 'internal error\n')
      })
    },
  )
  // Node checks for late requests only when a server listens. This one never does, because `port.ts` gives it its connections.
  server.emit('listening')
  return {
    inject: (socket, place) => {
      places.set(socket, place)
      server.emit('connection', socket)
    },
    close: () => {
      server.closeAllConnections()
      server.close()
    },
  }
}

async function answer(broker: Broker | undefined, exchange: Exchange): Promise<void> {
  const { request, response } = exchange
  request.resume()
  if (request.method !== 'GET' && request.method !== 'HEAD') {
    response.setHeader('allow', 'GET, HEAD')
    reply(exchange, 405, 'text/plain', 'only GET and HEAD\n')
    return
  }
  switch (pathOf(request)) {
    case '/livez':
      // A process that answers has a working event loop.
      reply(exchange, 200, 'text/plain', 'ok\n')
      return
    case '/readyz': {
      const isReady = broker !== undefined && isNodeReady(broker)
      reply(exchange, isReady ? 200 : 503, 'text/plain', isReady ? 'ok\n' : `${broker?.state ?? 'starting'}\n`)
      return
    }
    case '/healthz': {
      const health = broker === undefined ? undefined : nodeHealth(contextOf(exchange, broker, FULL_ACCESS), broker)
      const told = broker === undefined || health === undefined ? healthBody(undefined) : await healthFor(broker, exchange, health)
      reply(exchange, health?.isHealthy === true ? 200 : 503, 'application/json', `${JSON.stringify(told)}\n`)
      return
    }
    case '/metrics': {
      if (broker === undefined) reply(exchange, 200, METRICS_CONTENT_TYPE, '')
      else await answerMetrics(broker, exchange)
      return
    }
  }
}

async function answerMetrics(broker: Broker, exchange: Exchange): Promise<void> {
  let access: Access
  try {
    access = await accessOf(broker, exchange)
    const refusal = access.refusal('describe', 'cluster', CLUSTER_NAME)
    if (refusal !== undefined) throw access.principal === ANONYMOUS ? new TidemarkError('UNAUTHENTICATED', refusal.message) : refusal
  } catch (caught) {
    refuse(exchange, TidemarkError.from(caught))
    return
  }
  reply(exchange, 200, METRICS_CONTENT_TYPE, await renderMetrics(contextOf(exchange, broker, access), broker))
}

/** Details require `describe` on the cluster. A reason that names a partition also requires `describe` on its topic. */
async function healthFor(broker: Broker, exchange: Exchange, health: NodeHealth): Promise<Readonly<Record<string, unknown>>> {
  let access: Access
  try {
    access = await accessOf(broker, exchange)
  } catch {
    return { status: healthBody(health).status }
  }
  if (!access.allows('describe', 'cluster', CLUSTER_NAME)) return { status: healthBody(health).status }
  const reasons = health.reasons.map(({ code, message }) => {
    const topics = [...message.matchAll(/([\w.-]+)-\d+\b/g)].map(([, topic = '']) => topic)
    const isHidden = topics.some((topic) => broker.view.image.topics.has(topic) && !access.allows('describe', 'topic', topic))
    return { code, message: isHidden ? `the details name a topic that ${access.principal} may not describe` : message }
  })
  return healthBody({ ...health, reasons, warnings: [...health.warnings, ...queueWarnings(access, broker)] })
}

function refuse(exchange: Exchange, error: TidemarkError): void {
  setErrorHeaders(exchange, error)
  reply(exchange, httpStatusOf(error), 'text/plain', `${error.message}\n`)
}

function healthBody(health: NodeHealth | undefined): Readonly<Record<string, unknown>> {
  if (health === undefined)
    return { status: 'unhealthy', state: 'starting', reasons: [{ code: 'NOT_SERVING', message: 'the node is starting' }] }
  const { isHealthy, isReady, ...rest } = health
  return { status: isHealthy ? 'healthy' : 'unhealthy', ready: isReady, ...rest }
}

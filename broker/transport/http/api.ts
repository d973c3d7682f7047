/**
 * Routes all HTTP requests except health checks and metrics.
 *
 * This does not use a web framework: there are two dozen routes with at most one path parameter each, and request bodies must be read under the node's
 * memory budget, which rules out a framework's body parsing.
 */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Broker } from '../../broker.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { PATH_PREFIX } from '../grpc/codecs.ts'
import { stillStarting } from '../grpc/status.ts'
import { handleSqs } from '../sqs/api.ts'
import { Console } from './console.ts'
import { deferEvents, wantsEvents } from './event-stream.ts'
import { accessOf, checkForwarding, contextOf, type Exchange, isRegistryRequest, pathOf, replyError, replyJson } from './exchange.ts'
import type { HttpNode } from './http-node.ts'
import { forwardToNode } from './node-gateway.ts'
import { handleOrigin } from './origins.ts'
import { type BodyExchange, BodyMemory, contentType, RequestBody } from './request-body.ts'
import type { Route } from './route.ts'
import { ROUTES } from './routes.ts'
import { handleRegistry } from './schema-registry.ts'

/**
 * Matches `/nodes/ID/…`, the path of a request to forward to node ID. It does not match `/nodes/1/nodes/2/…`, so a request is forwarded at
 * most once.
 */
const NODE_PREFIX = /^\/nodes\/(\d{1,10})(\/(?!nodes\/).*)$/

export class Api {
  readonly #node: HttpNode
  readonly #bodyMemoryOf = ({ config, runtime }: Broker): BodyMemory => (this.#bodyMemory ??= new BodyMemory(config.limits, runtime))
  #bodyMemory: BodyMemory | undefined
  #console: Console | undefined

  constructor(node: HttpNode) {
    this.#node = node
  }

  async handle(exchange: Exchange): Promise<void> {
    try {
      await this.#route(exchange)
    } catch (caught) {
      const error = TidemarkError.from(caught)
      if (error.code === 'INTERNAL') this.#node.broker()?.runtime.log.error('http.failed', { path: exchange.request.url, error })
      if (!exchange.response.headersSent) this.#replyError(exchange, error)
    }
  }

  #replyError(exchange: Exchange, error: TidemarkError): void {
    if (!error.retriable || !wantsEvents(exchange.request)) replyError(exchange, error)
    // A starting node drops the connection of an event stream, because it cannot set CORS headers yet. An `EventSource` fails permanently
    // on a response without them, but reconnects after a lost connection.
    else if (this.#node.broker() === undefined) exchange.response.destroy()
    else deferEvents(exchange.response, error)
  }

  async #route(exchange: Exchange): Promise<void> {
    const broker = this.#node.broker()
    if (isAwsRequest(exchange.request)) return handleSqs(exchange, broker, this.#bodyMemoryOf)
    if (broker === undefined) throw stillStarting()
    if (await handleOrigin(exchange, broker)) return
    const { request } = exchange
    const path = pathOf(request)
    // This and the gRPC methods are loaded on first use, because they need all of `@bufbuild/protobuf`, which is slow to load.
    if (path === '/openapi.json' && request.method === 'GET')
      return replyJson(exchange, 200, (await import('./openapi.ts')).openApi(broker.status.version))
    const [, nodeId, forwardedPath] = NODE_PREFIX.exec(request.url ?? '') ?? []
    if (forwardedPath !== undefined) return forwardToNode(exchange, broker, this.#node.tls, Number(nodeId), forwardedPath)
    const body = new RequestBody(request, this.#bodyMemoryOf(broker))
    try {
      await this.#handleLocally({ ...exchange, body }, broker, path)
    } finally {
      body.release()
    }
  }

  async #handleLocally(exchange: BodyExchange, broker: Broker, path: string): Promise<void> {
    const { request } = exchange
    if (path.startsWith(PATH_PREFIX) && request.method === 'POST') return (await import('./connect-calls.ts')).handleCall(exchange, broker)
    if (isRegistryRequest(request)) return handleRegistry(exchange, broker)
    if (await this.#handleConsole(exchange, broker)) return
    const { route, name } = routeOf(request.method, path)
    checkForwarding(broker)
    await route.handle(exchange, broker, contextOf(exchange, broker, await accessOf(broker, exchange)), name)
  }

  async #handleConsole(exchange: BodyExchange, broker: Broker): Promise<boolean> {
    const { console } = this.#node
    if (console === undefined) return false
    this.#console ??= new Console(broker, console)
    return this.#console.handle(exchange)
  }
}

/** Whether the request uses the JSON protocol of the AWS SDKs, or their older Query protocol. */
function isAwsRequest(request: Exchange['request']): boolean {
  const { method, headers, url = '' } = request
  if (headers['x-amz-target'] !== undefined) return method === 'POST'
  if (!/^\/(\d{12}\/|\?|$)/.test(url)) return false
  return /[?&]Action=/.test(url) || (method === 'POST' && contentType(request) === 'application/x-www-form-urlencoded')
}

/** Finds the route of a request, and the name of the topic or workflow in its path. Throws `UNSUPPORTED` if no route matches. */
function routeOf(method = '', path: string): { readonly route: Route; readonly name: string } {
  const parts = path.split('/')
  const matching = ROUTES.filter((route) => {
    const pattern = route.path.split('/')
    return pattern.length === parts.length && pattern.every((part, index) => part.startsWith('{') || part === parts[index])
  })
  const route = matching.find((one) => one.method === method)
  if (route === undefined) {
    const methods = matching.map((one) => one.method).join(' and ')
    throw new TidemarkError('UNSUPPORTED', methods === '' ? `no route for ${path}` : `${path} does not support ${method}, only ${methods}`)
  }
  return { route, name: decodeSegment(parts[route.path.split('/').findIndex((part) => part.startsWith('{'))] ?? '') }
}

function decodeSegment(part: string): string {
  try {
    return decodeURIComponent(part)
  } catch {
    throw invalidRequest(`the path segment ${JSON.stringify(part)} has invalid percent-encoding`)
  }
}

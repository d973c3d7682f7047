/**
 * Serves the console's static files, and the endpoints that it needs besides the gRPC API: the caller's principal and permissions,
 * the node's throughput, the lag history of groups and queues, decoding and encoding, and logging out.
 */
import { hasArchiveStates } from '../../../controller/metadata/lookup.ts'
import { gunzipSync } from 'node:zlib'
import { TidemarkError } from '../../../protocol/errors.ts'
import { ACL_OPERATIONS, type Access, ANONYMOUS, CLUSTER_NAME, type ResourceType } from '../../access/access.ts'
import { logOut } from '../../access/operations/log-out.ts'
import type { Broker } from '../../broker.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import type { ConsoleFiles, ServedConsole } from '../node-network.ts'
import { decodeFields } from './console-decoding.ts'
import { encodeFields } from './console-encoding.ts'
import { accessOf, contextOf, type Exchange, pathOf, replyJson } from './exchange.ts'
import { parametersOf } from './query.ts'
import type { BodyExchange } from './request-body.ts'

/** The folder of the files whose names contain a content hash, so that browsers can cache them indefinitely. */
const ASSETS = 'assets/'
const PAGE = 'index.html'

/** The maximum number of groups and queues in one request for lag history. */
const CURVES_MAX = 50

const TYPES: Readonly<Record<string, string>> = {
  css: 'text/css; charset=utf-8',
  html: 'text/html; charset=utf-8',
  js: 'text/javascript; charset=utf-8',
  svg: 'image/svg+xml',
}

/** The page may load scripts and data only from this node, and must not be framed. */
const PAGE_HEADERS = {
  'content-security-policy':
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
  'cross-origin-opener-policy': 'same-origin',
  'referrer-policy': 'no-referrer',
  'x-content-type-options': 'nosniff',
}

export class Console {
  readonly #broker: Broker
  readonly #served: ServedConsole
  #files: ConsoleFiles | undefined

  constructor(broker: Broker, served: ServedConsole) {
    this.#broker = broker
    this.#served = served
  }

  /** Serves a file or an endpoint of the console. Returns false, without responding, if the path does not belong to the console. */
  async handle(exchange: BodyExchange): Promise<boolean> {
    const path = pathOf(exchange.request)
    const { method } = exchange.request
    if (method === 'POST' && path === '/console/decode') await decodeFields(exchange, this.#broker)
    else if (method === 'POST' && path === '/console/encode') await encodeFields(exchange, this.#broker)
    else if (method === 'POST' && path === '/console/logout') await this.#logOut(exchange)
    else if (method !== 'GET' && method !== 'HEAD') return false
    else if (path === '/console/session') await this.#serveSession(exchange)
    else if (path === '/console/rates') await this.#serveRates(exchange)
    else if (path === '/console/lags') await this.#serveLags(exchange)
    else if (path === '/' || path.startsWith(`/${ASSETS}`)) return this.#serveFile(exchange, path === '/' ? PAGE : path.slice(1))
    else return false
    return true
  }

  async #serveFile({ request, response }: Exchange, name: string): Promise<boolean> {
    // The files are reloaded with each request for `index.html`, so that the page and the asset names in it are current.
    if (this.#files === undefined || name === PAGE) this.#files = await this.#served.open()
    const file = this.#files.get(name)
    if (file === undefined) return false
    const accepted = String(request.headers['accept-encoding'] ?? '')
    const encoding = /\bbr\b/.test(accepted) ? 'br' : /\bgzip\b/.test(accepted) ? 'gzip' : undefined
    const body = encoding === 'br' ? file.brotli : encoding === 'gzip' ? file.gzip : gunzipSync(file.gzip)
    response.writeHead(200, {
      ...PAGE_HEADERS,
      ...(encoding !== undefined && { 'content-encoding': encoding }),
      'content-type': TYPES[name.slice(name.lastIndexOf('.') + 1)] ?? 'application/octet-stream',
      'content-length': body.length,
      'cache-control': name === PAGE ? 'no-cache' : 'public, max-age=31536000, immutable',
      vary: 'accept-encoding',
    })
    response.end(request.method === 'HEAD' ? undefined : body)
    return true
  }

  async #serveSession(exchange: Exchange): Promise<void> {
    const { config, view, status, guard } = this.#broker
    const access = await accessOf(this.#broker, exchange)
    const query = parametersOf(exchange.request)
    const allowed = (type: ResourceType, name: string): readonly string[] =>
      ACL_OPERATIONS.filter((operation) => (name === '' ? access.allowsSome(operation, type) : access.allows(operation, type, name)))
    replyJson(exchange, 200, {
      nodeId: config.nodeId,
      clusterId: view.image.clusterId,
      version: status.version,
      user: userOf(access),
      hasUsers: guard !== undefined,
      enforcesRights: config.auth.mode === 'required',
      hasAudit: config.audit === 'on' || (config.audit === 'auto' && guard !== undefined),
      hasArchive: config.archive.url !== '' || hasArchiveStates(view.image),
      mode: config.console,
      allowed: {
        cluster: allowed('cluster', CLUSTER_NAME),
        topic: allowed('topic', query.get('topic') ?? ''),
        group: allowed('group', query.get('group') ?? ''),
        subject: allowed('subject', query.get('subject') ?? ''),
      },
    })
  }

  async #logOut(exchange: Exchange): Promise<void> {
    const access = await accessOf(this.#broker, exchange)
    await logOut(contextOf(exchange, this.#broker, access), this.#broker)
    replyJson(exchange, 200, {})
  }

  async #serveRates(exchange: Exchange): Promise<void> {
    const access = await accessOf(this.#broker, exchange)
    access.check('describe', 'cluster', CLUSTER_NAME)
    const traffic = this.#served.traffic()
    if (traffic === undefined) throw new TidemarkError('UNAVAILABLE', 'the node is starting')
    replyJson(exchange, 200, traffic.rates)
  }

  /**
   * Responds with the last hour of lag history that this node has for each `group` query parameter. Each `group` is paired with a `topic`
   * parameter: the topic of a queue, or empty for a consumer group. The parameter `rates` adds the jobs per minute.
   */
  async #serveLags(exchange: Exchange): Promise<void> {
    const access = await accessOf(this.#broker, exchange)
    const query = parametersOf(exchange.request)
    const [groups, topics] = [query.getAll('group'), query.getAll('topic')]
    if (groups.length === 0 || groups.length !== topics.length || groups.length > CURVES_MAX)
      throw invalidRequest(
        `the query has ${groups.length} groups and ${topics.length} topics, expected the same number of each, from 1 to ${CURVES_MAX}`,
      )
    for (const group of groups) access.check('describe', 'group', group)
    for (const topic of topics) if (topic !== '') access.check('describe', 'topic', topic)
    const lags = this.#served.lags()
    const curves = groups.map((group, at) => lags?.curveOf(group, topics[at]) ?? { times: [], records: [], ms: [] })
    const rates = query.has('rates') ? groups.flatMap((group, at) => lags?.ratesOf(group, topics[at]) ?? []) : undefined
    // Includes the node's time, because the browser's clock may differ.
    replyJson(exchange, 200, { now: this.#broker.time.now() / 1000, curves, rates })
  }
}

function userOf({ principal }: Access): string | null {
  return principal === ANONYMOUS ? null : principal.replace(/^User:/, '')
}

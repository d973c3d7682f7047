/**
 * The console: its files, as browsers take them, and the little it asks that no call of the contract answers: who looks and what they may do, how
 * much went through the node, and how far groups and queues were behind.
 */
import { gunzipSync } from 'node:zlib'
import { TidemarkError } from '../../../protocol/errors.ts'
import { ACL_OPERATIONS, type Access, ANONYMOUS, CLUSTER_NAME, type ResourceType } from '../../access/access.ts'
import type { Broker } from '../../broker.ts'
import type { ConsoleFiles, ServedConsole } from '../node-network.ts'
import { accessOf, type Exchange, pathOf, replyJson } from './exchange.ts'
import { badRequest } from './json.ts'

/** The names of these files change with what is in them. */
const ASSETS = 'assets/'
const PAGE = 'index.html'

/** Groups and queues in one question. */
const CURVES_MAX = 50

const TYPES: Readonly<Record<string, string>> = {
  css: 'text/css; charset=utf-8',
  html: 'text/html; charset=utf-8',
  js: 'text/javascript; charset=utf-8',
  svg: 'image/svg+xml',
}

/** The page runs what the node serves, asks nobody else, and is part of no other page. */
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

  /** False: the console has nothing under this path. */
  async answer(exchange: Exchange): Promise<boolean> {
    const path = pathOf(exchange.request)
    if (path === '/console/session') await this.#answerSession(exchange)
    else if (path === '/console/rates') await this.#answerRates(exchange)
    else if (path === '/console/lags') await this.#answerLags(exchange)
    else if (path === '/' || path.startsWith(`/${ASSETS}`)) return this.#answerFile(exchange, path === '/' ? PAGE : path.slice(1))
    else return false
    return true
  }

  async #answerFile({ request, response }: Exchange, name: string): Promise<boolean> {
    // Whoever opens the page gets the newest one, and with it the names of everything else.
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

  async #answerSession(exchange: Exchange): Promise<void> {
    const { config, view, version, guard } = this.#broker
    const access = await accessOf(this.#broker, exchange)
    const query = new URLSearchParams(exchange.request.url?.split('?')[1])
    const allowed = (type: ResourceType, name: string): readonly string[] =>
      ACL_OPERATIONS.filter((operation) => (name === '' ? access.allowsSome(operation, type) : access.allows(operation, type, name)))
    replyJson(exchange, 200, {
      nodeId: config.nodeId,
      clusterId: view.image.clusterId,
      version,
      user: userOf(access),
      hasUsers: guard !== undefined,
      enforcesRights: config.auth.mode === 'required',
      hasAudit: config.audit === 'on' || (config.audit === 'auto' && guard !== undefined),
      mode: config.console,
      allowed: {
        cluster: allowed('cluster', CLUSTER_NAME),
        topic: allowed('topic', query.get('topic') ?? ''),
        group: allowed('group', query.get('group') ?? ''),
      },
    })
  }

  async #answerRates(exchange: Exchange): Promise<void> {
    const access = await accessOf(this.#broker, exchange)
    access.check('describe', 'cluster', CLUSTER_NAME)
    const traffic = this.#served.traffic()
    if (traffic === undefined) throw new TidemarkError('UNAVAILABLE', 'the node is starting')
    replyJson(exchange, 200, traffic.rates)
  }

  /** Of each `group` in the address the last hour, as this node knows it. Each has a `topic`, which is empty for consumer groups. */
  async #answerLags(exchange: Exchange): Promise<void> {
    const access = await accessOf(this.#broker, exchange)
    const query = new URLSearchParams(exchange.request.url?.split('?')[1])
    const [groups, topics] = [query.getAll('group'), query.getAll('topic')]
    if (groups.length === 0 || groups.length !== topics.length || groups.length > CURVES_MAX)
      throw badRequest(`${groups.length} groups and ${topics.length} topics, expected 1 to ${CURVES_MAX} of both`)
    for (const group of groups) access.check('describe', 'group', group)
    for (const topic of topics) if (topic !== '') access.check('describe', 'topic', topic)
    const lags = this.#served.lags()
    const curves = groups.map((group, at) => lags?.curveOf(group, topics[at]) ?? { times: [], records: [], ms: [] })
    // The clock of who looks may be another one.
    replyJson(exchange, 200, { now: this.#broker.runtime.clock.now() / 1000, curves })
  }
}

function userOf({ principal }: Access): string | null {
  return principal === ANONYMOUS ? null : principal.replace(/^User:/, '')
}

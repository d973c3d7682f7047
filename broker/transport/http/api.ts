/** What a node answers over HTTP beyond its health. Loaded by the first request for it. */
import { Contract } from '../../../protocol/contract.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Broker } from '../../broker.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { stillStarting } from '../grpc/status.ts'
import { ContractCalls } from './contract-calls.ts'
import { Console } from './console.ts'
import { deferEvents, wantsEvents } from './event-stream.ts'
import { accessOf, contextOf, type Exchange, pathOf, replyError, replyJson } from './exchange.ts'
import type { HttpNode } from './http-server.ts'
import { badRequest } from './json.ts'
import { NodeGateway } from './node-gateway.ts'
import { answerOrigin } from './origins.ts'
import { receive, settle } from './queue-jobs.ts'
import { readRecords } from './record-reads.ts'
import { writeRecords } from './record-writes.ts'
import { type BodyExchange, BodyMemory, RequestBody } from './request-body.ts'

interface Route {
  readonly method: string
  /** `{topic}` stands for the name that `answer` gets. */
  readonly path: string
  answer(exchange: BodyExchange, broker: Broker, context: RequestContext, name: string): Promise<void>
}

const TOPIC = '{topic}'

export const ROUTES: readonly Route[] = [
  { method: 'GET', path: '/topics/{topic}/records', answer: readRecords },
  { method: 'POST', path: '/topics/{topic}/records', answer: writeRecords },
  { method: 'POST', path: '/queues/{topic}/receive', answer: receive },
  { method: 'POST', path: '/queues/{topic}/ack', answer: settle('ack') },
  { method: 'POST', path: '/queues/{topic}/retry', answer: settle('retry') },
  { method: 'POST', path: '/queues/{topic}/reject', answer: settle('reject') },
  { method: 'POST', path: '/queues/{topic}/extend', answer: settle('extend') },
]

/** Once: what comes from a node is for this one. */
const FOR_ANOTHER_NODE = /^\/nodes\/(\d{1,10})(\/(?!nodes\/).*)$/

export class Api {
  readonly #node: HttpNode
  readonly #contract = new Contract()
  #bodyMemory: BodyMemory | undefined
  #calls: ContractCalls | undefined
  #console: Console | undefined
  #gateway: NodeGateway | undefined

  constructor(node: HttpNode) {
    this.#node = node
  }

  async answer(exchange: Exchange): Promise<void> {
    try {
      await this.#route(exchange)
    } catch (caught) {
      const error = TidemarkError.from(caught)
      if (error.code === 'INTERNAL') this.#node.broker()?.runtime.log.error('http.failed', { path: exchange.request.url, error })
      if (!exchange.response.headersSent) this.#refuse(exchange, error)
    }
  }

  #refuse(exchange: Exchange, error: TidemarkError): void {
    if (!error.retriable || !wantsEvents(exchange.request)) replyError(exchange, error)
    // A node that is starting sets no CORS headers yet. A browser takes that as final too, but not a lost connection.
    else if (this.#node.broker() === undefined) exchange.response.destroy()
    else deferEvents(exchange.response, error)
  }

  async #route(exchange: Exchange): Promise<void> {
    const broker = this.#node.broker()
    if (broker === undefined) throw stillStarting()
    if (answerOrigin(exchange, broker)) return
    const { request } = exchange
    const path = pathOf(request)
    if (path === '/openapi.json' && request.method === 'GET') {
      const { openApi } = await import('./openapi.ts')
      replyJson(exchange, 200, openApi(this.#contract, broker.version))
      return
    }
    const [, nodeId, passedOn] = FOR_ANOTHER_NODE.exec(request.url ?? '') ?? []
    if (nodeId !== undefined && passedOn !== undefined) {
      this.#gateway ??= new NodeGateway(broker, this.#node.tls)
      await this.#gateway.passOn(exchange, Number(nodeId), passedOn)
      return
    }
    this.#bodyMemory ??= new BodyMemory(broker.config.limits, broker.runtime)
    const body = new RequestBody(request, this.#bodyMemory)
    try {
      await this.#answerHere({ ...exchange, body }, broker, path)
    } finally {
      body.release()
    }
  }

  async #answerHere(exchange: BodyExchange, broker: Broker, path: string): Promise<void> {
    const { request } = exchange
    if (path.startsWith('/tidemark.v1.') && request.method === 'POST') {
      this.#calls ??= new ContractCalls(broker, this.#contract)
      await this.#calls.answer(exchange)
      return
    }
    if (await this.#answerConsole(exchange, broker)) return
    const { route, name } = routeOf(request.method, path)
    broker.checkServing()
    await route.answer(exchange, broker, contextOf(exchange, broker, await accessOf(broker, exchange)), name)
  }

  async #answerConsole(exchange: Exchange, broker: Broker): Promise<boolean> {
    const { console } = this.#node
    if (console === undefined || !/^(GET|HEAD)$/.test(exchange.request.method ?? '')) return false
    this.#console ??= new Console(broker, console)
    return this.#console.answer(exchange)
  }
}

/** Throws `UNSUPPORTED`. */
function routeOf(method = '', path: string): { readonly route: Route; readonly name: string } {
  const parts = path.split('/')
  const fitting = ROUTES.filter((route) => {
    const wanted = route.path.split('/')
    return wanted.length === parts.length && wanted.every((part, place) => part === TOPIC || part === parts[place])
  })
  const route = fitting.find((one) => one.method === method)
  if (route === undefined) {
    const methods = fitting.map((one) => one.method).join(' and ')
    throw new TidemarkError('UNSUPPORTED', methods === '' ? `there is no ${path}` : `${path} has ${methods}, and no ${method}`)
  }
  return { route, name: decoded(parts[route.path.split('/').indexOf(TOPIC)] ?? '') }
}

function decoded(part: string): string {
  try {
    return decodeURIComponent(part)
  } catch {
    throw badRequest(`${JSON.stringify(part)} in the address is not encoded as addresses are`)
  }
}

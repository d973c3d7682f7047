/**
 * Every unary call of the contract that is for clients, as the Connect protocol has it: `POST /tidemark.v1.Cluster/DescribeTopics` with the
 * request in JSON, or as protobuf. The services are those that answer gRPC.
 */
import { EventEmitter } from 'node:events'
import type http from 'node:http'
import type * as grpc from '@grpc/grpc-js'
import { Contract } from '../../../protocol/contract.ts'
import { decodeErrorDetail, encodeErrorDetail, ERROR_TRAILER } from '../../../protocol/error-wire.ts'
import { ERRORS, TidemarkError } from '../../../protocol/errors.ts'
import { type CallMessages, messagesOf } from '../../../protocol/json-messages.ts'
import { PLAIN_REQUEST_BYTES_MAX, UNAUTHENTICATED_REQUEST_BYTES_MAX } from '../../../protocol/request-bounds.ts'
import type { Clock } from '../../../runtime/runtime.ts'
import { GRPC_RIGHTS } from '../../access/call-rights.ts'
import type { Broker } from '../../broker.ts'
import { setAccessOfCall } from '../grpc/call-access.ts'
import { ARRIVED_AT_HEADER } from '../grpc/calls.ts'
import { grpcJs } from '../grpc/grpc-js.ts'
import { Undecodable } from '../grpc/requests.ts'
import { addServices, type ServiceHost } from '../grpc/services.ts'
import { accessOf, type Exchange, pathOf, reply, replyJson, setErrorHeaders } from './exchange.ts'
import { parseJson } from './json.ts'
import { type BodyExchange, contentType, wrongType } from './request-body.ts'
import { addRoutedCalls } from './routed-calls.ts'
import { connectStatusOf, errorBody } from './status.ts'

const PREFIX = '/tidemark.v1.'
const LOG_IN = 'Access/Authenticate'

/** Whether clients may ask for it: `name` as in `Cluster/DescribeTopics`. */
export function isForClients(name: string): boolean {
  return name === LOG_IN || Object.hasOwn(GRPC_RIGHTS, name)
}

interface Served {
  readonly definition: grpc.MethodDefinition<unknown, unknown>
  readonly handler: grpc.handleUnaryCall<unknown, unknown>
}

export class ContractCalls implements ServiceHost {
  readonly #broker: Broker
  readonly #contract: Contract
  readonly #served = new Map<string, Served>()

  constructor(broker: Broker, contract: Contract) {
    this.#broker = broker
    this.#contract = contract
    addServices(this, () => broker)
    addRoutedCalls(this, broker)
  }

  addService(service: grpc.ServiceDefinition, implementation: grpc.UntypedServiceImplementation): void {
    for (const [name, definition] of Object.entries(service))
      this.#served.set(definition.path, { definition, handler: implementation[name] as Served['handler'] })
  }

  async answer(exchange: BodyExchange): Promise<void> {
    try {
      await this.#answer(exchange)
    } catch (error) {
      replyConnectError(exchange, TidemarkError.from(error))
    }
  }

  async #answer(exchange: BodyExchange): Promise<void> {
    const { request } = exchange
    const path = pathOf(request)
    const { served, messages } = this.#find(path)
    const { config, runtime } = this.#broker
    const access = path === `${PREFIX}${LOG_IN}` ? this.#broker.accessOf(exchange.peer) : await accessOf(this.#broker, exchange)
    const isJson = isJsonCall(request)
    const body = await exchange.body.read(bytesMaxOf(path, config.limits.requestBytesMax))
    const bytes = isJson ? messages.encodeRequest(parseJson(body)) : body
    const decoded = served.definition.requestDeserialize(bytes)
    if (decoded instanceof Undecodable) throw decoded.error
    const call = new ContractCall(exchange, decoded, runtime.clock)
    setAccessOfCall(call.metadata, access)
    const response = served.definition.responseSerialize(await resultOf(served, call))
    if (isJson) replyJson(exchange, 200, messages.decodeResponse(response))
    else reply(exchange, 200, 'application/proto', response)
  }

  /** Throws `UNSUPPORTED` for a path that is no unary call for clients. */
  #find(path: string): { readonly served: Served; readonly messages: CallMessages } {
    const isKnown = path.startsWith(PREFIX) && isForClients(path.slice(PREFIX.length))
    const served = this.#served.get(path)
    const messages = messagesOf(this.#contract, path)
    if (isKnown && served !== undefined && messages !== undefined) return { served, messages }
    throw new TidemarkError('UNSUPPORTED', isKnown ? `${path} is a stream, which needs gRPC` : `there is no call ${path}`)
  }
}

/** A unary call as the handlers of the services know it. */
class ContractCall extends EventEmitter {
  readonly metadata: grpc.Metadata = new (grpcJs().Metadata)()
  readonly request: unknown
  readonly #exchange: Exchange
  readonly #deadline: number

  constructor(exchange: Exchange, request: unknown, clock: Clock) {
    super()
    this.request = request
    this.#exchange = exchange
    const { headers } = exchange.request
    const timeoutMs = Number(headers['connect-timeout-ms'])
    this.#deadline = timeoutMs > 0 ? clock.now() + timeoutMs : Number.POSITIVE_INFINITY
    this.metadata.set(ARRIVED_AT_HEADER, String(exchange.place))
    if (headers['user-agent'] !== undefined) this.metadata.set('user-agent', headers['user-agent'])
    exchange.response.once('close', () => {
      if (this.cancelled) this.emit('cancelled')
    })
  }

  get cancelled(): boolean {
    const { response } = this.#exchange
    return response.closed && !response.writableFinished
  }

  getPeer(): string {
    return this.#exchange.peer
  }

  getHost(): string {
    return this.#exchange.request.headers.host ?? ''
  }

  getDeadline(): number {
    return this.#deadline
  }
}

function resultOf({ handler }: Served, call: ContractCall): Promise<unknown> {
  return new Promise((resolve, reject) => {
    handler(call as unknown as grpc.ServerUnaryCall<unknown, unknown>, (error, response) => {
      if (error === null || error === undefined) resolve(response)
      else reject(errorOf(error))
    })
  })
}

function errorOf({ metadata, details }: Partial<grpc.StatusObject>): TidemarkError {
  const [detail] = metadata?.get(ERROR_TRAILER) ?? []
  return (Buffer.isBuffer(detail) ? decodeErrorDetail(detail) : undefined) ?? new TidemarkError('INTERNAL', details)
}

/** As the Connect protocol has errors: its own code, and the error of tidemark among the details. */
function replyConnectError(exchange: Exchange, error: TidemarkError): void {
  const { code, message } = error
  const [connectCode, status] = connectStatusOf(ERRORS[code].grpc)
  const value = encodeErrorDetail(error).toString('base64').replace(/=+$/, '')
  const details = [{ type: 'tidemark.v1.ErrorDetail', value, debug: errorBody(error) }]
  setErrorHeaders(exchange, error)
  replyJson(exchange, status, { code: connectCode, message: `${code}: ${message}`, details })
}

function isJsonCall(request: http.IncomingMessage): boolean {
  const type = contentType(request)
  if (type !== 'application/json' && type !== 'application/proto') throw wrongType(request)
  return type === 'application/json'
}

/** Batches are in base64 where they are JSON. */
function bytesMaxOf(path: string, requestBytesMax: number): number {
  if (path === `${PREFIX}${LOG_IN}`) return UNAUTHENTICATED_REQUEST_BYTES_MAX
  return path === `${PREFIX}Log/Produce` ? Math.ceil(1.4 * requestBytesMax) : PLAIN_REQUEST_BYTES_MAX
}

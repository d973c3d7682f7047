/**
 * Serves the unary client methods of the gRPC API over the Connect protocol, such as `POST /tidemark.v1.Cluster/DescribeTopics` with a JSON
 * or protobuf body. It uses the same handlers as the gRPC server.
 */
import { EventEmitter } from 'node:events'
import type http from 'node:http'
import type * as grpc from '@grpc/grpc-js'
import { ApiDescriptors } from '../../../protocol/api-descriptors.ts'
import { decodeErrorDetail, encodeErrorDetail, ERROR_TRAILER } from '../../../protocol/error-wire.ts'
import { ERRORS, TidemarkError } from '../../../protocol/errors.ts'
import { type CallMessages, messagesOf } from '../../../protocol/json-messages.ts'
import { PLAIN_REQUEST_BYTES_MAX, UNAUTHENTICATED_REQUEST_BYTES_MAX } from '../../../protocol/request-bounds.ts'
import type { Clock } from '../../../runtime/runtime.ts'
import { GRPC_PERMISSIONS } from '../../access/required-permissions.ts'
import type { Broker } from '../../broker.ts'
import { setAccessOfCall } from '../grpc/call-access.ts'
import { ARRIVED_AT_HEADER } from '../grpc/calls.ts'
import { grpcJs } from '../grpc/grpc-js.ts'
import { Undecodable } from '../grpc/requests.ts'
import { addServices, type ServiceHost } from '../grpc/services.ts'
import { accessOf, type Exchange, pathOf, reply, replyJson, setErrorHeaders } from './exchange.ts'
import { parseJson } from './json.ts'
import { type BodyExchange, contentType, unsupportedContentType } from './request-body.ts'
import { addRoutedCalls } from './routed-calls.ts'
import { connectStatusOf, errorBody } from './status.ts'

const PREFIX = '/tidemark.v1.'
const AUTHENTICATE = 'Access/Authenticate'

/** Whether clients may call the method `name`, such as `Cluster/DescribeTopics`. */
export function isForClients(name: string): boolean {
  return name === AUTHENTICATE || Object.hasOwn(GRPC_PERMISSIONS, name)
}

interface ServedMethod {
  readonly definition: grpc.MethodDefinition<unknown, unknown>
  readonly handler: grpc.handleUnaryCall<unknown, unknown>
}

export class ConnectCalls implements ServiceHost {
  readonly #broker: Broker
  readonly #descriptors: ApiDescriptors
  readonly #methods = new Map<string, ServedMethod>()

  constructor(broker: Broker, descriptors: ApiDescriptors) {
    this.#broker = broker
    this.#descriptors = descriptors
    addServices(this, () => broker)
    addRoutedCalls(this, broker)
  }

  addService(service: grpc.ServiceDefinition, implementation: grpc.UntypedServiceImplementation): void {
    for (const [name, definition] of Object.entries(service))
      this.#methods.set(definition.path, { definition, handler: implementation[name] as ServedMethod['handler'] })
  }

  async handle(exchange: BodyExchange): Promise<void> {
    try {
      await this.#invoke(exchange)
    } catch (error) {
      replyConnectError(exchange, TidemarkError.from(error))
    }
  }

  async #invoke(exchange: BodyExchange): Promise<void> {
    const { request } = exchange
    const path = pathOf(request)
    const { served, messages } = this.#find(path)
    const { config, runtime } = this.#broker
    const access = path === `${PREFIX}${AUTHENTICATE}` ? this.#broker.accessOf(exchange.peer) : await accessOf(this.#broker, exchange)
    const isJson = isJsonCall(request)
    const body = await exchange.body.read(bytesMaxOf(path, config.limits.requestBytesMax))
    const bytes = isJson ? messages.encodeRequest(parseJson(body)) : body
    const decoded = served.definition.requestDeserialize(bytes)
    if (decoded instanceof Undecodable) throw decoded.error
    const call = new ConnectCall(exchange, decoded, runtime.clock)
    setAccessOfCall(call.metadata, access)
    const response = served.definition.responseSerialize(await resultOf(served, call))
    if (isJson) replyJson(exchange, 200, messages.decodeResponse(response))
    else reply(exchange, 200, 'application/proto', response)
  }

  /** Throws `UNSUPPORTED` unless the path is a unary client method. */
  #find(path: string): { readonly served: ServedMethod; readonly messages: CallMessages } {
    const isKnown = path.startsWith(PREFIX) && isForClients(path.slice(PREFIX.length))
    const served = this.#methods.get(path)
    const messages = messagesOf(this.#descriptors, path)
    if (isKnown && served !== undefined && messages !== undefined) return { served, messages }
    throw new TidemarkError('UNSUPPORTED', isKnown ? `${path} is a streaming method, which requires gRPC` : `unknown method ${path}`)
  }
}

/** Adapts an HTTP request to the gRPC call interface that the handlers use. */
class ConnectCall extends EventEmitter {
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
    this.metadata.set(ARRIVED_AT_HEADER, String(exchange.listenerIndex))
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

function resultOf({ handler }: ServedMethod, call: ConnectCall): Promise<unknown> {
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

/** Sends an error in the Connect format: a Connect code, with the tidemark error in `details`. */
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
  if (type !== 'application/json' && type !== 'application/proto') throw unsupportedContentType(request)
  return type === 'application/json'
}

/** The limit for `Produce` allows for the base64 encoding of batches in JSON. */
function bytesMaxOf(path: string, requestBytesMax: number): number {
  if (path === `${PREFIX}${AUTHENTICATE}`) return UNAUTHENTICATED_REQUEST_BYTES_MAX
  return path === `${PREFIX}Log/Produce` ? Math.ceil(1.4 * requestBytesMax) : PLAIN_REQUEST_BYTES_MAX
}

/**
 * Serves the unary client methods of the gRPC API over the Connect protocol, such as `POST /tidemark.v1.Cluster/DescribeTopics` with a JSON
 * or protobuf body. It uses the same handlers as the gRPC server.
 */
import type http from 'node:http'
import { ApiDescriptors } from '../../../protocol/grpc/api-descriptors.ts'
import { encodeErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import { ERRORS, TidemarkError } from '../../../protocol/errors.ts'
import { type CallMessages, messagesOf } from '../../../protocol/json/json-messages.ts'
import { PLAIN_REQUEST_BYTES_MAX, UNAUTHENTICATED_REQUEST_BYTES_MAX } from '../../../protocol/grpc/request-bounds.ts'
import type { Access } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import { GRPC_PERMISSIONS, METHODS } from '../../api/methods.ts'
import type { Broker } from '../../broker.ts'
import { type MethodName, runMethod } from '../../records/method.ts'
import { clientIdOf } from '../grpc/calls.ts'
import { CODECS, PATH_PREFIX } from '../grpc/codecs.ts'
import { decodeRequest } from '../grpc/requests.ts'
import { HTTP_METHODS } from './connect-methods.ts'
import { checkSelections } from './empty-selections.ts'
import { accessOf, contextOf, type Exchange, pathOf, reply, replyJson, setErrorHeaders } from './exchange.ts'
import { parseJson } from './json.ts'
import { type BodyExchange, contentType, unsupportedContentType } from './request-body.ts'
import { connectStatusOf, errorBody } from './status.ts'

const AUTHENTICATE = 'Access/Authenticate'

/** Whether clients may call the method `name`, such as `Cluster/DescribeTopics`. */
export function isForClients(name: string): boolean {
  return name === AUTHENTICATE || Object.hasOwn(GRPC_PERMISSIONS, name)
}

export class ConnectCalls {
  readonly #broker: Broker
  readonly #descriptors: ApiDescriptors

  constructor(broker: Broker, descriptors: ApiDescriptors) {
    this.#broker = broker
    this.#descriptors = descriptors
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
    const messages = this.#messagesOf(path)
    const access = path === `${PATH_PREFIX}${AUTHENTICATE}` ? this.#broker.accessOf(exchange.peer) : await accessOf(this.#broker, exchange)
    const isJson = isJsonCall(request)
    const body = await exchange.body.read(bytesMaxOf(path, this.#broker.config.limits.requestBytesMax))
    const json = isJson ? parseJson(body) : undefined
    const bytes = isJson ? messages.encodeRequest(json) : body
    if (isJson) checkSelections(path.slice(PATH_PREFIX.length), json)
    const context = connectContext(exchange, this.#broker, access)
    const response = await this.#call(context, path.slice(PATH_PREFIX.length) as MethodName, bytes)
    if (isJson) replyJson(exchange, 200, messages.decodeResponse(response))
    else reply(exchange, 200, 'application/proto', response)
  }

  /**
   * Returns the converters between JSON and protobuf for the method at `path`. Throws `UNSUPPORTED` unless it is a unary method that
   * clients may call.
   */
  #messagesOf(path: string): CallMessages {
    const isKnown = path.startsWith(PATH_PREFIX) && isForClients(path.slice(PATH_PREFIX.length))
    const messages = messagesOf(this.#descriptors, path)
    if (isKnown && messages !== undefined) return messages
    throw new TidemarkError('UNSUPPORTED', isKnown ? `${path} is a streaming method, which requires gRPC` : `unknown method ${path}`)
  }

  /** The request and the response are encoded as protobuf. */
  async #call(context: RequestContext, name: MethodName, request: Buffer): Promise<Buffer> {
    const codec = CODECS[name]
    return codec.responseSerialize(
      await runMethod(HTTP_METHODS[name] ?? METHODS[name], context, this.#broker, decodeRequest(codec, request)),
    )
  }
}

/**
 * Creates the request context of a Connect call. As in gRPC, the request can have a deadline, and the client id is the user agent without
 * the name of the gRPC library.
 */
function connectContext(exchange: Exchange, broker: Broker, access: Access): RequestContext {
  const { headers } = exchange.request
  const timeoutMs = Number(headers['connect-timeout-ms'])
  const deadlineMs = timeoutMs > 0 ? broker.runtime.clock.now() + timeoutMs : Number.POSITIVE_INFINITY
  return Object.assign(contextOf(exchange, broker, access), { deadlineMs, clientId: clientIdOf(headers['user-agent']) })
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

/**
 * Returns the size limit of the request body. The limit for `Produce` is 40% above `requestBytesMax`, because JSON encodes batches in
 * base64.
 */
function bytesMaxOf(path: string, requestBytesMax: number): number {
  if (path === `${PATH_PREFIX}${AUTHENTICATE}`) return UNAUTHENTICATED_REQUEST_BYTES_MAX
  return path === `${PATH_PREFIX}Log/Produce` ? Math.ceil(1.4 * requestBytesMax) : PLAIN_REQUEST_BYTES_MAX
}

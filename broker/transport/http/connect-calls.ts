/**
 * Serves the unary client methods of the gRPC API over the Connect protocol, such as `POST /tidemark.v1.Cluster/DescribeTopics` with a JSON
 * or protobuf body. It uses the same handlers as the gRPC server.
 */
import type http from 'node:http'
import { encodeErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import { ERRORS, TidemarkError } from '../../../protocol/errors.ts'
import { requestFromJson, responseToJson, unaryMethodAt } from '../../../protocol/json/json-messages.ts'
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

export async function handleCall(exchange: BodyExchange, broker: Broker): Promise<void> {
  try {
    await invoke(exchange, broker)
  } catch (error) {
    replyConnectError(exchange, TidemarkError.from(error))
  }
}

async function invoke(exchange: BodyExchange, broker: Broker): Promise<void> {
  const path = pathOf(exchange.request)
  const name = path.slice(PATH_PREFIX.length) as MethodName
  if (!isForClients(name)) throw new TidemarkError('UNSUPPORTED', `unknown method ${path}`)
  const method = unaryMethodAt(path)
  if (method === undefined) throw new TidemarkError('UNSUPPORTED', `${path} is a streaming method, which requires gRPC`)
  const access = name === AUTHENTICATE ? broker.accessOf(exchange.peer) : await accessOf(broker, exchange)
  const isJson = isJsonCall(exchange.request)
  const body = await exchange.body.read(bytesMaxOf(name, broker.config.limits.requestBytesMax))
  const json = isJson ? parseJson(body) : undefined
  const bytes = isJson ? requestFromJson(method, json) : body
  if (isJson) checkSelections(name, json)
  const codec = CODECS[name]
  const context = connectContext(exchange, broker, access)
  const result = await runMethod(HTTP_METHODS[name] ?? METHODS[name], context, broker, decodeRequest(codec, bytes))
  const response = codec.responseSerialize(result)
  if (isJson) replyJson(exchange, 200, responseToJson(method, response))
  else reply(exchange, 200, 'application/proto', response)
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
function bytesMaxOf(name: MethodName, requestBytesMax: number): number {
  if (name === AUTHENTICATE) return UNAUTHENTICATED_REQUEST_BYTES_MAX
  return name === 'Log/Produce' ? Math.ceil(1.4 * requestBytesMax) : PLAIN_REQUEST_BYTES_MAX
}

/** The schema registry over HTTP. */
import { isUtf8 } from 'node:buffer'
import type { RegistryResponse } from '../../../schemas/registry-api.ts'
import type { Broker } from '../../broker.ts'
import { serveRegistry } from '../../schemas/operations/registry.ts'
import { RegistryError } from '../../schemas/registry-errors.ts'
import { BODY_BYTES_MAX } from '../../schemas/request-input.ts'
import { accessOf, contextOf, reply } from './exchange.ts'
import { type BodyExchange, contentType } from './request-body.ts'

const MEDIA_TYPE = 'application/vnd.schemaregistry.v1+json'

/** A browser sends none of these across origins without a CORS preflight. */
const BODY_TYPES = [MEDIA_TYPE, 'application/vnd.schemaregistry+json', 'application/json', 'application/octet-stream']

export async function handleRegistry(exchange: BodyExchange, broker: Broker): Promise<void> {
  const { status, body } = await respond(exchange, broker)
  const { accept = '' } = exchange.request.headers
  exchange.response.setHeader('x-content-type-options', 'nosniff')
  reply(exchange, status, BODY_TYPES.slice(0, -1).find((type) => accept.includes(type)) ?? MEDIA_TYPE, body)
}

async function respond(exchange: BodyExchange, broker: Broker): Promise<RegistryResponse> {
  const { request } = exchange
  const { method = '', url = '' } = request
  broker.checkServing()
  const context = contextOf(exchange, broker, await accessOf(broker, exchange))
  const hasBody = method === 'POST' || method === 'PUT'
  if (hasBody && !BODY_TYPES.includes(contentType(request)))
    return new RegistryError('unknownContentType', `The content type must be ${MEDIA_TYPE} or application/json`).response
  const bytes = hasBody ? await exchange.body.read(BODY_BYTES_MAX) : Buffer.alloc(0)
  if (!isUtf8(bytes)) return new RegistryError('badRequest', 'The body is not UTF-8').response
  // A base URL that ends with a slash makes some clients send two.
  return serveRegistry(context, broker, { method, path: url.replace(/^\/+/, '/'), body: new TextDecoder().decode(bytes) })
}

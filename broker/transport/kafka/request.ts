/** Parses a request frame, dispatches it to its API handler, and encodes the response. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { type Api, supportsVersion, UNSUPPORTED_VERSION_RESPONSE } from './apis.ts'
import type { KafkaCall, PendingResponse } from './call.ts'
import type { ConnectionLogin } from './connection-login.ts'
import { KAFKA_CODE } from './errors.ts'
import { type RequestHeader, readRequestHeader, responseFrame, withLengthPrefix } from './frames.ts'
import { codecOf, type Fields, type Message } from './schema.ts'
import { API_VERSIONS, SASL_AUTHENTICATE, SASL_HANDSHAKE } from './schemas/metadata.ts'
import { malformed, WireReader } from './wire.ts'

export interface KafkaRequest {
  readonly api: Api
  readonly header: RequestHeader
  /** The reader of the request frame, positioned after the header. */
  readonly reader: WireReader
  readonly frameBytes: number
  /** Whether the frame is a raw SASL token without a request header. Its response has no header either. */
  readonly isRawToken: boolean
}

/** A raw SASL token is handled as a request with this header. */
const RAW_TOKEN_HEADER = { apiKey: SASL_AUTHENTICATE.key, version: 0, correlationId: 0 } as const

export function isSaslApi({ schema }: Api): boolean {
  return schema === SASL_HANDSHAKE || schema === SASL_AUTHENTICATE
}

/**
 * Reads the header, and throws if the connection may not send this request. A raw SASL token has no client id, so it gets `lastClientId`.
 */
export function parseRequest(
  frame: Buffer,
  apis: ReadonlyMap<number, Api>,
  login: Pick<ConnectionLogin, 'expectsRawToken' | 'needsAuthentication'>,
  lastClientId: string | undefined,
): KafkaRequest {
  const isRawToken = login.expectsRawToken
  const reader = new WireReader(isRawToken ? withLengthPrefix(frame) : frame)
  const header = isRawToken ? { ...RAW_TOKEN_HEADER, clientId: lastClientId } : readRequestHeader(reader)
  const api = apis.get(header.apiKey)
  if (api === undefined) throw malformed(`API ${header.apiKey} is not supported`)
  if (login.needsAuthentication && api.schema !== API_VERSIONS && !isSaslApi(api))
    throw new TidemarkError('UNAUTHENTICATED', `the client sent ${api.name} before authenticating`, { outcome: 'failed' })
  // ApiVersions is exempt from the version check: an unsupported version gets a response that lists the supported versions.
  if (!supportsVersion(api, header.version) && api.schema !== API_VERSIONS)
    throw malformed(`version ${header.version} of ${api.name} is not supported, only ${api.versions.join(' to ')}`)
  return { api, header, reader, frameBytes: frame.length, isRawToken }
}

/** Decodes the request body and calls the handler. Throws if the body is malformed. */
export function dispatch({ api, header: { version }, reader }: KafkaRequest, call: KafkaCall): PendingResponse<unknown> {
  if (!supportsVersion(api, version)) return { response: Promise.resolve(UNSUPPORTED_VERSION_RESPONSE) }
  const isFlexible = version >= api.schema.flexible
  if (isFlexible) reader.tags(() => {})
  return api.handle(call, codecOf<Fields>(api.schema.request, version, isFlexible).read(reader))
}

/**
 * Encodes the response frame. Returns undefined for a rejected raw SASL token: that format cannot carry an error, so the client is only
 * disconnected.
 */
export function encodeResponse({ api, header, isRawToken }: KafkaRequest, message: unknown): readonly Buffer[] | undefined {
  if (isRawToken) {
    const { errorCode, authBytes } = message as Message<typeof SASL_AUTHENTICATE.response>
    return errorCode === KAFKA_CODE.none ? [withLengthPrefix(authBytes)] : undefined
  }
  const { schema } = api
  const version = supportsVersion(api, header.version) ? header.version : 0
  const isFlexible = version >= schema.flexible
  // The header of an ApiVersions response has no tagged fields, because the client must parse it before versions are negotiated.
  const hasTags = isFlexible && schema !== API_VERSIONS
  const encoding = { fields: schema.response as Fields, version, isFlexible, hasTags }
  return responseFrame(header.correlationId, encoding, message as Record<string, never>)
}

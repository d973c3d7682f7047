/** Translates S3 error responses and network failures into errors that name the cause and the remedy. Transient ones are retriable. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { isError } from '../../../runtime/identity.ts'
import type { ResponseHead } from './response-body.ts'

const THROTTLING_CODES = new Set([
  'SlowDown',
  'Throttling',
  'ThrottlingException',
  'RequestLimitExceeded',
  'TooManyRequests',
  'KMS.ThrottlingException',
])

/** Transient failures that can arrive with a status below 500. The last three mean that the body was damaged in transit. */
const TRANSIENT_CODES = new Set([
  'InternalError',
  'ServiceUnavailable',
  'OperationAborted',
  'RequestTimeout',
  'IncompleteBody',
  'BadDigest',
  'XAmzContentSHA256Mismatch',
])

export const EXPIRED_TOKEN_CODES: ReadonlySet<string | undefined> = new Set(['ExpiredToken', 'TokenRefreshRequired'])

const EXPIRED_TOKEN = 'the session token has expired; renew AWS_SESSION_TOKEN, or use a role, whose credentials are refreshed automatically'

const ACCESS_DENIED = 'access is denied; grant s3:GetObject, s3:PutObject, s3:DeleteObject and s3:ListBucket to these credentials'

const EXPLANATIONS = new Map([
  ['InvalidAccessKeyId', 'the store does not know the access key id; check AWS_ACCESS_KEY_ID or the profile, and archive.endpoint'],
  ['SignatureDoesNotMatch', 'the secret access key is wrong, or a proxy changed the request; check AWS_SECRET_ACCESS_KEY or the profile'],
  ['InvalidToken', 'the session token is invalid; check AWS_SESSION_TOKEN'],
  ['ExpiredToken', EXPIRED_TOKEN],
  ['TokenRefreshRequired', EXPIRED_TOKEN],
  ['NoSuchBucket', 'the bucket does not exist; create it, or correct archive.url'],
  ['AccessDenied', ACCESS_DENIED],
  ['InvalidObjectState', 'the object is in an archival storage class; restore it, and exclude the prefix from lifecycle transitions'],
  ['InvalidStorageClass', 'the store does not have this storage class; correct archive.storage_class'],
  ['EntityTooLarge', 'the object exceeds the size limit of the store; raise that limit'],
])

/** S3 rejects a request whose timestamp differs from its clock by more than this. */
const CLOCK_SKEW_MAX_MS = 15 * 60 * 1000
const THROTTLED_BACKOFF_MS = 500
const SERVER_TEXT_LENGTH_MAX = 300

export interface ErrorDocument {
  readonly code: string
  readonly message: string
  readonly region: string | undefined
}

/** Returns the S3 error document from which the SDK has created an exception, if there was one. */
export function errorDocumentOf(error: unknown): ErrorDocument | undefined {
  if (!isError(error) || !('Code' in error) || typeof error.Code !== 'string') return undefined
  const region = 'Region' in error && typeof error.Region === 'string' && error.Region !== '' ? error.Region : undefined
  return { code: error.Code, message: error.message === 'UnknownError' ? '' : error.message, region }
}

export interface RequestContext {
  readonly region: string
  readonly nowMs: number
  /** Values to remove from the server's text. */
  readonly secrets: readonly (string | undefined)[]
}

export function responseError(response: ResponseHead, document: ErrorDocument | undefined, context: RequestContext): TidemarkError {
  const { status, headers } = response
  const code = document?.code ?? ''
  const details = sanitize([`HTTP ${status}`, code, document?.message].filter(Boolean).join(', '), context.secrets)
  if (status === 429 || THROTTLING_CODES.has(code)) {
    const retryAfterMs = Number(headers['retry-after']) * 1000 || THROTTLED_BACKOFF_MS
    return new TidemarkError('ARCHIVE_UNAVAILABLE', `the store is throttling requests (${details})`, { retryAfterMs })
  }
  if ((status >= 500 && status !== 501) || status === 408 || TRANSIENT_CODES.has(code))
    return new TidemarkError('ARCHIVE_UNAVAILABLE', `the store at ${response.origin} failed (${details})`)
  const explanation = explain(response, document, context)
  if (explanation === undefined && document === undefined) return notS3(response.origin, details)
  return new TidemarkError('ARCHIVE_MISCONFIGURED', `${explanation ?? 'the store rejected the request'} (${details})`)
}

/** Whether the store may have rejected the time of the signature. */
function isClockRejected(response: ResponseHead, document: ErrorDocument | undefined, nowMs: number): boolean {
  return document?.code === 'RequestTimeTooSkewed' || (response.status === 403 && skewOf(response, nowMs) > CLOCK_SKEW_MAX_MS)
}

function skewOf({ headers }: ResponseHead, nowMs: number): number {
  return Math.abs(Date.parse(headers.date ?? '') - nowMs)
}

function explain(response: ResponseHead, document: ErrorDocument | undefined, context: RequestContext): string | undefined {
  const { status, headers } = response
  const region = String(headers['x-amz-bucket-region'] ?? document?.region ?? context.region)
  if (region !== context.region && /^[\w-]{1,63}$/.test(region) && (status === 301 || status === 307 || status === 400))
    return `the bucket is in the region ${region}, not ${context.region}; set archive.region=${region}`
  if (document?.code === 'PermanentRedirect') return 'the bucket is in another region; correct archive.region or archive.endpoint'
  if (status === 407) return 'the proxy requires authentication; check the user and the password in HTTP_PROXY'
  if (/^kms[.:]|\bkms:[A-Z]|\bKMS\b/.test(`${document?.code} ${document?.message}`))
    return 'the KMS key cannot be used; check archive.kms_key, and grant kms:GenerateDataKey and kms:Decrypt to these credentials'
  if (status === 413) return 'the object exceeds the request size limit of the store or of a proxy; raise that limit'
  if (isClockRejected(response, document, context.nowMs)) {
    const skewMs = skewOf(response, context.nowMs)
    const amount = Number.isNaN(skewMs) ? '' : ` by ${Math.round(skewMs / 1000)} s`
    return `the clocks of this node and the store differ${amount}; synchronize them with NTP`
  }
  return EXPLANATIONS.get(document?.code ?? '')
}

export function notS3(origin: string, details: string): TidemarkError {
  return new TidemarkError(
    'ARCHIVE_MISCONFIGURED',
    `${origin} did not respond like an S3 server (${details}); check the scheme, host and port of archive.endpoint`,
  )
}

export function networkError(error: unknown, origin: string, proxyVariable: string | undefined): TidemarkError {
  if (TidemarkError.is(error)) return error
  const code = isError(error) && 'code' in error ? String(error.code) : ''
  const { message } = TidemarkError.from(error)
  if (/CERT|^UNABLE_TO_VERIFY|^INVALID_(CA|PURPOSE)$/.test(code))
    return new TidemarkError(
      'ARCHIVE_MISCONFIGURED',
      `the TLS certificate of ${origin} is not trusted (${message}); check archive.endpoint, and for a private CA set NODE_EXTRA_CA_CERTS`,
      { cause: error },
    )
  if (/wrong.version.number|packet.length.too.long/i.test(code + message)) return notS3(origin, 'it does not use TLS')
  if (code === 'HPE_INVALID_CONSTANT') return notS3(origin, 'it does not use HTTP')
  // Some versions of Node.js quote the proxy's URL with its password.
  const details = (message.includes(code) ? message : `${code} ${message}`.trim()).replace(/\/\/\S+@/, '//')
  const proxyAdvice = proxyVariable === undefined ? '' : `; also check ${proxyVariable} and NO_PROXY`
  const advice = `check that the store is running and that archive.endpoint is correct${proxyAdvice}`
  return new TidemarkError(
    'ARCHIVE_UNAVAILABLE',
    `the connection to ${origin} failed (${details}); ${advice}`,
    code === 'ERR_PROXY_TUNNEL' ? {} : { cause: error },
  )
}

/**
 * True if the error of an upload may hide its real cause. A connection reset can discard the error response, and SeaweedFS reports a
 * missing bucket as AccessDenied.
 */
export function isAmbiguous({ cause, message }: TidemarkError): boolean {
  if (message.includes(ACCESS_DENIED)) return true
  return isError(cause) && 'code' in cause && (cause.code === 'ECONNRESET' || cause.code === 'EPIPE')
}

function sanitize(text: string, secrets: readonly (string | undefined)[]): string {
  const redacted = secrets.reduce<string>((result, secret) => (secret ? result.replaceAll(secret, '[redacted]') : result), text)
  return redacted.replaceAll(/\p{Cc}+/gu, ' ').slice(0, SERVER_TEXT_LENGTH_MAX)
}

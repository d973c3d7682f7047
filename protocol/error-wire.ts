/** Errors as they cross the wire, both beside a partition and as the trailer of a failed call. */
import { type ErrorCode, ERRORS, isErrorCode, type Outcome, TidemarkError } from './errors.ts'
import { ErrorDetail } from './gen/tidemark/v1/errors.ts'

/** The binary trailer that carries an `ErrorDetail` when a whole call fails. */
export const ERROR_TRAILER = 'tidemark-error-bin'

/** Undefined stays undefined: most entries of an answer have no error. */
export function toErrorDetail(error: TidemarkError): ErrorDetail
export function toErrorDetail(error: TidemarkError | undefined): ErrorDetail | undefined
export function toErrorDetail(error: TidemarkError | undefined): ErrorDetail | undefined {
  if (error === undefined) return undefined
  return {
    code: error.code,
    message: error.message,
    retriable: error.retriable,
    retryAfterMs: error.retryAfterMs ?? 0,
    leader: error.leader === undefined ? undefined : { ...error.leader },
  }
}

/** A code that only a newer node knows becomes `INTERNAL`, with the code in the message. `retriable` stays as the node has set it. */
export function fromErrorDetail(detail: ErrorDetail, outcome?: Outcome): TidemarkError
export function fromErrorDetail(detail: ErrorDetail | undefined, outcome?: Outcome): TidemarkError | undefined
export function fromErrorDetail(detail: ErrorDetail | undefined, outcome?: Outcome): TidemarkError | undefined {
  if (detail === undefined) return undefined
  const { code } = detail
  const [known, message]: [ErrorCode, string] = isErrorCode(code) ? [code, detail.message] : ['INTERNAL', `${code}: ${detail.message}`]
  return new TidemarkError(known, message, {
    retriable: detail.retriable,
    retryAfterMs: detail.retryAfterMs || undefined,
    leader: detail.leader,
    outcome,
  })
}

export function encodeErrorDetail(error: TidemarkError): Buffer {
  return Buffer.from(ErrorDetail.encode(toErrorDetail(error)).finish())
}

/** Undefined when the bytes are not an `ErrorDetail`. */
export function decodeErrorDetail(bytes: Buffer): TidemarkError | undefined {
  try {
    const detail = ErrorDetail.decode(bytes)
    return detail.code === '' ? undefined : fromErrorDetail(detail)
  } catch {
    // Another program has sent these bytes. Then only the status says what happened.
    return undefined
  }
}

/** The code for a gRPC status that comes without an `ErrorDetail`. */
const CODE_OF_STATUS: Readonly<Record<number, ErrorCode>> = {
  1: 'CANCELLED',
  3: 'INVALID_REQUEST',
  4: 'REQUEST_TIMED_OUT',
  8: 'LIMIT_EXCEEDED',
  12: 'UNSUPPORTED',
  13: 'INTERNAL',
  14: 'UNAVAILABLE',
}

/**
 * Messages of grpc-js about a broken connection. Only after ECONNRESET and ETIMEDOUT does it also set the right status; else the status is
 * that of an internal fault.
 */
const BROKEN_CONNECTION =
  /triggered by internal client error: (?:(?:read|write|connect) E[A-Z]+|Session closed with error code \d+)$|^Bandwidth exhausted|^Received RST_STREAM with code [02] \(/

export function errorOfStatus(status: number, details: string, cause?: unknown): TidemarkError {
  const code = BROKEN_CONNECTION.test(details) ? 'UNAVAILABLE' : (CODE_OF_STATUS[status] ?? 'INTERNAL')
  return new TidemarkError(code, details === '' ? ERRORS[code].text : details, { cause })
}

/** Whether the request has not left this node. */
export function isUnreached({ code, cause }: TidemarkError): boolean {
  const details = cause instanceof Error && 'details' in cause ? String(cause.details) : ''
  return code === 'UNAVAILABLE' && /No connection established|ECONNREFUSED|Name resolution/.test(details)
}

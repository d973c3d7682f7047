/** Converts errors to and from their wire format, which is used in per-partition results and in the trailer of a failed call. */
import { isError } from '../../runtime/identity.ts'
import { type ErrorCode, ERRORS, isErrorCode, type Outcome, TidemarkError } from '../errors.ts'
import { ErrorDetail } from '../gen/tidemark/v1/errors.ts'

/** The binary trailer that carries an `ErrorDetail` when a whole call fails. */
export const ERROR_TRAILER = 'tidemark-error-bin'

/** Converts an error to its wire format. Passes undefined through, because most entries of a response have no error. */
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

/**
 * Converts a wire error to a `TidemarkError`. An unknown code from a newer node becomes `INTERNAL`, with the original code in the message
 * and `retriable` preserved.
 */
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

/** Decodes an encoded `ErrorDetail` to an error. Returns undefined if the bytes are not an `ErrorDetail`. */
export function decodeErrorDetail(bytes: Buffer): TidemarkError | undefined {
  try {
    const detail = ErrorDetail.decode(bytes)
    return detail.code === '' ? undefined : fromErrorDetail(detail)
  } catch {
    // The peer is not a tidemark node. The caller falls back to the gRPC status.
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
 * Matches the messages that grpc-js gives for a broken connection, so that all of them can be mapped to `UNAVAILABLE`. grpc-js itself uses
 * that status only for ECONNRESET and ETIMEDOUT, and reports an internal error otherwise. "Call cancelled" means that the peer or a
 * closing connection reset the call. A cancellation by the caller has another message.
 */
const BROKEN_CONNECTION =
  /triggered by internal client error: (?:(?:read|write|connect) E[A-Z]+|Session closed with error code \d+)$|^Call cancelled$|^Bandwidth exhausted|^Received RST_STREAM with code [02] \(/

export function errorOfStatus(status: number, details: string, cause?: unknown): TidemarkError {
  const code = BROKEN_CONNECTION.test(details) ? 'UNAVAILABLE' : (CODE_OF_STATUS[status] ?? 'INTERNAL')
  return new TidemarkError(code, details === '' ? ERRORS[code].text : details, { cause })
}

/** Whether the request failed before it was sent, because no connection could be established. */
export function isConnectFailure(error: TidemarkError): boolean {
  return error.code === 'UNAVAILABLE' && /No connection established|ECONNREFUSED|Name resolution/.test(statusDetailsOf(error))
}

/** Whether the peer's host refused the connection, which usually means that no process listens on the port. */
export function isRefused(error: TidemarkError): boolean {
  return error.code === 'UNAVAILABLE' && statusDetailsOf(error).includes('ECONNREFUSED')
}

function statusDetailsOf({ cause }: TidemarkError): string {
  return isError(cause) && 'details' in cause ? String(cause.details) : ''
}

/** Maps errors to HTTP status codes and JSON bodies. */
import { ERRORS, type ErrorCode, type TidemarkError } from '../../../protocol/errors.ts'

/** Maps a gRPC status number to its Connect code and its HTTP status. */
const STATUS: Readonly<Record<number, readonly [connect: string, http: number]>> = {
  1: ['canceled', 499],
  2: ['unknown', 500],
  3: ['invalid_argument', 400],
  4: ['deadline_exceeded', 504],
  5: ['not_found', 404],
  6: ['already_exists', 409],
  7: ['permission_denied', 403],
  8: ['resource_exhausted', 429],
  9: ['failed_precondition', 400],
  10: ['aborted', 409],
  11: ['out_of_range', 400],
  12: ['unimplemented', 501],
  13: ['internal', 500],
  14: ['unavailable', 503],
  15: ['data_loss', 500],
  16: ['unauthenticated', 401],
}

export function connectStatusOf(grpcStatus: number): readonly [connect: string, http: number] {
  return STATUS[grpcStatus] ?? ['unknown', 500]
}

/** Errors whose conventional HTTP status differs from the one that their gRPC status maps to. */
const STATUS_OVERRIDES: Partial<Record<ErrorCode, number>> = {
  LIMIT_EXCEEDED: 413,
  RECORD_TOO_LARGE: 413,
  RESULT_TOO_LARGE: 413,
  RESULT_EXPIRED: 410,
  UNSUPPORTED: 404,
  DISK_FULL: 503,
}

export function httpStatusOf({ code, retriable }: TidemarkError): number {
  const override = STATUS_OVERRIDES[code]
  if (override !== undefined) return override
  const [name, status] = connectStatusOf(ERRORS[code].grpc)
  return name === 'failed_precondition' ? (retriable ? 503 : 409) : status
}

export function errorBody({ code, message, retriable, retryAfterMs = 0, help, outcome }: TidemarkError): Readonly<Record<string, unknown>> {
  return { code, message, retriable, retryAfterMs, help, ...(outcome !== undefined && { outcome }) }
}

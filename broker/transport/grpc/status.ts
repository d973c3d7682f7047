/** Converts call-level errors to gRPC statuses. The machine-readable details are in a binary trailer. */
import type { Duplex } from 'node:stream'
import * as grpc from '@grpc/grpc-js'
import { ERROR_TRAILER, encodeErrorDetail } from '../../../protocol/grpc/error-wire.ts'
import { ERRORS, TidemarkError } from '../../../protocol/errors.ts'
import { OUTCOME_TRAILER } from '../../../protocol/grpc/forwarding.ts'

/** The status with which a failed call ends. */
export function statusOf(error: unknown): grpc.StatusObject {
  const known = TidemarkError.from(error)
  const metadata = new grpc.Metadata()
  metadata.set(ERROR_TRAILER, encodeErrorDetail(known))
  if (known.outcome !== undefined) metadata.set(OUTCOME_TRAILER, known.outcome)
  return { code: ERRORS[known.code].grpc, details: `${known.code}: ${known.message}`, metadata }
}

/**
 * Ends a stream with a status. Destroying the stream would end it without one, because grpc-js sends the status when the stream finishes.
 */
export function failCall(call: Pick<Duplex, 'destroyed' | 'emit'>, error: TidemarkError): void {
  if (!call.destroyed) call.emit('error', Object.assign(new Error(error.message), statusOf(error)))
}

/** The error for calls that arrive before the broker has started. */
export function stillStarting(): TidemarkError {
  return new TidemarkError('UNAVAILABLE', 'the node is starting', { retryAfterMs: 20, outcome: 'failed' })
}

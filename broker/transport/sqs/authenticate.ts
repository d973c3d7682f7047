/** Authenticates SQS requests: by signature, or else like any other HTTP request. */
import {
  type Authenticated,
  authenticateSigned,
  countFailedAttempt,
  CREATE_HINT,
  SignatureError,
} from '../../access/operations/signed-requests.ts'
import type { Broker } from '../../broker.ts'
import { accessOf, type Exchange } from '../http/exchange.ts'
import { SqsError, type SqsErrorType } from './errors.ts'
import { isSignature, parseSignature } from './signature.ts'

const ERROR_TYPES: Readonly<Record<SignatureError['reason'], SqsErrorType>> = {
  insecure: 'InvalidSecurity',
  'unknown-key': 'InvalidClientTokenId',
  'expired-key': 'ExpiredToken',
  'clock-skew': 'RequestExpired',
  mismatch: 'SignatureDoesNotMatch',
}

/**
 * Returns the caller's permissions and the request body. `readBody` must return the bytes as they were sent, and is called only after all
 * checks that do not need the body. Rejects with an `SqsError` or a `TidemarkError`.
 */
export async function authenticate(exchange: Exchange, broker: Broker, readBody: () => Promise<Buffer>): Promise<Authenticated> {
  const { guard } = broker
  const { request, peer } = exchange
  const { authorization } = request.headers
  if (guard === undefined || !isSignature(authorization)) {
    if (authorization === undefined && guard?.control.allowsAnonymous === false && guard.certificateLogin(peer) === undefined)
      throw new SqsError('MissingAuthenticationToken', `the request has no Authorization header; ${CREATE_HINT}`)
    return { access: await accessOf(broker, exchange), body: await readBody() }
  }
  try {
    return await authenticateSigned(broker, guard, peer, parseSignature(request), readBody)
  } catch (error) {
    if (error instanceof SqsError && error.type === 'IncompleteSignature') countFailedAttempt(guard, peer, error.message)
    throw error instanceof SignatureError ? new SqsError(ERROR_TYPES[error.reason], error.message) : error
  }
}

/** SaslHandshake and SaslAuthenticate. */
import { TidemarkError } from '../../../../protocol/errors.ts'
import type { KafkaCall } from '../call.ts'
import { KAFKA_CODE } from '../errors.ts'
import type { Draft, Message } from '../schema.ts'
import type { SASL_AUTHENTICATE, SASL_HANDSHAKE } from '../schemas/metadata.ts'

export async function handleSaslHandshake(
  { login, version }: KafkaCall,
  { mechanism }: Message<typeof SASL_HANDSHAKE.request>,
): Promise<Draft<typeof SASL_HANDSHAKE.response>> {
  const { mechanisms } = login
  const isSupported = login.selectMechanism(mechanism, version)
  // An unsupported mechanism gets an error response, because the Java client would otherwise retry until it times out. If authentication is
  // disabled, the error is ILLEGAL_SASL_STATE, because no other mechanism would work either.
  const errorIfUnsupported = mechanisms.length === 0 ? KAFKA_CODE.illegalSaslState : KAFKA_CODE.unsupportedSaslMechanism
  return { errorCode: isSupported ? KAFKA_CODE.none : errorIfUnsupported, mechanisms }
}

const NO_BYTES = Buffer.alloc(0)

export async function handleSaslAuthenticate(
  { login }: KafkaCall,
  { authBytes }: Message<typeof SASL_AUTHENTICATE.request>,
): Promise<Draft<typeof SASL_AUTHENTICATE.response>> {
  try {
    const step = await login.authenticate(authBytes.toString('utf8'))
    if (step === undefined)
      return { errorCode: KAFKA_CODE.illegalSaslState, errorMessage: 'SaslHandshake must precede SaslAuthenticate', authBytes: NO_BYTES }
    const { serverMessage, lifetimeMs } = step
    return {
      errorCode: KAFKA_CODE.none,
      authBytes: Buffer.from(serverMessage),
      sessionLifetimeMs: Number.isFinite(lifetimeMs) ? Math.ceil(lifetimeMs) : 0,
    }
  } catch (error) {
    const { code, message } = TidemarkError.from(error)
    // Any other error, such as `BUSY`, is rethrown to close the connection, so that the client retries. Clients treat any error response as
    // final.
    if (code !== 'UNAUTHENTICATED') throw error
    return { errorCode: KAFKA_CODE.saslAuthenticationFailed, errorMessage: message, authBytes: NO_BYTES }
  }
}

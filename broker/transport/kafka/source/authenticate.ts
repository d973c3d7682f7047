/** The client side of SASL/PLAIN (RFC 4616) and SASL/SCRAM (RFC 5802). */
import {
  hash,
  hmac,
  ITERATIONS_MAX,
  ITERATIONS_MIN,
  isScramMechanism,
  keysOf,
  type ScramMechanism,
  saltPassword,
} from '../../../../protocol/scram.ts'
import type { Random } from '../../../../runtime/runtime.ts'
import { type MirrorSource, sourceError } from '../../../mirrors/source.ts'
import { SASL_AUTHENTICATE, SASL_HANDSHAKE } from '../schemas/metadata.ts'
import type { SaslChannel } from './connection.ts'

type Exchange = (message: string) => Promise<string>

/** Returns the lifetime of the session in milliseconds, or 0 if it does not expire. */
export async function authenticate(connection: SaslChannel, source: MirrorSource, random: Random): Promise<number> {
  const { mechanism, user, password } = source
  if (mechanism === '') return 0
  const { errorCode, mechanisms } = await connection.call(SASL_HANDSHAKE, [1, 1], { mechanism })
  if (errorCode !== 0)
    throw sourceError(
      `${connection.name} does not accept SASL/${mechanism}; it offers ${mechanisms.join(', ').slice(0, 200) || 'no mechanism'}`,
    )
  let lifetimeMs = 0
  const exchange: Exchange = async (message) => {
    const response = await connection.call(SASL_AUTHENTICATE, [0, 2], { authBytes: Buffer.from(message) })
    // The broker's error message is omitted, because it may quote the request.
    if (response.errorCode !== 0)
      throw sourceError(`authentication as ${user} at ${connection.name} failed: check the user and the password`)
    lifetimeMs = response.sessionLifetimeMs
    return response.authBytes.toString()
  }
  if (isScramMechanism(mechanism)) await scram(exchange, mechanism, source, random.bytes(18).toString('hex'))
  else await exchange(`\0${user}\0${password}`)
  return lifetimeMs
}

async function scram(exchange: Exchange, mechanism: ScramMechanism, { user, password }: MirrorSource, clientNonce: string): Promise<void> {
  const first = `n=${user.replaceAll('=', '=3D').replaceAll(',', '=2C')},r=${clientNonce}`
  const challenge = await exchange(`n,,${first}`)
  const [, nonce = '', salt = '', count = '0'] = /^r=([^,]+),s=([^,]+),i=(\d+)/.exec(challenge) ?? []
  const iterations = Number(count)
  if (!nonce.startsWith(clientNonce) || iterations < ITERATIONS_MIN || iterations > ITERATIONS_MAX)
    throw sourceError('the source sent an invalid SCRAM challenge')
  const { clientKey, serverKey } = keysOf(mechanism, await saltPassword(mechanism, password, Buffer.from(salt, 'base64'), iterations))
  const final = `c=biws,r=${nonce}`
  const transcript = `${first},${challenge},${final}`
  const signature = hmac(mechanism, hash(mechanism, clientKey), transcript)
  const proof = Buffer.from(clientKey.map((byte, at) => byte ^ (signature[at] as number)))
  const [verifier] = (await exchange(`${final},p=${proof.toString('base64')}`)).split(',')
  if (verifier !== `v=${hmac(mechanism, serverKey, transcript).toString('base64')}`)
    throw sourceError('the SCRAM signature of the source is wrong, so it does not know the password')
}

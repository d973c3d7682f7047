/**
 * The client side of SCRAM (RFC 5802): proves knowledge of the password without sending it, and verifies the node's signature.
 *
 * No SCRAM library is needed: `node:crypto` does the cryptography, the key derivation is shared with the server code, and only two messages
 * remain to be built.
 */
import { timingSafeEqual } from 'node:crypto'
import { TidemarkError } from '../../protocol/errors.ts'
import type { AuthenticateRequest, AuthenticateResponse } from '../../protocol/gen/tidemark/v1/access.ts'
import { hash, hmac, ITERATIONS_MAX, ITERATIONS_MIN, keysOf, saltPassword, type ScramMechanism } from '../../protocol/scram.ts'
import type { Random } from '../../runtime/runtime.ts'

const NONCE_BYTES = 18

export interface PasswordCredentials {
  readonly user: string
  readonly password: string
}

/** Sends one step of the exchange. All steps must go to the same node. */
export type SendStep = (request: AuthenticateRequest) => Promise<AuthenticateResponse>

/**
 * Runs the SCRAM exchange and returns the node's final response, which contains a session token. The token is empty if the node has
 * authentication disabled. Rejects with `UNAUTHENTICATED` if the exchange fails.
 */
export async function authenticateWithScram(
  mechanism: ScramMechanism,
  { user, password }: PasswordCredentials,
  random: Random,
  send: SendStep,
): Promise<AuthenticateResponse> {
  const nonce = Buffer.from(random.bytes(NONCE_BYTES)).toString('base64')
  const bare = `n=${user.replaceAll('=', '=3D').replaceAll(',', '=2C')},r=${nonce}`
  const first = await send({ step: { $case: 'scramStart', value: { mechanism, message: `n,,${bare}` } } })
  if (first.message === '') return first
  const [, combinedNonce = '', salt = '', count = ''] = /^r=([^,]+),s=([^,]+),i=(\d{1,9})$/.exec(first.message) ?? []
  const iterations = Number(count)
  // A malicious node could waste the client's CPU with a high iteration count, or make the password easier to guess with a low one.
  if (!combinedNonce.startsWith(nonce) || combinedNonce === nonce || iterations < ITERATIONS_MIN || iterations > ITERATIONS_MAX)
    throw new TidemarkError('UNAUTHENTICATED', 'SCRAM authentication failed: the node sent an invalid nonce or iteration count (RFC 5802)')
  const salted = await saltPassword(mechanism, password, Buffer.from(salt, 'base64'), iterations)
  const { clientKey, serverKey } = keysOf(mechanism, salted)
  const finalWithoutProof = `c=${Buffer.from('n,,').toString('base64')},r=${combinedNonce}`
  const authMessage = `${bare},${first.message},${finalWithoutProof}`
  const signature = hmac(mechanism, hash(mechanism, clientKey), authMessage)
  const proof = Buffer.from(clientKey.map((byte, at) => byte ^ (signature[at] ?? 0))).toString('base64')
  const value = { exchangeId: first.exchangeId, message: `${finalWithoutProof},p=${proof}` }
  const last = await send({ step: { $case: 'scramProof', value } })
  const expected = Buffer.from(`v=${hmac(mechanism, serverKey, authMessage).toString('base64')}`)
  const given = Buffer.from(last.message)
  if (given.length !== expected.length || !timingSafeEqual(given, expected) || last.token === '')
    throw new TidemarkError(
      'UNAUTHENTICATED',
      'SCRAM authentication failed: the node did not prove that it has the credential, and may be an impostor',
    )
  return last
}

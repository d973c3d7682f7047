/** The client's part of SCRAM: it proves that it knows a password without sending it, and finds out whether the node knows the user. */
import { timingSafeEqual } from 'node:crypto'
import { TidemarkError } from '../../protocol/errors.ts'
import type { AuthenticateRequest, AuthenticateResponse } from '../../protocol/gen/tidemark/v1/access.ts'
import { hash, hmac, ITERATIONS_MAX, ITERATIONS_MIN, keysOf, saltPassword, type ScramMechanism } from '../../protocol/scram.ts'
import type { Random } from '../../runtime/runtime.ts'

const NONCE_BYTES = 18

export interface PasswordLogIn {
  readonly user: string
  readonly password: string
}

/** Sends one step to the node with which the log-in has begun. */
export type SendStep = (request: AuthenticateRequest) => Promise<AuthenticateResponse>

/** The token in the answer is empty where nobody needs to log in. Rejects with `UNAUTHENTICATED`. */
export async function logInByScram(
  mechanism: ScramMechanism,
  { user, password }: PasswordLogIn,
  random: Random,
  send: SendStep,
): Promise<AuthenticateResponse> {
  const nonce = Buffer.from(random.bytes(NONCE_BYTES)).toString('base64')
  const bare = `n=${user.replaceAll('=', '=3D').replaceAll(',', '=2C')},r=${nonce}`
  const first = await send({ step: { $case: 'scramStart', value: { mechanism, message: `n,,${bare}` } } })
  if (first.message === '') return first
  const [, wholeNonce = '', salt = '', count = ''] = /^r=([^,]+),s=([^,]+),i=(\d{1,9})$/.exec(first.message) ?? []
  const iterations = Number(count)
  // A false node could keep a client busy with more of them, and guess the password sooner after fewer.
  if (!wholeNonce.startsWith(nonce) || wholeNonce === nonce || iterations < ITERATIONS_MIN || iterations > ITERATIONS_MAX)
    throw new TidemarkError('UNAUTHENTICATED', 'the node does not log users in as RFC 5802 has it')
  const salted = await saltPassword(mechanism, password, Buffer.from(salt, 'base64'), iterations)
  const { clientKey, serverKey } = keysOf(mechanism, salted)
  const said = `c=${Buffer.from('n,,').toString('base64')},r=${wholeNonce}`
  const whole = `${bare},${first.message},${said}`
  const signature = hmac(mechanism, hash(mechanism, clientKey), whole)
  const proof = Buffer.from(clientKey.map((byte, at) => byte ^ (signature[at] ?? 0))).toString('base64')
  const value = { exchangeId: first.exchangeId, message: `${said},p=${proof}` }
  const last = await send({ step: { $case: 'scramProof', value } })
  const expected = Buffer.from(`v=${hmac(mechanism, serverKey, whole).toString('base64')}`)
  const given = Buffer.from(last.message)
  if (given.length !== expected.length || !timingSafeEqual(given, expected) || last.token === '')
    throw new TidemarkError('UNAUTHENTICATED', 'the node does not know the password either: it may be a false one')
  return last
}

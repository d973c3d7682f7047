/** Derives the salted SCRAM passwords (RFC 5802) in the browser, so that the plaintext password is not sent to a node. */
import type { SaltedPassword } from '../../protocol/gen/tidemark/v1/access.ts'
import { base64Of } from './base64.ts'
import { call, CallError, checked, type Json } from './call.ts'
import { checkUpgraded } from './session.ts'

/** The mechanisms that Kafka clients support, as in `protocol/scram.ts`. */
const MECHANISMS = [
  { mechanism: 'SCRAM-SHA-256', hash: 'SHA-256', bits: 256 },
  { mechanism: 'SCRAM-SHA-512', hash: 'SHA-512', bits: 512 },
] as const

/**
 * The SCRAM iteration count. It equals the count that nodes report for unknown users, because a different count would reveal which users
 * exist.
 */
const ITERATIONS = 4096
const SALT_BYTES = 16

/** With `ifAbsent`, the node refuses to replace a password. */
export async function setPassword(user: string, password: string, { ifAbsent }: { readonly ifAbsent: boolean }): Promise<void> {
  if (!isSecureContext)
    throw new CallError('UNSUPPORTED', 'To set a password, open the console over HTTPS or on the machine where the node runs.')
  if (ifAbsent) await checkUpgraded('set a first password')
  const set = await Promise.all(MECHANISMS.map((one) => salted(user, password, one)))
  checked((await call('Access', 'alterPasswords', { set, ifAbsent })).users[0])
}

async function salted(
  user: string,
  password: string,
  { mechanism, hash, bits }: (typeof MECHANISMS)[number],
): Promise<Json<SaltedPassword>> {
  const salt = crypto.getRandomValues(new Uint8Array(SALT_BYTES))
  const key = await crypto.subtle.importKey('raw', new TextEncoder().encode(password), 'PBKDF2', false, ['deriveBits'])
  const derived = await crypto.subtle.deriveBits({ name: 'PBKDF2', hash, salt, iterations: ITERATIONS }, key, bits)
  return { user, mechanism, iterations: ITERATIONS, salt: base64Of(salt), saltedPassword: base64Of(new Uint8Array(derived)) }
}

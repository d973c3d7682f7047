/** Authenticates an AMQP or STOMP connection. */
import { TidemarkError } from '../../protocol/errors.ts'
import { type Access, TOKEN_USER } from '../access/access.ts'
import type { Guard } from '../access/guard.ts'
import { ExchangeError } from '../exchanges/operations/exchange-error.ts'

/** Without `authorization`, the client certificate applies, or the client is anonymous. */
export async function admit(guard: Guard, peer: string, authorization: string | undefined): Promise<Access> {
  try {
    return await guard.admit(peer, authorization)
  } catch (error) {
    const isRefused = TidemarkError.is(error) && (error.code === 'UNAUTHENTICATED' || error.code === 'TLS_REQUIRED')
    throw isRefused ? new ExchangeError('ACCESS_REFUSED', error.message) : error
  }
}

/** Returns the credentials in the form of an `authorization` header. */
export function authorizationOf(guard: Guard, [user, password]: readonly (string | undefined)[]): string | undefined {
  if (!user || !password) throw new ExchangeError('ACCESS_REFUSED', 'expected a user name and a password')
  // Clients send these by default.
  if (guard.control.allowsAnonymous && user === 'guest' && password === 'guest') return undefined
  return user === TOKEN_USER ? `Bearer ${password}` : `Basic ${Buffer.from(`${user}:${password}`).toString('base64')}`
}

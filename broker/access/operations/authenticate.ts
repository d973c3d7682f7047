/** The `Authenticate` operation: exchanges a password for a session token that is valid on every node. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { isScramMechanism } from '../../../protocol/scram.ts'
import { hostOf } from '../access.ts'
import type { Login } from '../access-control.ts'
import type { Guard } from '../guard.ts'
import { SESSION_MS } from '../logins.ts'
import type { PendingExchange, PendingExchanges } from '../pending-exchanges.ts'
import type { RequestContext } from '../request-context.ts'
import { wrongPassword } from '../scram-exchange.ts'
import type { AccessServices } from '../services.ts'

/** Maximum length of each string in the request. The limit is needed because the client is not authenticated yet. */
const TEXT_LENGTH_MAX = 4096

export type AuthenticationStep =
  | { readonly kind: 'scram-start'; readonly mechanism: string; readonly message: string }
  | { readonly kind: 'scram-proof'; readonly exchangeId: Uint8Array; readonly message: string }
  | { readonly kind: 'password'; readonly user: string; readonly password: string }

export interface AuthenticationResult {
  /** The id that the client must send with the second SCRAM step. Set in the response to the first step. */
  readonly exchangeId?: Buffer
  /** The SCRAM server-first or server-final message. */
  readonly message?: string
  /** The session token, with its expiry time and lifetime. Set once authentication is complete. */
  readonly session?: { readonly token: string; readonly expiresMs: number; readonly lastsMs: number }
}

/**
 * Runs one step of a SCRAM or plaintext password authentication. Returns an empty result if `auth.mode` is `off`, so that a client with
 * credentials can also use a node that has no users.
 *
 * Rejects with `UNAUTHENTICATED` for invalid credentials, or with `BUSY` after too many failed attempts from the same address.
 */
export async function authenticate(
  context: RequestContext,
  broker: Pick<AccessServices, 'checkServing' | 'guard'>,
  exchanges: PendingExchanges,
  step: AuthenticationStep,
): Promise<AuthenticationResult> {
  broker.checkServing()
  const { guard } = broker
  if (guard === undefined) return {}
  const host = hostOf(context.peer)
  guard.logins.checkRateLimit(host)
  const pending = step.kind === 'scram-proof' ? exchanges.take(host, step.exchangeId) : undefined
  try {
    return await runStep(guard, context, exchanges, step, pending)
  } catch (error) {
    if (TidemarkError.is(error) && error.code === 'UNAUTHENTICATED')
      guard.logins.failed(host, error, step.kind === 'password' ? step.user : pending?.exchange.user)
    throw error
  }
}

async function runStep(
  guard: Guard,
  { peer }: RequestContext,
  exchanges: PendingExchanges,
  step: AuthenticationStep,
  pending: PendingExchange | undefined,
): Promise<AuthenticationResult> {
  const host = hostOf(peer)
  const texts = step.kind === 'password' ? [step.user, step.password] : [step.message]
  if (texts.some((text) => text.length > TEXT_LENGTH_MAX))
    throw new TidemarkError('UNAUTHENTICATED', `a user name, password or SCRAM message must have at most ${TEXT_LENGTH_MAX} characters`, {
      outcome: 'failed',
    })
  switch (step.kind) {
    case 'scram-start': {
      const { mechanism, message } = step
      if (!isScramMechanism(mechanism))
        throw new TidemarkError('UNSUPPORTED', 'unsupported mechanism: use SCRAM-SHA-256 or SCRAM-SHA-512', { outcome: 'failed' })
      const exchange = guard.logins.scram(mechanism)
      const serverFirst = exchange.begin(message)
      return { exchangeId: exchanges.add(host, { exchange, mechanism }), message: serverFirst }
    }
    case 'scram-proof': {
      if (pending === undefined)
        throw new TidemarkError('UNAUTHENTICATED', 'the SCRAM exchange has timed out, or was not started on this node', {
          outcome: 'failed',
        })
      const { exchange, mechanism } = pending
      const message = exchange.finish(step.message)
      return { message, ...sessionOf(guard, guard.logins.loginOf(exchange, mechanism)) }
    }
    case 'password':
      if (!guard.isPrivate(peer))
        throw new TidemarkError('TLS_REQUIRED', 'a plaintext password requires TLS: connect with TLS, or use SCRAM', { outcome: 'failed' })
      return sessionOf(guard, await guard.logins.checkPassword(step.user, step.password))
  }
}

function sessionOf(guard: Guard, login: Login): AuthenticationResult {
  const session = guard.logins.sessionOf(login)
  // The password was removed during the exchange.
  if (session === undefined) throw wrongPassword()
  return { session: { ...session, lastsMs: SESSION_MS } }
}

/** The `Authenticate` operation: exchanges a password for a session token that is valid on every node. */
import { TidemarkError } from '../../../protocol/errors.ts'
import type { AuthenticateRequest, AuthenticateResponse } from '../../../protocol/gen/tidemark/v1/access.ts'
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

type Step = NonNullable<AuthenticateRequest['step']>

const EMPTY: AuthenticateResponse = { exchangeId: Buffer.alloc(0), message: '', token: '', expiresMs: 0, lastsMs: 0 }

/**
 * Runs one step of a SCRAM or plaintext password authentication. Returns an empty result if `auth.mode` is `off`, so that a client with
 * credentials can also use a node that has no users.
 *
 * Rejects with `UNAUTHENTICATED` for invalid credentials, or with `BUSY` after too many failed attempts from the same address.
 */
export async function authenticate(
  context: RequestContext,
  broker: Pick<AccessServices, 'checkServing' | 'guard'> & { readonly pendingLogins: PendingExchanges },
  { step }: AuthenticateRequest,
): Promise<AuthenticateResponse> {
  if (step === undefined)
    throw new TidemarkError('INVALID_REQUEST', 'an authentication request must set scram_start, scram_proof or password')
  broker.checkServing()
  const { guard, pendingLogins: exchanges } = broker
  if (guard === undefined) return EMPTY
  const host = hostOf(context.peer)
  guard.logins.checkRateLimit(host)
  const pending = step.$case === 'scramProof' ? exchanges.take(host, step.value.exchangeId) : undefined
  try {
    return await runStep(guard, context, exchanges, step, pending)
  } catch (error) {
    if (TidemarkError.is(error) && error.code === 'UNAUTHENTICATED')
      guard.logins.failed(host, error, step.$case === 'password' ? step.value.user : pending?.exchange.user)
    throw error
  }
}

async function runStep(
  guard: Guard,
  { peer }: RequestContext,
  exchanges: PendingExchanges,
  step: Step,
  pending: PendingExchange | undefined,
): Promise<AuthenticateResponse> {
  const host = hostOf(peer)
  const texts = step.$case === 'password' ? [step.value.user, step.value.password] : [step.value.message]
  if (texts.some((text) => text.length > TEXT_LENGTH_MAX))
    throw new TidemarkError('UNAUTHENTICATED', `a user name, password or SCRAM message must have at most ${TEXT_LENGTH_MAX} characters`, {
      outcome: 'failed',
    })
  switch (step.$case) {
    case 'scramStart': {
      const { mechanism, message } = step.value
      if (!isScramMechanism(mechanism))
        throw new TidemarkError('UNSUPPORTED', 'unsupported mechanism: use SCRAM-SHA-256 or SCRAM-SHA-512', { outcome: 'failed' })
      const exchange = guard.logins.scram(mechanism)
      const serverFirst = exchange.begin(message)
      return { ...EMPTY, exchangeId: exchanges.add(host, { exchange, mechanism }), message: serverFirst }
    }
    case 'scramProof': {
      if (pending === undefined)
        throw new TidemarkError('UNAUTHENTICATED', 'the SCRAM exchange has timed out, or was not started on this node', {
          outcome: 'failed',
        })
      const { exchange, mechanism } = pending
      const message = exchange.finish(step.value.message)
      return { ...sessionOf(guard, guard.logins.loginOf(exchange, mechanism)), message }
    }
    case 'password':
      if (!guard.isPrivate(peer))
        throw new TidemarkError('TLS_REQUIRED', 'a plaintext password requires TLS: connect with TLS, or use SCRAM', { outcome: 'failed' })
      return sessionOf(guard, await guard.logins.checkPassword(step.value.user, step.value.password))
  }
}

function sessionOf(guard: Guard, login: Login): AuthenticateResponse {
  const session = guard.logins.sessionOf(login)
  // The password was removed during the exchange.
  if (session === undefined) throw wrongPassword()
  return { ...EMPTY, token: session.token, expiresMs: session.expiresMs, lastsMs: SESSION_MS }
}

/** Logs a caller in, who gets a token for all further calls to any node. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { isScramMechanism } from '../../../protocol/scram.ts'
import type { Login } from '../access-control.ts'
import type { BegunLogIn, BegunLogIns } from '../begun-log-ins.ts'
import { hostOf } from '../access.ts'
import type { Guard } from '../guard.ts'
import { SESSION_MS } from '../logins.ts'
import { wrongPassword } from '../scram-exchange.ts'
import type { Broker } from '../../broker.ts'
import type { RequestContext } from '../request-context.ts'

/** Of whatever a stranger sends here. */
const TEXT_LENGTH_MAX = 4096

export type LogInStep =
  | { readonly kind: 'scram-start'; readonly mechanism: string; readonly message: string }
  | { readonly kind: 'scram-proof'; readonly exchangeId: Uint8Array; readonly message: string }
  | { readonly kind: 'password'; readonly user: string; readonly password: string }

export interface LogInAnswer {
  /** After the first step of SCRAM. */
  readonly exchangeId?: Buffer
  /** What the node says in SCRAM. */
  readonly message?: string
  /** After the last step. */
  readonly session?: { readonly token: string; readonly expiresMs: number; readonly lastsMs: number }
}

/**
 * Answers with nothing where `auth.mode` is off: a client that would log in is welcome there, and such a node need not have any users.
 *
 * Rejects with `UNAUTHENTICATED`, and with `BUSY` after too many wrong log-ins from the same address.
 */
export async function authenticate(context: RequestContext, broker: Broker, begun: BegunLogIns, step: LogInStep): Promise<LogInAnswer> {
  broker.checkServing()
  const { guard } = broker
  if (guard === undefined) return {}
  const host = hostOf(context.peer)
  guard.logins.checkPatience(host)
  const logIn = step.kind === 'scram-proof' ? begun.take(host, step.exchangeId) : undefined
  try {
    return await take(guard, context, begun, step, logIn)
  } catch (error) {
    if (TidemarkError.is(error) && error.code === 'UNAUTHENTICATED')
      guard.logins.failed(host, error, step.kind === 'password' ? step.user : logIn?.exchange.user)
    throw error
  }
}

async function take(
  guard: Guard,
  { peer }: RequestContext,
  begun: BegunLogIns,
  step: LogInStep,
  logIn: BegunLogIn | undefined,
): Promise<LogInAnswer> {
  const host = hostOf(peer)
  const texts = step.kind === 'password' ? [step.user, step.password] : [step.message]
  if (texts.some((text) => text.length > TEXT_LENGTH_MAX))
    throw new TidemarkError('UNAUTHENTICATED', `a log-in has texts of at most ${TEXT_LENGTH_MAX} characters`, { outcome: 'failed' })
  switch (step.kind) {
    case 'scram-start': {
      const { mechanism, message } = step
      if (!isScramMechanism(mechanism))
        throw new TidemarkError('UNSUPPORTED', 'users log in by SCRAM-SHA-256 or SCRAM-SHA-512', { outcome: 'failed' })
      const exchange = guard.logins.scram(mechanism)
      const answer = exchange.begin(message)
      return { exchangeId: begun.add(host, { exchange, mechanism }), message: answer }
    }
    case 'scram-proof': {
      if (logIn === undefined)
        throw new TidemarkError('UNAUTHENTICATED', 'the log-in has not begun at this node, or took too long', { outcome: 'failed' })
      const { exchange, mechanism } = logIn
      const message = exchange.finish(step.message)
      return { message, ...sessionOf(guard, guard.logins.loginOf(exchange, mechanism)) }
    }
    case 'password':
      if (!guard.isPrivate(peer))
        throw new TidemarkError('TLS_REQUIRED', 'a password crosses the network only with TLS', { outcome: 'failed' })
      return sessionOf(guard, await guard.logins.checkPassword(step.user, step.password))
  }
}

function sessionOf(guard: Guard, login: Login): LogInAnswer {
  const session = guard.logins.sessionOf(login)
  // The password was taken away in this moment.
  if (session === undefined) throw wrongPassword()
  return { session: { ...session, lastsMs: SESSION_MS } }
}

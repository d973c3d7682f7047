/** The server side of the SASL mechanisms. Each processes the client's messages until the client is authenticated. */
import { TidemarkError } from '../../../protocol/errors.ts'
import { isScramMechanism, SCRAM_MECHANISMS, type ScramMechanism } from '../../../protocol/scram.ts'
import { TOKEN_USER } from '../../access/access.ts'
import type { Login } from '../../access/access-control.ts'
import type { Guard } from '../../access/guard.ts'

/** The SASL mechanisms that transmit the password or token itself. They are offered only on a connection that cannot be eavesdropped on. */
const CLEARTEXT_MECHANISMS = ['PLAIN', 'OAUTHBEARER'] as const

export interface SaslStep {
  readonly serverMessage: string
  /** The authenticated identity. Undefined until the SASL exchange is complete. */
  readonly login: Login | undefined
}

export interface SaslMechanism {
  /** The user name that the client claims, once it has been received. */
  readonly user: string | undefined
  /** Processes one client message. Rejects with `UNAUTHENTICATED` if authentication fails, which ends the exchange. */
  evaluate(message: string): SaslStep | Promise<SaslStep>
}

/** Returns the SASL mechanisms to offer on a connection. `isPrivate` means that the connection cannot be eavesdropped on. */
export function mechanismsFor(isPrivate: boolean): readonly string[] {
  return isPrivate ? [...SCRAM_MECHANISMS, ...CLEARTEXT_MECHANISMS] : SCRAM_MECHANISMS
}

/** Starts a SASL exchange. `name` must be one of the mechanisms that `mechanismsFor` returns. */
export function beginSasl(name: string, guard: Guard): SaslMechanism {
  if (isScramMechanism(name)) return scram(name, guard)
  return name === 'PLAIN' ? new Plain(guard) : { user: undefined, evaluate: (message) => bearer(message, guard) }
}

function scram(mechanism: ScramMechanism, { logins }: Guard): SaslMechanism {
  const exchange = logins.scram(mechanism)
  return {
    get user() {
      return exchange.user
    },
    evaluate(message) {
      if (!exchange.isStarted) return { serverMessage: exchange.begin(message), login: undefined }
      const serverMessage = exchange.finish(message)
      return { serverMessage, login: logins.loginOf(exchange, mechanism) }
    },
  }
}

/** SASL/PLAIN (RFC 4616). The message is the authorization identity, the user name and the password, separated by NUL. */
class Plain implements SaslMechanism {
  user: string | undefined
  readonly #guard: Guard

  constructor(guard: Guard) {
    this.#guard = guard
  }

  async evaluate(message: string): Promise<SaslStep> {
    const [authzid, user, password, ...more] = message.split('\0')
    if (!user || !password || more.length > 0) throw malformed('expected a user name and a password (RFC 4616)')
    if (authzid !== '' && authzid !== user) throw malformed('the authorization identity must match the authenticated user')
    if (user === TOKEN_USER) return { serverMessage: '', login: await this.#guard.checkToken(password) }
    this.user = user
    return { serverMessage: '', login: await this.#guard.logins.checkPassword(user, password) }
  }
}

/**
 * SASL/OAUTHBEARER (RFC 7628). The message is `n,,`, then key-value pairs that each end with 0x01, including `auth=Bearer TOKEN`, and a
 * final 0x01.
 */
async function bearer(message: string, guard: Guard): Promise<SaslStep> {
  const [header = '', ...pairs] = message.split('\x01')
  const authzid = /^n,(?:a=([^,]*))?,$/.exec(header)
  const [, token] = /^auth=Bearer +([^ ]+)$/i.exec(pairs.find((pair) => /^auth=/i.test(pair)) ?? '') ?? []
  const isTerminated = pairs.length > 2 && pairs.slice(-2).join('') === ''
  if (authzid === null || token === undefined || !isTerminated) throw malformed('expected a bearer token (RFC 7628)')
  const login = await guard.checkToken(token)
  if (authzid[1] && authzid[1] !== login.user) throw malformed('the authorization identity must match the authenticated user')
  return { serverMessage: '', login }
}

function malformed(problem: string): TidemarkError {
  return new TidemarkError('UNAUTHENTICATED', `invalid SASL message: ${problem}`, { outcome: 'failed' })
}

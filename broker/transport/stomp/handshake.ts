/** The content of `CONNECT` and `CONNECTED`: the version, the virtual host, heartbeats and credentials. */
import type { Access } from '../../access/access.ts'
import type { Guard } from '../../access/guard.ts'
import { ExchangeError } from '../../exchanges/operations/exchange-error.ts'
import { admit, authorizationOf } from '../session-login.ts'
import { checkedName } from './destinations.ts'
import { encodeFrame, type Frame, malformed, quoted, VERSIONS } from './frames.ts'

const HEARTBEAT_MIN_MS = 1000

export interface Handshake {
  readonly version: string
  readonly virtualHost: string
  /** The intervals of the node's and the client's heartbeats. 0 means none. */
  readonly sendMs: number
  readonly receiveMs: number
}

export function negotiate({ command, headers }: Frame): Handshake {
  if (command !== 'CONNECT' && command !== 'STOMP')
    throw new ExchangeError('COMMAND_INVALID', `expected CONNECT, but received ${quoted(command)}`)
  const accepted = (headers.get('accept-version') ?? '1.0').split(/[ ,]/)
  const version = VERSIONS.findLast((one) => accepted.includes(one))
  if (version === undefined) throw new ExchangeError('NOT_IMPLEMENTED', `the supported versions are ${VERSIONS.join(', ')}`)
  const intervals = /^ *(\d{1,9}), *(\d{1,9})$/.exec(headers.get('heart-beat') ?? '0,0')
  if (intervals === null) throw malformed('the header heart-beat must have two intervals in milliseconds, such as 10000,10000')
  const [receiveMs = 0, sendMs = 0] = intervals.slice(1).map((ms) => Number(ms) && Math.max(Number(ms), HEARTBEAT_MIN_MS))
  return { version, virtualHost: checkedName(headers.get('host')?.trimStart() || '/'), sendMs, receiveMs }
}

/** If `loginReason` is set, neither a client certificate nor anonymous access is enough. */
export function authenticate(guard: Guard, peer: string, { headers }: Frame, loginReason: string | undefined): Promise<Access> {
  const credentials = [headers.get('login'), headers.get('passcode')].map((text) =>
    headers.has('accept-version') ? text : text?.trimStart(),
  )
  const authorization = credentials.some(Boolean) ? authorizationOf(guard, credentials) : undefined
  if (authorization === undefined && loginReason !== undefined)
    throw new ExchangeError('ACCESS_REFUSED', `CONNECT needs login and passcode, because ${loginReason}`)
  return admit(guard, peer, authorization)
}

export function connectedFrame({ version, sendMs, receiveMs }: Handshake, session: string): Buffer {
  return encodeFrame('CONNECTED', Object.entries({ server: 'tidemark', session, 'heart-beat': `${sendMs},${receiveMs}`, version }))
}

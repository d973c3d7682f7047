/** The content of the handshake: capabilities, authentication and limits. */
import type { Access } from '../../access/access.ts'
import type { Guard } from '../../access/guard.ts'
import type { FieldTable, FieldValue } from '../../exchanges/message.ts'
import { FieldReader } from '../../exchanges/operations/field-codec.ts'
import { admit, authorizationOf } from '../session-login.ts'
import { AmqpError } from './errors.ts'
import { FRAME_BYTES_MAX, FRAME_BYTES_MIN } from './frames.ts'
import type { Method } from './methods.ts'

export const TUNE: Method<'connection.tune'> = { is: 'connection.tune', channelMax: 2047, frameMax: FRAME_BYTES_MAX, heartbeat: 60 }

const CAPABILITIES = [
  'authentication_failure_close',
  'basic.nack',
  'connection.blocked',
  'consumer_cancel_notify',
  'direct_reply_to',
  'exchange_exchange_bindings',
  'per_consumer_qos',
  'publisher_confirms',
]

const SERVER_PROPERTIES = new Map<string, FieldValue>([
  ['product', { type: 'S', value: Buffer.from('tidemark') }],
  // Clients select features by RabbitMQ's version numbers.
  ['version', { type: 'S', value: Buffer.from('4.2.0') }],
  ['capabilities', { type: 'F', value: new Map(CAPABILITIES.map((name) => [name, { type: 't', value: true }])) }],
])

export interface ClientTraits {
  readonly name: string | undefined
  readonly acceptsBlocked: boolean
  readonly acceptsCancel: boolean
  /**
   * Celery raises the prefetch of a running consumer for each task with an ETA. Unless the product is RabbitMQ, it omits `global`, and
   * expects the limit to cover the channel, as the specification says.
   */
  readonly hasChannelPrefetch: boolean
}

export function traitsOf(properties: FieldTable): ClientTraits {
  const capabilities = properties.get('capabilities')
  const has = (name: string): boolean => capabilities?.type === 'F' && capabilities.value.get(name)?.value === true
  return {
    name: textIn(properties, 'connection_name'),
    acceptsBlocked: has('connection.blocked'),
    acceptsCancel: has('consumer_cancel_notify'),
    hasChannelPrefetch: textIn(properties, 'product') === 'py-amqp',
  }
}

/** Throws if the client would have to send a password that could be eavesdropped on. */
export function startMethod(guard: Guard | undefined, peer: string): Method {
  if (guard !== undefined && !guard.isPrivate(peer) && !guard.control.allowsAnonymous)
    throw new AmqpError('ACCESS_REFUSED', 'authentication requires TLS: connect with amqps://, or list your TLS proxy in auth.tls_proxies')
  const mechanisms = Buffer.from(guard?.certificateLogin(peer) === undefined ? 'PLAIN AMQPLAIN' : 'PLAIN AMQPLAIN EXTERNAL')
  return { is: 'connection.start', major: 0, minor: 9, properties: SERVER_PROPERTIES, mechanisms, locales: Buffer.from('en_US') }
}

export async function authenticate(guard: Guard, peer: string, startOk: Method<'connection.start-ok'>): Promise<Access> {
  return admit(guard, peer, startOk.mechanism === 'EXTERNAL' ? undefined : authorizationOf(guard, credentialsOf(startOk)))
}

function credentialsOf({ mechanism, response }: Method<'connection.start-ok'>): (string | undefined)[] {
  if (mechanism === 'PLAIN') return response.toString().split('\0').slice(1)
  if (mechanism !== 'AMQPLAIN') throw new AmqpError('ACCESS_REFUSED', `use the mechanism PLAIN, AMQPLAIN or EXTERNAL, not ${mechanism}`)
  const table = new FieldReader(response).entries()
  return [textIn(table, 'LOGIN'), textIn(table, 'PASSWORD')]
}

/** Returns the maximum frame size that the client has chosen. */
export function frameMaxOf(tuneOk: Method<'connection.tune-ok'>): number {
  const frameMax = tuneOk.frameMax || FRAME_BYTES_MAX
  if (frameMax >= FRAME_BYTES_MIN && frameMax <= FRAME_BYTES_MAX) return frameMax
  throw new AmqpError('NOT_ALLOWED', `frame_max is ${frameMax}, expected ${FRAME_BYTES_MIN} to ${FRAME_BYTES_MAX}`)
}

function textIn(table: FieldTable, name: string): string | undefined {
  const field = table.get(name)
  return field?.type === 'S' ? field.value.toString() : undefined
}

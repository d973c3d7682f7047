/** Maps the headers of a STOMP message to AMQP's properties, and back. Pure. */
import type { FieldValue, Properties } from '../../exchanges/message.ts'
import { decodeProperties, encodeProperties } from '../../exchanges/operations/field-codec.ts'
import { textField } from '../../exchanges/operations/text-fields.ts'
import { REPLY_QUEUE } from './destinations.ts'
import { booleanIn, type Headers, integerIn, malformed } from './frames.ts'

const TEXT_PROPERTIES = new Map<string, Exclude<keyof Properties, 'headers'>>([
  ['content-type', 'contentType'],
  ['content-encoding', 'contentEncoding'],
  ['correlation-id', 'correlationId'],
  ['expiration', 'expiration'],
  ['amqp-message-id', 'messageId'],
  ['type', 'type'],
  ['user-id', 'userId'],
  ['app-id', 'appId'],
])
const OTHER_HEADERS = new Set(['destination', 'persistent', 'priority', 'timestamp', 'reply-to'])
const PERSISTENT = 2
const PRIORITY_MAX = 255

export function propertiesOf(headers: Headers, replyTo: string | undefined): Buffer {
  if (headers.has('message-id')) throw malformed('SEND may not have the header message-id: use amqp-message-id')
  const texts: Record<string, string> = {}
  const table = new Map<string, FieldValue>()
  for (const [name, text] of headers) {
    const property = TEXT_PROPERTIES.get(name)
    if (property !== undefined) texts[property] = text
    else if (!OTHER_HEADERS.has(name)) table.set(name, textField(text))
  }
  const timestamp = integerIn(headers, 'timestamp')
  return encodeProperties({
    ...texts,
    headers: table,
    deliveryMode: booleanIn(headers, 'persistent') === true ? PERSISTENT : undefined,
    priority: integerIn(headers, 'priority', PRIORITY_MAX),
    timestamp: timestamp === undefined ? undefined : BigInt(timestamp),
    replyTo,
  })
}

/** A publisher cannot set the headers in `reserved` or forge `user-id`, even if they are undefined. */
export function headersOf(encoded: Buffer, reserved: Record<string, string | undefined>): Map<string, string | undefined> {
  const properties = decodeProperties(encoded)
  const { deliveryMode, priority, timestamp, replyTo, userId, headers: table = [] } = properties
  const headers = new Map<string, string | undefined>()
  for (const name in reserved) headers.set(name, reserved[name])
  headers.set('user-id', userId)
  const add = (name: string, value: FieldValue['value'] | string | undefined): void => {
    if (value !== undefined && typeof value !== 'object' && name !== '' && !headers.has(name)) headers.set(name, String(value))
  }
  for (const [name, property] of TEXT_PROPERTIES) add(name, properties[property])
  add('persistent', deliveryMode === PERSISTENT || deliveryMode)
  add('priority', priority)
  add('timestamp', timestamp)
  add('reply-to', replyTo === undefined || replyTo.startsWith('/') ? replyTo : REPLY_QUEUE + replyTo)
  for (const [name, { type, value }] of table) add(name, type === 'S' ? value.toString() : value)
  return headers
}

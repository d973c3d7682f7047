/** Maps RabbitMQ's STOMP destinations to exchanges, routing keys and queue declarations. Pure. */
import { createHash } from 'node:crypto'
import type { FieldTable, FieldValue, Message } from '../../exchanges/message.ts'
import { SHORT_STRING_BYTES_MAX } from '../../exchanges/operations/field-codec.ts'
import { textField } from '../../exchanges/operations/text-fields.ts'
import type { QueueDeclaration } from '../../exchanges/session-types.ts'
import { booleanIn, type Headers, integerIn, malformed, quoted } from './frames.ts'

export const TEMP_QUEUE = '/temp-queue/'
export const REPLY_QUEUE = '/reply-queue/'

const TOPIC_EXCHANGE = 'amq.topic'
const FORMS = '/queue/NAME, /amq/queue/NAME, /topic/KEY, /exchange/NAME[/KEY] or /reply-queue/NAME, with %2F for a slash in a name'

/**
 * The headers that RabbitMQ turns into arguments. The session refuses those that it does not support. Any further argument would conflict
 * with the declarations of applications that work on RabbitMQ.
 */
const QUEUE_ARGUMENTS = {
  integers: ['x-message-ttl', 'x-expires', 'x-max-length', 'x-max-length-bytes', 'x-max-priority', 'x-stream-max-segment-size-bytes'],
  texts: ['x-dead-letter-exchange', 'x-dead-letter-routing-key', 'x-queue-type', 'x-max-age'],
}
export const CONSUMER_ARGUMENTS = { integers: ['x-priority'], texts: ['x-stream-offset', 'x-stream-filter', 'x-stream-match-unfiltered'] }

/** With the default exchange, the routing key is the name of a queue. */
export interface Destination extends Pick<Message, 'exchange' | 'routingKey'> {
  readonly declaresQueue: boolean
}

export function parseDestination(text: string): Destination {
  if (text.startsWith(REPLY_QUEUE)) return { exchange: '', routingKey: checkedName(text.slice(REPLY_QUEUE.length)), declaresQueue: false }
  const [, kind = 'queue', name, key] = /^(?:\/(queue|amq\/queue|topic|exchange)\/)?([^/]+)(?:\/([^/]*))?$/.exec(text) ?? []
  if (name === undefined || (key !== undefined && kind !== 'exchange'))
    throw malformed(`the destination ${quoted(text)} is invalid: expected ${FORMS}`)
  if (kind === 'exchange') return { exchange: unescaped(name), routingKey: unescaped(key ?? ''), declaresQueue: false }
  return { exchange: kind === 'topic' ? TOPIC_EXCHANGE : '', routingKey: unescaped(name), declaresQueue: kind === 'queue' }
}

export function formatDestination({ exchange, routingKey }: Message): string {
  if (exchange === '') return `/queue/${escaped(routingKey)}`
  if (exchange === TOPIC_EXCHANGE) return `/topic/${escaped(routingKey)}`
  return `/exchange/${escaped(exchange)}${routingKey && `/${escaped(routingKey)}`}`
}

/** Names have the size limit of AMQP, whose clients must be able to receive them. */
export function checkedName(name: string): string {
  if (3 * name.length > SHORT_STRING_BYTES_MAX && Buffer.byteLength(name) > SHORT_STRING_BYTES_MAX)
    throw malformed(`the name ${quoted(name)} exceeds ${SHORT_STRING_BYTES_MAX} bytes`)
  return name
}

export function durabilityIn(headers: Headers): boolean | undefined {
  return booleanIn(headers, 'durable') ?? booleanIn(headers, 'persistent')
}

/** The queue of a `/queue/` destination. It ignores `persistent`, which would make the queue exclusive to a sender. */
export function sharedQueue(name: string, headers: Headers): QueueDeclaration {
  const durable = booleanIn(headers, 'durable') ?? true
  return declarationOf(headers, { name, durable, exclusive: !durable, autoDelete: !durable })
}

/** The queue of a subscription to an exchange. `uniqueId` names it if the client cannot return to it. */
export function subscriptionQueue({ exchange, routingKey }: Destination, headers: Headers, uniqueId: string): QueueDeclaration {
  const durable = durabilityIn(headers) ?? false
  const id = durable ? headers.get('id') : uniqueId
  if (id === undefined) throw malformed('a durable subscription needs the header id')
  const name = headers.get('x-queue-name')
  // Being exclusive keeps other users out of an unnamed queue, and removes it if the subscription fails.
  const exclusive = exchange !== TOPIC_EXCHANGE || (!durable && !name)
  return declarationOf(headers, { name: checkedName(name || generatedName(routingKey, id)), durable, exclusive, autoDelete: true })
}

export function argumentsIn(headers: Headers, { integers, texts }: typeof QUEUE_ARGUMENTS): FieldTable {
  const table = new Map<string, FieldValue>()
  for (const [name, text] of headers) {
    if (integers.includes(name)) table.set(name, { type: 'l', value: BigInt(integerIn(headers, name) as number) })
    if (texts.includes(name)) table.set(name, textField(text))
  }
  return table
}

function declarationOf(headers: Headers, defaults: Omit<QueueDeclaration, 'passive' | 'arguments'>): QueueDeclaration {
  return {
    ...defaults,
    passive: false,
    exclusive: booleanIn(headers, 'exclusive') ?? defaults.exclusive,
    autoDelete: booleanIn(headers, 'auto-delete') ?? defaults.autoDelete,
    arguments: argumentsIn(headers, QUEUE_ARGUMENTS),
  }
}

/** Hashes the pair in Erlang's external term format, as RabbitMQ does, so that a durable subscription finds its imported queue. */
function generatedName(routingKey: string, id: string): string {
  const hash = createHash('md5').update(Buffer.of(131, 104, 2))
  for (const text of [routingKey, id]) hash.update(text === '' ? Buffer.of(106) : Buffer.of(107, 0, Buffer.byteLength(text))).update(text)
  return `stomp-subscription-${hash.digest('base64url')}`
}

/** RabbitMQ decodes only slashes, although it encodes more. */
function unescaped(name: string): string {
  return checkedName(name.replaceAll('%2F', '/'))
}

function escaped(name: string): string {
  return /^[\w.-]*$/.test(name) ? name : name.toWellFormed().replace(/[/%]|[^ -~]+/g, encodeURIComponent)
}

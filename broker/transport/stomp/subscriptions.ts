/** The subscriptions of one connection, with their queues and their unacknowledged messages. */
import { ExchangeError } from '../../exchanges/operations/exchange-error.ts'
import type { Channel, Delivery } from '../../exchanges/session-types.ts'
import {
  argumentsIn,
  CONSUMER_ARGUMENTS,
  checkedName,
  type Destination,
  durabilityIn,
  formatDestination,
  parseDestination,
  sharedQueue,
  subscriptionQueue,
} from './destinations.ts'
import { encodeFrame, type Frame, type Headers, integerIn, malformed, quoted, requiredIn } from './frames.ts'
import { headersOf } from './properties.ts'

const ACK_MODES = ['auto', 'client', 'client-individual']
const DECLARED_QUEUES_MAX = 1000

interface Subscription {
  /** STOMP 1.0 clients may omit it. */
  readonly id: string | undefined
  readonly queue: string
  readonly ownsQueue: boolean
  readonly ackMode: string
  /** Delivery tags, in ascending order. */
  readonly unacked: Set<number>
  /** Where the last cumulative acknowledgement ended. A new iterator would scan the deleted entries of `unacked` again. */
  cursor?: SetIterator<number>
}

export class Subscriptions {
  readonly #channel: Channel
  readonly #sessionId: string
  readonly #hasAckIds: boolean
  /** By consumer tag. That of a reply queue is its `/temp-queue/` destination. */
  readonly #active = new Map<string, Subscription>()
  /** By delivery tag. A message can be settled after its subscription has ended. */
  readonly #unacked = new Map<number, Subscription>()
  readonly #declared = new Set<string>()
  #queueCount = 0

  constructor(channel: Channel, sessionId: string, version: string) {
    this.#channel = channel
    this.#sessionId = sessionId
    this.#hasAckIds = version === '1.2'
  }

  /** Only the first frame that uses a queue needs its arguments. A deleted queue is declared again. */
  declare({ declaresQueue, routingKey: name }: Destination, headers: Headers): Promise<unknown> | undefined {
    if (!declaresQueue || (this.#declared.has(name) && this.#channel.hasQueue(name))) return undefined
    if (this.#declared.size >= DECLARED_QUEUES_MAX) this.#declared.clear()
    this.#declared.add(name)
    return this.#channel.declareQueue(sharedQueue(name, headers))
  }

  /** Calls `started` before the first delivery. */
  async subscribe(frame: Frame, started: () => void): Promise<void> {
    const { headers } = frame
    const destination = parseDestination(requiredIn(frame, 'destination'))
    const consumerTag = consumerTagOf(frame)
    const ackMode = headers.get('ack') ?? 'auto'
    const prefetch = integerIn(headers, 'prefetch-count')
    if (!ACK_MODES.includes(ackMode)) throw malformed(`the header ack is ${quoted(ackMode)}, expected one of ${ACK_MODES.join(', ')}`)
    if (this.#active.has(consumerTag)) throw new ExchangeError('NOT_ALLOWED', `the subscription with ${consumerTag} already exists`)
    await this.declare(destination, headers)
    const ownsQueue = destination.exchange !== ''
    const queue = ownsQueue ? await this.#bindQueue(destination, headers) : destination.routingKey
    // As in RabbitMQ, the limit is also the default of later subscriptions.
    if (prefetch !== undefined) this.#channel.setPrefetch(prefetch, false)
    await this.#consume(consumerTag, { id: headers.get('id'), queue, ownsQueue, ackMode, unacked: new Set() }, headers, started)
  }

  /** Returns false if there is no such subscription. */
  async unsubscribe(frame: Frame): Promise<boolean> {
    const consumerTag = consumerTagOf(frame)
    const subscription = this.#active.get(consumerTag)
    if (subscription === undefined) return false
    await this.#channel.cancel(consumerTag)
    this.remove(consumerTag)
    if (subscription.ownsQueue && durabilityIn(frame.headers) === true)
      await this.#channel.deleteQueue(subscription.queue, { ifUnused: false, ifEmpty: false })
    return true
  }

  /** Returns the id of the subscription. */
  remove(consumerTag: string): string | undefined {
    const id = this.#active.get(consumerTag)?.id
    this.#active.delete(consumerTag)
    return id
  }

  /** Returns the queue of a `/temp-queue/` destination. Its first use subscribes to a new queue. */
  async replyQueue(id: string): Promise<string> {
    const existing = this.#active.get(checkedName(id))
    if (existing !== undefined) return existing.queue
    const { name: queue } = await this.#channel.declareQueue(sharedQueue('', new Map([['durable', 'false']])))
    await this.#consume(id, { id, queue, ownsQueue: true, ackMode: 'auto', unacked: new Set() }, new Map(), () => {})
    return queue
  }

  /** Records a delivery, and returns its frame. */
  deliver(consumerTag: string, { tag, isRedelivered, message }: Delivery): Buffer {
    const subscription = this.#active.get(consumerTag) as Subscription
    const needsAck = subscription.ackMode !== 'auto'
    if (needsAck) {
      subscription.unacked.add(tag)
      this.#unacked.set(tag, subscription)
    }
    const headers = headersOf(message.properties, {
      subscription: subscription.id,
      destination: formatDestination(message),
      'message-id': this.#messageId(tag),
      redelivered: String(isRedelivered),
      ack: needsAck && this.#hasAckIds ? this.#messageId(tag) : undefined,
    })
    return encodeFrame('MESSAGE', headers, message.body)
  }

  /** Returns the delivery tag that an `ACK` or `NACK` names. */
  tagIn(frame: Frame): number {
    const id = requiredIn(frame, this.#hasAckIds ? 'id' : 'message-id')
    const tag = Number(id.slice(id.lastIndexOf('@') + 1))
    if (id !== this.#messageId(tag) || !this.#unacked.has(tag)) throw unknownMessage(id)
    return tag
  }

  /** Removes and returns the tags that settling `last` covers. In the mode `client`, these include the subscription's earlier messages. */
  take(last: number): number[] {
    const subscription = this.#unacked.get(last)
    if (subscription === undefined) throw unknownMessage(this.#messageId(last))
    const tags: number[] = []
    for (const tag of subscription.ackMode === 'client' ? (subscription.cursor ??= subscription.unacked.values()) : [last]) {
      tags.push(tag)
      subscription.unacked.delete(tag)
      this.#unacked.delete(tag)
      if (tag === last) break
    }
    return tags
  }

  #messageId(tag: number): string {
    return `${this.#sessionId}@@${tag}`
  }

  async #bindQueue(destination: Destination, headers: Headers): Promise<string> {
    const { exchange: source, routingKey } = destination
    const queue = subscriptionQueue(destination, headers, `${this.#sessionId}-${this.#queueCount++}`)
    // A missing exchange or a refused consumer must not leave a queue behind.
    await this.#channel.declareExchange({ ...queue, name: source, passive: true, type: '', internal: false })
    this.#channel.checkConsumer(queue, argumentsIn(headers, CONSUMER_ARGUMENTS))
    await this.#channel.declareQueue(queue)
    await this.#channel.bind({ source, destination: queue.name, destinationType: 'queue', routingKey, arguments: new Map() })
    return queue.name
  }

  #consume(consumerTag: string, subscription: Subscription, headers: Headers, started: () => void): Promise<void> {
    const { queue, ackMode } = subscription
    const request = { queue, consumerTag, noAck: ackMode === 'auto', exclusive: false, arguments: argumentsIn(headers, CONSUMER_ARGUMENTS) }
    this.#active.set(consumerTag, subscription)
    return this.#channel.consume(request, started)
  }
}

export function consumerTagOf(frame: Frame): string {
  const name = frame.headers.has('destination') && !frame.headers.has('id') ? 'destination' : 'id'
  return `${name} '${checkedName(requiredIn(frame, name))}'`
}

function unknownMessage(id: string): ExchangeError {
  return new ExchangeError('PRECONDITION_FAILED', `this connection has no unacknowledged message ${quoted(id)}`)
}

/** One AMQP channel: translates its methods into calls of a session's channel, and the results and events into methods. */
import type { Message } from '../../exchanges/message.ts'
import type { BindingDeclaration, Channel, Delivery, Session } from '../../exchanges/session-types.ts'
import { Confirms } from './confirms.ts'
import { AmqpError } from './errors.ts'
import type { Payload } from './frames.ts'
import type { ClientTraits } from './handshake.ts'
import type { IncomingMessages } from './incoming-messages.ts'
import { closeMethod, type Method, type MethodName } from './methods.ts'
import type { Output } from './output.ts'

const NO_ROUTE = { is: 'basic.return', replyCode: 312, replyText: 'NO_ROUTE' } as const

/** What the channels of a connection share. */
export interface ChannelHost {
  readonly session: Session
  readonly client: ClientTraits
  readonly output: Output
  readonly incoming: IncomingMessages
  /** Reports every error. The connection closes if the error ends it. */
  failed(error: AmqpError, cause: MethodName | undefined): void
  /** The channel's number can be used again. */
  closed(number: number): void
}

export class AmqpChannel {
  readonly #number: number
  readonly #host: ChannelHost
  readonly #channel: Channel
  #confirms: Confirms | undefined
  #isTransactional = false
  #lastQueue: string | undefined
  /** The last method without a reply, to which a later failure is attributed. */
  #lastAsynchronous: MethodName | undefined
  /** Collects the consumers that are cancelled during `queue.delete`. As in RabbitMQ, their notifications follow the reply. */
  #cancelledTags: string[] | undefined
  /** Set when the node has sent `channel.close`. Resolves when the deliveries have been requeued. */
  #closing: Promise<void> | undefined

  constructor(number: number, host: ChannelHost) {
    this.#number = number
    this.#host = host
    this.#channel = host.session.openChannel({
      deliver: (consumerTag, delivery) => this.#send({ is: 'basic.deliver', consumerTag, ...fieldsOf(delivery) }, delivery.message),
      returned: (message) => this.#send({ ...NO_ROUTE, ...message }, message),
      cancelled: (consumerTag) => this.#notifyCancelled(consumerTag),
      failed: (error) => this.#fail(error, this.#lastAsynchronous),
    })
    this.#send({ is: 'channel.open-ok', reserved: 0 })
  }

  /** If it returns a promise, the channel's next frame must wait for it. */
  handle(payload: Payload): Promise<void> | void {
    if (payload.is === 'channel.close') return this.#close()
    if (this.#closing !== undefined)
      return payload.is === 'channel.close-ok' ? this.#closing.then(() => this.#host.closed(this.#number)) : undefined
    try {
      return this.#host.incoming.has(this.#number) ? this.#addContent(payload) : this.#dispatch(payload)
    } catch (error) {
      this.#fail(error, this.#lastAsynchronous)
    }
  }

  #dispatch(payload: Payload): Promise<void> | void {
    switch (payload.is) {
      case 'basic.publish':
        this.#lastAsynchronous = payload.is
        if (payload.immediate) throw unsupported('the immediate flag')
        this.#host.session.checkQuota()
        return this.#host.incoming.begin(this.#number, payload)
      case 'basic.ack':
        this.#lastAsynchronous = payload.is
        return this.#channel.settle(Number(payload.tag), payload.multiple, 'ack')
      case 'basic.nack':
      case 'basic.reject':
        this.#lastAsynchronous = payload.is
        return this.#channel.settle(Number(payload.tag), 'multiple' in payload && payload.multiple, payload.requeue ? 'requeue' : 'reject')
      case 'content header':
      case 'content body':
      case 'protocol header':
      case 'heartbeat':
        throw new AmqpError('UNEXPECTED_FRAME', `expected a method on channel ${this.#number}, but received a ${payload.is}`)
      default:
        return this.#call(payload).catch((error: unknown) => this.#fail(error, payload.is))
    }
  }

  #addContent(payload: Payload): void {
    const complete = this.#host.incoming.add(this.#number, payload)
    if (complete === undefined) return
    const { message, isMandatory, reservation } = complete
    try {
      this.#channel.publish(message, isMandatory, this.#confirms?.next())
    } finally {
      const withinLimit = reservation && this.#host.session.whenWithinLimit()
      if (withinLimit === undefined) reservation?.close()
      else void withinLimit.then(() => reservation?.close())
    }
  }

  async #call(method: Method): Promise<void> {
    const channel = this.#channel
    const reply = (response: Method): void => {
      if (!('noWait' in method && method.noWait)) this.#send(response)
    }
    switch (method.is) {
      case 'basic.qos':
        if (method.prefetchSize !== 0) throw unsupported('a prefetch size')
        channel.setPrefetch(method.prefetchCount, method.global || this.#host.client.hasChannelPrefetch)
        return reply({ is: 'basic.qos-ok' })
      case 'basic.consume':
        return channel.consume({ ...method, queue: this.#queue(method.name) }, (consumerTag) =>
          reply({ is: 'basic.consume-ok', consumerTag }),
        )
      case 'basic.cancel':
        await channel.cancel(method.consumerTag)
        return reply({ is: 'basic.cancel-ok', consumerTag: method.consumerTag })
      case 'basic.cancel-ok':
        return
      case 'basic.get': {
        const delivery = await channel.get(this.#queue(method.name), method.noAck)
        if (delivery === undefined) return reply({ is: 'basic.get-empty', reserved: '' })
        return this.#send({ is: 'basic.get-ok', ...fieldsOf(delivery), messageCount: delivery.messageCount }, delivery.message)
      }
      case 'basic.recover':
      case 'basic.recover-async':
        if (!method.requeue) throw unsupported('recovery without requeue')
        if (method.is === 'basic.recover') reply({ is: 'basic.recover-ok' })
        return channel.recover()
      case 'channel.flow':
        if (!method.active) throw unsupported('pausing a channel')
        return reply({ is: 'channel.flow-ok', active: true })
      case 'access.request':
        // Clients that began with AMQP 0-8 still send it. As in RabbitMQ, the ticket has no meaning.
        return reply({ is: 'access.request-ok', ticket: 1 })
      case 'confirm.select':
        if (this.#isTransactional) throw new AmqpError('PRECONDITION_FAILED', 'a transactional channel cannot use confirms')
        this.#confirms ??= new Confirms((confirmation) => this.#send(confirmation))
        return reply({ is: 'confirm.select-ok' })
      case 'tx.select':
        if (this.#confirms !== undefined) throw new AmqpError('PRECONDITION_FAILED', 'a channel with confirms cannot use transactions')
        channel.selectTransactions()
        this.#isTransactional = true
        return reply({ is: 'tx.select-ok' })
      case 'tx.commit':
        await channel.commit()
        return reply({ is: 'tx.commit-ok' })
      case 'tx.rollback':
        channel.rollback()
        return reply({ is: 'tx.rollback-ok' })
      case 'queue.delete':
        return this.#deleteQueue(method, reply)
      default:
        return reply(await this.#changeTopology(method))
    }
  }

  async #changeTopology(method: Method): Promise<Method> {
    const channel = this.#channel
    switch (method.is) {
      case 'exchange.declare':
        await channel.declareExchange(method)
        return { is: 'exchange.declare-ok' }
      case 'exchange.delete':
        await channel.deleteExchange(method.name, method)
        return { is: 'exchange.delete-ok' }
      case 'exchange.bind':
      case 'queue.bind':
        await channel.bind(this.#binding(method))
        return { is: `${method.is}-ok` }
      case 'exchange.unbind':
      case 'queue.unbind':
        await channel.unbind(this.#binding(method))
        return { is: `${method.is}-ok` }
      case 'queue.declare': {
        const queue = await channel.declareQueue(method.passive ? { ...method, name: this.#queue(method.name) } : method)
        this.#lastQueue = queue.name
        return { ...queue, is: 'queue.declare-ok' }
      }
      case 'queue.purge':
        return { is: 'queue.purge-ok', messageCount: await channel.purgeQueue(this.#queue(method.name)) }
      default:
        throw new AmqpError('COMMAND_INVALID', `${method.is} is not valid on channel ${this.#number}`)
    }
  }

  async #deleteQueue(method: Method<'queue.delete'>, reply: (response: Method) => void): Promise<void> {
    const tags: string[] = (this.#cancelledTags = [])
    reply({ is: 'queue.delete-ok', messageCount: await this.#channel.deleteQueue(this.#queue(method.name), method) })
    this.#cancelledTags = undefined
    for (const tag of tags) this.#notifyCancelled(tag)
  }

  #notifyCancelled(consumerTag: string): void {
    if (this.#cancelledTags !== undefined) this.#cancelledTags.push(consumerTag)
    else if (this.#host.client.acceptsCancel) this.#send({ is: 'basic.cancel', consumerTag, noWait: true })
  }

  /** If both the queue name and the routing key are empty, both are the name of the last declared queue. */
  #binding(method: Method<`${'exchange' | 'queue'}.${'bind' | 'unbind'}`>): BindingDeclaration {
    if (method.is.startsWith('exchange.')) return { ...method, destinationType: 'exchange' }
    const destination = this.#queue(method.destination)
    const routingKey = method.destination === '' ? method.routingKey || destination : method.routingKey
    return { ...method, destinationType: 'queue', destination, routingKey }
  }

  /** An empty name refers to the last declared queue. */
  #queue(name: string): string {
    const queue = name || this.#lastQueue
    if (queue === undefined) throw new AmqpError('NOT_FOUND', 'the queue name is empty, and the channel has declared no queue')
    return queue
  }

  #send(method: Method, message?: Message): void {
    if (this.#closing === undefined) this.#host.output.send(this.#number, method, message)
  }

  async #close(): Promise<void> {
    this.#host.incoming.discard(this.#number)
    await (this.#closing ?? this.#channel.close())
    this.#confirms?.flush()
    this.#host.output.send(this.#number, { is: 'channel.close-ok' })
    this.#host.closed(this.#number)
  }

  #fail(thrown: unknown, cause: MethodName | undefined): void {
    if (this.#closing !== undefined) return
    const error = AmqpError.from(thrown)
    if (!error.endsConnection) {
      this.#confirms?.flush()
      this.#send(closeMethod('channel.close', error, cause))
      this.#host.incoming.discard(this.#number)
      // Deferred, so that nothing that `close` triggers is sent.
      this.#closing = Promise.resolve().then(() => this.#channel.close())
    }
    this.#host.failed(error, cause)
  }
}

function fieldsOf({ tag, isRedelivered, message }: Delivery): Omit<Method<'basic.deliver'>, 'is' | 'consumerTag'> {
  return { tag: BigInt(tag), redelivered: isRedelivered, exchange: message.exchange, routingKey: message.routingKey }
}

function unsupported(feature: string): AmqpError {
  return new AmqpError('NOT_IMPLEMENTED', `${feature} is not supported`)
}

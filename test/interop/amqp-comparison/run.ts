/** Executes the operations of one sequence with amqplib, and describes their effects as lines of text. */
import { randomBytes } from 'node:crypto'
import { type ChannelModel, type ConfirmChannel, connect, type Message } from 'amqplib'
import { tx } from '../../support/amqp-transactions.ts'
import { type Operation, SHORT_TTL_MS } from './sequences.ts'

interface OpenChannel {
  readonly name: string
  readonly queue: string
  readonly channel: ConfirmChannel
  readonly consumers: Set<string>
  readonly unacked: Message[]
}

/** The name of the channel that reads the counts of the queues. */
const OBSERVER = 'observer'

export class Run {
  /** The reply texts of the current operation's errors. They are printed, but not compared. */
  errors: string[] = []
  /** Whether the last observation found messages that are about to expire. */
  isExpiring = false
  readonly #urls: readonly string[]
  readonly #prefix = `c${randomBytes(6).toString('hex')}-`
  readonly #connections = new Map<number, ChannelModel>()
  readonly #channels = new Map<string, OpenChannel>()
  readonly #queues = new Map<string, { readonly connection: number; readonly table: Record<string, unknown> }>()
  readonly #exchanges = new Set<string>()
  readonly #exclusiveConsumers = new Set<string>()
  #events: string[] = []
  #step = 0

  /** Connection n uses the nth URL, or else the first. */
  constructor(urls: readonly string[]) {
    this.#urls = urls
  }

  async execute(template: Operation): Promise<void> {
    const operation = JSON.parse(JSON.stringify(template).replaceAll('$', this.#prefix)) as Operation
    this.#events = []
    this.errors = []
    this.#step++
    const open = await this.#channel(operation.connection, operation.queue)
    this.#record('result', await this.#apply(operation, open).catch(() => 'failed'))
    // The reply shows that the server has read the methods that have none.
    if (this.#channels.has(open.name)) await open.channel.checkExchange('amq.direct').catch(() => {})
  }

  /** Returns the events since the start of the last operation, and the current counts of the queues. */
  async observe(): Promise<string[]> {
    const counts: string[] = []
    this.isExpiring = false
    for (const [queue, { connection, table }] of this.#queues) {
      const { channel } = await this.#channel(connection, OBSERVER)
      try {
        const { messageCount, consumerCount } = await channel.checkQueue(queue)
        counts.push(`${queue} has ${messageCount} ready, ${consumerCount} consumers`)
        this.isExpiring ||= messageCount > 0 && table['x-message-ttl'] === SHORT_TTL_MS
      } catch (error) {
        if ((error as { code?: number }).code === 404) this.#queues.delete(queue)
        else counts.push(`${queue} ${String(error)}`)
      }
    }
    return [...this.#events, ...counts].map((line) => line.replaceAll(this.#prefix, '$')).sort()
  }

  async close(): Promise<void> {
    for (const [queue, { connection }] of this.#queues)
      await (await this.#channel(connection, OBSERVER)).channel.deleteQueue(queue).catch(() => {})
    for (const exchange of this.#exchanges) await (await this.#channel(0, OBSERVER)).channel.deleteExchange(exchange)
    for (const connection of this.#connections.values()) await connection.close()
  }

  async #apply(operation: Operation, open: OpenChannel): Promise<unknown> {
    const { channel, queue, unacked, consumers } = open
    switch (operation.op) {
      case 'assertQueue': {
        const reply = await channel.assertQueue(queue, operation.options)
        this.#queues.set(queue, { connection: operation.connection, table: operation.options.arguments })
        return reply
      }
      case 'checkQueue':
      case 'purgeQueue':
        return channel[operation.op](queue)
      case 'deleteQueue':
        return channel.deleteQueue(queue, operation.options)
      case 'assertExchange':
        if (operation.exchange.startsWith(this.#prefix)) this.#exchanges.add(operation.exchange)
        return channel.assertExchange(operation.exchange, operation.type, operation.options)
      case 'checkExchange':
      case 'deleteExchange':
        return channel[operation.op](operation.exchange, operation)
      case 'bindQueue':
      case 'unbindQueue':
      case 'bindExchange':
      case 'unbindExchange':
        return channel[operation.op](operation.to, operation.exchange, operation.key, operation.table)
      case 'publish': {
        const { exchange, key, count, options } = operation
        const publish = (_: unknown, at: number): Promise<string> =>
          new Promise((resolve) =>
            channel.publish(exchange, key, Buffer.from(`m${this.#step}.${at}`), options, (error) => resolve(String(error ?? 'confirmed'))),
          )
        return Promise.all(Array.from({ length: count }, publish))
      }
      case 'consume':
        return this.#consume(open, operation)
      case 'get': {
        const message = await channel.get(queue, operation)
        if (message !== false && !operation.noAck) unacked.push(message)
        return message
      }
      case 'cancel': {
        const [tag = 'unknown'] = consumers
        consumers.delete(tag)
        return channel.cancel(tag)
      }
      case 'ack':
      case 'nack':
      case 'reject': {
        const { op, index, multiple, requeue } = operation
        const at = index % unacked.length
        const message = (multiple && op !== 'reject' ? unacked.splice(0, at + 1) : unacked.splice(at, 1)).at(-1)
        if (message === undefined) return 'skipped'
        return op === 'reject' ? channel.reject(message, requeue) : channel[op](message, multiple, requeue)
      }
      case 'ackUnknown':
        return channel.ack({ fields: { deliveryTag: 9999 } } as Message)
      case 'recover':
      case 'nackAll':
        if (mayBeReordered(unacked)) return 'skipped'
        unacked.length = 0
        return channel[operation.op]()
      case 'transaction':
        return this.#transact(operation)
      case 'prefetch':
        return channel.prefetch(operation.count, operation.global)
      case 'closeChannel':
        return channel.close()
      case 'closeConnection':
        return this.#connections.get(operation.connection)?.close()
    }
  }

  /** Settles one message and publishes another, on a new channel. */
  async #transact({ connection, queue, settle, ends }: Extract<Operation, { op: 'transaction' }>): Promise<unknown> {
    const channel = await (this.#connections.get(connection) as ChannelModel).createChannel()
    channel.on('error', (error) => this.#failed('the transactional channel', error))
    await tx(channel, 'select')
    const message = await channel.get(queue)
    if (message !== false) channel[settle](message, false)
    channel.sendToQueue(queue, Buffer.from(`m${this.#step}`))
    for (const end of ends) await tx(channel, end)
    await channel.close()
    return message
  }

  /** Skips a consumer that would compete with another, because AMQP does not specify which of them receives a message. */
  async #consume(
    { name, queue, channel, consumers, unacked }: OpenChannel,
    { noAck, exclusive }: { noAck: boolean; exclusive: boolean },
  ): Promise<unknown> {
    const others = [...this.#channels.values()].flatMap((other) => (other.queue === queue ? [...other.consumers] : []))
    const hasRival = !exclusive && others.some((tag) => !this.#exclusiveConsumers.has(tag))
    // With more than one standby, RabbitMQ's choice of the next active consumer is unspecified too.
    if (hasRival && (others.length > 1 || !this.#queues.get(queue)?.table['x-single-active-consumer'])) return 'skipped'
    // RabbitMQ requeues in the order of the consumer tags, so they must sort by age.
    const consumerTag = `t${100 + this.#step}`
    consumers.add(consumerTag)
    if (exclusive) this.#exclusiveConsumers.add(consumerTag)
    const receive = (message: Message | null): void => {
      if (message === null) consumers.delete(consumerTag)
      else if (!noAck) unacked.push(message)
      this.#record(`${name} received`, message ?? `the cancellation of ${consumerTag}`)
    }
    return channel.consume(queue, receive, { consumerTag, noAck, exclusive })
  }

  /** Opens the channel and its connection, unless they are open. */
  async #channel(connection: number, queue: string): Promise<OpenChannel> {
    const name = `channel ${connection}/${queue}`
    const existing = this.#channels.get(name)
    if (existing !== undefined) return existing
    const channel = await (this.#connections.get(connection) ?? (await this.#connect(connection))).createConfirmChannel()
    const open: OpenChannel = { name, queue, channel, consumers: new Set(), unacked: [] }
    channel.on('error', (error) => queue !== OBSERVER && this.#failed(name, error))
    channel.on('return', (message) => this.#record(`${name} got back`, message))
    channel.on('close', () => this.#channels.delete(name))
    this.#channels.set(name, open)
    return open
  }

  async #connect(number: number): Promise<ChannelModel> {
    const connection = await connect(`${this.#urls[number] ?? this.#urls[0]}`, { noDelay: true })
    connection.on('error', (error) => this.#failed(`connection ${number}`, error))
    connection.on('close', () => this.#connections.delete(number))
    this.#connections.set(number, connection)
    return connection
  }

  #failed(name: string, { code, classId, methodId, message }: Error & { code?: number; classId?: number; methodId?: number }): void {
    this.#record(`${name} closed`, { code, classId, methodId })
    this.errors.push(message)
  }

  #record(event: string, details: unknown): void {
    this.#events.push(`${event} ${JSON.stringify(details, normalize)}`)
  }
}

/** A listed difference: RabbitMQ redelivers the messages of `basic.get` first, even if a consumer holds an older, redelivered one. */
function mayBeReordered(unacked: readonly Message[]): boolean {
  const consumed = unacked.filter(({ fields }) => fields.consumerTag !== undefined)
  return consumed.length < unacked.length && consumed.some(({ fields }) => fields.redelivered)
}

/** Sorts the keys of tables, prints bodies as text, and hides the time in `x-death`. */
function normalize(this: Record<string, unknown>, key: string, value: unknown): unknown {
  if (key === 'content') return String(this[key])
  if (key === 'time') return (value as Record<string, unknown>)['!']
  if (typeof value !== 'object' || value === null || Array.isArray(value)) return value
  return Object.fromEntries(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)))
}

/** Runs one workload with amqplib, and describes its outcome as lines of text. */
import { randomBytes } from 'node:crypto'
import { type Channel, type ChannelModel, connect, type Message } from 'amqplib'
import { tx } from '../../support/amqp-transactions.ts'

/** How consumers treat a message. `requeue` is acknowledged at its second delivery, whereas `poison` is requeued every time. */
export type Fate = 'ack' | 'requeue' | 'reject' | 'poison'

export interface Workload {
  readonly fates: readonly Fate[]
  readonly arguments: Readonly<Record<string, unknown>>
  readonly bodyBytes: number
  /** The messages per transaction, or 0 for publisher confirms. Every third transaction is rolled back. */
  readonly transactionSize: number
  /** Each has its own connection. */
  readonly consumers: number
  readonly prefetch: number
  /** Whether the consumers are idle when the messages arrive. Otherwise they start at a backlog. */
  readonly isBurst: boolean
  readonly settlesInTransactions: boolean
}

export class WorkloadRun {
  readonly #workload: Workload
  readonly #urls: readonly string[]
  readonly #queue = `w${randomBytes(6).toString('hex')}`
  readonly #deadQueue = `${this.#queue}-dead`
  readonly #connections: ChannelModel[] = []
  readonly #lines = new Set<string>()
  /** The events of each message, by its number. */
  readonly #deliveries = new Map<number, string[]>()
  readonly #deaths = new Map<number, string[]>()
  readonly #acknowledged = new Set<number>()
  readonly #busyConsumers = new Set<number>()
  readonly #failed = Promise.withResolvers<never>()
  readonly #timer: NodeJS.Timeout
  #changed = Promise.withResolvers<void>()

  /** The run fails after `timeoutMs` without progress. */
  constructor(workload: Workload, urls: readonly string[], timeoutMs: number) {
    this.#workload = workload
    this.#urls = urls
    this.#timer = setTimeout(() => this.#failed.reject(new Error('no progress')), timeoutMs)
  }

  async outcome(): Promise<Set<string>> {
    // The name is unique, so that a failure on both servers is reported too.
    await Promise.race([this.#run(), this.#failed.promise]).catch((error) => this.#lines.add(`${this.#queue} failed: ${String(error)}`))
    clearTimeout(this.#timer)
    await Promise.allSettled(this.#connections.map((connection) => connection.close()))
    for (const [number, fate] of this.#workload.fates.entries()) {
      const events = [...(this.#deliveries.get(number) ?? []), ...(this.#deaths.get(number) ?? [])]
      if (!this.#isEndless(number)) this.#lines.add(`message ${number} (${fate}): ${events.join(', ')}`)
    }
    return this.#lines
  }

  async #run(): Promise<void> {
    const { isBurst, consumers, arguments: table } = this.#workload
    const channel = await (await this.#connect(0)).createChannel()
    channel.on('error', this.#failed.reject)
    await channel.assertQueue(this.#deadQueue)
    await channel.assertQueue(this.#queue, { arguments: table, deadLetterExchange: '', deadLetterRoutingKey: this.#deadQueue })
    await channel.consume(this.#deadQueue, (message) => message && this.#died(message), { noAck: true })
    const startConsumers = () => Promise.all(Array.from({ length: consumers }, (_, at) => this.#consume(at)))
    if (isBurst) await startConsumers()
    const stored = await this.#publish()
    if (!isBurst) {
      await this.#until(() => this.#deaths.size >= stored.length - Number(table['x-max-length'] ?? stored.length))
      this.#lines.add(`backlog: ${(await channel.checkQueue(this.#queue)).messageCount}`)
      await startConsumers()
    }
    await this.#until(() => stored.every((number) => this.#acknowledged.has(number) || this.#deaths.has(number) || this.#isEndless(number)))
    if (isBurst) this.#lines.add(`consumers that shared the burst: ${this.#busyConsumers.size}`)
    for (const queue of [this.#queue, this.#deadQueue]) await channel.deleteQueue(queue)
  }

  /** Resolves with the numbers of the messages that are confirmed or committed. */
  async #publish(): Promise<number[]> {
    const { fates, transactionSize, bodyBytes } = this.#workload
    const connection = await this.#connect(1)
    const [numbers, body] = [[...fates.keys()], randomBytes(bodyBytes)]
    const optionsOf = (number: number) => ({ persistent: true, messageId: String(number) })
    const stored: number[] = []
    if (transactionSize === 0) {
      const channel = await connection.createConfirmChannel()
      const publish = (number: number) => new Promise((done) => channel.sendToQueue(this.#queue, body, optionsOf(number), done))
      const errors = await Promise.all(numbers.map(publish))
      return numbers.filter((number) => errors[number] === null)
    }
    const channel = await connection.createChannel()
    await tx(channel, 'select')
    for (let count = 1; numbers.length > 0; count++) {
      const batch = numbers.splice(0, transactionSize)
      for (const number of batch) channel.sendToQueue(this.#queue, body, optionsOf(number))
      await tx(channel, count % 3 === 0 ? 'rollback' : 'commit')
      if (count % 3 !== 0) stored.push(...batch)
      this.#progress()
    }
    return stored
  }

  async #consume(consumer: number): Promise<void> {
    const channel = await (await this.#connect(consumer)).createChannel()
    channel.on('error', this.#failed.reject)
    await channel.prefetch(this.#workload.prefetch)
    if (this.#workload.settlesInTransactions) await tx(channel, 'select')
    await channel.consume(this.#queue, (message) => {
      if (message === null) return
      this.#busyConsumers.add(consumer)
      this.#settle(channel, message).catch(this.#failed.reject)
    })
  }

  async #settle(channel: Channel, message: Message): Promise<void> {
    const number = Number(message.properties.messageId)
    const fate = this.#workload.fates[number]
    const deliveries = this.#deliveries.getOrInsert(number, [])
    const count = message.properties.headers?.['x-delivery-count'] ?? 'no count'
    deliveries.push(`${message.fields.redelivered ? 'redelivered' : 'delivered'} (${count}, ${message.content.length} B)`)
    const isDone = fate === 'ack' || (fate === 'requeue' && deliveries.length > 1)
    if (isDone) channel.ack(message)
    else channel.reject(message, fate !== 'reject')
    if (this.#workload.settlesInTransactions) await tx(channel, 'commit')
    if (isDone) this.#acknowledged.add(number)
    if (!this.#isEndless(number)) this.#progress()
  }

  #died({ properties: { messageId, headers } }: Message): void {
    const reasons = headers?.['x-death']?.map(({ reason, count }) => `${reason} ${count}`)
    this.#deaths.getOrInsert(Number(messageId), []).push(`dead-lettered (${reasons?.join()})`)
    this.#progress()
  }

  /** A listed difference: only RabbitMQ has a default delivery limit. Such a message must still not block the others. */
  #isEndless(number: number): boolean {
    return this.#workload.fates[number] === 'poison' && this.#workload.arguments['x-delivery-limit'] === undefined
  }

  async #connect(number: number): Promise<ChannelModel> {
    const connection = await connect(`${this.#urls[number % this.#urls.length]}`, { noDelay: true })
    connection.on('error', this.#failed.reject)
    this.#connections.push(connection)
    return connection
  }

  #progress(): void {
    this.#timer.refresh()
    this.#changed.resolve()
    this.#changed = Promise.withResolvers()
  }

  async #until(isMet: () => boolean): Promise<void> {
    while (!isMet()) await this.#changed.promise
  }
}

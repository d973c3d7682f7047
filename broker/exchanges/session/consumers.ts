/** The consumers of one channel, and their prefetch limits. */
import { findEntry, type TopologyEntry } from '../../../controller/metadata/topology.ts'
import { CONSUMER_RULES, checkArguments } from '../arguments.ts'
import { ExchangeError } from '../operations/exchange-error.ts'
import { ConsumerMemory, deliveryBytesOf } from '../queue/delivery-memory.ts'
import type { Consumer } from '../queue/dispatcher.ts'
import type { LiveQueue } from '../queue/live-queue.ts'
import { REPLY_QUEUE } from '../replies.ts'
import { randomId } from '../services.ts'
import type { ChannelEvents, ConsumeRequest } from '../session-types.ts'
import { memoryOf } from '../stores/store.ts'
import type { Deliveries } from './deliveries.ts'
import type { Scope } from './scope.ts'

/** Direct replies have no queue to wait in, so a congested connection loses those beyond this size. */
const CONGESTED_REPLY_BYTES_MAX = 16 * 1024 * 1024

interface Subscription {
  readonly queue: LiveQueue
  readonly consumer: Consumer
  readonly held: ConsumerMemory
  readonly entry: TopologyEntry
}

export class Consumers {
  readonly #scope: Scope
  readonly #events: ChannelEvents
  readonly #deliveries: Deliveries
  readonly #byTag = new Map<string, Subscription>()
  #reply: { readonly tag: string; readonly address: string } | undefined
  #prefetch = Number.POSITIVE_INFINITY
  #channelPrefetch = Number.POSITIVE_INFINITY
  #unackedCount = 0
  #isStopped = false

  constructor(scope: Scope, events: ChannelEvents, deliveries: Deliveries) {
    this.#scope = scope
    this.#events = events
    this.#deliveries = deliveries
  }

  get replyAddress(): string | undefined {
    return this.#reply?.address
  }

  setPrefetch(count: number, isGlobal: boolean): void {
    // As in RabbitMQ, a limit per consumer removes the limit of the channel.
    this.#channelPrefetch = (isGlobal && count) || Number.POSITIVE_INFINITY
    if (!isGlobal) this.#prefetch = count || Number.POSITIVE_INFINITY
    this.wake()
  }

  wake(): void {
    for (const { queue } of this.#byTag.values()) queue.dispatcher.wake()
  }

  get queues(): LiveQueue[] {
    return Array.from(this.#byTag.values(), ({ queue }) => queue)
  }

  async add(request: ConsumeRequest, started: (tag: string) => void): Promise<void> {
    const { node, broker } = this.#scope
    const id = randomId(broker)
    const tag = request.consumerTag || `amq.ctag-${id}`
    if (this.#byTag.has(tag) || this.#reply?.tag === tag) throw new ExchangeError('NOT_ALLOWED', `attempt to reuse consumer tag '${tag}'`)
    if (request.queue === REPLY_QUEUE) {
      this.#addReplyConsumer(tag, request.noAck)
      return started(tag)
    }
    const queue = this.#scope.queue('read', request.queue)
    this.#scope.authorizeGroup('read', queue.stored)
    checkArguments(`a consumer of ${queue.subject.name}`, CONSUMER_RULES, request.arguments)
    if (request.exclusive && queue.options.hasSingleConsumer)
      throw new ExchangeError('ACCESS_REFUSED', `${queue.subject.name} has a single active consumer, which cannot be exclusive`)
    const value = { queue: queue.stored.resource, id, node: node.topology.thisNode, exclusive: request.exclusive, rank: 0 }
    const entry = { $case: 'consumer', value } as const
    const held = new ConsumerMemory(this.#scope.node, () => queue.dispatcher.wake())
    const consumer = this.#consumerOf(id, tag, queue, held, request.noAck)
    // After a failure, closing the channel removes the consumer.
    this.#byTag.set(tag, { queue, consumer, held, entry })
    node.consumerIds.add(id)
    await node.topology.add(entry)
    if (queue.stored.node === undefined) await queue.recover()
    if (this.#isStopped) return
    started(tag)
    queue.dispatcher.add(consumer)
    await queue.dispatcher.catchUp()
  }

  /** Never rejects, because the node repeats a failed removal. */
  async cancel(tag: string): Promise<void> {
    const { node } = this.#scope
    if (this.#reply?.tag === tag) {
      node.replies.close(this.#reply.address)
      this.#reply = undefined
    }
    const subscription = this.#byTag.get(tag)
    if (subscription === undefined) return
    const { queue, consumer } = subscription
    this.#byTag.delete(tag)
    queue.deletion.beginDeparture(consumer.id)
    await this.#remove(subscription)
    queue.deletion.endDeparture(consumer.id)
  }

  async #remove({ queue, consumer, held, entry }: Subscription): Promise<void> {
    const { node } = this.#scope
    queue.dispatcher.remove(consumer)
    held.stopWaiting()
    await queue.dispatcher.catchUp()
    await queue.endReservations()
    node.consumerIds.delete(consumer.id)
    if (queue.signal.aborted) return
    const wasAdded = findEntry(node.broker.view.image.topology, entry) !== undefined
    await node.topology.remove(entry).catch(() => {})
    // A failure must not delete stored messages.
    if (queue.stored.autoDelete && queue.stored.node === undefined && wasAdded && !this.#scope.hasFailed)
      await queue.deletion.deleteIfUnused().catch(() => {})
  }

  /** Ends the deliveries, but does not yet activate the next single active consumer. */
  stop(): void {
    this.#isStopped = true
    for (const { queue, consumer } of this.#byTag.values()) queue.deletion.beginDeparture(consumer.id)
  }

  async cancelAll(): Promise<void> {
    await Promise.all([...this.#byTag.keys(), this.#reply?.tag ?? ''].map((tag) => this.cancel(tag)))
  }

  #consumerOf(id: string, tag: string, queue: LiveQueue, held: ConsumerMemory, noAck: boolean): Consumer {
    const prefetch = this.#prefetch
    const count = (change: 1 | -1, bytes: number): void => {
      held.count += change
      held.bytes += change * bytes
      this.#unackedCount += change
    }
    const onSettled = (bytes: number): void => {
      count(-1, bytes)
      if (Number.isFinite(this.#channelPrefetch)) this.wake()
      else queue.dispatcher.wake()
    }
    return {
      id,
      credit: () => {
        if (this.#isStopped) return 0
        if (noAck) return Number.POSITIVE_INFINITY
        const credit = Math.min(prefetch - held.count, this.#channelPrefetch - this.#unackedCount)
        return credit > 0 ? Math.min(credit, held.credit()) : 0
      },
      isReady: () => this.#scope.flow.mayDeliver,
      deliver: (taken) => {
        if (!noAck) count(1, deliveryBytesOf(queue, taken.message))
        this.#events.deliver(tag, this.#deliveries.add(queue, taken, noAck, onSettled))
      },
      end: (error) => {
        void this.cancel(tag)
        if (error === undefined) this.#events.cancelled(tag)
        else this.#events.failed(ExchangeError.from(error))
      },
    }
  }

  #addReplyConsumer(tag: string, noAck: boolean): void {
    const { flow, node } = this.#scope
    if (this.#reply !== undefined) throw new ExchangeError('PRECONDITION_FAILED', 'reply consumer already set')
    if (!noAck) throw new ExchangeError('PRECONDITION_FAILED', 'reply consumer cannot acknowledge')
    let congestedBytes = 0
    const address = node.replies.open((message) => {
      if (flow.isWritable) congestedBytes = 0
      if (congestedBytes > CONGESTED_REPLY_BYTES_MAX) node.usage.discarded++
      else this.#events.deliver(tag, this.#deliveries.next(message))
      congestedBytes += memoryOf(message)
    })
    this.#reply = { tag, address }
  }
}

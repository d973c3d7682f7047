/** A channel. See `../session-types.ts` for its contract. */
import { sleep } from '../../../protocol/retry.ts'
import { CONSUMER_RULES, checkArguments } from '../arguments.ts'
import type { FieldTable, Message } from '../message.ts'
import { queueNameOf } from '../names.ts'
import { ExchangeError } from '../operations/exchange-error.ts'
import { isReserveFull } from '../queue/delivery-memory.ts'
import type * as types from '../session-types.ts'
import { Consumers } from './consumers.ts'
import { changeBinding, declareExchange, deleteExchange } from './declare-exchanges.ts'
import { declareQueue, deleteQueue, purgeQueue } from './declare-queues.ts'
import { Deliveries } from './deliveries.ts'
import { THROTTLE_MAX_MS } from './flow.ts'
import { Publisher } from './publisher.ts'
import type { Scope } from './scope.ts'
import { Transaction } from './transaction.ts'

export class SessionChannel implements types.Channel {
  readonly #scope: Scope
  readonly #events: types.ChannelEvents
  readonly #onClosed: () => void
  readonly #publisher: Publisher
  readonly #deliveries: Deliveries
  readonly #consumers: Consumers
  readonly #openTransactions = new Set<Transaction>()
  /** The ids of the durable queues that `get` has taken messages from. */
  readonly #polledIds = new Set<string>()
  #transaction: Transaction | undefined
  /** The last asynchronous method. */
  #running: Promise<unknown> | undefined
  #closing: Promise<void> | undefined

  constructor(scope: Scope, events: types.ChannelEvents, onClosed: () => void) {
    const open = (): types.ChannelEvents | undefined => (this.#closing === undefined ? events : undefined)
    this.#events = {
      deliver: (tag, delivery) => open()?.deliver(tag, delivery),
      returned: (message) => open()?.returned(message),
      cancelled: (tag) => open()?.cancelled(tag),
      failed: (error) => {
        scope.recordError(error)
        // A client that is closing the channel must still learn that a full queue has refused its messages.
        const listener = error.code === 'RESOURCE_ERROR' ? events : open()
        listener?.failed(error)
      },
    }
    this.#scope = scope
    this.#onClosed = onClosed
    this.#publisher = new Publisher(scope, this.#events)
    this.#deliveries = new Deliveries(scope)
    this.#consumers = new Consumers(scope, this.#events, this.#deliveries)
  }

  declareExchange(declaration: types.ExchangeDeclaration): Promise<void> {
    return this.#run(() => declareExchange(this.#scope, declaration))
  }

  deleteExchange(name: string, { ifUnused }: { readonly ifUnused: boolean }): Promise<void> {
    return this.#run(() => deleteExchange(this.#scope, name, ifUnused))
  }

  declareQueue(declaration: types.QueueDeclaration): Promise<types.DeclaredQueue> {
    return this.#run(() => declareQueue(this.#scope, declaration))
  }

  deleteQueue(name: string, { ifUnused, ifEmpty }: { readonly ifUnused: boolean; readonly ifEmpty: boolean }): Promise<number> {
    return this.#run(() => deleteQueue(this.#scope, name, ifUnused, ifEmpty))
  }

  purgeQueue(name: string): Promise<number> {
    return this.#run(() => purgeQueue(this.#scope, name))
  }

  bind(binding: types.BindingDeclaration): Promise<void> {
    return this.#run(() => changeBinding(this.#scope, binding, 'bind'))
  }

  unbind(binding: types.BindingDeclaration): Promise<void> {
    return this.#run(() => changeBinding(this.#scope, binding, 'unbind'))
  }

  publish(message: Message, isMandatory: boolean, confirm?: types.Confirm): void {
    const publication = this.#publisher.prepare(message, isMandatory, this.#consumers.replyAddress)
    if (this.#transaction === undefined) this.#publisher.publish(publication, confirm)
    else this.#transaction.publish(publication)
  }

  setPrefetch(count: number, isGlobal: boolean): void {
    this.#consumers.setPrefetch(count, isGlobal)
  }

  consume(request: types.ConsumeRequest, started: (consumerTag: string) => void): Promise<void> {
    return this.#run(() => this.#consumers.add(request, started))
  }

  cancel(consumerTag: string): Promise<void> {
    return this.#run(() => this.#consumers.cancel(consumerTag))
  }

  get(name: string, noAck: boolean): ReturnType<types.Channel['get']> {
    const method = async (): ReturnType<types.Channel['get']> => {
      await this.#awaitConsumeQuota()
      const queue = this.#scope.queue('read', name)
      this.#scope.authorizeGroup('read', queue.stored)
      if (!noAck && isReserveFull(this.#scope.node))
        throw new ExchangeError('PRECONDITION_FAILED', 'unacknowledged messages fill the memory of the node (limits.state_memory)')
      const got = await queue.get(() => this.#deliveries.flush())
      if (got !== undefined && queue.stored.node === undefined) this.#polledIds.add(queue.stored.id)
      // A closing channel requeues the message.
      return got && { ...this.#deliveries.add(queue, got.taken, noAck && this.#closing === undefined), messageCount: got.count }
    }
    return this.#run(method, () => this.#publisher.flush())
  }

  settle(tag: number, isMultiple: boolean, outcome: types.Outcome): void {
    for (const unacked of this.#deliveries.select(tag, isMultiple)) (this.#transaction ?? this.#deliveries).settle(unacked, outcome)
  }

  recover(): void {
    this.#deliveries.requeueAll('requeue')
  }

  selectTransactions(): void {
    this.#transaction ??= new Transaction(this.#scope, this.#publisher, this.#deliveries)
  }

  commit(): Promise<void> {
    return this.#run(() => this.#requireTransaction().commit())
  }

  rollback(): void {
    this.#requireTransaction().rollback()
  }

  openTransaction(): types.ChannelTransaction {
    const transaction = new Transaction(this.#scope, this.#publisher, this.#deliveries)
    const end = (): void => void this.#openTransactions.delete(transaction)
    this.#openTransactions.add(transaction)
    return {
      publish: (message) => transaction.publish(this.#publisher.prepare(message, false, this.#consumers.replyAddress)),
      settle: (tag, outcome) => {
        for (const unacked of this.#deliveries.select(tag, false)) transaction.settle(unacked, outcome)
      },
      commit: () => this.#run(() => transaction.commit().then(end)),
      rollback: () => {
        transaction.rollback()
        end()
      },
    }
  }

  hasQueue(name: string): boolean {
    return this.#scope.findQueue('describe', name) !== undefined
  }

  checkConsumer({ name, durable, exclusive }: types.QueueDeclaration, table: FieldTable): void {
    const { group } = queueNameOf(this.#scope.authorize('read', name))
    if (durable && !exclusive) this.#scope.context.access.check('read', 'group', group)
    checkArguments(`a consumer of ${this.#scope.title('queue', name)}`, CONSUMER_RULES, table)
  }

  async flush(): Promise<void> {
    await this.#complete()
    if (this.#deliveries.hasLostSettlement)
      this.#events.failed(new ExchangeError('CONNECTION_FORCED', 'a queue was unreachable, and may redeliver acknowledged messages'))
  }

  close(): Promise<void> {
    this.#closing ??= this.#close()
    return this.#closing
  }

  wake(): void {
    this.#consumers.wake()
  }

  checkLeases(nowMs: number): void {
    const queue = this.#deliveries.findUnreachable(nowMs)
    if (queue === undefined) return
    this.#events.failed(
      new ExchangeError('CONNECTION_FORCED', `${queue.subject.name} is unreachable, and will requeue unacknowledged messages`),
    )
  }

  /** Fails the channel if it may no longer read a queue that it consumes or holds messages of. */
  authorize(): void {
    try {
      for (const { stored } of new Set([...this.#consumers.queues, ...this.#deliveries.queues])) this.#scope.authorizeGroup('read', stored)
    } catch (error) {
      this.#consumers.stop()
      this.#events.failed(ExchangeError.from(error))
    }
  }

  async #close(): Promise<void> {
    this.#consumers.stop()
    await Promise.allSettled([this.#running])
    for (const transaction of [this.#transaction, ...this.#openTransactions]) transaction?.rollback()
    this.#deliveries.requeueAll('abandon')
    const polled = [...this.#polledIds].flatMap((id) => this.#scope.node.queues.get(id) ?? [])
    await Promise.all([this.#complete(), ...polled.map((queue) => queue.endReservations())])
    await this.#consumers.cancelAll()
    this.#onClosed()
  }

  async #complete(): Promise<void> {
    await this.#publisher.flush()
    await this.#deliveries.flush()
  }

  #run<Result>(method: () => Promise<Result>, flush = (): Promise<void> => this.#complete()): Promise<Result> {
    // One STOMP frame can need several methods. A consumer that is added after closing would stay forever.
    if (this.#closing !== undefined) return Promise.reject(new ExchangeError('CONNECTION_FORCED', 'the channel is closed'))
    const result = flush()
      .then(() => this.#scope.node.topology.refresh())
      .then(method)
    this.#running = result.catch((error: unknown) => this.#scope.recordError(error))
    return result
  }

  /** Rejects if the channel is closing, because its deliveries are requeued only after this wait. */
  async #awaitConsumeQuota(): Promise<void> {
    const { broker, context } = this.#scope
    for (;;) {
      const waitMs = broker.quotas.waitMs('consumer_byte_rate', context)
      if (waitMs === 0) return
      if (this.#closing !== undefined) throw new ExchangeError('CONNECTION_FORCED', 'the channel was closed during a throttled basic.get')
      await sleep(Math.min(waitMs, THROTTLE_MAX_MS), broker.runtime.timers, context.signal)
    }
  }

  #requireTransaction(): Transaction {
    if (this.#transaction === undefined) throw new ExchangeError('PRECONDITION_FAILED', 'channel is not transactional')
    return this.#transaction
  }
}

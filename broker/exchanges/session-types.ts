/**
 * The interface between a transport and the exchanges. `operations/open-session.ts` opens a session.
 *
 * A transport calls the methods of a channel in the client's order, and awaits a returned promise before the next call. Such a method sees
 * the effects of the channel's earlier publishes and settlements. If a method throws or rejects, the transport converts the error with
 * `ExchangeError.from`, and closes the channel or the session.
 */
import type { FieldTable, Message } from './message.ts'
import type { ExchangeError } from './operations/exchange-error.ts'

/** One connection to a virtual host. */
export interface Session {
  openChannel(events: ChannelEvents): Channel
  /** Pauses deliveries while the connection's send buffer is full. */
  setWritable(isWritable: boolean): void
  /** Call it before accepting a message. Emits `blocked` if other connections have used up the produce quota. */
  checkQuota(): void
  /**
   * Call it after publishing a large message. If the node's unwritten messages exceed their limit, returns a promise, and the transport
   * keeps the message's receive memory until it resolves. Otherwise every connection could add one more large message.
   */
  whenWithinLimit(): Promise<void> | undefined
  /** Call it after replacing the context's `access`, so that the session ends with the new login instead of the old one. */
  renewLogin(): void
  /** Closes the channels and deletes the exclusive queues. Idempotent, and never rejects. */
  close(): Promise<void>
}

export interface SessionEvents {
  /** The transport must stop reading, because of a quota or too many unwritten messages. With undefined, it continues. */
  blocked(reason: string | undefined): void
  /** The transport must close the connection and the session, for example because the credential was revoked. */
  failed(error: ExchangeError): void
}

/** No event follows a call of `Channel.close`. */
export interface ChannelEvents {
  deliver(consumerTag: string, delivery: Delivery): void
  /** A mandatory message has reached no queue. Precedes its confirmation. */
  returned(message: Message): void
  /** The consumer's queue was deleted. */
  cancelled(consumerTag: string): void
  /** A publish, a settlement or a consumer has failed after its call had returned. Handle it like a thrown error. */
  failed(error: ExchangeError): void
}

export interface Delivery {
  /** Counts from 1 in each channel. */
  readonly tag: number
  readonly isRedelivered: boolean
  readonly message: Message
}

export interface ExchangeDeclaration {
  readonly name: string
  readonly type: string
  /** Only checks that the exchange exists. */
  readonly passive: boolean
  readonly durable: boolean
  readonly autoDelete: boolean
  readonly internal: boolean
  readonly arguments: FieldTable
}

export interface QueueDeclaration {
  /** If empty, the node generates a name. */
  readonly name: string
  /** Only checks that the queue exists. */
  readonly passive: boolean
  readonly durable: boolean
  readonly exclusive: boolean
  readonly autoDelete: boolean
  readonly arguments: FieldTable
}

export interface DeclaredQueue {
  readonly name: string
  readonly messageCount: number
  readonly consumerCount: number
}

export interface BindingDeclaration {
  readonly source: string
  readonly destination: string
  readonly destinationType: 'queue' | 'exchange'
  readonly routingKey: string
  readonly arguments: FieldTable
}

export interface ConsumeRequest {
  readonly queue: string
  /** If empty, the node generates a tag. */
  readonly consumerTag: string
  readonly noAck: boolean
  readonly exclusive: boolean
  readonly arguments: FieldTable
}

/** `reject` dead-letters or discards the message. */
export type Outcome = 'ack' | 'requeue' | 'reject'

/** Called with true when every queue has stored the message, and otherwise with false. The calls can be out of order, or synchronous. */
export type Confirm = (isStored: boolean) => void

/** Ends with `commit` or `rollback`, or is rolled back when its channel closes. */
export interface ChannelTransaction {
  publish(message: Message): void
  settle(tag: number, outcome: Outcome): void
  commit(): Promise<void>
  rollback(): void
}

export interface Channel {
  declareExchange(declaration: ExchangeDeclaration): Promise<void>
  deleteExchange(name: string, conditions: { readonly ifUnused: boolean }): Promise<void>
  declareQueue(declaration: QueueDeclaration): Promise<DeclaredQueue>
  /** Resolves with the number of ready messages that were removed, as does `purgeQueue`. */
  deleteQueue(name: string, conditions: { readonly ifUnused: boolean; readonly ifEmpty: boolean }): Promise<number>
  purgeQueue(name: string): Promise<number>
  bind(binding: BindingDeclaration): Promise<void>
  unbind(binding: BindingDeclaration): Promise<void>
  /** Keeps the message's buffers. Without `confirm`, a failed write fails the channel, unless a full queue has refused the message. */
  publish(message: Message, isMandatory: boolean, confirm?: Confirm): void
  /** Limits the unacknowledged deliveries of each later consumer, or with `isGlobal` of the whole channel. 0 is no limit. */
  setPrefetch(count: number, isGlobal: boolean): void
  /** Calls `started` before the first delivery. */
  consume(request: ConsumeRequest, started: (consumerTag: string) => void): Promise<void>
  cancel(consumerTag: string): Promise<void>
  get(queue: string, noAck: boolean): Promise<(Delivery & { readonly messageCount: number }) | undefined>
  /** With `isMultiple`, also settles all earlier deliveries, or all deliveries if `tag` is 0. */
  settle(tag: number, isMultiple: boolean, outcome: Outcome): void
  /** Requeues all unacknowledged deliveries. */
  recover(): void
  /** From now on, publishes and settlements take effect at `commit`. */
  selectTransactions(): void
  commit(): Promise<void>
  rollback(): void
  /** Opens a transaction that is independent of the channel's other publishes, settlements and transactions. */
  openTransaction(): ChannelTransaction
  /** Whether this node's metadata has the queue. */
  hasQueue(name: string): boolean
  /** Checks the permissions and arguments of a consumer before its queue is declared. */
  checkConsumer(queue: QueueDeclaration, table: FieldTable): void
  /** Resolves when the earlier publishes and settlements are complete, and any failure has been reported. */
  flush(): Promise<void>
  /** Completes the earlier publishes and requeues the unacknowledged deliveries. Idempotent, and never rejects. */
  close(): Promise<void>
}

/** The types of `admin.amqp`. */
import type { AdminCall } from './admin-call.ts'

/** The fields that exchanges, queues and bindings share. */
export interface AmqpSpec {
  /** The virtual host. Default: `/`. */
  readonly vhost?: string
  /** JSON values, such as `{ 'x-message-ttl': 60000 }`. A value without a JSON equivalent is listed as `{ $amqp: 'BASE64' }`. */
  readonly arguments?: Readonly<Record<string, unknown>>
}

/** The declaration of an AMQP queue. */
export interface AmqpQueueSpec extends AmqpSpec {
  readonly name: string
  /** Default: true. */
  readonly durable?: boolean
  /** Deletes a queue with its last consumer, or an exchange with its last binding. Default: false. */
  readonly autoDelete?: boolean
}

/** The declaration of an exchange. */
export interface AmqpExchangeSpec extends AmqpQueueSpec {
  /** `direct`, `fanout`, `topic`, `headers` or `x-delayed-message`. Default: `direct`. */
  readonly type?: string
  /** Accepts messages only from other exchanges. Default: false. */
  readonly internal?: boolean
}

/** The declaration of a binding. All its fields together identify it. */
export interface AmqpBindingSpec extends AmqpSpec {
  /** The source exchange. */
  readonly source: string
  readonly destination: string
  /** Default: `queue`. */
  readonly destinationType?: 'queue' | 'exchange'
  /** Default: empty. */
  readonly routingKey?: string
}

/** An exchange, a queue or a binding. */
export type AmqpResource =
  | ({ readonly kind: 'exchange' } & AmqpExchangeSpec)
  | ({ readonly kind: 'queue' } & AmqpQueueSpec)
  | ({ readonly kind: 'binding' } & AmqpBindingSpec)

/** An AMQP queue and its state. */
export interface AmqpQueueDescription extends Required<AmqpQueueSpec> {
  readonly kind: 'queue'
  /** The topic that stores the messages. Undefined for a temporary queue. */
  readonly topic?: string
  readonly exclusive: boolean
  readonly consumers: number
  /** The number of waiting messages. Both counts are undefined while a node that they depend on is unavailable. */
  readonly ready?: number
  readonly unacknowledged?: number
}

/** The result of `admin.amqp.list`. Each list is sorted by virtual host and name. */
export interface AmqpTopology {
  readonly exchanges: readonly ({ readonly kind: 'exchange' } & Required<AmqpExchangeSpec>)[]
  readonly queues: readonly AmqpQueueDescription[]
  readonly bindings: readonly ({ readonly kind: 'binding' } & Required<AmqpBindingSpec>)[]
}

/** The `amqp` section of a `Configuration`. */
export interface AmqpConfiguration {
  readonly exchanges?: readonly AmqpExchangeSpec[]
  readonly queues?: readonly AmqpQueueSpec[]
  readonly bindings?: readonly AmqpBindingSpec[]
}

/** The options of `admin.amqp.list`. */
export interface ListAmqpOptions extends AdminCall {
  /** Default: all virtual hosts. */
  readonly vhost?: string
  /** Whether to count the messages of the queues. Default: true. */
  readonly counts?: boolean
}

/** The options of `admin.amqp.delete`. */
export interface DeleteAmqpOptions extends AdminCall {
  /** Fails if the queue has consumers, or if the exchange is the source of a binding. */
  readonly ifUnused?: boolean
  /** Fails if the queue has ready messages. */
  readonly ifEmpty?: boolean
}

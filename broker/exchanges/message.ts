/** Messages and their typed tables. Every protocol uses the data model of AMQP 0-9-1, so that its messages survive byte for byte. */

/** The maximum size of a body, which is RabbitMQ's default. */
export const MESSAGE_BYTES_MAX: number = 16 * 1024 * 1024

/** `type` is the type letter of an AMQP field. Strings (`S`), byte arrays (`x`) and decimals (`D`) keep their bytes. */
export type FieldValue =
  | { readonly type: 't'; readonly value: boolean }
  | { readonly type: 'b' | 'B' | 's' | 'u' | 'I' | 'i' | 'f' | 'd'; readonly value: number }
  | { readonly type: 'l' | 'T'; readonly value: bigint }
  | { readonly type: 'S' | 'x' | 'D'; readonly value: Buffer }
  | { readonly type: 'A'; readonly value: readonly FieldValue[] }
  | { readonly type: 'F'; readonly value: FieldTable }
  | { readonly type: 'V'; readonly value: null }

export type FieldTable = ReadonlyMap<string, FieldValue>

export interface Properties {
  readonly contentType?: string | undefined
  readonly contentEncoding?: string | undefined
  readonly headers?: FieldTable | undefined
  readonly deliveryMode?: number | undefined
  readonly priority?: number | undefined
  readonly correlationId?: string | undefined
  readonly replyTo?: string | undefined
  readonly expiration?: string | undefined
  readonly messageId?: string | undefined
  readonly timestamp?: bigint | undefined
  readonly type?: string | undefined
  readonly userId?: string | undefined
  readonly appId?: string | undefined
  readonly clusterId?: string | undefined
}

export interface Message {
  readonly exchange: string
  readonly routingKey: string
  /** The encoded `Properties`: the property flags and the property list of a content header. */
  readonly properties: Buffer
  readonly body: Buffer
}

/**
 * Assembles the messages that one connection publishes: each is a `basic.publish`, a content header and any number of body frames.
 *
 * Channels may interleave their frames. A connection that waits for memory cannot complete its other messages, so those count as stalled,
 * and their eviction breaks a deadlock.
 */
import { SMALL_FRAME_BYTES } from '../../../protocol/grpc/frame-reader.ts'
import { MESSAGE_BYTES_MAX, type Message } from '../../exchanges/message.ts'
import { FrameReservations, type ReservationEvents } from '../frame-reservations.ts'
import type { ReceiveBudget } from '../receive-budget.ts'
import { AmqpError } from './errors.ts'
import type { ContentHeader, Payload } from './frames.ts'
import type { Method } from './methods.ts'

/** The bytes of incomplete messages that a connection may hold without a reservation. */
const UNRESERVED_BYTES_MAX = 4 * SMALL_FRAME_BYTES

interface Incoming {
  readonly publish: Method<'basic.publish'>
  header?: ContentHeader
  body?: Buffer
  receivedBytes: number
  unreservedBytes: number
}

interface Complete {
  readonly message: Message
  readonly isMandatory: boolean
  /** Set for a large message. The caller must close it. */
  readonly reservation: FrameReservations | undefined
}

export class IncomingMessages {
  readonly #budget: ReceiveBudget
  readonly #events: ReservationEvents
  /** By channel number, like `#reservations`. */
  readonly #messages = new Map<number, Incoming>()
  readonly #reservations = new Map<number, FrameReservations>()
  #lastReservation: FrameReservations | undefined
  #unreservedBytes = 0

  constructor(budget: ReceiveBudget, events: ReservationEvents) {
    this.#budget = budget
    this.#events = events
  }

  /** While true, no frame may be added. */
  get isWaitingForMemory(): boolean {
    return this.#lastReservation?.isWaiting ?? false
  }

  has(channel: number): boolean {
    return this.#messages.has(channel)
  }

  begin(channel: number, publish: Method<'basic.publish'>): void {
    this.#messages.set(channel, { publish, receivedBytes: 0, unreservedBytes: 0 })
  }

  /** Adds the next frame of a message that has begun. Returns the message if it is complete. */
  add(channel: number, payload: Payload): Complete | undefined {
    const incoming = this.#messages.get(channel) as Incoming
    if (incoming.header === undefined) incoming.header = this.#addHeader(channel, incoming, payload)
    else this.#addBody(channel, incoming, incoming.header, payload)
    if (incoming.receivedBytes < incoming.header.bodyBytes) return undefined
    const reservation = this.#remove(channel)
    // A message without a body can be complete before its memory is granted.
    if (reservation?.isWaiting) reservation.close()
    else reservation?.arrived()
    const { publish, header, body = Buffer.alloc(0) } = incoming
    const message = { exchange: publish.exchange, routingKey: publish.routingKey, properties: header.properties, body }
    return { message, isMandatory: publish.mandatory, reservation }
  }

  /** While the node does not read the connection, its messages do not count as stalled. */
  setReading(isReading: boolean): void {
    for (const reservation of this.#reservations.values()) reservation.setReading(isReading || this.isWaitingForMemory)
  }

  discard(channel: number): void {
    this.#remove(channel)?.close()
  }

  close(): void {
    for (const channel of this.#messages.keys()) this.discard(channel)
  }

  #remove(channel: number): FrameReservations | undefined {
    const reservation = this.#reservations.get(channel)
    if (reservation === this.#lastReservation) this.#lastReservation = undefined
    this.#reservations.delete(channel)
    this.#unreservedBytes -= this.#messages.get(channel)?.unreservedBytes ?? 0
    this.#messages.delete(channel)
    return reservation
  }

  #addHeader(channel: number, incoming: Incoming, payload: Payload): ContentHeader {
    if (payload.is !== 'content header') throw new AmqpError('UNEXPECTED_FRAME', `expected a content header, but received ${payload.is}`)
    const { bodyBytes, properties } = payload
    if (bodyBytes > MESSAGE_BYTES_MAX)
      throw new AmqpError('PRECONDITION_FAILED', `a message of ${bodyBytes} bytes exceeds the limit of ${MESSAGE_BYTES_MAX}`)
    const bytes = bodyBytes + properties.length
    if (this.#unreservedBytes + bytes <= UNRESERVED_BYTES_MAX) {
      incoming.unreservedBytes = bytes
      this.#unreservedBytes += bytes
    } else {
      this.#lastReservation = new FrameReservations(this.#budget, this.#events)
      this.#reservations.set(channel, this.#lastReservation)
      // The budget does not count smaller reservations.
      this.#lastReservation.tryReserve(Math.max(bytes, SMALL_FRAME_BYTES + 1))
    }
    return payload
  }

  #addBody(channel: number, incoming: Incoming, { bodyBytes }: ContentHeader, payload: Payload): void {
    if (payload.is !== 'content body') throw new AmqpError('UNEXPECTED_FRAME', `expected a content body, but received ${payload.is}`)
    const { bytes } = payload
    if (incoming.receivedBytes + bytes.length > bodyBytes)
      throw new AmqpError('FRAME_ERROR', `a body exceeds the ${bodyBytes} bytes that its content header declares`)
    if (bytes.length === bodyBytes) incoming.body = bytes
    else bytes.copy((incoming.body ??= Buffer.allocUnsafe(bodyBytes)), incoming.receivedBytes)
    incoming.receivedBytes += bytes.length
    this.#reservations.get(channel)?.received(bytes.length)
  }
}

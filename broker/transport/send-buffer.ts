/** Counts the unsent bytes of an AMQP or STOMP connection as response memory, and applies back pressure. */
import type net from 'node:net'
import type { Broker } from '../broker.ts'
import { ExchangeError } from '../exchanges/operations/exchange-error.ts'
import { SendWatchdog } from './send-watchdog.ts'

/** Deliveries pause at this many unsent bytes, and reading pauses at this many bytes of unsent replies. */
const UNSENT_BYTES_MAX = 1024 * 1024

export interface SendEvents {
  /** Whether there is memory for more deliveries has changed. */
  writable(isWritable: boolean): void
  /** The socket has sent some bytes. */
  sent(): void
  failed(error: ExchangeError): void
}

export class SendBuffer {
  readonly #broker: Broker
  readonly #events: SendEvents
  readonly #watchdog: SendWatchdog
  #unsentBytes = 0
  #unsentReplyBytes = 0
  #isWritable = true

  constructor(socket: net.Socket, broker: Broker, events: SendEvents) {
    this.#broker = broker
    this.#events = events
    this.#watchdog = new SendWatchdog(socket, broker.runtime.timers, ({ message }) =>
      events.failed(new ExchangeError('CONNECTION_FORCED', message)),
    )
  }

  /** Deliveries do not count, because a synchronous client reads them only after it has sent its own frames. */
  get hasTooManyReplies(): boolean {
    return this.#unsentReplyBytes >= UNSENT_BYTES_MAX
  }

  /** `bytes` includes `replyBytes`. `write` must call `sent` later, even if the socket is destroyed. */
  add(bytes: number, replyBytes: number, write: (sent: () => void) => void): void {
    const { responseMemory } = this.#broker
    responseMemory.take(bytes)
    this.#unsentBytes += bytes
    this.#unsentReplyBytes += replyBytes
    write(() => {
      responseMemory.release(bytes)
      this.#unsentBytes -= bytes
      this.#unsentReplyBytes -= replyBytes
      this.#watchdog.stop()
      if (this.hasTooManyReplies) this.#watchdog.start()
      if (this.#unsentBytes === 0) this.#setWritable(true)
      this.#events.sent()
    })
    if (this.hasTooManyReplies) this.#watchdog.start()
    if (this.#unsentBytes >= UNSENT_BYTES_MAX || responseMemory.isFull) this.#setWritable(false)
  }

  #setWritable(isWritable: boolean): void {
    if (isWritable === this.#isWritable) return
    this.#isWritable = isWritable
    this.#events.writable(isWritable)
  }
}

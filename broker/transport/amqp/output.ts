/** The sending side of a connection: combines the frames of one turn into one write, and counts unsent bytes as response memory. */
import type net from 'node:net'
import type { Broker } from '../../broker.ts'
import type { Message } from '../../exchanges/message.ts'
import { FieldWriter } from '../../exchanges/operations/field-codec.ts'
import { SendWatchdog } from '../send-watchdog.ts'
import { AmqpError } from './errors.ts'
import { encodeContentHeader, FRAME_BYTES_MAX, FRAME_OVERHEAD_BYTES, FRAME_TYPES, writeFrame } from './frames.ts'
import { encodeMethod, type Method } from './methods.ts'

const WRITE_BYTES = 64 * 1024

/** Deliveries pause at this many unsent bytes, and reading pauses at this many bytes of unsent replies. */
const UNSENT_BYTES_MAX = 1024 * 1024

export interface OutputEvents {
  /** Whether there is memory for more deliveries has changed. */
  writable(isWritable: boolean): void
  /** The socket has sent some bytes. */
  sent(): void
  failed(error: AmqpError): void
}

export class Output {
  frameMax: number = FRAME_BYTES_MAX
  readonly #socket: net.Socket
  readonly #broker: Broker
  readonly #events: OutputEvents
  readonly #watchdog: SendWatchdog
  #batch: { readonly writer: FieldWriter; replyBytes: number } | undefined
  #unsentBytes = 0
  #unsentReplyBytes = 0
  #isWritable = true

  constructor(socket: net.Socket, broker: Broker, events: OutputEvents) {
    this.#socket = socket
    this.#broker = broker
    this.#events = events
    this.#watchdog = new SendWatchdog(socket, broker.runtime.timers, ({ message }) =>
      events.failed(new AmqpError('CONNECTION_FORCED', message)),
    )
  }

  /** Deliveries do not count, because a synchronous client reads them only after it has sent its own frames. */
  get hasTooManyReplies(): boolean {
    return this.#unsentReplyBytes >= UNSENT_BYTES_MAX
  }

  send(channel: number, method: Method, message?: Message): void {
    const isReply = method.is !== 'basic.deliver'
    this.#add(FRAME_TYPES.method, channel, encodeMethod(method), isReply)
    if (message === undefined) return
    const { properties, body } = message
    const step = this.frameMax - FRAME_OVERHEAD_BYTES
    this.#add(FRAME_TYPES.header, channel, encodeContentHeader(body.length, properties), isReply)
    for (let at = 0; at < body.length; at += step) this.#add(FRAME_TYPES.body, channel, body.subarray(at, at + step), isReply)
  }

  heartbeat(): void {
    this.#add(FRAME_TYPES.heartbeat, 0, Buffer.alloc(0), false)
  }

  end(): void {
    this.#flush()
    this.#socket.end()
  }

  #add(type: number, channel: number, payload: Buffer, isReply: boolean): void {
    if (this.#batch === undefined) this.#broker.runtime.timers.nextTurn(() => this.#flush())
    const batch = (this.#batch ??= { writer: new FieldWriter(), replyBytes: 0 })
    writeFrame(batch.writer, type, channel, payload)
    if (isReply) batch.replyBytes += payload.length + FRAME_OVERHEAD_BYTES
    if (batch.writer.length >= WRITE_BYTES) this.#flush()
  }

  #flush(): void {
    const batch = this.#batch
    this.#batch = undefined
    if (batch === undefined || !this.#socket.writable) return
    const { writer, replyBytes } = batch
    const { responseMemory } = this.#broker
    responseMemory.take(writer.length)
    this.#unsentBytes += writer.length
    this.#unsentReplyBytes += replyBytes
    // The callback also runs if the socket is destroyed.
    this.#socket.write(writer.finish(), () => {
      responseMemory.release(writer.length)
      this.#unsentBytes -= writer.length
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

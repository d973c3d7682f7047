/** The sending side of a connection: combines the frames that are sent together, such as a batch of deliveries, into one write. */
import type net from 'node:net'
import type { Broker } from '../../broker.ts'
import type { Message } from '../../exchanges/message.ts'
import { FieldWriter } from '../../exchanges/operations/field-codec.ts'
import { SendBuffer, type SendEvents } from '../send-buffer.ts'
import { FRAME_BYTES_MAX, FRAME_OVERHEAD_BYTES, FRAME_TYPES, writeFrame, writeHeaderFrame, writeMethodFrame } from './frames.ts'
import type { Method } from './methods.ts'

const WRITE_BYTES = 64 * 1024

export class Output {
  frameMax: number = FRAME_BYTES_MAX
  readonly #socket: net.Socket
  readonly #buffer: SendBuffer
  #batch: FieldWriter | undefined
  /** The part of the batch that is not deliveries or heartbeats. */
  #replyBytes = 0
  /** The size of the last batch, which predicts that of the next. */
  #expectedBytes = 0

  constructor(socket: net.Socket, broker: Broker, events: SendEvents) {
    this.#socket = socket
    this.#buffer = new SendBuffer(socket, broker, events)
  }

  get hasTooManyReplies(): boolean {
    return this.#buffer.hasTooManyReplies
  }

  send(channel: number, method: Method, message?: Message): void {
    const isReply = method.is !== 'basic.deliver'
    this.#add(isReply, (writer) => {
      writeMethodFrame(writer, channel, method)
      if (message !== undefined) writeHeaderFrame(writer, channel, message.body.length, message.properties)
    })
    if (message === undefined) return
    const { body } = message
    const step = this.frameMax - FRAME_OVERHEAD_BYTES
    for (let at = 0; at < body.length; at += step)
      this.#add(isReply, (writer) =>
        writeFrame(writer, FRAME_TYPES.body, channel, body.length > step ? body.subarray(at, at + step) : body),
      )
  }

  heartbeat(): void {
    this.#add(false, (writer) => writeFrame(writer, FRAME_TYPES.heartbeat, 0, Buffer.alloc(0)))
  }

  end(): void {
    this.#flush()
    this.#socket.end()
  }

  #add(isReply: boolean, write: (writer: FieldWriter) => void): void {
    if (this.#batch === undefined) queueMicrotask(() => this.#flush())
    const batch = (this.#batch ??= new FieldWriter(this.#expectedBytes))
    const start = batch.length
    write(batch)
    if (isReply) this.#replyBytes += batch.length - start
    if (batch.length >= WRITE_BYTES) this.#flush()
  }

  #flush(): void {
    const [batch, replyBytes] = [this.#batch, this.#replyBytes]
    this.#batch = undefined
    this.#replyBytes = 0
    if (batch === undefined || !this.#socket.writable) return
    this.#expectedBytes = batch.length
    this.#buffer.add(batch.length, replyBytes, (sent) => this.#socket.write(batch.finish(), sent))
  }
}

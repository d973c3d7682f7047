/** The sending side of a connection: combines the frames of one turn into one write. */
import type net from 'node:net'
import type { Broker } from '../../broker.ts'
import type { Message } from '../../exchanges/message.ts'
import { FieldWriter } from '../../exchanges/operations/field-codec.ts'
import { SendBuffer, type SendEvents } from '../send-buffer.ts'
import { encodeContentHeader, FRAME_BYTES_MAX, FRAME_OVERHEAD_BYTES, FRAME_TYPES, writeFrame } from './frames.ts'
import { encodeMethod, type Method } from './methods.ts'

const WRITE_BYTES = 64 * 1024

export class Output {
  frameMax: number = FRAME_BYTES_MAX
  readonly #socket: net.Socket
  readonly #broker: Broker
  readonly #buffer: SendBuffer
  #batch: { readonly writer: FieldWriter; replyBytes: number } | undefined

  constructor(socket: net.Socket, broker: Broker, events: SendEvents) {
    this.#socket = socket
    this.#broker = broker
    this.#buffer = new SendBuffer(socket, broker, events)
  }

  get hasTooManyReplies(): boolean {
    return this.#buffer.hasTooManyReplies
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
    this.#buffer.add(writer.length, replyBytes, (sent) => this.#socket.write(writer.finish(), sent))
  }
}

/** AMQP framing. After the protocol header, each frame has a type, a channel number, a payload with its length, and an end marker. */
import { FrameReader } from '../../../protocol/grpc/frame-reader.ts'
import { FieldReader, FieldWriter } from '../../exchanges/operations/field-codec.ts'
import { AmqpError } from './errors.ts'
import { closeMethod, decodeMethod, encodeMethod, type Method } from './methods.ts'

export const PROTOCOL_HEADER = Buffer.from('AMQP\x00\x00\x09\x01')
export const FRAME_TYPES = { method: 1, header: 2, body: 3, heartbeat: 8 } as const
export const FRAME_OVERHEAD_BYTES = 8
export const FRAME_BYTES_MIN = 4096
export const FRAME_BYTES_MAX = 128 * 1024

const FRAME_HEADER_BYTES = 7
const FRAME_END = 0xce
const BASIC_CLASS = 60

export interface ContentHeader {
  readonly is: 'content header'
  readonly bodyBytes: number
  readonly properties: Buffer
}

export type Payload =
  | Method
  | ContentHeader
  | { readonly is: 'content body'; readonly bytes: Buffer }
  | { readonly is: 'heartbeat' }
  | { readonly is: 'protocol header'; readonly isSupported: boolean }

export interface Frame {
  readonly channel: number
  readonly payload: Payload
}

export class FrameDecoder {
  frameMax: number = FRAME_BYTES_MAX
  // One frame counts as the fixed overhead of a connection. `IncomingMessages` reserves the memory of whole messages.
  readonly #reader = new FrameReader({ headerBytes: FRAME_HEADER_BYTES, lengthIn: (bytes) => this.#lengthIn(bytes), hasRoom: () => true })
  readonly #header = Buffer.alloc(FRAME_HEADER_BYTES)
  #isAtStart = true

  /** Keeps `chunk`. */
  push(chunk: Buffer): void {
    this.#reader.push(chunk)
  }

  /** Returns undefined if the next frame is incomplete. */
  next(): Frame | undefined {
    const bytes = this.#reader.next()
    if (bytes === undefined) return undefined
    if (this.#isAtStart) {
      this.#isAtStart = false
      return { channel: 0, payload: { is: 'protocol header', isSupported: PROTOCOL_HEADER.equals(Buffer.concat([this.#header, bytes])) } }
    }
    if (bytes.at(-1) !== FRAME_END) throw new AmqpError('FRAME_ERROR', 'a frame does not end with the byte 0xCE')
    return { channel: this.#header.readUInt16BE(1), payload: decodePayload(this.#header.readUInt8(), bytes.subarray(0, -1)) }
  }

  #lengthIn(bytes: Buffer): number {
    bytes.copy(this.#header)
    if (this.#isAtStart) return PROTOCOL_HEADER.length - FRAME_HEADER_BYTES
    const size = bytes.readUInt32BE(3)
    // Some clients do not count the overhead, which RabbitMQ tolerates.
    if (size > this.frameMax) throw new AmqpError('FRAME_ERROR', `a frame of ${size} bytes exceeds the frame_max of ${this.frameMax}`)
    return size + 1
  }
}

function decodePayload(type: number, bytes: Buffer): Payload {
  if (type === FRAME_TYPES.method) return decodeMethod(bytes)
  if (type === FRAME_TYPES.body) return { is: 'content body', bytes }
  if (type === FRAME_TYPES.heartbeat) return { is: 'heartbeat' }
  if (type !== FRAME_TYPES.header) throw new AmqpError('FRAME_ERROR', `the frame type ${type} is unknown`)
  const reader = new FieldReader(bytes)
  const [classId, _weight] = [reader.short(), reader.short()]
  if (classId !== BASIC_CLASS) throw new AmqpError('UNEXPECTED_FRAME', `a content header has class ${classId}, expected ${BASIC_CLASS}`)
  return { is: 'content header', bodyBytes: Number(reader.longLong()), properties: reader.rest() }
}

export function encodeContentHeader(bodyBytes: number, properties: Buffer): Buffer {
  const writer = new FieldWriter()
  writer.short(BASIC_CLASS)
  writer.short(0)
  writer.longLong(BigInt(bodyBytes))
  writer.raw(properties)
  return writer.finish()
}

export function writeFrame(writer: FieldWriter, type: number, channel: number, payload: Buffer): void {
  writer.octet(type)
  writer.short(channel)
  writer.longString(payload)
  writer.octet(FRAME_END)
}

/** Refuses a connection in place of `connection.start`, so that the client does not send its password. */
export function refusalFrame({ message }: Error): Buffer {
  const writer = new FieldWriter()
  writeFrame(writer, FRAME_TYPES.method, 0, encodeMethod(closeMethod('connection.close', new AmqpError('ACCESS_REFUSED', message))))
  return writer.finish()
}

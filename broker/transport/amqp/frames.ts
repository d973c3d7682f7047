/** AMQP framing. After the protocol header, each frame has a type, a channel number, a payload with its length, and an end marker. */
import { FieldReader, FieldWriter } from '../../exchanges/operations/field-codec.ts'
import { AmqpError } from './errors.ts'
import { closeMethod, type Method, readMethod, writeMethod } from './methods.ts'

export const PROTOCOL_HEADER = Buffer.from('AMQP\x00\x00\x09\x01')
export const FRAME_TYPES = { method: 1, header: 2, body: 3, heartbeat: 8 } as const
export const FRAME_OVERHEAD_BYTES = 8
export const FRAME_BYTES_MIN = 4096
export const FRAME_BYTES_MAX = 128 * 1024

const FRAME_HEADER_BYTES = 7
const FRAME_END = 0xce
const BASIC_CLASS = 60
const EMPTY = Buffer.alloc(0)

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

/** One frame counts as the fixed overhead of a connection. `IncomingMessages` reserves the memory of whole messages. */
export class FrameDecoder {
  frameMax: number = FRAME_BYTES_MAX
  #bytes: Buffer = EMPTY
  /** The start of the next frame in `#bytes`. */
  #position = 0
  /** Joins the chunks that the next frame spans. */
  #joined: FieldWriter | undefined
  #isAtStart = true

  /** Keeps `chunk`. */
  push(chunk: Buffer): void {
    if (this.#joined === undefined && this.#bytes.length > 0) {
      const rest = this.#bytes.subarray(this.#position)
      this.#joined = new FieldWriter(rest.length + chunk.length)
      this.#joined.raw(rest)
    }
    this.#joined?.raw(chunk)
    this.#bytes = this.#joined?.finish() ?? chunk
    this.#position = 0
  }

  /** Returns undefined if the next frame is incomplete. */
  next(): Frame | undefined {
    const bytes = this.#bytes
    const at = this.#position
    const start = at + FRAME_HEADER_BYTES
    if (start > bytes.length) return undefined
    // The protocol header is as long as an empty frame.
    const size = this.#isAtStart ? 0 : bytes.readUInt32BE(at + 3)
    // Some clients do not count the overhead, which RabbitMQ tolerates.
    if (size > this.frameMax) throw new AmqpError('FRAME_ERROR', `a frame of ${size} bytes exceeds the frame_max of ${this.frameMax}`)
    const end = start + size
    if (end >= bytes.length) return undefined
    this.#position = end + 1
    this.#joined = undefined
    if (this.#position === bytes.length) this.#bytes = EMPTY
    if (this.#isAtStart) {
      this.#isAtStart = false
      return { channel: 0, payload: { is: 'protocol header', isSupported: PROTOCOL_HEADER.equals(bytes.subarray(at, end + 1)) } }
    }
    if (bytes[end] !== FRAME_END) throw new AmqpError('FRAME_ERROR', 'a frame does not end with the byte 0xCE')
    return { channel: bytes.readUInt16BE(at + 1), payload: readPayload(bytes.readUInt8(at), new FieldReader(bytes, start, end)) }
  }
}

/** Copies the content, so that a small message does not keep its whole chunk in memory. */
function readPayload(type: number, reader: FieldReader): Payload {
  if (type === FRAME_TYPES.method) return readMethod(reader)
  if (type === FRAME_TYPES.body) return { is: 'content body', bytes: copyOf(reader.rest()) }
  if (type === FRAME_TYPES.heartbeat) return { is: 'heartbeat' }
  if (type !== FRAME_TYPES.header) throw new AmqpError('FRAME_ERROR', `the frame type ${type} is unknown`)
  const [classId, _weight] = [reader.short(), reader.short()]
  if (classId !== BASIC_CLASS) throw new AmqpError('UNEXPECTED_FRAME', `a content header has class ${classId}, expected ${BASIC_CLASS}`)
  return { is: 'content header', bodyBytes: Number(reader.longLong()), properties: copyOf(reader.rest()) }
}

function copyOf(bytes: Buffer): Buffer {
  const copy = Buffer.allocUnsafe(bytes.length)
  copy.set(bytes)
  return copy
}

export function writeMethodFrame(writer: FieldWriter, channel: number, method: Method): void {
  const start = beginFrame(writer, FRAME_TYPES.method, channel)
  try {
    writeMethod(writer, method)
  } catch (error) {
    // The frame that reports the error must not follow a partial one.
    writer.truncate(start - FRAME_HEADER_BYTES)
    throw error
  }
  endFrame(writer, start)
}

export function writeHeaderFrame(writer: FieldWriter, channel: number, bodyBytes: number, properties: Buffer): void {
  const start = beginFrame(writer, FRAME_TYPES.header, channel)
  writer.short(BASIC_CLASS)
  writer.short(0)
  writer.long(Math.floor(bodyBytes / 2 ** 32))
  writer.long(bodyBytes >>> 0)
  writer.raw(properties)
  endFrame(writer, start)
}

export function writeFrame(writer: FieldWriter, type: number, channel: number, payload: Buffer): void {
  const start = beginFrame(writer, type, channel)
  writer.raw(payload)
  endFrame(writer, start)
}

function beginFrame(writer: FieldWriter, type: number, channel: number): number {
  writer.octet(type)
  writer.short(channel)
  return writer.beginLongString()
}

function endFrame(writer: FieldWriter, start: number): void {
  writer.endLongString(start)
  writer.octet(FRAME_END)
}

/** Refuses a connection in place of `connection.start`, so that the client does not send its password. */
export function refusalFrame({ message }: Error): Buffer {
  const writer = new FieldWriter()
  writeMethodFrame(writer, 0, closeMethod('connection.close', new AmqpError('ACCESS_REFUSED', message)))
  return writer.finish()
}

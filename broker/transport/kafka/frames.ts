/** Kafka framing: a 4-byte length followed by a request or a response. */
import { allocateMessage } from '../../../protocol/bytes/message-pool.ts'
import { FrameReader as Reader } from '../../../protocol/grpc/frame-reader.ts'
import { codecOf, type Draft, type Fields } from './schema.ts'
import { malformed, WireReader, WireWriter } from './wire.ts'

export { SMALL_FRAME_BYTES } from '../../../protocol/grpc/frame-reader.ts'

const LENGTH_BYTES = 4

/** The size of the smallest request: API key, version, correlation id and a null client id. */
export const REQUEST_BYTES_MIN = 10

export class FrameReader extends Reader {
  /**
   * `sizeLimits` returns the minimum and maximum size of the next frame. `hasRoom` reserves memory for a large frame, and returns false if
   * the frame must wait.
   */
  constructor(sizeLimits: () => readonly [number, number], hasRoom: (bytes: number) => boolean) {
    const lengthIn = (frame: Buffer): number => {
      const bytes = frame.readInt32BE()
      const [min, max] = sizeLimits()
      if (bytes >= min && bytes <= max) return bytes
      throw malformed(`the request size is ${bytes} bytes, expected ${min} to ${max}`)
    }
    super({ headerBytes: LENGTH_BYTES, lengthIn, hasRoom, allocate: allocateMessage })
  }
}

/** Prefixes a SASL token with its length, as used in both directions after SaslHandshake v0. */
export function withLengthPrefix(frame: Buffer): Buffer {
  const size = Buffer.alloc(LENGTH_BYTES)
  size.writeInt32BE(frame.length)
  return Buffer.concat([size, frame])
}

export interface RequestHeader {
  readonly apiKey: number
  readonly version: number
  readonly correlationId: number
  readonly clientId: string | undefined
}

/** Reads the header fields that all versions share. In a flexible version, the caller must read the tagged fields that follow. */
export function readRequestHeader(reader: WireReader): RequestHeader {
  const apiKey = reader.int16()
  const version = reader.int16()
  const correlationId = reader.int32()
  return { apiKey, version, correlationId, clientId: reader.string(false) || undefined }
}

/** Encodes a response with its length and header, as a list of buffers to write in order. */
export function responseFrame<const F extends Fields>(
  correlationId: number,
  { fields, version, isFlexible, hasTags }: { fields: F; version: number; isFlexible: boolean; hasTags: boolean },
  response: Draft<F>,
): readonly Buffer[] {
  const writer = new WireWriter()
  writer.int32(0)
  writer.int32(correlationId)
  if (hasTags) writer.uvarint(0)
  codecOf(fields, version, isFlexible).write(writer, response)
  const pieces = writer.finish()
  pieces[0]?.writeInt32BE(writer.length - LENGTH_BYTES)
  return pieces
}

/** A minimal Kafka client that sends individual protocol requests exactly as given. */
import net from 'node:net'
import { codecOf, type Draft, type Fields, type Message, type Schema } from '../../broker/transport/kafka/schema.ts'
import { API_VERSIONS } from '../../broker/transport/kafka/schemas/metadata.ts'
import { WireReader, WireWriter } from '../../broker/transport/kafka/wire.ts'

interface Awaited {
  readonly read: (reader: WireReader) => unknown
  resolve(message: unknown): void
  reject(error: Error): void
}

export class RawClient implements Disposable {
  readonly socket: net.Socket
  /** Resolves when the connection has closed. */
  readonly closed: Promise<void>
  /** The correlation ids of the responses, in order of arrival. */
  readonly answered: number[] = []
  readonly #awaited = new Map<number, Awaited>()
  #received: Buffer = Buffer.alloc(0)
  #correlationId = 0

  constructor(socket: net.Socket) {
    this.socket = socket
    this.closed = new Promise((resolve) => socket.once('close', () => resolve()))
    socket.on('error', () => {})
    socket.on('data', (chunk: Buffer) => this.#receive(chunk))
    socket.on('close', () => {
      for (const { reject } of this.#awaited.values()) reject(new Error('the connection was ended'))
    })
  }

  static async connect(port: number): Promise<RawClient> {
    const socket = net.connect({ host: '127.0.0.1', port, noDelay: true })
    await new Promise<void>((resolve, reject) => socket.once('connect', resolve).once('error', reject))
    return new RawClient(socket)
  }

  /** Sends a request, and resolves with its response, decoded as version `answeredIn`. */
  ask<const S extends Schema>(
    schema: S,
    version: number,
    message: Draft<S['request']>,
    answeredIn: number = version,
  ): Promise<Message<S['response']>> {
    const correlationId = ++this.#correlationId
    const isFlexible = answeredIn >= schema.flexible
    const answer = Promise.withResolvers<unknown>()
    // Avoids an unhandled rejection if the caller ignores the response.
    answer.promise.catch(() => {})
    const read = (reader: WireReader): unknown => {
      if (isFlexible && schema.key !== API_VERSIONS.key) reader.tags(() => {})
      const response = codecOf<Fields>(schema.response, answeredIn, isFlexible).read(reader)
      if (reader.bytesLeft > 0)
        throw new Error(`${reader.bytesLeft} bytes are left behind a response of API ${schema.key}, version ${answeredIn}`)
      return response
    }
    this.#awaited.set(correlationId, { read, ...answer })
    this.socket.write(requestFrame(schema, version, correlationId, message))
    return answer.promise as Promise<Message<S['response']>>
  }

  [Symbol.dispose](): void {
    this.socket.destroy()
  }

  #receive(chunk: Buffer): void {
    this.#received = Buffer.concat([this.#received, chunk])
    while (this.#received.length >= 4 && this.#received.length >= 4 + this.#received.readInt32BE()) {
      const end = 4 + this.#received.readInt32BE()
      const reader = new WireReader(this.#received.subarray(4, end))
      this.#received = this.#received.subarray(end)
      const correlationId = reader.int32()
      this.answered.push(correlationId)
      const awaited = this.#awaited.get(correlationId)
      this.#awaited.delete(correlationId)
      try {
        awaited?.resolve(awaited.read(reader))
      } catch (error) {
        awaited?.reject(error as Error)
      }
    }
  }
}

export function requestFrame<const S extends Schema>(
  schema: S,
  version: number,
  correlationId: number,
  message: Draft<S['request']>,
): Buffer {
  const isFlexible = version >= schema.flexible
  const writer = new WireWriter()
  writer.int16(schema.key)
  writer.int16(version)
  writer.int32(correlationId)
  writer.string('raw', false)
  if (isFlexible) writer.uvarint(0)
  codecOf<S['request']>(schema.request, version, isFlexible).write(writer, message)
  const size = Buffer.alloc(4)
  size.writeInt32BE(writer.length)
  return Buffer.concat([size, ...writer.finish()])
}

/** AMQP clients for tests: amqplib, and a client that sends single frames. Both are disconnected after the test. */
import net from 'node:net'
import tls from 'node:tls'
import { type ChannelModel, connect } from 'amqplib'
import { onTestFinished } from 'vitest'
import type { FieldTable } from '../../../broker/exchanges/message.ts'
import { FieldWriter } from '../../../broker/exchanges/operations/field-codec.ts'
import {
  FRAME_TYPES,
  FrameDecoder,
  type Payload,
  PROTOCOL_HEADER,
  writeFrame,
  writeHeaderFrame,
  writeMethodFrame,
} from '../../../broker/transport/amqp/frames.ts'
import type { Method } from '../../../broker/transport/amqp/methods.ts'
import type { TestNode } from '../cluster-support.ts'
import type { Deployment, User } from '../topologies.ts'

/** By default, connects to the entry node as the default user. */
export function amqpTo(
  cluster: Deployment,
  { node = cluster.entry, user = cluster.user, vhost = '' }: { node?: TestNode; user?: User | undefined; vhost?: string } = {},
): Promise<ChannelModel> {
  const prefix = user === undefined ? 'amqp://' : `amqps://token:${encodeURIComponent(user.token)}@`
  return amqpAt(`${prefix}${node.address}/${vhost}`)
}

export async function amqpAt(url: string, options: object = {}): Promise<ChannelModel> {
  const connection = await connect(url, { noDelay: true, ...options })
  connection.on('error', () => {})
  onTestFinished(() => connection.close().catch(() => {}))
  return connection
}

export function frame(type: number, payload: Buffer, channel = 1): Buffer {
  const writer = new FieldWriter()
  writeFrame(writer, type, channel, payload)
  return writer.finish()
}

export function method(fields: Method, channel = 1): Buffer {
  const writer = new FieldWriter()
  writeMethodFrame(writer, channel, fields)
  return writer.finish()
}

export const body = (bytes: number, channel = 1): Buffer => frame(FRAME_TYPES.body, Buffer.alloc(bytes), channel)

export const PUBLISH = { is: 'basic.publish', reserved: 0, exchange: '', routingKey: 'none', mandatory: true, immediate: false } as const

/** The frames of an unroutable mandatory message, up to its body. */
export function publishHead(bodyBytes: number, channel = 1, properties: Buffer = Buffer.alloc(2)): Buffer {
  const writer = new FieldWriter()
  writeHeaderFrame(writer, channel, bodyBytes, properties)
  return Buffer.concat([method(PUBLISH, channel), writer.finish()])
}

const CLIENT_PROPERTIES: FieldTable = new Map([
  ['capabilities', { type: 'F', value: new Map([['consumer_cancel_notify', { type: 't', value: true }]]) }],
])

/** Reads its socket only during `next`. */
export class RawClient {
  readonly socket: net.Socket
  readonly #chunks: AsyncIterator<Buffer>
  readonly #frames = new FrameDecoder()

  constructor({ entry: { port }, isSecured }: Pick<Deployment, 'entry' | 'isSecured'>) {
    this.socket = isSecured ? tls.connect(port, '127.0.0.1') : net.connect(port, '127.0.0.1')
    this.socket.on('error', () => {})
    this.#chunks = this.socket[Symbol.asyncIterator]()
    this.#frames.push(PROTOCOL_HEADER)
    onTestFinished(() => void this.socket.destroy())
  }

  /** Sends the handshake and opens channel 1, without waiting for the replies. */
  static open(cluster: Deployment, tune: Partial<Method<'connection.tune-ok'>> = {}, virtualHost = '/'): RawClient {
    const response = Buffer.from(`\0token\0${cluster.user?.token}`)
    return new RawClient(cluster).send(
      PROTOCOL_HEADER,
      method({ is: 'connection.start-ok', properties: CLIENT_PROPERTIES, mechanism: 'PLAIN', response, locale: '' }, 0),
      method({ is: 'connection.tune-ok', channelMax: 0, frameMax: 0, heartbeat: 0, ...tune }, 0),
      method({ is: 'connection.open', virtualHost, reserved: '', insist: false }, 0),
      method({ is: 'channel.open', reserved: '' }),
    )
  }

  send(...frames: readonly Buffer[]): this {
    this.socket.write(Buffer.concat(frames))
    return this
  }

  /** Skips to the next frame of this kind. */
  async next<Kind extends Payload['is']>(kind: Kind): Promise<Extract<Payload, { is: Kind }>> {
    for (;;) {
      const payload = this.#frames.next()?.payload
      if (payload?.is === kind) return payload as Extract<Payload, { is: Kind }>
      if (payload?.is === 'connection.close' || payload?.is === 'channel.close') throw new Error(payload.replyText)
      if (payload !== undefined) continue
      const { done, value } = await this.#chunks.next()
      if (done) throw new Error('the connection has ended')
      this.#frames.push(value)
    }
  }

  async error(kind: 'connection.close' | 'channel.close' = 'connection.close'): Promise<string> {
    const { replyCode, replyText } = await this.next(kind)
    return `${replyCode} ${replyText}`
  }
}

/**
 * One AMQP connection: performs the handshake, passes frames to their channels, and decides when to read and when to close.
 *
 * Channels run concurrently, each one method at a time. Frames are not queued: the socket is paused while the next frame's channel is busy,
 * while a message waits for memory, while the session is blocked, and while the client does not read its replies.
 */
import type net from 'node:net'
import type { Log, Timer } from '../../../runtime/runtime.ts'
import type { Broker } from '../../broker.ts'
import { openSession } from '../../exchanges/operations/open-session.ts'
import { ConnectionContext } from '../connection-context.ts'
import { startHandshakeTimer } from '../handshake-timer.ts'
import type { ConnectionOptions } from '../session-server.ts'
import { AmqpChannel, type ChannelHost } from './channel.ts'
import { AmqpError, truncated } from './errors.ts'
import { type Frame, FrameDecoder, type Payload, PROTOCOL_HEADER } from './frames.ts'
import { authenticate, frameMaxOf, type Reauthenticate, startMethod, TUNE, traitsOf } from './handshake.ts'
import { IncomingMessages } from './incoming-messages.ts'
import { closeMethod, type Method, type MethodName } from './methods.ts'
import { Output } from './output.ts'

/** What the client sends on channel 0, in order. */
const LIFECYCLE = ['protocol header', 'connection.start-ok', 'connection.tune-ok', 'connection.open', 'connection.close'] as const

/** Bounds the memory of concurrent methods and their replies. */
const BUSY_CHANNELS_MAX = 16

/** Shorter pauses are ordinary back pressure, and are not reported with `connection.blocked`. */
const BLOCKED_NOTICE_MS = 1000

/** How long a client has to read the last frames. */
const CLOSE_GRACE_MS = 1000

export class AmqpConnection {
  readonly #broker: Broker
  readonly #log: Log
  readonly #socket: net.Socket
  readonly #context: ConnectionContext
  readonly #frames = new FrameDecoder()
  readonly #incoming: IncomingMessages
  readonly #output: Output
  readonly #channels = new Map<number, AmqpChannel>()
  /** The numbers of the channels with a method in progress. */
  readonly #busy = new Set<number>()
  /** The index in `LIFECYCLE` of the next expected frame. */
  #stage = 0
  #client = traitsOf(new Map())
  /** Undefined if authentication is off. */
  #reauthenticate: Reauthenticate | undefined
  /** Set when the handshake is complete. */
  #host: ChannelHost | undefined
  /** A frame that has been received but cannot be handled yet. */
  #next: Frame | undefined
  #blocked: { readonly timer: Timer; isReported: boolean } | undefined
  /** The timeout of the handshake, and later that of closing. */
  #deadline: Timer
  #heartbeats: Timer | undefined
  /** The half heartbeat intervals since the client last sent anything. */
  #silentTicks = 0
  #isClosing = false

  constructor({ broker, log, socket, listenerIndex, readBudget }: ConnectionOptions) {
    const { handshakeTimeoutMs, keepaliveIntervalMs } = broker.config.limits
    const process = (): void => this.#process()
    const fail = (error: unknown): void => this.#fail(error)
    this.#broker = broker
    this.#log = log
    this.#socket = socket
    this.#context = new ConnectionContext(socket, listenerIndex, broker)
    this.#incoming = new IncomingMessages(readBudget, { admitted: process, evicted: fail })
    this.#output = new Output(socket, broker, { writable: (is) => this.#host?.session.setWritable(is), sent: process, failed: fail })
    this.#deadline = startHandshakeTimer(broker.runtime.timers, handshakeTimeoutMs, () =>
      fail(new AmqpError('CONNECTION_FORCED', `the handshake took more than ${handshakeTimeoutMs / 1000} s`)),
    )
    socket.setKeepAlive(true, keepaliveIntervalMs)
    // The frames that a client has sent before disconnecting are still handled.
    socket.allowHalfOpen = true
    socket.on('end', process)
    socket.on('data', (chunk: Buffer) => {
      if (this.#isClosing) return
      this.#silentTicks = 0
      this.#frames.push(chunk)
      process()
    })
    socket.on('close', () => {
      this.#deadline.cancel()
      void this.#close()
    })
  }

  /** Handles the buffered frames. Keeps reading the socket only if none is left waiting. */
  #process(): void {
    try {
      while (!this.#isClosing) {
        const frame = (this.#next ??= this.#frames.next())
        if (frame === undefined || this.#mustWait(frame)) break
        this.#next = undefined
        const pending = this.#handle(frame)
        if (pending !== undefined) void this.#occupy(frame.channel, pending)
      }
    } catch (error) {
      this.#fail(error)
    }
    if (this.#isClosing) return
    this.#incoming.setReading(this.#next === undefined)
    if (this.#next !== undefined) this.#socket.pause()
    else if (!this.#socket.readableEnded) this.#socket.resume()
    else if (this.#busy.size === 0) void this.#close()
  }

  #mustWait({ channel, payload }: Frame): boolean {
    if (payload.is === 'heartbeat') return false
    if (channel === 0) return this.#busy.size > 0
    if (this.#busy.has(0) || this.#busy.has(channel) || this.#busy.size >= BUSY_CHANNELS_MAX) return true
    return this.#incoming.isWaitingForMemory || this.#output.hasTooManyReplies || this.#blocked !== undefined
  }

  async #occupy(channel: number, pending: Promise<void>): Promise<void> {
    this.#busy.add(channel)
    await pending.catch((error: unknown) => this.#fail(error))
    this.#busy.delete(channel)
    this.#process()
  }

  #handle({ channel: number, payload }: Frame): Promise<void> | void {
    if (number === 0) return payload.is === 'heartbeat' ? undefined : this.#advance(payload)
    if (this.#host === undefined) throw new AmqpError('COMMAND_INVALID', `received ${payload.is} on channel ${number} during the handshake`)
    const channel = this.#channels.get(number)
    if (payload.is === 'channel.open') {
      if (channel !== undefined) throw new AmqpError('CHANNEL_ERROR', `channel ${number} is already open`)
      if (number > TUNE.channelMax) throw new AmqpError('NOT_ALLOWED', `channel ${number} exceeds the channel_max of ${TUNE.channelMax}`)
      this.#channels.set(number, new AmqpChannel(number, this.#host))
    } else if (channel !== undefined) return channel.handle(payload)
    // If both sides close a channel at the same time, the client's reply arrives after the channel has ended.
    else if (payload.is !== 'channel.close-ok') throw new AmqpError('CHANNEL_ERROR', `channel ${number} is not open`)
  }

  async #advance(payload: Payload): Promise<void> {
    if (payload.is === 'connection.close') return this.#close({ is: 'connection.close-ok' })
    if (payload.is === 'connection.update-secret' && this.#host !== undefined) return this.#updateSecret(this.#host, payload.secret)
    const expected = LIFECYCLE[this.#stage++]
    if (payload.is !== expected) throw new AmqpError('COMMAND_INVALID', `expected ${expected} on channel 0, but received ${payload.is}`)
    const { guard } = this.#broker
    switch (payload.is) {
      case 'protocol header':
        if (payload.isSupported) return this.#output.send(0, startMethod(guard, this.#context.peer))
        this.#report('amqp.connection-ended', new AmqpError('NOT_IMPLEMENTED', 'the client uses another version than AMQP 0-9-1'))
        this.#socket.write(PROTOCOL_HEADER)
        return this.#close()
      case 'connection.start-ok':
        this.#client = traitsOf(payload.properties)
        this.#context.clientId = this.#client.name && truncated(this.#client.name)
        if (guard !== undefined) this.#reauthenticate = await authenticate(guard, this.#context, payload)
        return this.#output.send(0, TUNE)
      case 'connection.tune-ok':
        this.#frames.frameMax = this.#output.frameMax = frameMaxOf(payload)
        return this.#startHeartbeats(payload.heartbeat)
      case 'connection.open':
        return this.#open(payload.virtualHost)
    }
  }

  async #open(virtualHost: string): Promise<void> {
    const session = await openSession(this.#context, this.#broker, virtualHost, {
      blocked: (reason) => this.#setBlocked(reason),
      failed: (error) => this.#fail(error),
    })
    if (this.#isClosing) return session.close()
    this.#deadline.cancel()
    this.#host = {
      session,
      client: this.#client,
      output: this.#output,
      incoming: this.#incoming,
      failed: (error, cause) => (error.endsConnection ? this.#fail(error, cause) : this.#report('amqp.channel-ended', error)),
      closed: (number) => this.#channels.delete(number),
    }
    this.#output.send(0, { is: 'connection.open-ok', reserved: '' })
  }

  async #updateSecret({ session }: ChannelHost, secret: Buffer): Promise<void> {
    if (this.#reauthenticate !== undefined) this.#context.access = await this.#reauthenticate(secret.toString())
    if (this.#isClosing) return
    session.renewLogin()
    this.#output.send(0, { is: 'connection.update-secret-ok' })
  }

  /** Sends two heartbeats per interval, and closes the connection after two intervals of silence while it was being read. */
  #startHeartbeats(seconds: number): void {
    if (seconds === 0) return
    this.#heartbeats = this.#broker.runtime.timers.every(seconds * 500, () => {
      this.#output.heartbeat()
      if (this.#next === undefined && ++this.#silentTicks > 4)
        this.#fail(new AmqpError('CONNECTION_FORCED', `the client sent no heartbeat for ${2 * seconds} s`))
    })
  }

  #setBlocked(reason: string | undefined): void {
    if (this.#isClosing) return
    if (reason !== undefined) {
      const report = (): void => {
        blocked.isReported = this.#client.acceptsBlocked
        if (blocked.isReported) this.#output.send(0, { is: 'connection.blocked', reason: truncated(reason) })
      }
      const blocked = (this.#blocked ??= { timer: this.#broker.runtime.timers.after(BLOCKED_NOTICE_MS, report), isReported: false })
      return
    }
    if (this.#blocked?.isReported) this.#output.send(0, { is: 'connection.unblocked' })
    this.#blocked?.timer.cancel()
    this.#blocked = undefined
    // Deferred, because the session is in the middle of an operation.
    queueMicrotask(() => this.#process())
  }

  #fail(thrown: unknown, cause?: MethodName): void {
    if (this.#isClosing) return
    const error = AmqpError.from(thrown)
    this.#report('amqp.connection-ended', error)
    void this.#close(closeMethod('connection.close', error, cause))
  }

  #report(event: string, { code, message, cause }: AmqpError): void {
    const details = { peer: this.#context.peer, clientId: this.#context.clientId, reason: message }
    if (code === 'INTERNAL_ERROR') this.#log.error(event, { ...details, error: cause })
    else this.#log.info(event, details)
  }

  /** Completes the publishes in flight, requeues the deliveries, and then sends `last`. Further input is discarded. */
  async #close(last?: Method): Promise<void> {
    if (this.#isClosing) return
    this.#isClosing = true
    this.#deadline.cancel()
    this.#blocked?.timer.cancel()
    this.#incoming.close()
    this.#socket.resume()
    await this.#host?.session.close()
    this.#heartbeats?.cancel()
    this.#context.abort()
    if (this.#socket.destroyed) return
    if (last !== undefined) this.#output.send(0, last)
    this.#output.end()
    this.#deadline = this.#broker.runtime.timers.after(CLOSE_GRACE_MS, () => this.#socket.destroy())
  }
}

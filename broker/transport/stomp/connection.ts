/**
 * One STOMP connection: performs the handshake, handles one frame at a time, and decides when to read and when to close.
 *
 * The socket is paused while a frame is being handled, while the session is blocked, and while the client does not read its receipts.
 */
import { SMALL_FRAME_BYTES } from '../../../protocol/grpc/frame-reader.ts'
import type { Timer } from '../../../runtime/runtime.ts'
import { nextTurn } from '../../../runtime/turns.ts'
import { ExchangeError } from '../../exchanges/operations/exchange-error.ts'
import { openSession } from '../../exchanges/operations/open-session.ts'
import type { Session, SessionEvents } from '../../exchanges/session-types.ts'
import { ConnectionContext } from '../connection-context.ts'
import { startHandshakeTimer } from '../handshake-timer.ts'
import { SendBuffer } from '../send-buffer.ts'
import type { ConnectionOptions } from '../session-server.ts'
import { socketWire, type Wire } from '../wire.ts'
import { Commands } from './commands.ts'
import { checkedName } from './destinations.ts'
import { errorFrame, type Frame } from './frames.ts'
import { authenticate, connectedFrame, type Handshake, negotiate } from './handshake.ts'
import { Input } from './input.ts'

const HEARTBEAT = Buffer.from('\n')

/** One WebSocket message can hold a million frames, which must not delay other connections. */
const FRAMES_PER_TURN = 1000

/** How long a client has to read the last frames. */
const CLOSE_GRACE_MS = 5000

/** After this time, the remaining frames of a client that has disconnected must fit into the receive budget. */
const DRAIN_MS = 30_000

export class StompConnection {
  readonly #options: ConnectionOptions
  readonly #wire: Wire
  readonly #context: ConnectionContext
  readonly #input: Input
  readonly #output: SendBuffer
  readonly #heartbeats: Timer[] = []
  #session: Session | undefined
  #commands: Commands | undefined
  /** A frame that has been received but cannot be handled yet. */
  #next: Frame | undefined
  #isHandling = false
  #frameCount = 0
  /** The timeout of the handshake, and later that of closing. */
  #deadline: Timer
  /** The half heartbeat intervals since the client last sent anything. */
  #silentTicks = 0
  #isBlocked = false
  #hasEnded = false
  #isClosing = false

  constructor(options: ConnectionOptions, wire: Wire = socketWire(options.socket)) {
    const { broker, socket, listenerIndex, readBudget } = options
    const { handshakeTimeoutMs, keepaliveIntervalMs } = broker.config.limits
    const failed = (error: unknown): void => this.#fail(error)
    const writable = (isWritable: boolean): void => this.#session?.setWritable(isWritable && socket.writable)
    this.#options = options
    this.#wire = wire
    this.#context = new ConnectionContext(socket, listenerIndex, broker)
    this.#input = new Input(wire, readBudget, failed)
    this.#output = new SendBuffer(socket, broker, { writable, sent: () => this.#next && this.#process(), failed })
    this.#deadline = startHandshakeTimer(broker.runtime.timers, handshakeTimeoutMs, () =>
      failed(new ExchangeError('CONNECTION_FORCED', `the handshake took more than ${handshakeTimeoutMs / 1000} s`)),
    )
    socket.setKeepAlive(true, keepaliveIntervalMs)
    socket.on('close', () => {
      writable(false)
      this.#deadline.cancel()
      if (!this.#isClosing) this.#deadline = broker.runtime.timers.after(DRAIN_MS, () => this.#retainInput())
    })
    wire.listen({
      received: (chunk) => {
        this.#silentTicks = 0
        if (chunk !== undefined) this.#input.frames.push(chunk)
        this.#process()
      },
      ended: () => {
        this.#hasEnded = true
        this.#process()
      },
      failed,
    })
    this.#process()
  }

  #process(): void {
    if (this.#isClosing || this.#isHandling) return
    try {
      const frame = (this.#next ??= this.#input.frames.next())
      if (frame === undefined) return this.#hasEnded ? void this.#close() : this.#input.resume(this.#commands !== undefined)
      this.#input.pause()
      if (frame.command === 'SEND') this.#session?.checkQuota()
      if (this.#isBlocked || this.#output.hasTooManyReplies || this.#commands?.hasTooManyReceipts) return
      this.#next = undefined
      void this.#handle(frame)
    } catch (error) {
      this.#fail(error)
    }
  }

  async #handle(frame: Frame): Promise<void> {
    this.#isHandling = true
    const handled = this.#commands?.handle(frame) ?? this.#connect(frame)
    await handled.catch((error: unknown) => this.#fail(error, frame.headers.get('receipt')))
    // The frame keeps its receive memory until the input resumes.
    if (frame.body.length > SMALL_FRAME_BYTES) await this.#session?.whenWithinLimit()
    if (++this.#frameCount % FRAMES_PER_TURN === 0) await nextTurn(this.#options.broker.runtime.timers)
    this.#isHandling = false
    this.#process()
  }

  async #connect(frame: Frame): Promise<void> {
    const { broker, socket } = this.#options
    const context = this.#context
    const handshake = negotiate(frame)
    context.clientId = checkedName(frame.headers.get('client-id') ?? '') || undefined
    if (broker.guard !== undefined) context.access = await authenticate(broker.guard, context.peer, frame, this.#wire.loginReason)
    const events: SessionEvents = {
      blocked: (reason) => {
        this.#isBlocked = reason !== undefined
        // Deferred, because the session is in the middle of an operation.
        queueMicrotask(() => this.#process())
      },
      failed: (error) => this.#fail(error),
    }
    // Many clients send the name of the server or of its load balancer as `host`.
    this.#session = await openSession(context, broker, handshake.virtualHost, events, '/')
    if (this.#isClosing) return this.#session.close()
    if (!socket.destroyed) this.#deadline.cancel()
    const sessionId = `session-${Buffer.from(broker.runtime.random.bytes(16)).toString('base64url')}`
    this.#input.frames.trimsValues = handshake.version === '1.0'
    this.#commands = new Commands({
      session: this.#session,
      sessionId,
      version: handshake.version,
      isClosing: () => this.#isClosing,
      reply: (reply) => this.#send(reply),
      deliver: (message) => this.#send(message, false),
      fail: (error, receipt) => this.#fail(error, receipt),
      close: () => void this.#close(),
    })
    this.#send(connectedFrame(handshake, sessionId))
    this.#startHeartbeats(handshake)
  }

  /** Sends two heartbeats per interval, and closes the connection after two intervals of silence while it was being read. */
  #startHeartbeats({ sendMs, receiveMs }: Handshake): void {
    const { broker, socket } = this.#options
    const { timers } = broker.runtime
    const check = (): void => {
      if (this.#input.isReading && ++this.#silentTicks > 4)
        this.#fail(new ExchangeError('CONNECTION_FORCED', `the client sent no heartbeat for ${receiveMs / 500} s`))
    }
    if (sendMs > 0) this.#heartbeats.push(timers.every(sendMs / 2, () => socket.writableLength === 0 && this.#send(HEARTBEAT)))
    if (receiveMs > 0) this.#heartbeats.push(timers.every(receiveMs / 2, check))
  }

  /** Combines the frames of one turn into one write. */
  #send(frame: Buffer, isReply = true): void {
    const { broker, socket } = this.#options
    if (!socket.writable) {
      // The next frame may be waiting for this reply to leave.
      if (isReply) queueMicrotask(() => this.#next && this.#process())
      return this.#session?.setWritable(false)
    }
    if (socket.writableCorked === 0) {
      socket.cork()
      broker.runtime.timers.nextTurn(() => socket.uncork())
    }
    this.#output.add(frame.length, isReply ? frame.length : 0, (sent) => this.#wire.write(frame, sent))
  }

  #retainInput(): void {
    if (!this.#input.retain()) this.#fail(new ExchangeError('RESOURCE_ERROR', 'there is no memory for the frames of a disconnected client'))
  }

  #fail(thrown: unknown, receipt?: string): void {
    if (this.#isClosing) return
    const error = ExchangeError.from(thrown)
    const details = { peer: this.#context.peer, clientId: this.#context.clientId, reason: error.message }
    if (error.code === 'INTERNAL_ERROR') this.#options.log.error('stomp.connection-ended', { ...details, error: error.cause })
    else this.#options.log.info('stomp.connection-ended', details)
    void this.#close(errorFrame(error, { 'receipt-id': receipt }))
  }

  /** Completes the publishes in flight, requeues the deliveries, and then sends `last`. Further input is discarded. */
  async #close(last?: Buffer): Promise<void> {
    if (this.#isClosing) return
    const { broker, socket } = this.#options
    this.#isClosing = true
    this.#deadline.cancel()
    this.#input.close()
    socket.removeAllListeners('data').resume()
    await this.#session?.close()
    for (const timer of this.#heartbeats) timer.cancel()
    this.#context.abort()
    if (socket.destroyed) return
    if (last !== undefined) this.#send(last)
    this.#wire.end()
    this.#deadline = broker.runtime.timers.after(CLOSE_GRACE_MS, () => socket.destroy())
  }
}

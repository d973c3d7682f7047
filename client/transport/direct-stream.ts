/**
 * A direct stream to a node: the messages of ProduceStream or FetchStream on a connection of their own, without HTTP/2. The contract has its
 * rules (`OpenStream`).
 *
 * Nothing is sent before the node has said that it speaks this. If it does not, or something in between does not let it through, the owner
 * is told, and takes gRPC.
 */
import net from 'node:net'
import { splitAddress } from '../../protocol/addresses.ts'
import { watchConnection, type WatchRules } from '../../protocol/connection-watch.ts'
import { DIRECT_PREFACE, EMPTY_MESSAGE, type DirectMethod, ENDS_WITH_ERROR, messageFrame } from '../../protocol/direct-stream.ts'
import { decodeErrorDetail } from '../../protocol/error-wire.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { OpenStream } from '../../protocol/gen/tidemark/v1/log.ts'
import { writeFrame } from '../../protocol/grpc-frame.ts'
import { MessageReader } from '../../protocol/message-reader.ts'
import { readMemory } from '../../protocol/read-memory.ts'
import type { TlsClient } from '../../runtime/tls-client.ts'
import type { MessageStream, StreamEvents } from './transport.ts'

export interface DirectCodec<Out, In> {
  readonly requestSerialize: (message: Out) => Buffer
  readonly responseDeserialize: (bytes: Buffer) => In
}

export interface DirectStreamOptions<Out, In> {
  readonly method: DirectMethod
  /** `host:port`. */
  readonly address: string
  readonly clientId: string
  /** What it shows of its caller. Undefined: nothing. */
  readonly authorization: string | undefined
  /** Undefined: without TLS. */
  readonly tls: TlsClient | undefined
  readonly codec: DirectCodec<Out, In>
  readonly watch: Omit<WatchRules, 'isAwaited' | 'ask'>
  readonly maxBytes: number
  readonly events: StreamEvents<In>
  /** The node has taken the connection and does not speak this. Nothing was sent of what the stream was given. */
  notSpoken(unsent: readonly Out[]): void
  /** Says why there is no connection, from the words of the system. */
  unreachable(details: string): TidemarkError
}

export class DirectStream<Out, In> implements MessageStream<Out> {
  readonly #options: DirectStreamOptions<Out, In>
  readonly #socket: net.Socket
  readonly #reader: MessageReader
  /** Until the node has answered. */
  #unsent: Out[] | undefined = []
  #awaitedCount = 0
  #isConnected = false
  #isOver = false
  /** The node has said why it ends the stream. */
  #isRefused = false
  #failure: TidemarkError | undefined

  constructor(options: DirectStreamOptions<Out, In>) {
    this.#options = options
    const { method, address, clientId, authorization = '', maxBytes } = options
    this.#reader = new MessageReader({
      maxBytes,
      message: (bytes, flags) => this.#message(bytes, flags),
      isPaused: () => this.#isOver,
      failed: (error) => this.#socket.destroy(TidemarkError.from(error)),
    })
    this.#socket = this.#connect()
    this.#socket.on(options.tls === undefined ? 'connect' : 'secureConnect', () => {
      this.#isConnected = true
    })
    this.#socket.on('error', (error) => {
      this.#failure = error instanceof TidemarkError ? error : options.unreachable(error.message)
    })
    this.#socket.on('close', () => this.#closed())
    watchConnection(this.#socket, {
      ...options.watch,
      isAwaited: () => this.#unsent !== undefined || this.#awaitedCount > 0,
      ask: () => this.#write(EMPTY_MESSAGE),
    })
    const first = { method, clientId, address, authorization }
    const opening = messageFrame((message: OpenStream) => OpenStream.encode(message).finish(), first)
    // One write: a node that does not know the preface must not get more after it has hung up, or its answer is lost.
    this.#write([Buffer.concat([Buffer.from(DIRECT_PREFACE), ...opening])])
  }

  #connect(): net.Socket {
    const { address, tls } = this.#options
    const { host, port } = splitAddress(address) ?? { host: address, port: 0 }
    // Under TLS there is no reading into given memory.
    if (tls !== undefined) return tls.connect(host, port).on('data', (chunk: Buffer) => this.#reader.push(chunk))
    const memory = readMemory()
    const onread = {
      buffer: memory,
      callback: (bytes: number): boolean => {
        this.#reader.push(memory.subarray(0, bytes))
        return true
      },
    }
    return net.connect({ host, port, noDelay: true, onread })
  }

  send(message: Out): void {
    if (this.#isOver) return
    if (this.#unsent === undefined) this.#send(message)
    else this.#unsent.push(message)
  }

  close(): void {
    this.#isOver = true
    this.#socket.destroy()
  }

  #send(message: Out): void {
    this.#awaitedCount++
    this.#write(messageFrame(this.#options.codec.requestSerialize, message))
  }

  #write(frame: readonly Buffer[]): void {
    writeFrame(this.#socket, frame, () => {})
  }

  #message(bytes: Buffer, flags: number): void {
    if (flags === ENDS_WITH_ERROR) {
      this.#isRefused = true
      this.#failure = decodeErrorDetail(bytes)
      this.#socket.destroy()
    } else if (this.#unsent !== undefined && bytes.length > 0) {
      this.#socket.destroy() // speaks something else
    } else if (this.#unsent !== undefined) {
      const unsent = this.#unsent
      this.#unsent = undefined
      for (const message of unsent) this.#send(message)
    } else if (bytes.length > 0) {
      this.#awaitedCount--
      this.#options.events.message(this.#options.codec.responseDeserialize(bytes))
    }
  }

  #closed(): void {
    if (this.#isOver) return
    this.#isOver = true
    const { address, events, notSpoken } = this.#options
    const unsent = this.#unsent
    // A node that does not know the preface says so in words, which are no message, and hangs up.
    if (unsent !== undefined && this.#isConnected && !this.#isRefused) notSpoken(unsent)
    else events.closed(this.#failure ?? new TidemarkError('UNAVAILABLE', `${address} ended the stream`))
  }
}

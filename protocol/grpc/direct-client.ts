/**
 * The connecting side of a direct stream, which carries the messages of one stream on a dedicated connection, without HTTP/2. The protocol is specified at
 * `OpenStream` in the gRPC API.
 *
 * Messages are held back until the node accepts the handshake. If the node or a proxy does not support direct streams, the owner falls back
 * to gRPC.
 */
import { splitAddress } from '../naming/addresses.ts'
import { watchConnection, type WatchRules } from './connection-watch.ts'
import { DIRECT_PREFACE, EMPTY_MESSAGE, type DirectMethod, ENDS_WITH_ERROR, messageFrame } from './direct-stream.ts'
import { decodeErrorDetail } from './error-wire.ts'
import { TidemarkError } from '../errors.ts'
import { OpenStream } from '../gen/tidemark/v1/log.ts'
import { writeFrame } from './grpc-frame.ts'
import { MessageReader } from './message-reader.ts'
import { isPushed, type MessageStream, type StreamEvents } from './message-stream.ts'
import { readMemory } from '../bytes/read-memory.ts'
import { type ClientSocket, connectSocket } from '../../runtime/client-socket.ts'
import type { TlsClient } from '../../runtime/tls-client.ts'

export interface DirectCodec<Out, In> {
  readonly requestSerialize: (message: Out) => Buffer
  readonly responseDeserialize: (bytes: Buffer) => In
}

export interface DirectStreamOptions<Out, In> {
  readonly method: DirectMethod
  /** The address of the node, as `host:port`. */
  readonly address: string
  readonly clientId: string
  /** The value of the `authorization` header, if any. */
  readonly authorization: string | undefined
  /** The proof of the cluster secret, if a node opens the stream. */
  readonly nodeProof?: string | undefined
  /** The cluster that the node must belong to, if any. */
  readonly clusterId?: string | undefined
  /** The TLS configuration. Undefined for a plaintext connection. */
  readonly tls: TlsClient | undefined
  readonly codec: DirectCodec<Out, In>
  readonly watch: Omit<WatchRules, 'isAwaited' | 'ping'>
  readonly maxBytes: number
  /** Returns the memory for a response. The default is a new buffer. */
  readonly allocate?: (bytes: number) => Buffer
  readonly events: StreamEvents<In>
  /**
   * Called if the peer accepts the connection but does not support direct streams, or (`isOnlyMethod`) not this method. `unsent` has all
   * messages passed to `send`.
   */
  onUnsupported(unsent: readonly Out[], isOnlyMethod: boolean): void
  /** Builds the error for a failed connection from the system's error message. */
  unreachable(details: string): TidemarkError
}

export class DirectStream<Out, In> implements MessageStream<Out> {
  readonly #options: DirectStreamOptions<Out, In>
  readonly #socket: ClientSocket
  readonly #reader: MessageReader
  /** Messages held back during the handshake. Undefined once the handshake has completed. */
  #unsent: Out[] | undefined = []
  #pendingCount = 0
  #isConnected = false
  #isClosed = false
  /** The node closed the stream with an error frame. */
  #hasErrorFrame = false
  #failure: TidemarkError | undefined

  constructor(options: DirectStreamOptions<Out, In>) {
    this.#options = options
    const { method, address, clientId, authorization = '', nodeProof = '', clusterId = '', maxBytes } = options
    this.#reader = new MessageReader({
      maxBytes,
      allocate: options.allocate,
      message: (bytes, flags) => this.#message(bytes, flags),
      isPaused: () => this.#isClosed,
      failed: (error) => this.#socket.destroy(TidemarkError.from(error)),
    })
    const peer = splitAddress(address) ?? { host: address, port: 0 }
    this.#socket = connectSocket({ ...peer, tls: options.tls, readBuffer: readMemory, received: (chunk) => this.#reader.push(chunk) })
    this.#socket.on(options.tls === undefined ? 'connect' : 'secureConnect', () => {
      this.#isConnected = true
    })
    this.#socket.on('error', (error) => {
      this.#failure = error instanceof TidemarkError ? error : options.unreachable(error.message)
    })
    this.#socket.on('close', () => this.#closed())
    // Like an idle gRPC channel, a call stream must not keep the process alive. The timer of a pending call does.
    if (method === 'CallStream') this.#socket.unref()
    watchConnection(this.#socket, {
      ...options.watch,
      isAwaited: () => this.#unsent !== undefined || this.#pendingCount > 0,
      ping: () => this.#write(EMPTY_MESSAGE),
    })
    const first = { method, clientId, address, authorization, nodeProof, clusterId }
    const opening = messageFrame((message: OpenStream) => OpenStream.encode(message).finish(), first)
    // Send the preface and the opening message in one write. A node without direct streams closes the connection after the preface, and
    // data that arrived after that would cause its response to be lost.
    this.#write([Buffer.concat([Buffer.from(DIRECT_PREFACE), ...opening])])
  }

  send(message: Out): void {
    if (this.#isClosed) return
    if (this.#unsent === undefined) this.#send(message)
    else this.#unsent.push(message)
  }

  close(): void {
    this.#isClosed = true
    this.#socket.destroy()
  }

  #send(message: Out): void {
    this.#pendingCount++
    this.#write(messageFrame(this.#options.codec.requestSerialize, message))
  }

  #write(frame: readonly Buffer[]): void {
    writeFrame(this.#socket, frame, () => {})
  }

  #message(bytes: Buffer, flags: number): void {
    if (flags === ENDS_WITH_ERROR) {
      this.#hasErrorFrame = true
      this.#failure = decodeErrorDetail(bytes)
      this.#socket.destroy()
    } else if (this.#unsent !== undefined && bytes.length > 0) {
      this.#socket.destroy() // a direct stream handshake is answered with an empty message, so this peer does not support it
    } else if (this.#unsent !== undefined) {
      const unsent = this.#unsent
      this.#unsent = undefined
      for (const message of unsent) this.#send(message)
    } else if (bytes.length > 0) {
      const response = this.#options.codec.responseDeserialize(bytes)
      if (!isPushed(response)) this.#pendingCount--
      this.#options.events.message(response)
    }
  }

  #closed(): void {
    if (this.#isClosed) return
    this.#isClosed = true
    const { address, events, onUnsupported } = this.#options
    const unsent = this.#unsent
    // A node without direct streams responds to the preface with plain text and closes the connection.
    const isUnsupported = this.#hasErrorFrame ? this.#failure?.code === 'UNSUPPORTED' : this.#isConnected
    if (unsent !== undefined && isUnsupported) onUnsupported(unsent, this.#hasErrorFrame)
    else events.closed(this.#failure ?? new TidemarkError('UNAVAILABLE', `${address} ended the stream`))
  }
}

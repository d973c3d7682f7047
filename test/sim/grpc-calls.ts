/** The client and server ends of a simulated gRPC call. Messages are serialized with the real codecs of the gRPC API. */
import { EventEmitter } from 'node:events'
import * as grpc from '@grpc/grpc-js'
import type { Connection } from './network.ts'
import type { SimProcess } from './process.ts'

export type Definition = grpc.MethodDefinition<unknown, unknown>

export interface Status {
  readonly code: number
  readonly details: string
  readonly metadata: grpc.Metadata
}

/** Receives the responses and the final status of a call. */
export interface CallEvents {
  received(bytes: Buffer): void
  over(status: Status): void
}

const OK: Status = { code: grpc.status.OK, details: 'OK', metadata: new grpc.Metadata() }

/** The server that owns a call. */
interface CallHost {
  readonly process: SimProcess
  over(call: ServerCall): void
}

/** The server end of a call. Implements the interfaces of all four grpc-js call types. */
export class ServerCall extends EventEmitter {
  readonly connection: Connection
  readonly metadata: grpc.Metadata
  request: unknown
  cancelled = false
  destroyed = false
  readonly #server: CallHost
  readonly #definition: Definition
  readonly #authority: string
  readonly #toClient: (bytes: number, arrive: (client: ClientCall) => void) => void
  #isPaused = false
  #isOver = false
  readonly #unread: (() => void)[] = []
  readonly #unwritten = new Set<() => void>()

  constructor(parts: {
    readonly server: CallHost
    readonly definition: Definition
    readonly connection: Connection
    readonly metadata: grpc.Metadata
    readonly authority: string
    readonly toClient: (bytes: number, arrive: (client: ClientCall) => void) => void
  }) {
    super()
    this.#server = parts.server
    this.#definition = parts.definition
    this.connection = parts.connection
    this.metadata = parts.metadata
    this.#authority = parts.authority
    this.#toClient = parts.toClient
    this.on('error', (error: Partial<grpc.ServiceError>) => this.#finish(statusOf(error)))
  }

  readonly callback = (error: Partial<grpc.ServiceError> | null, response?: unknown, trailers?: grpc.Metadata): void => {
    if (error !== null) {
      this.#finish(statusOf(error))
      return
    }
    const bytes = framed(this.#definition.responseSerialize(response))
    if (!this.#isOver) this.#toClient(bytes.length, (client) => client.received(bytes))
    this.#finish({ ...OK, metadata: trailers ?? OK.metadata })
  }

  /** Whether the client sends a stream of requests instead of a single one. */
  get isStreaming(): boolean {
    return this.#definition.requestStream
  }

  getPeer(): string {
    return this.connection.peer
  }

  getHost(): string {
    return this.#authority
  }

  /** Returns no deadline. The simulation does not send deadlines to the server; the client enforces them. */
  getDeadline(): number {
    return Number.POSITIVE_INFINITY
  }

  pause(): this {
    this.#isPaused = true
    return this
  }

  resume(): this {
    this.#isPaused = false
    while (!this.#isPaused) {
      const next = this.#unread.shift()
      if (next === undefined) break
      next()
    }
    return this
  }

  write(message: unknown, written?: () => void): boolean {
    if (this.#isOver) {
      written?.()
      return false
    }
    const bytes = framed(this.#definition.responseSerialize(message))
    const done = (): void => {
      if (this.#unwritten.delete(done)) written?.()
    }
    this.#unwritten.add(done)
    this.#toClient(bytes.length, (client) => {
      this.#server.process.run(done)
      client.received(bytes)
    })
    return true
  }

  end(): this {
    this.#finish(OK)
    return this
  }

  // The client end of the call invokes the following methods.

  received(bytes: Buffer): void {
    this.#read(() => this.emit('data', this.#definition.requestDeserialize(bytes)))
  }

  ended(): void {
    this.#read(() => this.emit('end'))
  }

  /** Ends the call because the client has cancelled it or disconnected. */
  abandon(): void {
    if (this.#isOver) return
    this.cancelled = true
    this.emit('cancelled', 'cancelled')
    this.#close()
  }

  #read(take: () => void): void {
    if (this.#isOver) return
    if (this.#isPaused || this.#unread.length > 0) this.#unread.push(take)
    else take()
  }

  #finish(status: Status): void {
    if (this.#isOver) return
    this.#toClient(0, (client) => client.over(status))
    this.#close()
  }

  #close(): void {
    this.#isOver = true
    this.destroyed = true
    this.#server.over(this)
    for (const done of [...this.#unwritten]) done()
    this.emit('close')
  }

  /** Does nothing, because response headers are not simulated. */
  sendMetadata(): void {}
}

/** The client end of a call. */
export class ClientCall extends EventEmitter {
  readonly #process: SimProcess
  readonly #told: CallEvents
  #isOver = false
  /** Messages queued until the connection is established. */
  #early: ((server: ServerCall) => void)[] | undefined = []
  #server: ServerCall | undefined
  #connection: Connection | undefined
  #pass: (go: () => void) => void = (go) => go()
  readonly writableLength = 0
  readonly #serialize: (message: unknown) => Buffer

  constructor(process: SimProcess, serialize: (message: unknown) => Buffer, events: CallEvents) {
    super()
    this.#process = process
    this.#serialize = serialize
    this.#told = events
  }

  get isOver(): boolean {
    return this.#isOver
  }

  /** Called when the connection is established. `pass` sends each request message, and may delay it if a test is holding such messages. */
  connected(connection: Connection, pass: (go: () => void) => void): void {
    this.#connection = connection
    this.#pass = pass
    connection.openCalls++
    this.#flush()
  }

  /** Links this end to the server end, once the call has reached the server. */
  reached(server: ServerCall): void {
    this.#server = server
  }

  write(message: unknown): boolean {
    if (this.#isOver) return false
    const bytes = framed(this.#serialize(message))
    this.#send(bytes.length, (server) => server.received(bytes))
    return true
  }

  end(): this {
    this.#send(0, (server) => server.ended())
    return this
  }

  cancel(): void {
    if (this.#isOver) return
    this.#connection?.send('toServer', 0, () => this.#server?.abandon())
    this.#process.timers.nextTurn(() =>
      this.over({ code: grpc.status.CANCELLED, details: 'Cancelled on client', metadata: new grpc.Metadata() }),
    )
  }

  received(bytes: Buffer): void {
    if (!this.#isOver) this.#told.received(bytes)
  }

  over(status: Status): void {
    if (this.#isOver) return
    this.#isOver = true
    this.#early = undefined
    if (this.#connection !== undefined) this.#connection.openCalls--
    this.#told.over(status)
  }

  /** Fails the call with DEADLINE_EXCEEDED unless it ends within `remainingMs`. */
  limit(remainingMs: number): void {
    const timer = this.#process.timers.after(remainingMs, () => {
      if (this.#isOver) return
      this.#connection?.send('toServer', 0, () => this.#server?.abandon())
      this.over({ code: grpc.status.DEADLINE_EXCEEDED, details: 'Deadline exceeded', metadata: new grpc.Metadata() })
    })
    this.once('over', () => timer.cancel())
  }

  #send(bytes: number, arrive: (server: ServerCall) => void): void {
    if (this.#isOver) return
    const connection = this.#connection
    if (connection === undefined) this.#early?.push(arrive)
    else this.#pass(() => connection.send('toServer', bytes, () => this.#server && arrive(this.#server)))
  }

  #flush(): void {
    for (const arrive of this.#early?.splice(0) ?? []) this.#send(0, arrive)
  }
}

/** Copies a message as grpc-js does when it builds a frame, using only `length` and one `copy` call. */
function framed(message: Buffer): Buffer {
  const frame = Buffer.allocUnsafe(message.length)
  message.copy(frame, 0)
  return frame
}

function statusOf({ code, details, message, metadata }: Partial<grpc.ServiceError>): Status {
  return { code: code ?? grpc.status.UNKNOWN, details: details ?? message ?? '', metadata: metadata ?? new grpc.Metadata() }
}

export function unavailable(details: string): Status {
  return { code: grpc.status.UNAVAILABLE, details, metadata: new grpc.Metadata() }
}

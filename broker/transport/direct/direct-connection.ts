/**
 * A direct stream: the messages of one stream on a dedicated TCP connection, without HTTP/2. `OpenStream` in the gRPC API
 * specifies the protocol, and `protocol/grpc/direct-stream.ts` has the code that both ends share.
 *
 * Memory is bounded by backpressure: the socket is paused while the stream has too many requests in flight, and while a large request waits
 * for memory.
 */
import type net from 'node:net'
import type * as grpc from '@grpc/grpc-js'
import { allocateMessage } from '../../../protocol/bytes/message-pool.ts'
import { QueuesService } from '../../../protocol/gen/tidemark/v1/queues.ts'
import { otherClusterError } from '../../../protocol/grpc/cluster-id.ts'
import { DIRECT_PREFACE, type DirectMethod, EMPTY_MESSAGE, errorFrame, messageFrame } from '../../../protocol/grpc/direct-stream.ts'
import { TidemarkError, withOutcome } from '../../../protocol/errors.ts'
import { OpenStream } from '../../../protocol/gen/tidemark/v1/log.ts'
import { writeFrame } from '../../../protocol/grpc/grpc-frame.ts'
import { logService } from '../../../protocol/grpc/log-codec.ts'
import { MessageReader } from '../../../protocol/grpc/message-reader.ts'
import type { Timer } from '../../../runtime/runtime.ts'
import { type Access, FULL_ACCESS, NODE_ACCESS } from '../../access/access.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { Broker } from '../../broker.ts'
import { FrameReservations } from '../frame-reservations.ts'
import { FetchStream } from '../grpc/services/fetch-calls.ts'
import { ProduceStream } from '../grpc/services/produce-calls.ts'
import { decodeRequest, notFromNode } from '../grpc/requests.ts'
import { serveWork } from '../grpc/services/work-calls.ts'
import { REPLICA_FETCH, serveFollower } from '../grpc/services/replica-calls.ts'
import { peerOf } from '../port.ts'
import { receiveTimeoutMs, STALL_MS } from '../receive-timeouts.ts'
import { readReused } from '../reused-reads.ts'
import type { ConnectionOptions } from '../session-server.ts'
import type { StreamCall, StreamCallEvents } from '../stream-call.ts'
import { CALL_STREAM, serveCalls } from './call-stream.ts'

/** Size limit of the first message, which arrives before authentication. */
const OPENING_BYTES_MAX = 16 * 1024

type Method<Request, Response> = Pick<grpc.MethodDefinition<Request, Response>, 'path' | 'requestDeserialize' | 'responseSerialize'>

type Serve = (broker: Broker, connection: DirectConnection) => void

/** The streams that clients may open. */
const OPEN: Readonly<Record<Exclude<DirectMethod, 'NodeCallStream' | 'ReplicaStream'>, Serve>> = {
  ProduceStream: (broker, connection) => new ProduceStream(broker, connection.callOf(logService.produceStream)).start(),
  FetchStream: (broker, connection) => new FetchStream(broker, connection.callOf(logService.fetchStream)).start(),
  WorkStream: (broker, connection) => serveWork(broker, connection.callOf(QueuesService.workStream)),
  CallStream: (broker, connection) => serveCalls(broker, connection.callOf(CALL_STREAM)),
}

export class DirectConnection {
  readonly #broker: Broker
  readonly #socket: net.Socket
  readonly #reservations: FrameReservations
  readonly #reader: MessageReader
  readonly #peer: string
  readonly #abort = new AbortController()
  #request: ((bytes: Buffer) => void) | undefined
  #context: RequestContext | undefined
  #closed: (() => void) | undefined
  /** The deadline for receiving the opening message or a large request. */
  #receiveTimer: Timer | undefined
  #isPaused = false
  /** A follower's requests need no memory reservation, so that producers cannot delay replication. */
  #isFollower = false
  readonly #arrivedAt: number

  /** The socket must still have the direct stream preface (`TDMK`) as its first unread bytes. */
  constructor({ broker, socket, listenerIndex, readBudget }: ConnectionOptions) {
    const { limits } = broker.config
    this.#broker = broker
    this.#reservations = new FrameReservations(readBudget, {
      admitted: () => this.#updateReading(),
      evicted: (error) => {
        this.#setReading(false)
        // The outcome is indeterminate, because earlier requests of the stream may have taken effect.
        this.#fail(withOutcome(error, 'indeterminate'))
      },
    })
    this.#peer = peerOf(socket)
    this.#arrivedAt = listenerIndex
    const bytesMax = (): number => (this.#request === undefined ? OPENING_BYTES_MAX : limits.requestBytesMax)
    this.#reader = new MessageReader({
      allocate: allocateMessage,
      get maxBytes() {
        return bytesMax()
      },
      message: (bytes) => this.#message(bytes),
      isPaused: () => this.#isPaused || this.#socket.destroyed,
      hasRoom: (bytes) => this.#isFollower || this.#reserveMemory(bytes),
      failed: (error) => this.#fail(TidemarkError.from(error)),
    })
    // Skip the preface. Protocol detection has read it and pushed it back into the socket.
    socket.read(DIRECT_PREFACE.length)
    this.#socket = socket
    this.#socket.setKeepAlive(true, limits.keepaliveIntervalMs)
    this.#socket.on('error', () => {}) // `close` follows
    this.#socket.on('close', () => this.#close())
    this.#startReceiveTimer(STALL_MS)
    readReused(socket, (chunk) => {
      this.#reservations.received(chunk.length)
      this.#reader.push(chunk)
    })
  }

  /** Adapts the connection to the `StreamCall` that the stream handlers use. */
  callOf<Request, Response>(method: Method<Request, Response>): StreamCall<Request, Response> {
    return {
      context: this.#context as RequestContext,
      listen: (events: StreamCallEvents<Request>) => {
        this.#request = (bytes) => events.request(decodeRequest(method, bytes))
        this.#closed = events.closed
      },
      pause: () => this.#setReading(false),
      resume: () => this.#setReading(true),
      send: (response, sent) => this.#write(messageFrame(method.responseSerialize, response), sent),
      end: () => void this.#socket.end(),
      fail: (error) => this.#fail(error),
      abort: () => void this.#socket.destroy(),
    }
  }

  #message(bytes: Buffer): void {
    this.#receiveTimer?.cancel()
    this.#reservations.release(this.#reservations.arrived())
    if (this.#request === undefined) this.#open(bytes)
    else if (bytes.length > 0) this.#request(bytes)
    else this.#write(EMPTY_MESSAGE)
  }

  #open(bytes: Buffer): void {
    const opening = decodeRequest({ path: 'OpenStream', requestDeserialize: (encoded) => OpenStream.decode(encoded) }, bytes)
    const mismatch = otherClusterError(opening.clusterId, this.#broker.view.image.clusterId)
    if (mismatch !== undefined) throw mismatch
    const { guard } = this.#broker
    if (opening.method === 'ReplicaStream') {
      // The same rules apply as to the node's gRPC calls.
      if (guard?.control.isEnforced === true && !guard.isNode(opening.nodeProof)) throw notFromNode(opening.method)
      this.#isFollower = true
      this.#begin(opening, NODE_ACCESS, (broker) => serveFollower(broker, this.callOf(REPLICA_FETCH)))
      return
    }
    if (opening.method === 'NodeCallStream') {
      // The proof is required even if ACLs are not enforced, as it is for the caller header of a gRPC call.
      if (guard?.isNode(opening.nodeProof) === false) throw notFromNode(opening.method)
      this.#begin(opening, NODE_ACCESS, (broker) => serveCalls(broker, this.callOf(CALL_STREAM), true))
      return
    }
    if (!Object.hasOwn(OPEN, opening.method))
      throw new TidemarkError('UNSUPPORTED', `unknown direct stream method ${JSON.stringify(opening.method)}`)
    const serve = OPEN[opening.method as keyof typeof OPEN]
    const admitted = guard?.admit(this.#peer, opening.authorization || undefined)
    if (admitted === undefined) this.#begin(opening, FULL_ACCESS, serve)
    else this.#beginLater(opening, admitted, serve)
  }

  #beginLater(opening: OpenStream, admitted: Promise<Access>, serve: Serve): void {
    // The peer may have pipelined requests. Do not read them until it is authenticated.
    this.#setReading(false)
    admitted
      .then((access) => {
        if (this.#socket.destroyed) return
        this.#begin(opening, access, serve)
        this.#setReading(true)
      })
      .catch((error: unknown) => this.#fail(TidemarkError.from(error)))
  }

  #begin({ clientId, address }: OpenStream, access: Access, serve: Serve): void {
    this.#broker.checkServing()
    this.#context = {
      peer: this.#peer,
      listener: address,
      arrivedAt: this.#arrivedAt,
      clientId: clientId || undefined,
      access,
      signal: this.#abort.signal,
      deadlineMs: Number.POSITIVE_INFINITY,
      budget: this.#broker.connectionBudget(this.#peer),
      electionWaitMs: 0,
      isForwarded: false,
    }
    this.#write(EMPTY_MESSAGE)
    serve(this.#broker, this)
  }

  #setReading(isReading: boolean): void {
    if (this.#isPaused !== isReading) return
    this.#isPaused = !isReading
    this.#updateReading()
  }

  /** Resumes reading, unless the stream is paused or is waiting for memory. */
  #updateReading(): void {
    const isReading = !this.#isPaused && !this.#reservations.isWaiting
    this.#reservations.setReading(isReading)
    if (!isReading) {
      this.#socket.pause()
      return
    }
    this.#socket.resume()
    this.#reader.proceed()
  }

  #write(frame: readonly Buffer[], sent?: () => void): void {
    if (!this.#socket.writable) return
    writeFrame(this.#socket, frame, (error) => {
      if (!error) sent?.()
    })
  }

  #fail(error: TidemarkError): void {
    this.#write(errorFrame(error))
    this.#socket.destroySoon()
  }

  #startReceiveTimer(ms: number): void {
    this.#receiveTimer = this.#broker.runtime.timers.after(ms, () => {
      // Restart the timeout if the node itself has paused reading, because the client is not at fault then.
      if (this.#isPaused) this.#startReceiveTimer(ms)
      else this.#fail(new TidemarkError('INVALID_REQUEST', `the request was not received completely within ${Math.round(ms / 1000)} s`))
    })
  }

  #reserveMemory(bytes: number): boolean {
    const isReserved = this.#reservations.tryReserve(bytes)
    if (isReserved) this.#startReceiveTimer(receiveTimeoutMs(bytes))
    else this.#socket.pause()
    return isReserved
  }

  #close(): void {
    this.#receiveTimer?.cancel()
    this.#reservations.close()
    this.#abort.abort()
    this.#closed?.()
  }
}

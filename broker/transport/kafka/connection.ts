/**
 * One connection of a Kafka client: decides when to read the socket, when to start each request, and when to close.
 *
 * Produce requests are pipelined: one may start while earlier ones wait for their acknowledgement. Any other request starts only after all
 * earlier ones have completed, and blocks later ones, so that offset commits are not reordered. A long poll such as a Fetch returns early
 * when a request for another API arrives behind it.
 *
 * Memory is bounded by backpressure. The socket is paused while a request cannot start, while there is no memory for the next request, and
 * while the client is not reading its responses. As in Kafka, a malformed request closes the connection, because the protocol has no
 * error response for it.
 *
 * If authentication is required, only small ApiVersions and SASL requests are accepted until it has succeeded.
 */
import type net from 'node:net'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Log, Timer } from '../../../runtime/runtime.ts'
import type { QuotaKey } from '../../access/quotas.ts'
import type { Broker } from '../../broker.ts'
import { ResponseShare } from '../../limits/response-memory.ts'
import { ConnectionContext } from '../connection-context.ts'
import { FrameReservations } from '../frame-reservations.ts'
import type { ReceiveBudget, ReceiveShare } from '../receive-budget.ts'
import { readReused } from '../reused-reads.ts'
import { SendWatchdog } from '../send-watchdog.ts'
import type { Api } from './apis.ts'
import type { KafkaPeer } from './call.ts'
import { ConnectionLogin } from './connection-login.ts'
import type { FetchSessions } from './fetch-sessions.ts'
import { FrameReader, REQUEST_BYTES_MIN, SMALL_FRAME_BYTES } from './frames.ts'
import { dispatch, isSaslApi, type KafkaRequest, parseRequest } from './request.ts'
import { countRequest } from './request-counts.ts'
import { type InFlight, ResponseQueue } from './response-queue.ts'
import { ReceiveWatchdog } from './receive-watchdog.ts'

/** How long a client that is being disconnected has to read its last responses. */
const CLOSE_GRACE_MS = 500

export interface ConnectionOptions {
  readonly broker: Broker
  /** The rate-limited log for events that clients cause. */
  readonly log: Log
  readonly socket: net.Socket
  /** The index of the listener that accepted the socket. */
  readonly arrivedAt: number
  /** See `KafkaCall.connection`. */
  readonly number: number
  readonly apis: ReadonlyMap<number, Api>
  /** The memory for large requests that are being received, shared by all Kafka connections. */
  readonly readBudget: ReceiveBudget
  readonly fetchSessions: FetchSessions
}

interface ReceivedRequest {
  readonly request: KafkaRequest
  /** The memory of the frame, held until the request has started. */
  readonly reservation: ReceiveShare | undefined
}

export class KafkaConnection {
  readonly #broker: Broker
  readonly #log: Log
  readonly #socket: net.Socket
  readonly #number: number
  readonly #apis: ReadonlyMap<number, Api>
  readonly #fetchSessions: FetchSessions
  readonly #reservations: FrameReservations
  readonly #frames: FrameReader
  readonly #responses: ResponseQueue
  readonly #receiveWatchdog: ReceiveWatchdog
  readonly #sendWatchdog: SendWatchdog
  readonly #context: ConnectionContext
  readonly #login: ConnectionLogin
  readonly #client: KafkaPeer = { softwareName: '', waitingApi: () => this.#next?.request.api.name }
  readonly #memory: ResponseShare
  readonly #unwatchStop: () => void
  /** A request that has been received but cannot start yet. */
  #next: ReceivedRequest | undefined
  /** The number of dispatched requests that still block the next pipelined request, for example because they are waiting for memory. */
  #startingCount = 0
  #closeTimer: Timer | undefined
  /** Set while the client is throttled by a quota. It resumes request processing when it fires. */
  #throttleTimer: Timer | undefined
  #isReading = true
  #isDraining = false
  #isClosed = false

  constructor({ broker, log, socket, arrivedAt, number, apis, readBudget, fetchSessions }: ConnectionOptions) {
    const { limits } = broker.config
    const fail = (error: TidemarkError): void => this.#fail(error)
    this.#broker = broker
    this.#log = log
    this.#socket = socket
    this.#number = number
    this.#apis = apis
    this.#fetchSessions = fetchSessions
    this.#reservations = new FrameReservations(readBudget, { admitted: () => this.#processRequests(), evicted: fail })
    this.#frames = new FrameReader(
      () => this.#frameSizeLimits(),
      (bytes) => this.#reservations.tryReserve(bytes),
    )
    this.#responses = new ResponseQueue(socket)
    this.#receiveWatchdog = new ReceiveWatchdog({
      runtime: broker.runtime,
      frames: this.#frames,
      isReading: () => !this.#isClosed && !this.#isDraining && this.#isReading,
      onTimeout: fail,
    })
    this.#sendWatchdog = new SendWatchdog(socket, broker.runtime.timers, fail)
    this.#context = new ConnectionContext(socket, arrivedAt, broker)
    this.#memory = new ResponseShare(broker.responseMemory, limits.fetchBytesMax)
    this.#unwatchStop = broker.onStop(() => this.#drain())
    socket.setKeepAlive(true, limits.keepaliveIntervalMs)
    socket.setTimeout(limits.idleTimeoutMs, () => this.#onIdle())
    readReused(socket, (chunk) => this.#onData(chunk))
    socket.on('drain', () => {
      this.#sendWatchdog.stop()
      this.#processRequests()
    })
    socket.on('close', () => this.#onClose())
    this.#login = new ConnectionLogin(broker, this.#context.peer, {
      authenticated: (access) => (this.#context.access = access),
      ended: (error) => this.#onLoginEnded(error),
    })
  }

  #onData(chunk: Buffer): void {
    if (this.#isDraining) return
    this.#receiveWatchdog.recordProgress()
    this.#reservations.received(chunk.length)
    this.#frames.push(chunk)
    this.#processRequests()
    this.#frames.keepRest()
  }

  /** Starts every buffered request that can start. Keeps reading the socket only if none is left waiting. */
  #processRequests(): void {
    try {
      while (!this.#isClosed && !this.#isDraining && this.#throttleTimer === undefined) {
        this.#next ??= this.#readRequest()
        if (this.#next === undefined || !this.#canStart(this.#next.request)) break
        const received = this.#next
        this.#next = undefined
        this.#start(received)
      }
    } catch (error) {
      this.#fail(error)
    }
    if (this.#isClosed) return
    this.#setReading(this.#isDraining || (this.#next === undefined && !this.#isBlocked))
    this.#reservations.setReading(this.#isReading)
    this.#receiveWatchdog.check()
  }

  #setReading(isReading: boolean): void {
    if (isReading === this.#isReading) return
    this.#isReading = isReading
    if (!isReading) {
      this.#socket.pause()
      return
    }
    this.#receiveWatchdog.recordProgress()
    this.#socket.resume()
  }

  /**
   * Whether the next request must not be read yet. That is the case while the client is throttled, while the next frame waits for memory,
   * and while a SASL request is in flight, because its result determines how to parse the next frame.
   */
  get #isBlocked(): boolean {
    const [first] = this.#responses.entries
    return this.#throttleTimer !== undefined || this.#reservations.isWaiting || (first !== undefined && isSaslApi(first.request.api))
  }

  /**
   * Returns the minimum and maximum size of the next frame. While a client still has to authenticate, it may send only small frames, which
   * use none of the shared memory budget.
   */
  #frameSizeLimits(): readonly [number, number] {
    const max = this.#login.needsAuthentication ? SMALL_FRAME_BYTES : this.#broker.config.limits.requestBytesMax
    return [this.#login.expectsRawToken ? 0 : REQUEST_BYTES_MIN, max]
  }

  #readRequest(): ReceivedRequest | undefined {
    if (this.#isBlocked) return undefined
    const frame = this.#frames.next()
    if (frame === undefined) return undefined
    const reservation = this.#reservations.arrived()
    const request = parseRequest(frame, this.#apis, this.#login, this.#context.clientId)
    const last = this.#responses.entries.at(-1)
    if (last !== undefined && last.request.api !== request.api) last.pending.completeNow?.()
    return { request, reservation }
  }

  #canStart({ api }: KafkaRequest): boolean {
    if (this.#socket.writableNeedDrain) return false
    const { entries } = this.#responses
    const last = entries.at(-1)
    if (last === undefined) return true
    return (
      api.isPipelined &&
      last.request.api === api &&
      this.#startingCount === 0 &&
      entries.length < this.#broker.config.limits.requestsPerStreamMax
    )
  }

  #start({ request, reservation }: ReceivedRequest): void {
    this.#context.clientId = request.header.clientId
    const startedMs = this.#broker.runtime.clock.monotonic()
    const pending = dispatch(request, {
      broker: this.#broker,
      context: this.#context,
      version: request.header.version,
      login: this.#login,
      client: this.#client,
      connection: this.#number,
      log: this.#log,
      memory: this.#memory,
      fetchSessions: this.#fetchSessions,
      throttle: this.#throttle,
    })
    const entry = this.#responses.add(request, pending)
    this.#startingCount++
    const completed = pending.response
      .then((message) => this.#complete(entry, message, startedMs))
      .catch((error: unknown) => this.#fail(error))
    void (pending.started ?? completed).then(() => {
      this.#startingCount--
      this.#reservations.release(reservation)
      this.#processRequests()
    })
  }

  readonly #throttle = (key: QuotaKey): number => {
    const { quotas, runtime } = this.#broker
    const waitMs = quotas.waitMs(key, this.#context)
    if (waitMs === 0 || this.#isClosed) return waitMs
    quotas.recordThrottled()
    this.#throttleTimer?.cancel()
    this.#throttleTimer = runtime.timers.after(waitMs, () => {
      this.#throttleTimer = undefined
      this.#processRequests()
    })
    return waitMs
  }

  #complete(entry: InFlight, message: unknown, startedMs: number): void {
    this.#responses.complete(entry, message)
    countRequest(this.#broker.counters, {
      api: entry.request.api.name,
      tookMs: this.#broker.runtime.clock.monotonic() - startedMs,
      receivedBytes: entry.request.frameBytes,
      sentBytes: entry.frame?.reduce((sum, { length }) => sum + length, 0) ?? 0,
      response: message,
    })
    const { failure } = this.#login
    if (failure !== undefined) this.#closeGracefully('kafka.not-logged-in', failure)
    this.#flush()
    this.#processRequests()
  }

  #flush(): void {
    this.#responses.flush()
    if (this.#isDraining && this.#responses.entries.length === 0) this.#socket.end()
    if (this.#socket.writableNeedDrain && !this.#isClosed) this.#sendWatchdog.start()
  }

  /** Closes an idle connection, unless the client is throttled or is waiting for a response. */
  #onIdle(): void {
    if (this.#throttleTimer !== undefined || this.#responses.entries.some(({ isComplete }) => !isComplete))
      this.#socket.setTimeout(this.#broker.config.limits.idleTimeoutMs)
    else this.#socket.destroy()
  }

  /** Completes the requests in flight and then closes. The client retries the remaining requests later or on another node. */
  #drain(): void {
    this.#isDraining = true
    // Further input is read and discarded. A paused socket would not detect that the client has disconnected.
    this.#setReading(true)
    this.#flush()
  }

  /**
   * Closes the connection because its credential is no longer valid or authentication has timed out. Requests in flight may complete first.
   * If one of them is a long poll, the connection closes immediately, so that the client receives no more records.
   */
  #onLoginEnded(error: TidemarkError): void {
    if (this.#responses.entries.some(({ pending }) => pending.completeNow !== undefined)) this.#fail(error)
    else this.#closeGracefully('kafka.connection-ended', error)
  }

  #closeGracefully(event: string, { message }: TidemarkError): void {
    if (this.#isClosed || this.#closeTimer !== undefined) return
    const { peer, clientId } = this.#context
    this.#log.info(event, { peer, clientId, reason: message })
    this.#closeTimer = this.#broker.runtime.timers.after(CLOSE_GRACE_MS, () => this.#socket.destroy())
    this.#drain()
  }

  #fail(error: unknown): void {
    if (this.#isClosed) return
    const { code, message } = TidemarkError.from(error)
    const { peer, clientId } = this.#context
    const isInternal = code === 'INTERNAL'
    this.#log[isInternal ? 'error' : 'info']('kafka.connection-ended', {
      peer,
      clientId,
      reason: message,
      ...(isInternal && { error }),
    })
    this.#socket.destroy()
    this.#onClose()
  }

  #onClose(): void {
    if (this.#isClosed) return
    this.#isClosed = true
    this.#unwatchStop()
    this.#receiveWatchdog.stop()
    this.#sendWatchdog.stop()
    this.#closeTimer?.cancel()
    this.#login.close()
    this.#throttleTimer?.cancel()
    this.#reservations.close()
    this.#context.abort()
    this.#responses.close()
  }
}

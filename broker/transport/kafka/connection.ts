/**
 * One connection of a Kafka client.
 *
 * Responses leave in the order of the requests. A Produce begins while earlier ones of the connection wait for their acknowledgement; any
 * other request begins when all before it are answered, and holds back what follows: commits of offsets must not overtake each other. A
 * request that waits for something, as a Fetch does for records, is told when one of another kind arrives behind it, and answers with
 * what there is.
 *
 * Memory is bounded by not reading: while a request cannot begin, while there is no room for the next, and while the client leaves its
 * responses unread. A client that speaks something else than it should is cut off, as Kafka does: the protocol has no answer for it.
 *
 * Where nobody may do anything without a log-in, nothing else is served before it, and requests are small.
 */
import type net from 'node:net'
import { formatAddress } from '../../../protocol/addresses.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { writeFrame } from '../../../protocol/grpc-frame.ts'
import { unsentBytesOf } from '../../../protocol/connection-watch.ts'
import type { Log, Timer } from '../../../runtime/runtime.ts'
import type { Access } from '../../access/access.ts'
import type { ByteBudget } from '../../limits/backpressure.ts'
import type { Broker } from '../../broker.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { QuotaKey } from '../../access/quotas.ts'
import { ResponseShare } from '../../limits/response-memory.ts'
import { BYTES_PER_SECOND_MIN, longestMs, STALL_MS } from '../frame-pace.ts'
import { FrameReservations } from '../frame-reservations.ts'
import { peerOf } from '../port.ts'
import type { ReceiveBudget, ReceiveShare } from '../receive-budget.ts'
import { readReused } from '../reused-reads.ts'
import { type Api, isServed, VERSION_REFUSED } from './apis.ts'
import { ConnectionLogin } from './connection-login.ts'
import {
  bareToken,
  FrameReader,
  readRequestHeader,
  REQUEST_BYTES_MIN,
  type RequestHeader,
  responseFrame,
  SMALL_FRAME_BYTES,
} from './frames.ts'
import { KAFKA_CODE } from './errors.ts'
import { countRequest } from './request-counts.ts'
import { codecOf, type Fields, type Message } from './schema.ts'
import { API_VERSIONS, SASL_AUTHENTICATE, SASL_HANDSHAKE } from './schemas/metadata.ts'
import { malformed, WireReader } from './wire.ts'

/** How long a client may take nothing of the responses that wait for it. They hold memory that others need. */
const UNREAD_MS = 60_000

/** Some clients hand NOT_CONTROLLER to the application: Kafka's brokers never answer a change with it. */
const ELECTION_WAIT_MS = 15_000

/** How long a client that has to go may take to hear why. */
const FAREWELL_MS = 500

/** By these a client logs in. What follows one of them may depend on it. */
const OF_LOGIN: ReadonlySet<unknown> = new Set([SASL_HANDSHAKE, SASL_AUTHENTICATE])

/** What a handler knows besides the request. */
export interface Call {
  readonly broker: Broker
  readonly context: RequestContext
  readonly version: number
  readonly login: ConnectionLogin
  /** Of this connection, for responses that carry records. */
  readonly memory: ResponseShare
  /** How long the client has to wait because of its quota, as the response says. The connection is not read meanwhile. */
  readonly throttle: (key: QuotaKey) => number
}

/** A request under way. */
export interface Pending<Response> {
  /** Undefined: the client wants none. A rejection ends the connection. */
  readonly response: Promise<Response | undefined>
  /** Settles when the next request of its kind may begin. Without it that is when this one is answered. */
  readonly begun?: Promise<void>
  /** Somebody waits for the response to leave: answers now, with what there is. */
  hurry?(): void
  /** The connection is gone. */
  cancel?(): void
  /** The response has left, or never will: then the connection is gone. */
  sent?(hasLeft: boolean): void
}

interface Request {
  readonly api: Api
  readonly header: RequestHeader
  /** Behind the header. */
  readonly reader: WireReader
  readonly frameBytes: number
  /** Held until the request has begun. */
  readonly reservation: ReceiveShare | undefined
  /** It came without a header, and its response leaves without one. */
  readonly isBare: boolean
}

interface Begun {
  readonly request: Request
  readonly sinceMs: number
  readonly pending: Pending<unknown>
  isSettled: boolean
  frame: readonly Buffer[] | undefined
}

export interface ConnectionParts {
  readonly broker: Broker
  /** For what clients cause. */
  readonly log: Log
  readonly socket: net.Socket
  /** Which port of the node it came to. */
  readonly arrivedAt: number
  readonly apis: ReadonlyMap<number, Api>
  /** Of large requests that are being read, on all connections. */
  readonly readBudget: ReceiveBudget
}

export class KafkaConnection {
  readonly #broker: Broker
  readonly #log: Log
  readonly #socket: net.Socket
  readonly #apis: ReadonlyMap<number, Api>
  readonly #reservations: FrameReservations
  readonly #frames: FrameReader
  readonly #context: KafkaContext
  readonly #login: ConnectionLogin
  readonly #memory: ResponseShare
  readonly #forgetStop: () => void
  /** Has come and cannot begin yet. */
  #next: Request | undefined
  /** In the order of their responses. */
  readonly #inHand: Begun[] = []
  /** In hand and not begun. */
  #startingCount = 0
  readonly #unsent = new Set<(hasLeft: boolean) => void>()
  #stallTimer: Timer | undefined
  /** When bytes came last, or could have come again. */
  #progressMs = 0
  /** The request whose rest is awaited, and since when. */
  #awaited: { readonly frame: Buffer; readonly sinceMs: number } | undefined
  /** Runs while responses wait for the client. */
  #unreadTimer: Timer | undefined
  #farewellTimer: Timer | undefined
  /** Runs while the client has to wait because of its quota. */
  #muteTimer: Timer | undefined
  #isReading = true
  #isStopping = false
  #isClosed = false

  constructor({ broker, log, socket, arrivedAt, apis, readBudget }: ConnectionParts) {
    const { limits } = broker.config
    this.#broker = broker
    this.#log = log
    this.#socket = socket
    this.#apis = apis
    this.#reservations = new FrameReservations(readBudget, { admitted: () => this.#proceed(), evicted: (error) => this.#fail(error) })
    this.#frames = new FrameReader(
      () => this.#possibleBytes(),
      (bytes) => this.#reservations.tryReserve(bytes),
    )
    this.#context = new KafkaContext(socket, arrivedAt, broker)
    this.#memory = new ResponseShare(broker.responseMemory, limits.fetchBytesMax)
    this.#forgetStop = broker.onStop(() => this.#finish())
    socket.setKeepAlive(true, limits.keepaliveIntervalMs)
    socket.setTimeout(limits.idleTimeoutMs, () => this.#idle())
    readReused(socket, (chunk) => this.#received(chunk))
    socket.on('drain', () => {
      this.#unreadTimer?.cancel()
      this.#unreadTimer = undefined
      this.#proceed()
    })
    socket.on('close', () => this.#closed())
    this.#login = new ConnectionLogin(broker, this.#context.peer, {
      admitted: (access) => (this.#context.access = access),
      ended: (error) => this.#loggedOut(error),
    })
  }

  #received(chunk: Buffer): void {
    if (this.#isStopping) return
    this.#progressMs = this.#broker.runtime.clock.monotonic()
    this.#reservations.received(chunk.length)
    this.#frames.push(chunk)
    this.#proceed()
    this.#frames.keepRest()
  }

  /** Begins what may begin, and reads on if that was all. */
  #proceed(): void {
    try {
      while (!this.#isClosed && !this.#isStopping && this.#muteTimer === undefined) {
        this.#next ??= this.#read()
        if (this.#next === undefined || !this.#mayBegin(this.#next)) break
        const request = this.#next
        this.#next = undefined
        this.#begin(request)
      }
    } catch (error) {
      this.#fail(error)
    }
    if (this.#isClosed) return
    this.#readOn(this.#isStopping || (this.#next === undefined && !this.#isHeldBack))
    this.#reservations.setReading(this.#isReading)
    this.#watchFrame()
  }

  #readOn(isReading: boolean): void {
    if (isReading === this.#isReading) return
    this.#isReading = isReading
    if (!isReading) {
      this.#socket.pause()
      return
    }
    this.#progressMs = this.#broker.runtime.clock.monotonic()
    this.#socket.resume()
  }

  /** The client has to wait, there is no room for the next request, or a log-in is under way that says how to read it. */
  get #isHeldBack(): boolean {
    const [first] = this.#inHand
    return this.#muteTimer !== undefined || this.#reservations.isWaiting || (first !== undefined && OF_LOGIN.has(first.request.api.schema))
  }

  /** Who has not logged in shares no room with those who have. */
  #possibleBytes(): readonly [number, number] {
    const max = this.#login.isStranger ? SMALL_FRAME_BYTES : this.#broker.config.limits.requestBytesMax
    return [this.#login.isBare ? 0 : REQUEST_BYTES_MIN, max]
  }

  #read(): Request | undefined {
    if (this.#isHeldBack) return undefined
    const frame = this.#frames.next()
    if (frame === undefined) return undefined
    const reservation = this.#reservations.arrived()
    const isBare = this.#login.isBare
    const reader = new WireReader(isBare ? bareToken(frame) : frame)
    const header = isBare ? { ...BARE_HEADER, clientId: this.#context.clientId } : readRequestHeader(reader)
    const api = this.#apis.get(header.apiKey)
    if (api === undefined) throw malformed(`API ${header.apiKey} is not served`)
    if (this.#login.isStranger && api.schema !== API_VERSIONS && !OF_LOGIN.has(api.schema))
      throw new TidemarkError('UNAUTHENTICATED', `${api.name} comes before a log-in`, { outcome: 'failed' })
    // Asked for versions it does not know, a node says which it does.
    if (!isServed(api, header.version) && api.schema !== API_VERSIONS)
      throw malformed(`version ${header.version} of ${api.name} is not served, only ${api.versions.join(' to ')}`)
    const last = this.#inHand.at(-1)
    if (last !== undefined && last.request.api !== api) last.pending.hurry?.()
    return { api, header, reader, frameBytes: frame.length, reservation, isBare }
  }

  #mayBegin({ api }: Request): boolean {
    if (this.#socket.writableNeedDrain) return false
    const last = this.#inHand.at(-1)
    if (last === undefined) return true
    return (
      api.isPipelined &&
      last.request.api === api &&
      this.#startingCount === 0 &&
      this.#inHand.length < this.#broker.config.limits.requestsPerStreamMax
    )
  }

  #begin(request: Request): void {
    this.#context.clientId = request.header.clientId
    const sinceMs = this.#broker.runtime.clock.monotonic()
    const begun: Begun = { request, sinceMs, pending: this.#handle(request), isSettled: false, frame: undefined }
    const { pending } = begun
    this.#inHand.push(begun)
    this.#startingCount++
    const settled = pending.response.then((message) => this.#settle(begun, message)).catch((error: unknown) => this.#fail(error))
    void (pending.begun ?? settled).then(() => {
      this.#startingCount--
      this.#reservations.release(request.reservation)
      this.#proceed()
    })
  }

  #handle({ api, header: { version }, reader }: Request): Pending<unknown> {
    if (!isServed(api, version)) return { response: Promise.resolve(VERSION_REFUSED) }
    const isFlexible = version >= api.schema.flexible
    if (isFlexible) reader.tags(() => {})
    const message = codecOf<Fields>(api.schema.request, version, isFlexible).read(reader)
    const [broker, context, login, memory, throttle] = [this.#broker, this.#context, this.#login, this.#memory, this.#throttle]
    return api.handle({ broker, context, version, login, memory, throttle }, message)
  }

  readonly #throttle = (key: QuotaKey): number => {
    const { quotas, runtime } = this.#broker
    const waitMs = quotas.waitMs(key, this.#context)
    if (waitMs === 0 || this.#isClosed) return waitMs
    quotas.heldUp()
    this.#muteTimer?.cancel()
    this.#muteTimer = runtime.timers.after(waitMs, () => {
      this.#muteTimer = undefined
      this.#proceed()
    })
    return waitMs
  }

  #settle(begun: Begun, message: unknown): void {
    begun.isSettled = true
    const { pending, request } = begun
    if (pending.sent !== undefined) this.#unsent.add(pending.sent)
    if (this.#isClosed) this.#forgetUnsent()
    else if (message !== undefined) begun.frame = frameOf(request, message as Record<string, never>)
    countRequest(this.#broker.counters, {
      api: request.api.name,
      tookMs: this.#broker.runtime.clock.monotonic() - begun.sinceMs,
      receivedBytes: request.frameBytes,
      sentBytes: begun.frame?.reduce((sum, { length }) => sum + length, 0) ?? 0,
      response: message,
    })
    const { failure } = this.#login
    if (failure !== undefined) this.#hangUp('kafka.not-logged-in', failure)
    this.#flush()
    this.#proceed()
  }

  #flush(): void {
    while (this.#inHand[0]?.isSettled === true) {
      const { frame, pending } = this.#inHand.shift() as Begun
      const { sent } = pending
      const over = (hasLeft: boolean): void => {
        if (sent !== undefined && this.#unsent.delete(sent)) sent(hasLeft)
      }
      if (frame === undefined || !this.#socket.writable) over(false)
      else writeFrame(this.#socket, frame, (error) => over(!error))
    }
    if (this.#isStopping && this.#inHand.length === 0) this.#socket.end()
    if (this.#socket.writableNeedDrain) this.#watchUnread()
  }

  /** Ends the connection when the client takes nothing of its responses. */
  #watchUnread(): void {
    if (this.#isClosed || this.#unreadTimer !== undefined) return
    const unsentBytes = unsentBytesOf(this.#socket)
    this.#unreadTimer = this.#broker.runtime.timers.after(UNREAD_MS, () => {
      this.#unreadTimer = undefined
      if (unsentBytesOf(this.#socket) !== unsentBytes) this.#watchUnread()
      else this.#fail(malformed(`the client took nothing of its responses for ${UNREAD_MS / 1000} s`))
    })
  }

  /** Ends the connection when a part of a request came and the rest stays away, or trickles, while somebody reads. */
  #watchFrame(): void {
    const { awaited } = this.#frames
    if (awaited !== this.#awaited?.frame) this.#awaited = awaited && { frame: awaited, sinceMs: this.#progressMs }
    if (this.#stallTimer !== undefined || !this.#isStalling) return
    const { clock, timers } = this.#broker.runtime
    const nowMs = clock.monotonic()
    const stalledAtMs = this.#progressMs + STALL_MS
    if (nowMs >= stalledAtMs) {
      this.#fail(malformed(`${STALL_MS / 1000} s went by without the rest of a request`))
      return
    }
    const lateAtMs = lateAt(this.#awaited)
    if (nowMs >= lateAtMs) {
      this.#fail(malformed(`a request of ${awaited?.length} bytes comes more slowly than ${BYTES_PER_SECOND_MIN} bytes a second`))
      return
    }
    this.#stallTimer = timers.after(Math.min(stalledAtMs, lateAtMs) - nowMs, () => {
      this.#stallTimer = undefined
      this.#watchFrame()
    })
  }

  get #isStalling(): boolean {
    return !this.#isClosed && !this.#isStopping && this.#isReading && this.#frames.isWithinFrame
  }

  /** Nothing moved on the socket for long. */
  #idle(): void {
    if (this.#muteTimer !== undefined || this.#inHand.some(({ isSettled }) => !isSettled))
      this.#socket.setTimeout(this.#broker.config.limits.idleTimeoutMs)
    else this.#socket.destroy()
  }

  /** The node stops: what has begun is answered, the rest the client sends again, elsewhere or later. */
  #finish(): void {
    this.#isStopping = true
    // What still comes is read, though not heeded: else nobody would notice that the client has hung up.
    this.#readOn(true)
    this.#flush()
  }

  /** What is under way is answered, but for what waits for records: they are for others now. */
  #loggedOut(error: TidemarkError): void {
    if (this.#inHand.some(({ pending }) => pending.hurry !== undefined)) this.#fail(error)
    else this.#hangUp('kafka.connection-ended', error)
  }

  #hangUp(event: string, { message }: TidemarkError): void {
    if (this.#isClosed || this.#farewellTimer !== undefined) return
    const { peer, clientId } = this.#context
    this.#log.info(event, { peer, clientId, reason: message })
    this.#farewellTimer = this.#broker.runtime.timers.after(FAREWELL_MS, () => this.#socket.destroy())
    this.#finish()
  }

  #fail(error: unknown): void {
    if (this.#isClosed) return
    const { code, message } = TidemarkError.from(error)
    const { peer, clientId } = this.#context
    const isOurs = code === 'INTERNAL'
    this.#log[isOurs ? 'error' : 'info']('kafka.connection-ended', {
      peer,
      clientId,
      reason: message,
      ...(isOurs && { error }),
    })
    this.#socket.destroy()
    this.#closed()
  }

  #closed(): void {
    if (this.#isClosed) return
    this.#isClosed = true
    this.#forgetStop()
    this.#stallTimer?.cancel()
    this.#unreadTimer?.cancel()
    this.#farewellTimer?.cancel()
    this.#login.close()
    this.#muteTimer?.cancel()
    this.#reservations.close()
    this.#context.abort()
    for (const { pending, isSettled } of this.#inHand) if (!isSettled) pending.cancel?.()
    this.#forgetUnsent()
  }

  #forgetUnsent(): void {
    for (const sent of this.#unsent) sent(false)
    this.#unsent.clear()
  }
}

/** When a request should have come as a whole. */
function lateAt(awaited: { readonly frame: Buffer; readonly sinceMs: number } | undefined): number {
  if (awaited === undefined) return Number.POSITIVE_INFINITY
  return awaited.sinceMs + longestMs(awaited.frame.length)
}

/** Of what a client says without a request around it. */
const BARE_HEADER = { apiKey: SASL_AUTHENTICATE.key, version: 0, correlationId: 0 } as const

/** Undefined: the client is cut off without an answer. */
function frameOf(request: Request, message: Record<string, never>): readonly Buffer[] | undefined {
  const { api, header, isBare } = request
  if (isBare) {
    const { errorCode, authBytes } = message as unknown as Message<typeof SASL_AUTHENTICATE.response>
    return errorCode === KAFKA_CODE.none ? [bareToken(authBytes)] : undefined
  }
  const { version, correlationId } = header
  const { schema } = api
  const answered = isServed(api, version) ? version : 0
  const isFlexible = answered >= schema.flexible
  // A client that asks for the versions does not know yet which it may speak.
  return responseFrame(
    correlationId,
    { fields: schema.response as Fields, version: answered, isFlexible, hasTags: isFlexible && schema !== API_VERSIONS },
    message,
  )
}

/** The client at the other end. A Kafka client does not say which name it dialled, only where it arrived. */
class KafkaContext implements RequestContext {
  readonly peer: string
  readonly listener: string
  readonly arrivedAt: number
  clientId: string | undefined
  readonly deadlineMs: number = Number.POSITIVE_INFINITY
  readonly electionWaitMs = ELECTION_WAIT_MS
  readonly budget: ByteBudget
  readonly isForwarded: boolean = false
  access: Access
  readonly #abort = new AbortController()

  constructor(socket: net.Socket, arrivedAt: number, broker: Broker) {
    const { localAddress = '', localPort = 0 } = socket
    this.arrivedAt = arrivedAt
    this.peer = peerOf(socket)
    this.listener = formatAddress(localAddress.replace(/^::ffff:/, ''), localPort)
    this.budget = broker.connectionBudget(this.peer)
    this.access = broker.accessOf(this.peer)
  }

  get signal(): AbortSignal {
    return this.#abort.signal
  }

  abort(): void {
    this.#abort.abort()
  }
}

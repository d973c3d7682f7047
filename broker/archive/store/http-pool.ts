/** Sends HTTP requests over bounded pools of keep-alive connections. A request times out only if it makes no progress. */
import http, { type ClientRequest, type IncomingHttpHeaders, type IncomingMessage } from 'node:http'
import https from 'node:https'
import { TidemarkError } from '../../../protocol/errors.ts'
import { untilAborted } from '../../../protocol/retry.ts'
import { type AbortObserver, observeAbort, unobserveAbort } from '../../../runtime/abort.ts'
import type { Runtime, Timer, Timers } from '../../../runtime/runtime.ts'
import { Semaphore } from '../../../runtime/semaphore.ts'
import { slicesOf } from './body-slices.ts'
import { type IsPaced, PAUSE_MS } from './pacing.ts'
import type { BodyReader } from './response-body.ts'

export const SOCKETS_MAX = 64
const CONNECT_TIMEOUT_SECONDS = 10
export const STALL_TIMEOUT_SECONDS = 30
/** Amazon S3 closes idle connections after about 20 s. Closing them earlier avoids sending a request on one that is being closed. */
const IDLE_SOCKET_MS = 15_000
/** Some servers and proxies ignore `Expect: 100-continue`, so the body is sent after this delay in any case. */
const CONTINUE_TIMEOUT_MS = 1000

export interface ResponseHead {
  readonly status: number
  readonly headers: IncomingHttpHeaders
}

export interface HttpResponse extends ResponseHead {
  readonly body: Buffer
}

export interface HttpRequest {
  /** The scheme, host and port. */
  readonly origin: string
  readonly method: string
  /** The encoded path and query. */
  readonly path: string
  readonly headers: Readonly<Record<string, string>>
  readonly body: readonly Buffer[]
  readonly isPaced?: IsPaced | undefined
  /** Chooses how to read the response body. If it throws, the request fails with that error. */
  readonly readerFor: (head: ResponseHead) => BodyReader
}

export class HttpPool {
  readonly #timers: Timers
  readonly #variable: (name: string) => string | undefined
  readonly #agents = new Map<string, http.Agent>()
  /** An agent's `maxSockets` does not count the connections for which a proxy is still opening a tunnel. */
  readonly #sockets = new Semaphore(SOCKETS_MAX)

  constructor({ timers, environmentVariable = () => undefined }: Runtime) {
    this.#variable = environmentVariable
    this.#timers = timers
  }

  /** Sends one request. Network failures reject with an error that has a Node.js `code`. */
  send(request: HttpRequest, signal: AbortSignal): Promise<HttpResponse> {
    const response = this.#sockets
      .acquire()
      .then(() => this.#exchange(request, signal))
      .finally(() => this.#sockets.release())
    return untilAborted(response, signal)
  }

  /** The name of the environment variable that sets a proxy for the scheme of `origin`, if any does. */
  proxyVariableOf(origin: string): string | undefined {
    const name = origin.startsWith('https:') ? 'https_proxy' : 'http_proxy'
    return [name, name.toUpperCase()].find((one) => this.#variable(one) !== undefined)
  }

  close(): void {
    for (const agent of this.#agents.values()) agent.destroy()
  }

  async #exchange(request: HttpRequest, signal: AbortSignal): Promise<HttpResponse> {
    signal.throwIfAborted()
    const { origin, method, path, headers } = request
    const protocol = origin.startsWith('https:') ? https : http
    const agent =
      this.#agents.get(origin) ??
      new protocol.Agent({ keepAlive: true, maxSockets: SOCKETS_MAX, timeout: IDLE_SOCKET_MS, proxyEnv: this.#proxyEnvOf(origin) })
    this.#agents.set(origin, agent)
    const outgoing = protocol.request(origin, { method, path, headers, agent })
    const exchange = new Exchange(request, outgoing, this.#timers)
    observeAbort(signal, exchange)
    try {
      return await exchange.response
    } finally {
      unobserveAbort(signal, exchange)
    }
  }

  /** Node.js would ignore a proxy without a scheme, which the AWS CLI accepts, and would quote a malformed URL with its password. */
  #proxyEnvOf(origin: string): http.ProxyEnv | undefined {
    const name = this.proxyVariableOf(origin)
    if (name === undefined) return undefined
    const text = this.#variable(name) ?? ''
    const url = URL.parse(text.includes('://') ? text : `http://${text}`)
    if (url === null) throw new TidemarkError('ARCHIVE_MISCONFIGURED', `${name} must be a URL such as http://proxy.example.com:3128`)
    return { [name]: url.href, no_proxy: this.#variable('no_proxy') ?? this.#variable('NO_PROXY') }
  }
}

/** One request and its response. */
class Exchange implements AbortObserver {
  readonly #request: HttpRequest
  readonly #outgoing: ClientRequest
  readonly #timers: Timers
  readonly #result = Promise.withResolvers<HttpResponse>()
  readonly #slices: Iterator<Buffer[], void>
  #nextSlice: IteratorResult<Buffer[], void>
  #incoming: IncomingMessage | undefined
  #watchdog: Timer | undefined
  #continueTimer: Timer | undefined
  #idleSeconds = 0
  #isBodyStarted = false
  #isSettled = false

  constructor(request: HttpRequest, outgoing: ClientRequest, timers: Timers) {
    this.#request = request
    this.#outgoing = outgoing
    this.#timers = timers
    this.#slices = slicesOf(request.body, request.isPaced)
    this.#nextSlice = this.#slices.next()
    // The timeouts start when the request gets a socket, not while it waits for one.
    outgoing.once('socket', () => this.#start())
    outgoing.once('continue', () => this.#startBody())
    outgoing.once('response', (incoming) => this.#receive(incoming))
    outgoing.on('error', (error) => {
      // A server that rejects an upload may reset the connection after its response.
      if (this.#incoming?.complete !== true) this.#fail(error)
    })
  }

  get response(): Promise<HttpResponse> {
    return this.#result.promise
  }

  onAbort(signal: AbortSignal): void {
    this.#fail(signal.reason)
  }

  #start(): void {
    if (this.#isSettled) return
    this.#watchdog = this.#timers.every(1000, () => this.#checkProgress())
    if (this.#request.headers['expect'] === undefined) this.#startBody()
    else this.#continueTimer = this.#timers.after(CONTINUE_TIMEOUT_MS, () => this.#startBody())
  }

  #checkProgress(): void {
    const isConnecting = this.#outgoing.socket?.connecting === true
    if (++this.#idleSeconds < (isConnecting ? CONNECT_TIMEOUT_SECONDS : STALL_TIMEOUT_SECONDS)) return
    const message = `${isConnecting ? 'no connection' : 'no progress'} for ${this.#idleSeconds} s`
    this.#fail(Object.assign(new Error(message), { code: 'ETIMEDOUT' }))
  }

  #startBody(): void {
    if (this.#isBodyStarted) return
    this.#isBodyStarted = true
    this.#writeSlice()
  }

  /** Writes one slice at a time. Each completed write counts as progress. */
  #writeSlice(): void {
    if (this.#isSettled || this.#incoming !== undefined) return
    const pieces = this.#nextSlice.value ?? []
    this.#nextSlice = this.#slices.next()
    const isLast = this.#nextSlice.done === true
    const onWritten = (error: Error | null | undefined): void => {
      this.#idleSeconds = 0
      if (error || isLast) return
      if (this.#request.isPaced?.() === true) this.#timers.after(PAUSE_MS, () => this.#writeSlice())
      else this.#timers.nextTurn(() => this.#writeSlice())
    }
    for (const [index, piece] of pieces.entries()) this.#outgoing.write(piece, index === pieces.length - 1 ? onWritten : undefined)
    if (isLast) this.#outgoing.end()
  }

  #receive(incoming: IncomingMessage): void {
    this.#incoming = incoming
    this.#idleSeconds = 0
    incoming.on('error', (error) => this.#fail(error))
    const head = { status: incoming.statusCode ?? 0, headers: incoming.headers }
    try {
      const reader = this.#request.readerFor(head)
      const finish = (isComplete: boolean): void => {
        if (this.#settle(isComplete && this.#outgoing.writableEnded)) this.#result.resolve({ ...head, body: reader.content() })
      }
      incoming.on('data', (chunk: Buffer) => {
        this.#idleSeconds = 0
        if (!this.#isSettled && !reader.push(chunk)) finish(false)
      })
      incoming.once('end', () => finish(true))
    } catch (error) {
      this.#fail(error)
    }
  }

  #fail(error: unknown): void {
    if (this.#settle(false)) this.#result.reject(error)
  }

  /** Returns false if the exchange has already ended. */
  #settle(isReusable: boolean): boolean {
    if (this.#isSettled) return false
    this.#isSettled = true
    this.#watchdog?.cancel()
    this.#continueTimer?.cancel()
    if (!isReusable) this.#outgoing.destroy()
    return true
  }
}

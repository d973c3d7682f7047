/** The HTTP client of a webhook. For each new connection it resolves the host name and checks the IP addresses against the allowlist. */
import { lookup as lookUp } from 'node:dns'
import * as http from 'node:http'
import * as https from 'node:https'
import type { LookupFunction } from 'node:net'
import { TidemarkError } from '../../protocol/errors.ts'
import { isError } from '../../runtime/identity.ts'
import type { Clock, Timers } from '../../runtime/runtime.ts'
import { type Destinations, notAllowedMessage } from './destinations.ts'
import type { Message } from './message.ts'

/** How much of a response body is kept for error messages. */
const TEXT_MAX_BYTES = 500

/** The maximum size of a response body that is read. Reading stops beyond it, which closes the connection. */
const RESPONSE_MAX_BYTES = 64 * 1024

/**
 * How long an idle connection is kept open. Many servers close idle connections after 5 seconds or more, so closing earlier avoids reusing
 * a connection that the server is closing.
 */
const IDLE_MS = 4000

export interface PostResult {
  /** The HTTP status, or 0 if there was no response. */
  readonly status: number
  /** The reason for the failure. Empty if the request succeeded. */
  readonly problem: string
  /** The value of the `retry-after` header. */
  readonly retryAfter: string | undefined
  readonly tookMs: number
}

interface EndpointResponse extends Pick<PostResult, 'status' | 'retryAfter'> {
  /** The start of the response body. */
  readonly text: string
}

export interface EndpointOptions {
  readonly url: string
  readonly destinations: Destinations
  readonly clock: Clock
  readonly timers: Timers
  readonly connectionsMax: number
  readonly timeoutMs: number
}

export class Endpoint {
  readonly #options: EndpointOptions
  readonly #agent: http.Agent
  #isClosed = false

  constructor(parts: EndpointOptions) {
    this.#options = parts
    const isSecure = parts.url.startsWith('https:')
    const options = { keepAlive: true, maxSockets: parts.connectionsMax, timeout: IDLE_MS }
    this.#agent = isSecure ? new https.Agent(options) : new http.Agent(options)
  }

  /**
   * Sends one POST request, without following redirects. Never rejects: failures are reported in `problem`. If `signal` aborts, the
   * connection is closed and `problem` is the abort reason.
   */
  async post(message: Message, signal?: AbortSignal): Promise<PostResult> {
    const { clock } = this.#options
    const startMs = clock.monotonic()
    const response = await this.#postWithRetry(message, signal).catch((error: NodeJS.ErrnoException) => error)
    const tookMs = Math.round(clock.monotonic() - startMs)
    if (isError(response)) return { status: 0, problem: response.message || response.code || 'no response', retryAfter: undefined, tookMs }
    return { status: response.status, problem: problemOf(response), retryAfter: response.retryAfter, tookMs }
  }

  async #postWithRetry(message: Message, signal: AbortSignal | undefined): Promise<EndpointResponse> {
    try {
      return await this.#post(message, signal)
    } catch (error) {
      // Retry once, but only if the receiver closed an idle connection just as it was being reused.
      if (!(error instanceof StaleConnection) || this.#isClosed) throw error
      return this.#post(message, signal)
    }
  }

  async #post({ headers, body }: Message, signal: AbortSignal | undefined): Promise<EndpointResponse> {
    signal?.throwIfAborted()
    const { destinations, timers, timeoutMs } = this.#options
    // Check the URL against the allowlist here too. A host that is an IP address needs no DNS lookup, so the check in `lookupFor` would not
    // run.
    const url = destinations.check(this.#options.url)
    const { request } = url.protocol === 'https:' ? https : http
    const { promise, resolve, reject } = Promise.withResolvers<EndpointResponse>()
    const outgoing = request(url, {
      method: 'POST',
      headers: { 'user-agent': 'tidemark', ...headers, 'content-length': body.length },
      agent: this.#agent,
      lookup: lookupFor(url, destinations),
    })
    const timer = timers.after(timeoutMs, () => outgoing.destroy(new Error(`no response within ${timeoutMs / 1000} s`)))
    const abort = (): void => void outgoing.destroy(signal?.reason)
    signal?.addEventListener('abort', abort)
    outgoing.on('error', (error: NodeJS.ErrnoException) => {
      reject(outgoing.reusedSocket && error.code === 'ECONNRESET' ? new StaleConnection(error.message) : error)
    })
    outgoing.on('response', (response) => resolve(readResponse(response)))
    outgoing.end(body)
    try {
      return await promise
    } finally {
      timer.cancel()
      signal?.removeEventListener('abort', abort)
    }
  }

  /** Aborts the requests in flight. */
  close(): void {
    this.#isClosed = true
    this.#agent.destroy()
  }
}

class StaleConnection extends Error {}

function problemOf({ status, text }: EndpointResponse): string {
  if (status >= 200 && status < 300) return ''
  const note = status >= 300 && status < 400 ? ' (redirects are not followed)' : text === '' ? '' : `: ${text}`
  return `HTTP ${status}${note}`
}

function lookupFor(url: URL, destinations: Destinations): LookupFunction {
  return (hostname, options, done) => {
    lookUp(hostname, { ...options, all: true }, (error, addresses) => {
      if (error !== null) return done(error, [])
      const allowed = addresses.filter(({ address }) => destinations.allows(url, address))
      const [first] = allowed
      if (first === undefined) done(new TidemarkError('INVALID_REQUEST', notAllowedMessage(url, addresses[0]?.address)), [])
      else if (options.all === true) done(null, allowed)
      else done(null, first.address, first.family)
    })
  }
}

/**
 * Reads the status and the start of the response body. Only the status determines success, so an error while reading the body is ignored.
 */
async function readResponse(response: http.IncomingMessage): Promise<EndpointResponse> {
  const parts: Buffer[] = []
  let bytes = 0
  try {
    for await (const part of response as AsyncIterable<Buffer>) {
      if (bytes < TEXT_MAX_BYTES) parts.push(part)
      bytes += part.length
      if (bytes > RESPONSE_MAX_BYTES) break
    }
  } catch {
    response.destroy()
  }
  const text = Buffer.concat(parts).subarray(0, TEXT_MAX_BYTES).toString().trim()
  return { status: response.statusCode ?? 0, retryAfter: response.headers['retry-after'], text }
}

/** The address to which a push subscription sends. A name is looked up for each new connection, and what it stands for is checked then. */
import { lookup as lookUp } from 'node:dns'
import * as http from 'node:http'
import * as https from 'node:https'
import type { LookupFunction } from 'node:net'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Clock, Timers } from '../../runtime/runtime.ts'
import { type Destinations, refusalOf } from './destinations.ts'
import type { Message } from './message.ts'

/** As much of an answer is kept for people. */
const TEXT_MAX_BYTES = 500

/** An answer that goes on for longer is cut off, and the connection with it. */
const ANSWER_MAX_BYTES = 64 * 1024

/** Connections that nobody uses are closed by many servers after 5 seconds or more: we want to be the first. */
const IDLE_MS = 4000

/** What became of a request. */
export interface Posted {
  /** 0: there was no answer. */
  readonly status: number
  /** Why the receiver has not taken it; empty: it has. */
  readonly problem: string
  /** As the header `retry-after` has it. */
  readonly retryAfter: string | undefined
  readonly tookMs: number
}

interface Answer extends Pick<Posted, 'status' | 'retryAfter'> {
  /** The beginning of the body. */
  readonly text: string
}

export interface EndpointParts {
  readonly url: string
  readonly destinations: Destinations
  readonly clock: Clock
  readonly timers: Timers
  /** Connections at the same time. */
  readonly connectionsMax: number
  readonly timeoutMs: number
}

export class Endpoint {
  readonly #parts: EndpointParts
  readonly #agent: http.Agent
  #isClosed = false

  constructor(parts: EndpointParts) {
    this.#parts = parts
    const isSecure = parts.url.startsWith('https:')
    const options = { keepAlive: true, maxSockets: parts.connectionsMax, timeout: IDLE_MS }
    this.#agent = isSecure ? new https.Agent(options) : new http.Agent(options)
  }

  /** Never rejects. Redirects are not followed. If `signal` aborts, the connection is closed and its reason is the problem. */
  async post(message: Message, signal?: AbortSignal): Promise<Posted> {
    const { clock } = this.#parts
    const sinceMs = clock.monotonic()
    const answer = await this.#answerTo(message, signal).catch((error: NodeJS.ErrnoException) => error)
    const tookMs = Math.round(clock.monotonic() - sinceMs)
    if (answer instanceof Error) return { status: 0, problem: answer.message || answer.code || 'no answer', retryAfter: undefined, tookMs }
    return { status: answer.status, problem: problemOf(answer), retryAfter: answer.retryAfter, tookMs }
  }

  async #answerTo(message: Message, signal: AbortSignal | undefined): Promise<Answer> {
    try {
      return await this.#post(message, signal)
    } catch (error) {
      // The receiver has closed a connection that was idle, just when it was to be used again.
      if (!(error instanceof StaleConnection) || this.#isClosed) throw error
      return this.#post(message, signal)
    }
  }

  async #post({ headers, body }: Message, signal: AbortSignal | undefined): Promise<Answer> {
    signal?.throwIfAborted()
    const { destinations, timers, timeoutMs } = this.#parts
    // Also for an address without a name, which nobody looks up.
    const url = destinations.check(this.#parts.url)
    const { request } = url.protocol === 'https:' ? https : http
    const { promise, resolve, reject } = Promise.withResolvers<Answer>()
    const sent = request(url, {
      method: 'POST',
      headers: { 'user-agent': 'tidemark', ...headers, 'content-length': body.length },
      agent: this.#agent,
      lookup: lookupFor(url, destinations),
    })
    const timer = timers.after(timeoutMs, () => sent.destroy(new Error(`no answer within ${timeoutMs / 1000} s`)))
    const abort = (): void => void sent.destroy(signal?.reason)
    signal?.addEventListener('abort', abort)
    sent.on('error', (error: NodeJS.ErrnoException) => {
      reject(sent.reusedSocket && error.code === 'ECONNRESET' ? new StaleConnection(error.message) : error)
    })
    sent.on('response', (response) => resolve(readAnswer(response)))
    sent.end(body)
    try {
      return await promise
    } finally {
      timer.cancel()
      signal?.removeEventListener('abort', abort)
    }
  }

  /** Requests that are under way fail. */
  close(): void {
    this.#isClosed = true
    this.#agent.destroy()
  }
}

class StaleConnection extends Error {}

function problemOf({ status, text }: Answer): string {
  if (status >= 200 && status < 300) return ''
  const note = status >= 300 && status < 400 ? ', and redirects are not followed' : text === '' ? '' : `: ${text}`
  return `answered ${status}${note}`
}

function lookupFor(url: URL, destinations: Destinations): LookupFunction {
  return (hostname, options, done) => {
    lookUp(hostname, { ...options, all: true }, (error, addresses) => {
      if (error !== null) return done(error, [])
      const allowed = addresses.filter(({ address }) => destinations.allows(url, address))
      const [first] = allowed
      if (first === undefined) done(new TidemarkError('INVALID_REQUEST', refusalOf(url, addresses[0]?.address)), [])
      else if (options.all === true) done(null, allowed)
      else done(null, first.address, first.family)
    })
  }
}

/** An answer counts by its status: a body that breaks off changes nothing. */
async function readAnswer(response: http.IncomingMessage): Promise<Answer> {
  const parts: Buffer[] = []
  let bytes = 0
  try {
    for await (const part of response as AsyncIterable<Buffer>) {
      if (bytes < TEXT_MAX_BYTES) parts.push(part)
      bytes += part.length
      if (bytes > ANSWER_MAX_BYTES) break
    }
  } catch {
    response.destroy()
  }
  const text = Buffer.concat(parts).subarray(0, TEXT_MAX_BYTES).toString().trim()
  return { status: response.statusCode ?? 0, retryAfter: response.headers['retry-after'], text }
}

/** Sends each HTTP request to a random node, and records every error response in the history. */
import http from 'node:http'
import { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { type Chance, pick, streamOf } from '../support/random.ts'
import type { Life } from './client-process.ts'

/**
 * Default request timeout. It is longer than a node waits for a failover, so most failing requests get an error response instead of timing
 * out.
 */
const TIMEOUT_MS = 10_000

/** Backoff after a failed request. */
export const BACKOFF_MS = 100

/** The error code recorded in the history when the connection failed or the request timed out. */
export const NO_RESPONSE = 'NO_RESPONSE'

export interface ErrorBody {
  readonly code: string
  readonly message: string
  readonly retriable: boolean
  readonly outcome?: 'failed' | 'indeterminate'
}

export interface HttpRequest {
  /** The body of a POST request. Without a body, the method is GET. */
  readonly body?: string | AsyncIterable<string>
  readonly headers?: Readonly<Record<string, string>>
  readonly timeoutMs?: number
  readonly signal?: AbortSignal
}

export type HttpResult<Body, Details = unknown> =
  | { readonly type: 'ok'; readonly body: Body }
  | { readonly type: 'error'; readonly body: ErrorBody & Details }
  | { readonly type: 'no-response' }

export class HttpRequests {
  readonly chance: Chance
  readonly #life: Life
  readonly #agent = new http.Agent({ keepAlive: true })

  constructor(life: Life) {
    this.#life = life
    this.chance = streamOf(life.settings.life, life.settings.name)
  }

  /**
   * Sends a request and parses its JSON response. Errors and timeouts are returned as results. Rejects only if a complete response is not
   * JSON.
   */
  async json<Body, Details = unknown>(path: string, request: HttpRequest = {}): Promise<HttpResult<Body, Details>> {
    const response = await this.open(path, request)
    return response === undefined ? { type: 'no-response' } : this.read(path, response)
  }

  /**
   * Sends a request to a random node. Resolves when the response headers arrive, or with undefined if the request fails or times out first.
   */
  open(path: string, { body, headers, timeoutMs = TIMEOUT_MS, signal }: HttpRequest): Promise<http.IncomingMessage | undefined> {
    const { addresses, token } = this.#life.settings
    const request = http.request(`http://${pick(this.chance, addresses)}${path}`, {
      agent: this.#agent,
      method: body === undefined ? 'GET' : 'POST',
      headers: {
        ...(body !== undefined && { 'content-type': 'application/json' }),
        ...(token !== undefined && { authorization: `Bearer ${token}` }),
        ...headers,
      },
      ...(signal && { signal }),
    })
    const timer = setTimeout(() => request.destroy(), timeoutMs)
    request.on('close', () => clearTimeout(timer))
    if (typeof body === 'object') Readable.from(body).pipe(request)
    else request.end(body)
    return new Promise((resolve) => request.on('response', resolve).on('error', () => resolve(undefined)))
  }

  async read<Body, Details>(path: string, response: http.IncomingMessage): Promise<HttpResult<Body, Details>> {
    const json = await text(response).catch(() => undefined)
    if (json === undefined) return { type: 'no-response' }
    const { statusCode = 0 } = response
    if (statusCode === 200) return { type: 'ok', body: JSON.parse(json) as Body }
    const body = JSON.parse(json) as ErrorBody & Details
    this.recordError(path, statusCode, body)
    return { type: 'error', body }
  }

  recordError(path: string, status: number, { code, message, retriable }: ErrorBody): void {
    this.#life.history.write({ op: 'http-error', path, status, error: code, message, retriable })
  }
}

/** Classifies an error response for the history: `fail` if its `outcome` is `failed`, and otherwise `info` (unknown outcome). */
export function endingOfResponse({ code, outcome }: ErrorBody): { readonly type: 'fail' | 'info'; readonly error: string } {
  return { type: outcome === 'failed' ? 'fail' : 'info', error: code }
}

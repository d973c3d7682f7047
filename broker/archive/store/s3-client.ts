/** Sends commands through the AWS SDK, and retries transient failures. */
import type { S3Client as Sdk } from '@aws-sdk/client-s3'
import { totalBytes } from '../../../protocol/bytes/buffers.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { backoffMs, sleep } from '../../../protocol/retry.ts'
import { type AbortObserver, observeAbort, unobserveAbort } from '../../../runtime/abort.ts'
import type { Runtime } from '../../../runtime/runtime.ts'
import { HttpPool, type HttpRequest, type HttpResponse, type ResponseHead } from './http-pool.ts'
import type { IsPaced } from './pacing.ts'
import type { BodyReader } from './response-body.ts'
import { CredentialSource } from './s3-credentials.ts'
import { type ErrorDocument, errorDocumentOf, isClockRejected, EXPIRED_TOKEN_CODES, networkError, responseError } from './s3-errors.ts'
import { type Credentials, createSdk, type RequestHandler, requestHandlerOf, type SdkSettings, type SendOptions } from './s3-sdk.ts'

/** The backoffs add up to less than a second, unless the store is throttling. Callers have their own retry loop for outages. */
export const ATTEMPTS_MAX = 5
/** No retry starts later than this after the first attempt, so a stalled request is retried only once. */
const RETRY_WINDOW_MS = 45_000
/** A larger body waits for `100 Continue`, so that a server which rejects the request does not reset the connection during the upload. */
const IMMEDIATE_BODY_BYTES_MAX = 64 * 1024
/** How long, and for how many objects, a signed download is reused for other ranges. S3 accepts a signature for 15 minutes. */
const SIGNED_MS = 10_000
const SIGNED_MAX = 256

export interface S3Response<Output = unknown> extends HttpResponse {
  readonly origin: string
  /** Undefined if the SDK has rejected the response, or was not needed for a `range`. */
  readonly output: Output | undefined
  readonly document: ErrorDocument | undefined
}

export interface S3Request<T, Output = unknown> {
  /** The operation and its object, for error messages. */
  readonly description: string
  readonly command: (sdk: Sdk, options: SendOptions) => Promise<Output>
  /** The Range header of a download. It is not signed, so that all chunks of an object need the SDK's millisecond of CPU time only once. */
  readonly range?: string | undefined
  /** The content of an upload. It bypasses the SDK, so that it is not copied. */
  readonly body?: readonly Buffer[]
  readonly isPaced?: IsPaced | undefined
  /** Reads the body of a successful response as object data. Without it, the body is read as an XML document. */
  readonly readerFor?: (head: ResponseHead, origin: string) => BodyReader
  /** Returns the result, or undefined if the response is an error. May throw a retriable error. */
  readonly interpret: (response: S3Response<Output>) => { readonly result: T } | undefined
}

export class S3Client {
  readonly #settings: SdkSettings
  readonly #runtime: Runtime
  readonly #pool: HttpPool
  readonly #handler: RequestHandler
  readonly #source: CredentialSource
  /** An SDK client keeps credentials that the store has rejected, so each set of credentials gets its own. */
  readonly #sdks = new WeakMap<Credentials, Sdk>()
  /** Recent requests with a range, by their description. */
  readonly #signed = new Map<string, { readonly signed: HttpRequest; readonly credentials: Credentials; readonly untilMs: number }>()
  readonly #closed = new AbortController()
  #supportsContinue = true

  constructor(settings: SdkSettings, runtime: Runtime) {
    this.#settings = settings
    this.#runtime = runtime
    this.#pool = new HttpPool(runtime)
    this.#handler = requestHandlerOf(this.#pool, this.#closed.signal)
    this.#source = new CredentialSource(settings, this.#handler, runtime)
  }

  async send<T, Output>(request: S3Request<T, Output>, signal: AbortSignal): Promise<T> {
    const parents = [signal, this.#closed.signal]
    for (const parent of parents) parent.throwIfAborted()
    // `linkAbort` would add one listener per request to these long-lived signals.
    const linked = new AbortController()
    const observer: AbortObserver = { onAbort: (parent) => linked.abort(parent.reason) }
    for (const parent of parents) observeAbort(parent, observer)
    try {
      return await this.#sendWithRetries(request, linked.signal)
    } catch (caught) {
      linked.signal.throwIfAborted()
      const { code, message, cause, retryAfterMs } = TidemarkError.from(caught)
      throw new TidemarkError(code, `${request.description}: ${message}`, { cause, retryAfterMs })
    } finally {
      for (const parent of parents) unobserveAbort(parent, observer)
    }
  }

  close(): void {
    this.#closed.abort(new TidemarkError('ARCHIVE_UNAVAILABLE', 'the object store is closed'))
    this.#pool.close()
  }

  async #sendWithRetries<T, Output>(request: S3Request<T, Output>, signal: AbortSignal): Promise<T> {
    const { clock, random, timers } = this.#runtime
    const deadlineMs = clock.monotonic() + RETRY_WINDOW_MS
    for (let attempt = 1; ; attempt++) {
      try {
        return await this.#attempt(request, attempt, signal)
      } catch (caught) {
        const error = TidemarkError.from(caught)
        const waitMs = backoffMs(attempt, random, error.retryAfterMs)
        if (!error.retriable || attempt === ATTEMPTS_MAX || clock.monotonic() + waitMs > deadlineMs) throw error
        await sleep(waitMs, timers, signal)
      }
    }
  }

  async #attempt<T, Output>(request: S3Request<T, Output>, attempt: number, signal: AbortSignal): Promise<T> {
    const credentials = await this.#source.credentials(signal)
    const response = await this.#exchange(request, credentials, signal)
    const outcome = request.interpret(response)
    if (outcome !== undefined) return outcome.result
    const { origin, document } = response
    const secrets = [credentials.sessionToken, credentials.secretAccessKey, credentials.accessKeyId]
    const context = { origin, region: this.#settings.region, nowMs: this.#runtime.clock.now(), secrets }
    const error = responseError(response, document, context)
    const isExpired = EXPIRED_TOKEN_CODES.has(document?.code)
    // The SDK has taken the store's time from the response, and signs with it from now on. New credentials would get a new SDK client.
    const isSkewed = attempt === 1 && isClockRejected(response, document, context.nowMs)
    if (isSkewed) this.#signed.clear()
    else if (isExpired || document?.code === 'InvalidToken' || response.status === 403) this.#source.forgetCredentials()
    if (response.status === 417) this.#supportsContinue = false
    // The next attempt differs in these cases, so it may succeed.
    if ((isExpired || isSkewed || response.status === 417) && attempt < ATTEMPTS_MAX)
      throw new TidemarkError(error.code, error.message, { retriable: true })
    throw error
  }

  /** Returns the response even if it is an error. */
  async #exchange<Output>(request: S3Request<unknown, Output>, credentials: Credentials, signal: AbortSignal): Promise<S3Response<Output>> {
    const sdk = this.#sdks.get(credentials) ?? createSdk(this.#settings, credentials, this.#handler)
    this.#sdks.set(credentials, sdk)
    let sent: { readonly origin: string; readonly response: Promise<HttpResponse> } | undefined
    const nowMs = this.#runtime.clock.monotonic()
    const known = request.range === undefined ? undefined : this.#signed.get(request.description)
    if (known?.credentials === credentials && nowMs < known.untilMs) {
      sent = { origin: known.signed.origin, response: this.#transfer(request, known.signed, signal) }
      const response = await sent.response
      // The SDK decodes an error below, without another request.
      if (isSuccess(response)) return { ...response, origin: sent.origin, output: undefined, document: undefined }
    }
    const transfer = (signed: HttpRequest): Promise<HttpResponse> => {
      if (this.#signed.size >= SIGNED_MAX) this.#signed.clear()
      if (request.range !== undefined) this.#signed.set(request.description, { signed, credentials, untilMs: nowMs + SIGNED_MS })
      sent ??= { origin: signed.origin, response: this.#transfer(request, signed, signal) }
      return sent.response
    }
    const { output, error } = await request.command(sdk, { abortSignal: signal, transfer }).then(
      (result) => ({ output: result, error: undefined }),
      (caught: unknown) => ({ output: undefined, error: caught }),
    )
    if (sent === undefined)
      throw new TidemarkError(
        'ARCHIVE_MISCONFIGURED',
        `cannot build the request (${TidemarkError.from(error).message}); check AWS_ENDPOINT_URL, the other AWS_ variables and the profile`,
      )
    return { ...(await sent.response), origin: sent.origin, output, document: errorDocumentOf(error) }
  }

  async #transfer(
    request: Pick<S3Request<unknown>, 'body' | 'isPaced' | 'range' | 'readerFor'>,
    signed: HttpRequest,
    signal: AbortSignal,
  ): Promise<HttpResponse> {
    const { body = signed.body, isPaced } = request
    // Proxies may rewrite the headers that are added here, so they are not signed.
    const headers = {
      ...signed.headers,
      'accept-encoding': 'identity',
      ...(request.range !== undefined && { range: request.range }),
      ...(signed.method === 'PUT' && { 'content-length': String(totalBytes(body)) }),
      ...(totalBytes(body) > IMMEDIATE_BODY_BYTES_MAX && this.#supportsContinue && { expect: '100-continue' }),
    }
    const readerFor = (head: ResponseHead): BodyReader =>
      request.readerFor !== undefined && isSuccess(head) ? request.readerFor(head, signed.origin) : signed.readerFor(head)
    try {
      return await this.#pool.send({ ...signed, headers, body, isPaced, readerFor }, signal)
    } catch (error) {
      throw networkError(error, signed.origin, this.#pool.proxyVariableOf(signed.origin))
    }
  }
}

export function isSuccess({ status }: ResponseHead): boolean {
  return status >= 200 && status < 300
}

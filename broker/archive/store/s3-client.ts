/** Sends signed requests to one bucket, and retries transient failures. */
import { totalBytes } from '../../../protocol/buffers.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { backoffMs, sleep } from '../../../protocol/retry.ts'
import { type AbortObserver, observeAbort, unobserveAbort } from '../../../runtime/abort.ts'
import type { Runtime } from '../../../runtime/runtime.ts'
import { BodyHasher } from './body-slices.ts'
import { HttpPool, type HttpResponse, type ResponseHead } from './http-pool.ts'
import { type BodyReader, boundedReader } from './response-body.ts'
import { type BucketAddress, bucketAddress, encodeQuery, pathOf } from './s3-address.ts'
import { EXPIRED_TOKEN_CODES, networkError, responseError } from './s3-errors.ts'
import { type Credentials, S3Signer } from './s3-signer.ts'
import { parseError } from './s3-xml.ts'

/** The backoffs add up to less than a second, unless the store is throttling. Callers have their own retry loop for outages. */
export const ATTEMPTS_MAX = 5
/** No retry starts later than this after the first attempt, so a stalled request is retried only once. */
const RETRY_WINDOW_MS = 45_000
/** A larger body waits for `100 Continue`, so that a server which rejects the request does not reset the connection during the upload. */
const IMMEDIATE_BODY_BYTES_MAX = 64 * 1024
/** A listing of 1,000 percent-encoded keys of the maximum length has less than 4 MiB. */
const DOCUMENT_BYTES_MAX = 16 * 1024 * 1024

export interface S3Request<T> {
  /** The operation and its object, for error messages. */
  readonly description: string
  readonly method: 'GET' | 'PUT' | 'DELETE'
  /** The key relative to the bucket. Undefined for a request to the bucket itself. */
  readonly key: string | undefined
  readonly query?: Readonly<Record<string, string>>
  readonly headers?: Readonly<Record<string, string>>
  readonly body?: readonly Buffer[]
  /** Reads the body of a successful response as object data. Without it, the body is read as an XML document. */
  readonly readerFor?: (head: ResponseHead) => BodyReader
  /** Returns the result, or undefined if the response is an error. May throw a retriable error. */
  readonly interpret: (response: HttpResponse) => { readonly result: T } | undefined
}

export class S3Client {
  readonly origin: string
  readonly #address: BucketAddress
  readonly #region: string
  readonly #runtime: Runtime
  readonly #signer: S3Signer
  readonly #hasher: BodyHasher
  readonly #pool: HttpPool
  readonly #closed = new AbortController()
  #supportsContinue = true

  constructor(bucket: string, endpoint: string | undefined, region: string, runtime: Runtime) {
    this.#address = bucketAddress(bucket, endpoint, region)
    this.origin = this.#address.origin
    this.#region = region
    this.#runtime = runtime
    this.#signer = new S3Signer(region, endpoint === undefined, runtime)
    this.#hasher = new BodyHasher(runtime.timers)
    this.#pool = new HttpPool(this.origin, runtime.timers)
  }

  async send<T>(request: S3Request<T>, signal: AbortSignal): Promise<T> {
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

  async #sendWithRetries<T>(request: S3Request<T>, signal: AbortSignal): Promise<T> {
    const { clock, random, timers } = this.#runtime
    const bodyHash = await this.#hasher.hash(request.body ?? [], signal)
    const deadlineMs = clock.monotonic() + RETRY_WINDOW_MS
    for (let attempt = 1; ; attempt++) {
      try {
        return await this.#attempt(request, bodyHash, attempt, signal)
      } catch (caught) {
        const error = TidemarkError.from(caught)
        const waitMs = backoffMs(attempt, random, error.retryAfterMs)
        if (!error.retriable || attempt === ATTEMPTS_MAX || clock.monotonic() + waitMs > deadlineMs) throw error
        await sleep(waitMs, timers, signal)
      }
    }
  }

  async #attempt<T>(request: S3Request<T>, bodyHash: string, attempt: number, signal: AbortSignal): Promise<T> {
    const credentials = await this.#signer.credentials(signal)
    const response = await this.#exchange(request, bodyHash, credentials, signal)
    const outcome = request.interpret(response)
    if (outcome !== undefined) return outcome.result
    const document = parseError(response.body)
    const secrets = [credentials.sessionToken, credentials.secretAccessKey, credentials.accessKeyId]
    const context = { origin: this.origin, region: this.#region, nowMs: this.#runtime.clock.now(), secrets }
    const error = responseError(response, document, context)
    const isExpired = EXPIRED_TOKEN_CODES.has(document?.code)
    if (isExpired || document?.code === 'InvalidToken' || response.status === 403) this.#signer.forgetCredentials()
    if (response.status === 417) this.#supportsContinue = false
    // The next attempt differs in these two cases, so it may succeed.
    if ((isExpired || response.status === 417) && attempt < ATTEMPTS_MAX)
      throw new TidemarkError(error.code, error.message, { retriable: true })
    throw error
  }

  async #exchange(request: S3Request<unknown>, bodyHash: string, credentials: Credentials, signal: AbortSignal): Promise<HttpResponse> {
    const { method, query = {}, body = [] } = request
    const path = pathOf(this.#address, request.key)
    const sizeBytes = totalBytes(body)
    const signed = { ...request.headers, host: new URL(this.origin).host, 'x-amz-content-sha256': bodyHash }
    // Proxies may rewrite the headers that are added here, so they are not signed.
    const headers = {
      ...(await this.#signer.sign({ method, path, query, headers: signed }, credentials)),
      'user-agent': 'tidemark',
      'accept-encoding': 'identity',
      ...(method === 'PUT' && { 'content-length': String(sizeBytes) }),
      ...(sizeBytes > IMMEDIATE_BODY_BYTES_MAX && this.#supportsContinue && { expect: '100-continue' }),
    }
    const readerFor = (head: ResponseHead): BodyReader =>
      request.readerFor !== undefined && isSuccess(head) ? request.readerFor(head) : boundedReader(DOCUMENT_BYTES_MAX)
    try {
      return await this.#pool.send({ method, path: path + encodeQuery(query), headers, body, readerFor }, signal)
    } catch (error) {
      throw networkError(error, this.origin)
    }
  }
}

export function isSuccess({ status }: ResponseHead): boolean {
  return status >= 200 && status < 300
}

/** Sends commands through the AWS SDK. Two middlewares extend each attempt: one transfers the bodies, and one checks the response. */
import { Readable } from 'node:stream'
import type { $Command, S3ClientResolvedConfig, S3Client as Sdk, ServiceInputTypes, ServiceOutputTypes } from '@aws-sdk/client-s3'
import { HttpRequest, HttpResponse } from '@smithy/core/protocols'
import { TidemarkError } from '../../../protocol/errors.ts'
import { invariant } from '../../../runtime/invariant.ts'
import { untilAborted } from '../../../protocol/retry.ts'
import { type AbortObserver, observeAbort, unobserveAbort } from '../../../runtime/abort.ts'
import type { Runtime } from '../../../runtime/runtime.ts'
import { Semaphore } from '../../../runtime/semaphore.ts'
import { isSuccess, type ResponseHead, readBounded } from './response-body.ts'
import { CredentialSource } from './s3-credentials.ts'
import { type ErrorDocument, EXPIRED_TOKEN_CODES, errorDocumentOf, networkError, responseError } from './s3-errors.ts'
import { createSdk, handlerOptions, proxyVariableOf, type SdkSettings, SOCKETS_MAX } from './s3-sdk.ts'

/** A listing of 1,000 percent-encoded keys of the maximum length has less than 4 MiB. */
const DOCUMENT_BYTES_MAX = 16 * 1024 * 1024

export interface S3Response<Output = unknown> extends ResponseHead {
  readonly body: Buffer
  /** Undefined if the SDK has rejected the response. */
  readonly output: Output | undefined
  readonly document: ErrorDocument | undefined
}

/** Returns the result, or undefined if the response is an error. May throw a retriable error. */
type Interpret<T, Output> = (response: S3Response<Output>) => { readonly result: T } | undefined

export interface S3Request<T, Input extends ServiceInputTypes, Output extends ServiceOutputTypes> {
  /** The operation and its object, for error messages. */
  readonly description: string
  readonly command: $Command<Input, Output, S3ClientResolvedConfig, ServiceInputTypes, ServiceOutputTypes>
  /** The Range header of a download. */
  readonly range?: string | undefined
  /** Yields the content of an upload, again for each attempt. The SDK does not retry a command that has a stream as its input. */
  readonly content?: () => AsyncIterable<Buffer>
  /** Reads the body of a successful response as object data. Without it, the body is read as an XML document. */
  readonly read?: (head: ResponseHead, body: AsyncIterable<Buffer>) => Promise<Buffer>
  readonly interpret: Interpret<T, Output>
}

type Transfer = Pick<S3Request<unknown, ServiceInputTypes, ServiceOutputTypes>, 'range' | 'content' | 'read'>
type Send = (request: HttpRequest) => Promise<{ readonly response: unknown }>

interface Received extends ResponseHead {
  readonly body: Buffer
  readonly raw: HttpResponse
}

export class S3Client {
  readonly #region: string
  readonly #runtime: Runtime
  readonly #sdk: Sdk
  readonly #credentials: CredentialSource
  /** The SDK's connection timeout would include the wait for a free socket, and `maxSockets` does not count a proxy's pending tunnels. */
  readonly #sockets = new Semaphore(SOCKETS_MAX)
  readonly #closed = new AbortController()

  constructor(settings: SdkSettings, runtime: Runtime) {
    const handler = handlerOptions(runtime)
    this.#region = settings.region
    this.#runtime = runtime
    this.#credentials = new CredentialSource(settings, handler, runtime)
    this.#sdk = createSdk(settings, () => this.#credentials.load(this.#closed.signal), handler)
  }

  /** False if the environment or the profile turns optional checksums off. */
  async sendsChecksums(): Promise<boolean> {
    return (await this.#sdk.config.requestChecksumCalculation()) !== 'WHEN_REQUIRED'
  }

  async send<T, Input extends ServiceInputTypes, Output extends ServiceOutputTypes>(
    request: S3Request<T, Input, Output>,
    signal: AbortSignal,
  ): Promise<T> {
    const parents = [signal, this.#closed.signal]
    for (const parent of parents) parent.throwIfAborted()
    // `linkAbort` would add one listener per request to these long-lived signals.
    const linked = new AbortController()
    const observer: AbortObserver = { onAbort: (parent) => linked.abort(parent.reason) }
    for (const parent of parents) observeAbort(parent, observer)
    const result = this.#sockets
      .acquire()
      .then(() => this.#run(request, linked.signal))
      .finally(() => this.#sockets.release())
    try {
      return await untilAborted(result, linked.signal)
    } catch (caught) {
      linked.signal.throwIfAborted()
      const { code, message, cause, retryAfterMs } =
        TidemarkError.is(caught) && caught.code !== 'INVALID_CONFIG' ? caught : buildError(caught)
      throw new TidemarkError(code, `${request.description}: ${message}`, { cause, retryAfterMs })
    } finally {
      for (const parent of parents) unobserveAbort(parent, observer)
    }
  }

  close(): void {
    this.#closed.abort(new TidemarkError('ARCHIVE_UNAVAILABLE', 'the object store is closed'))
    this.#sdk.destroy()
  }

  async #run<T, Input extends ServiceInputTypes, Output extends ServiceOutputTypes>(
    request: S3Request<T, Input, Output>,
    abortSignal: AbortSignal,
  ): Promise<T> {
    abortSignal.throwIfAborted()
    const { command } = request
    let received: Received | undefined
    let outcome: { readonly result: T } | undefined
    // The SDK's decoder runs between these two middlewares, and its retries around them.
    command.middlewareStack.add(
      (next) => async (args) => {
        received = await this.#transfer(request, args.request as HttpRequest, (sent) => next({ ...args, request: sent }))
        return { response: Object.assign(new HttpResponse(received.raw), { body: Readable.from([received.body]) }) }
      },
      { step: 'deserialize', priority: 'low' },
    )
    command.middlewareStack.add(
      (next) => async (args) => {
        received = undefined
        const { output, error } = await next(args).then(
          (decoded) => ({ output: decoded.output, error: undefined }),
          (caught: unknown) => ({ output: undefined, error: caught }),
        )
        const transferred = received as Received | undefined
        if (transferred === undefined) throw forSdk(TidemarkError.from(error))
        try {
          outcome = this.#check(
            request.interpret,
            { ...transferred, output, document: errorDocumentOf(error) },
            args.request as HttpRequest,
          )
        } catch (failure) {
          throw forSdk(TidemarkError.from(failure), transferred.raw)
        }
        return { response: transferred.raw, output: output ?? ({ $metadata: {} } as Output) }
      },
      { step: 'deserialize', priority: 'high' },
    )
    await this.#sdk.send(command, { abortSignal })
    invariant(outcome !== undefined, 'the SDK succeeded without a response')
    return outcome.result
  }

  /** Sends a signed request, and reads the whole response. The SDK would not limit its size, or retry a download that is cut off. */
  async #transfer({ range, content, read }: Transfer, request: HttpRequest, send: Send): Promise<Received> {
    const origin = `${request.protocol}//${request.hostname}${request.port === undefined ? '' : `:${request.port}`}`
    const upload = content && Readable.from(content())
    // Proxies may rewrite the headers that are added here, so they are not signed.
    const headers = { ...request.headers, 'accept-encoding': 'identity', ...(range !== undefined && { range }) }
    let download: Readable | undefined
    try {
      const raw = (await send(Object.assign(HttpRequest.clone(request), { headers, body: upload ?? request.body })))
        .response as HttpResponse
      download = raw.body as Readable
      const head = { origin, status: raw.statusCode, headers: raw.headers }
      const body = await (read !== undefined && isSuccess(head) ? read(head, download) : readBounded(download, DOCUMENT_BYTES_MAX))
      return { ...head, body, raw }
    } catch (error) {
      throw networkError(error, origin, proxyVariableOf(request.protocol, this.#runtime))
    } finally {
      // This closes the connection only if a body is unfinished.
      upload?.destroy()
      download?.destroy()
    }
  }

  /** Returns the result of a response, or throws its error. */
  #check<T, Output>(interpret: Interpret<T, Output>, response: S3Response<Output>, { headers }: HttpRequest): { readonly result: T } {
    const outcome = interpret(response)
    if (outcome !== undefined) return outcome
    const { status, document } = response
    const isExpired = EXPIRED_TOKEN_CODES.has(document?.code)
    if (isExpired || document?.code === 'InvalidToken' || status === 403) this.#credentials.forget()
    const secrets = [headers['x-amz-security-token'], /Credential=([^/]+)/.exec(headers['authorization'] ?? '')?.[1]]
    const error = responseError(response, document, { region: this.#region, nowMs: this.#runtime.clock.now(), secrets })
    // The next attempt loads new credentials, so it may succeed.
    throw isExpired ? new TidemarkError(error.code, error.message, { retriable: true }) : error
  }
}

/** Adds the fields from which the SDK decides on a retry, and reads Retry-After and the store's time. */
function forSdk(error: TidemarkError, $response?: HttpResponse): TidemarkError {
  const $retryable = error.retriable ? { throttling: error.retryAfterMs !== undefined } : undefined
  return Object.assign(error, { $retryable, $response, $metadata: {} })
}

function buildError(error: unknown): TidemarkError {
  return new TidemarkError(
    'ARCHIVE_MISCONFIGURED',
    `cannot build the request (${TidemarkError.from(error).message}); check AWS_ENDPOINT_URL, the other AWS_ variables and the profile`,
  )
}

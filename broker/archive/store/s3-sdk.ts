/**
 * Configures the AWS SDK, which addresses, encodes and signs requests and decodes responses.
 *
 * It sends them through `HttpPool`. The SDK's own handler does not wait for `100 Continue` on pooled or proxied connections, and does not
 * limit the size of a response.
 */
import { Readable } from 'node:stream'
import { S3Client as Sdk } from '@aws-sdk/client-s3'
import { buildQueryString, HttpRequest as SdkRequest, HttpResponse as SdkResponse } from '@smithy/core/protocols'
import { parseArchiveEndpoint } from '../../config/archive-url.ts'
import type { HttpPool, HttpRequest, HttpResponse } from './http-pool.ts'
import type { StoreOptions } from './object-store.ts'
import { type BodyReader, boundedReader } from './response-body.ts'

/** A listing of 1,000 percent-encoded keys of the maximum length has less than 4 MiB. */
const DOCUMENT_BYTES_MAX = 16 * 1024 * 1024

export type Credentials = Awaited<ReturnType<Sdk['config']['credentials']>>

export interface SdkSettings extends Pick<StoreOptions, 'endpoint' | 'addressing'> {
  readonly region: string
}

/** The options of one command, which the SDK forwards to the request handler. */
export interface SendOptions {
  readonly abortSignal?: AbortSignal
  /** Sends the signed request instead of the handler, to add an object's content or to read it. */
  readonly transfer?: (request: HttpRequest) => Promise<HttpResponse>
}

export type RequestHandler = {
  handle(
    request: SdkRequest,
    options?: Pick<SendOptions, 'transfer'> & { readonly abortSignal?: unknown },
  ): Promise<{ response: SdkResponse }>
}

export function requestHandlerOf(pool: HttpPool, closed: AbortSignal): RequestHandler {
  return {
    async handle({ protocol, hostname, port, method, path, query, headers, body }, options) {
      const request: HttpRequest = {
        origin: `${protocol}//${hostname}${port === undefined ? '' : `:${port}`}`,
        method,
        path: [path, buildQueryString(query)].filter(Boolean).join('?'),
        headers,
        body: body ? [Buffer.from(body as string | Uint8Array)] : [],
        readerFor: (): BodyReader => boundedReader(DOCUMENT_BYTES_MAX),
      }
      const response = await (options?.transfer?.(request) ?? pool.send(request, closed))
      const fields = Object.fromEntries(Object.entries(response.headers).map(([name, value]) => [name, String(value)]))
      return { response: new SdkResponse({ statusCode: response.status, headers: fields, body: Readable.from([response.body]) }) }
    },
  }
}

export function createSdk({ endpoint, region, addressing }: SdkSettings, credentials: Credentials, requestHandler: RequestHandler): Sdk {
  const sdk = new Sdk({
    ...(endpoint !== undefined && { endpoint, useFipsEndpoint: false, useDualstackEndpoint: false }),
    // The SDK accepts only DNS labels, but compatible servers allow underscores. The signature gets the real name below.
    region: region.replaceAll('_', 'x'),
    credentials,
    requestHandler,
    customUserAgent: 'tidemark',
    // `S3Client` retries, because it also repeats requests whose response the SDK accepts.
    maxAttempts: 1,
    retryMode: 'standard',
    // The archive's objects have their own checksums.
    responseChecksumValidation: 'WHEN_REQUIRED',
  })
  const resolve = sdk.config.endpointProvider
  // Only here is it known whether the environment or the profile sets an endpoint.
  sdk.config.endpointProvider = (parameters, context) => {
    const { Endpoint } = parameters
    if (Endpoint !== undefined) parseArchiveEndpoint(Endpoint, 'the endpoint')
    const ForcePathStyle = addressing === 'path' || (addressing !== 'virtual' && Endpoint !== undefined)
    const resolved = resolve({ ...parameters, ForcePathStyle }, context)
    if (region.includes('_')) for (const scheme of resolved.properties?.authSchemes ?? []) scheme.signingRegion = region
    return resolved
  }
  return sdk
}

/** A middleware that makes the signature cover a body that the SDK does not see. The SDK would hash it in one blocking call. */
export function signPayload(sha256: string) {
  return <Arguments extends { request: unknown }, Result>(next: (args: Arguments) => Result) =>
    (args: Arguments): Result => {
      if (SdkRequest.isInstance(args.request)) args.request.headers['x-amz-content-sha256'] = sha256
      return next(args)
    }
}

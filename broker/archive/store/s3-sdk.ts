/** Configures the AWS SDK, which addresses, signs, sends and retries requests, and decodes responses. */
import http from 'node:http'
import https from 'node:https'
import { S3Client as Sdk } from '@aws-sdk/client-s3'
import { HttpRequest } from '@smithy/core/protocols'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Runtime } from '../../../runtime/runtime.ts'
import { parseArchiveEndpoint } from '../../config/archive-url.ts'
import type { StoreOptions } from './object-store.ts'

export const SOCKETS_MAX = 64
const CONNECT_TIMEOUT_MS = 10_000
/** A transfer times out only if it makes no progress for this long. */
const STALL_TIMEOUT_MS = 30_000
/** Amazon S3 closes idle connections after about 20 s. Closing them earlier avoids sending a request on one that is being closed. */
const IDLE_SOCKET_MS = 15_000

export type Credentials = Awaited<ReturnType<Sdk['config']['credentials']>>

export interface SdkSettings extends Pick<StoreOptions, 'endpoint' | 'addressing'> {
  readonly region: string
}

export interface HandlerOptions {
  readonly httpAgent: http.Agent
  readonly httpsAgent: https.Agent
  readonly connectionTimeout: number
  readonly socketTimeout: number
}

/** The options of the SDK's request handler. */
export function handlerOptions(runtime: Runtime): HandlerOptions {
  const pool = { keepAlive: true, maxSockets: SOCKETS_MAX, timeout: IDLE_SOCKET_MS }
  return {
    httpAgent: new http.Agent({ ...pool, proxyEnv: proxyEnvOf('http:', runtime) }),
    httpsAgent: new https.Agent({ ...pool, proxyEnv: proxyEnvOf('https:', runtime) }),
    connectionTimeout: CONNECT_TIMEOUT_MS,
    socketTimeout: STALL_TIMEOUT_MS,
  }
}

/** The name of the environment variable that sets a proxy for `protocol`, if any does. */
export function proxyVariableOf(protocol: string, { environmentVariable }: Runtime): string | undefined {
  const name = protocol === 'https:' ? 'https_proxy' : 'http_proxy'
  return [name, name.toUpperCase()].find((one) => environmentVariable?.(one) !== undefined)
}

/** Node.js would ignore a proxy without a scheme, which the AWS CLI accepts, and would quote a malformed URL with its password. */
function proxyEnvOf(protocol: string, runtime: Runtime): http.ProxyEnv | undefined {
  const name = proxyVariableOf(protocol, runtime)
  if (name === undefined) return undefined
  const text = runtime.environmentVariable?.(name) ?? ''
  const url = URL.parse(text.includes('://') ? text : `http://${text}`)
  if (url === null) throw new TidemarkError('ARCHIVE_MISCONFIGURED', `${name} must be a URL such as http://proxy.example.com:3128`)
  return { [name]: url.href, no_proxy: runtime.environmentVariable?.('no_proxy') ?? runtime.environmentVariable?.('NO_PROXY') }
}

export function createSdk(settings: SdkSettings, credentials: () => Promise<Credentials>, requestHandler: HandlerOptions): Sdk {
  const { endpoint, region, addressing } = settings
  const sdk = new Sdk({
    ...(endpoint !== undefined && { endpoint, useFipsEndpoint: false, useDualstackEndpoint: false }),
    // The SDK accepts only DNS labels, but compatible servers allow underscores. The signature gets the real name below.
    region: region.replaceAll('_', 'x'),
    // Without the flag, the SDK would add a second cache, which keeps credentials that the store has rejected.
    credentials: Object.assign(credentials, { memoized: true }),
    requestHandler,
    customUserAgent: 'tidemark',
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
      if (HttpRequest.isInstance(args.request)) args.request.headers['x-amz-content-sha256'] = sha256
      return next(args)
    }
}

/** Sends requests to an external registry. */
import { TidemarkError } from '../protocol/errors.ts'
import type { RegistryTransport } from './registry-api.ts'

/** The connection settings of a schema registry outside the cluster. */
export interface ExternalRegistry {
  /** The base URL. `https://USER:PASSWORD@HOST` uses basic authentication. */
  readonly url: string
  /** Additional request headers, such as `authorization`. */
  readonly headers?: Readonly<Record<string, string>> | undefined
  /** The timeout of one request. Default: 30 seconds. */
  readonly timeoutMs?: number | undefined
}

const MEDIA_TYPE = 'application/vnd.schemaregistry.v1+json'
const RESPONSE_BYTES_MAX = 64 * 1024 * 1024

/** Errors omit the URL's credentials. */
export function httpTransport({ url, headers: given = {}, timeoutMs = 30_000 }: ExternalRegistry): RegistryTransport {
  const { base, credentials } = parseRegistryUrl(url)
  return async ({ method, path, body }) => {
    const headers = new Headers({ accept: `${MEDIA_TYPE}, application/json`, 'content-type': MEDIA_TYPE })
    // Without this header, Confluent's registry omits the fields that its older clients do not know.
    headers.set('confluent-accept-unknown-properties', 'true')
    if (credentials !== ':') headers.set('authorization', `Basic ${Buffer.from(credentials).toString('base64')}`)
    for (const [name, value] of Object.entries(given)) headers.set(name, value)
    try {
      const signal = AbortSignal.timeout(timeoutMs)
      const response = await fetch(base + path, { method, headers, body: body === '' ? null : body, redirect: 'error', signal })
      const retryAfterMs = Number(response.headers.get('retry-after')) * 1000
      return { status: response.status, body: await readBody(response), ...(retryAfterMs > 0 && { retryAfterMs }) }
    } catch (cause) {
      throw new TidemarkError('REGISTRY_UNAVAILABLE', `the request to the schema registry at ${base} failed: ${reasonOf(cause)}`, { cause })
    }
  }
}

export function parseRegistryUrl(text: string): { base: string; credentials: string } {
  try {
    const { protocol, origin, pathname, search, hash, username, password } = new URL(text)
    // An unescaped slash in a password moves the rest of it into the path.
    if (/^https?:$/.test(protocol) && search + hash === '' && !pathname.includes('@'))
      return { base: origin + pathname.replace(/\/$/, ''), credentials: decodeURIComponent(`${username}:${password}`) }
  } catch {
    // The parser's error would contain the password.
  }
  throw new TidemarkError(
    'INVALID_CONFIG',
    'the URL of a schema registry must be http[s]://[USER:PASSWORD@]HOST[:PORT][/PATH], with a percent-encoded user and password',
  )
}

async function readBody({ body }: Response): Promise<string> {
  const chunks: Uint8Array[] = []
  let bytes = 0
  for await (const chunk of (body ?? []) as AsyncIterable<Uint8Array>) {
    bytes += chunk.length
    if (bytes > RESPONSE_BYTES_MAX) throw new Error(`the response exceeds ${RESPONSE_BYTES_MAX} bytes`)
    chunks.push(chunk)
  }
  return Buffer.concat(chunks).toString()
}

/** `fetch` wraps the socket's error, or one error for each address of the host. */
function reasonOf(error: unknown): string {
  if (error instanceof AggregateError) return reasonOf(error.errors[0])
  if (!(error instanceof Error)) return String(error)
  return error.cause === undefined ? error.message : reasonOf(error.cause)
}

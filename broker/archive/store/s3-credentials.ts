/** Finds the region and the credentials where the AWS tools find them. */
import { defaultProvider } from '@aws-sdk/credential-provider-node'
import { loadConfig } from '@smithy/core/config'
import { TidemarkError } from '../../../protocol/errors.ts'
import { untilAborted } from '../../../protocol/retry.ts'
import { isError } from '../../../runtime/identity.ts'
import type { Runtime } from '../../../runtime/runtime.ts'
import { parseArchiveRegion } from '../../config/archive-url.ts'
import type { Credentials, HandlerOptions, SdkSettings } from './s3-sdk.ts'

type CredentialProvider = ReturnType<typeof defaultProvider>

/** The region that S3-compatible servers accept by default. */
const DEFAULT_REGION = 'us-east-1'
const CREDENTIALS_TIMEOUT_MS = 30_000
const NETWORK_CODES: ReadonlySet<unknown> = new Set(['ECONNRESET', 'ETIMEDOUT', 'ERR_PROXY_TUNNEL'])

/** Returns the configured region, or else that of the environment or the profile. Makes no request. */
export async function resolveRegion(configured: string | undefined): Promise<string> {
  if (configured !== undefined) return parseArchiveRegion(configured)
  const load = loadConfig({
    environmentVariableSelector: (env) => env['AWS_REGION'] || env['AWS_DEFAULT_REGION'] || undefined,
    configFileSelector: (profile) => profile['region'],
    default: DEFAULT_REGION,
  })
  return parseArchiveRegion(await load(), 'the region in AWS_REGION or the AWS profile')
}

export class CredentialSource {
  readonly #clientConfig: { readonly requestHandler: HandlerOptions; readonly region?: string }
  readonly #runtime: Runtime
  #provider: CredentialProvider | undefined

  /** `requestHandler` carries the requests to the Security Token Service and to single sign-on, which may need the proxy too. */
  constructor({ endpoint, region }: SdkSettings, requestHandler: HandlerOptions, runtime: Runtime) {
    // The region of another store, such as `auto`, has no AWS Security Token Service.
    const isAmazon = endpoint === undefined && /^([a-z]+-){2,}\d+$/.test(region)
    this.#clientConfig = { requestHandler, ...(isAmazon && { region }) }
    this.#runtime = runtime
  }

  /** Returns the current credentials. The provider caches them, and refreshes temporary ones before they expire. */
  async load(signal: AbortSignal): Promise<Credentials> {
    this.#provider ??= this.#createProvider()
    const timeout = Promise.withResolvers<never>()
    const timer = this.#runtime.timers.after(CREDENTIALS_TIMEOUT_MS, () => {
      this.forget()
      timeout.reject(
        new TidemarkError('ARCHIVE_UNAVAILABLE', `the credential source did not respond in ${CREDENTIALS_TIMEOUT_MS / 1000} s`),
      )
    })
    try {
      return checkCredentials(await untilAborted(Promise.race([this.#provider(), timeout.promise]), signal))
    } catch (error) {
      throw credentialsError(error)
    } finally {
      timer.cancel()
    }
  }

  /** Makes the next request load the credentials again, because they may have been rotated. */
  forget(): void {
    this.#provider = undefined
  }

  #createProvider(): CredentialProvider {
    const ignore = (): void => {}
    const warn = (message: unknown): void => this.#runtime.log.warn('archive.credentials-warned', { detail: safeMessage(String(message)) })
    return defaultProvider({
      ignoreCache: true,
      logger: { debug: ignore, info: ignore, error: ignore, warn },
      clientConfig: this.#clientConfig,
    })
  }
}

/** The key id and the token are sent in headers. A trailing newline, as from a secret file, is a common mistake. */
function checkCredentials(credentials: Credentials): Credentials {
  if (/^[!-~]+$/.test(credentials.accessKeyId + (credentials.sessionToken ?? ''))) return credentials
  throw new TidemarkError(
    'ARCHIVE_MISCONFIGURED',
    'the access key id or the session token contains whitespace or a non-ASCII character; check for a trailing newline',
  )
}

/** The original error is not attached as the cause, because it may contain a secret. */
function credentialsError(error: unknown): TidemarkError {
  if (TidemarkError.is(error)) return error
  const { message } = TidemarkError.from(error)
  if (message.includes('from any providers'))
    return new TidemarkError(
      'ARCHIVE_MISCONFIGURED',
      'no credentials were found; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY or AWS_PROFILE, or check that the node has a role and can reach its credential endpoint',
    )
  const isTransient =
    isError(error) &&
    ('syscall' in error ||
      error.name === 'TimeoutError' ||
      ('code' in error && NETWORK_CODES.has(error.code)) ||
      ('$fault' in error && error.$fault === 'server'))
  return new TidemarkError(
    isTransient ? 'ARCHIVE_UNAVAILABLE' : 'ARCHIVE_MISCONFIGURED',
    `cannot load credentials: ${safeMessage(message)}`,
  )
}

/** Replaces the messages that quote the output or the command line of a credential source. */
function safeMessage(message: string): string {
  if (message.includes('Command failed')) return 'the credential_process of the profile failed'
  return message.includes('JSON') ? 'the credential source returned invalid JSON' : message
}

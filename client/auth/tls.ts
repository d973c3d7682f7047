/** Validates the client's `tls` option and creates the TLS context from it. */
import * as grpc from '@grpc/grpc-js'
import { splitAddress } from '../../protocol/naming/addresses.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Security } from '../../protocol/grpc/grpc-dial.ts'
import { TlsClient } from '../../runtime/tls-client.ts'
import { checkKnown, type KnownOptions } from '../known-options.ts'
import type { TlsOptions } from '../types.ts'

const KNOWN: KnownOptions<TlsOptions> = { ca: true, cert: true, key: true, serverName: true }

/**
 * Creates the TLS client for the `tls` option. Throws `USAGE` if a certificate or key is not PEM, or if the key does not match the
 * certificate.
 */
export function tlsClientOf(tls: true | TlsOptions): TlsClient {
  const options = tls === true ? {} : tls
  checkKnown(options, KNOWN, 'TLS')
  for (const name of ['ca', 'cert', 'key'] as const) {
    const problem = options[name] === undefined ? undefined : pemProblem(name, options[name])
    if (problem !== undefined) throw new TidemarkError('USAGE', `tls.${name} ${problem}`)
  }
  if ((options.cert === undefined) !== (options.key === undefined))
    throw new TidemarkError('USAGE', 'tls.cert and tls.key must be set together')
  try {
    return new TlsClient(options)
  } catch (error) {
    const { message } = error as Error
    const reason = /key values mismatch/.test(message)
      ? 'tls.key does not match the certificate in tls.cert'
      : `invalid tls option: ${message}`
    throw new TidemarkError('USAGE', reason, { cause: error })
  }
}

/**
 * Returns an error message if `text` has no PEM block of the type that the option `name` requires, and otherwise undefined. Only the block
 * labels are checked.
 */
function pemProblem(name: 'ca' | 'cert' | 'key', text: string | Buffer): string | undefined {
  if (!text.includes('-----BEGIN ')) return 'is not in PEM format: pass the contents of the file, not its path'
  const label = name === 'key' ? 'PRIVATE KEY' : 'CERTIFICATE'
  return text.includes(`${label}-----`) ? undefined : `contains no ${label.toLowerCase()}: check that it is the right file`
}

export function securityOf(client: TlsClient): Security {
  return {
    secure: (socket, address) => client.secure(socket, splitAddress(address)?.host ?? address),
    credentials: () => grpc.credentials.createFromSecureContext(client.context),
  }
}

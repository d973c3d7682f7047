/** Turns the option `tls` into what secures connections. */
import * as grpc from '@grpc/grpc-js'
import { splitAddress } from '../../protocol/addresses.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Security } from '../../protocol/grpc-dial.ts'
import { TlsClient } from '../../runtime/tls-client.ts'
import { checkKnown, type KnownOptions } from '../known-options.ts'
import type { TlsOptions } from '../types.ts'

const KNOWN: KnownOptions<TlsOptions> = { ca: true, cert: true, key: true, serverName: true }

/** Throws `USAGE` for what is no PEM, and for a key of another certificate. */
export function tlsClientOf(tls: true | TlsOptions): TlsClient {
  const options = tls === true ? {} : tls
  checkKnown(options, KNOWN, 'TLS')
  for (const name of ['ca', 'cert', 'key'] as const) {
    const problem = options[name] === undefined ? undefined : pemProblem(name, options[name])
    if (problem !== undefined) throw new TidemarkError('USAGE', `tls.${name} ${problem}`)
  }
  if ((options.cert === undefined) !== (options.key === undefined))
    throw new TidemarkError('USAGE', 'tls.cert and tls.key belong together: one of them is missing')
  try {
    return new TlsClient(options)
  } catch (error) {
    const { message } = error as Error
    const why = /key values mismatch/.test(message)
      ? 'tls.key is not the key of the certificate in tls.cert'
      : `tls cannot be used: ${message}`
    throw new TidemarkError('USAGE', why, { cause: error })
  }
}

/** Undefined: `text` has what `name` stands for, as far as its first line tells. */
function pemProblem(name: 'ca' | 'cert' | 'key', text: string | Buffer): string | undefined {
  if (!text.includes('-----BEGIN ')) return 'is no PEM: it is the text of the file, not its path'
  const what = name === 'key' ? 'PRIVATE KEY' : 'CERTIFICATE'
  return text.includes(`${what}-----`) ? undefined : `has no ${what.toLowerCase()}: it is another file`
}

export function securityOf(client: TlsClient): Security {
  return {
    secure: (socket, address) => client.secure(socket, splitAddress(address)?.host ?? address),
    credentials: () => grpc.credentials.createFromSecureContext(client.context),
  }
}

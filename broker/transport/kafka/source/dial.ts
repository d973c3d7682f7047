/** Opens TCP and TLS connections to the source of a mirror. */
import { TidemarkError } from '../../../../protocol/errors.ts'
import { connectSocket } from '../../../../runtime/client-socket.ts'
import { thrownMessage } from '../../../../runtime/identity.ts'
import { speaksNoTls, TlsClient } from '../../../../runtime/tls-client.ts'
import type { MirrorSource } from '../../../mirrors/source.ts'
import type { DialSource } from './connection.ts'

/** All connections share it, because each chunk is copied into its frame at once. */
const READ_BUFFER = Buffer.allocUnsafeSlow(1024 * 1024)

export function tcpDial(source: MirrorSource): DialSource {
  const tls = source.tls ? tlsClientOf(source) : undefined
  return ({ host, port }, { received, closed }) =>
    connectSocket({ host, port, tls, readBuffer: () => READ_BUFFER, received })
      .on('error', (error: NodeJS.ErrnoException) => closed(reasonOf(error)))
      .on('close', () => closed('the broker closed it; if this persists, check whether it requires TLS, a client certificate or SASL'))
}

function reasonOf(error: NodeJS.ErrnoException): string {
  if (speaksNoTls(error)) return 'the broker does not use TLS'
  const { message, code = '' } = error
  if (/SELF_SIGNED|UNABLE_TO_(GET_ISSUER|VERIFY_LEAF)/.test(code))
    return `${message}; give the source's CA certificate with --source-tls-ca`
  if (code === 'ERR_TLS_CERT_ALTNAME_INVALID') return `${message}; give the certificate's name with --source-tls-server-name`
  return message || code
}

function tlsClientOf({ ca, cert, key, serverName }: MirrorSource): TlsClient {
  const acceptsAnyName = serverName === '*'
  try {
    return new TlsClient(
      { ca: ca || undefined, cert: cert || undefined, key: key || undefined, serverName: (!acceptsAnyName && serverName) || undefined },
      { allowPartialTrustChain: ca !== '', acceptsAnyName },
    )
  } catch (error) {
    throw new TidemarkError('INVALID_CONFIG', `the client certificate or key for the source is invalid: ${thrownMessage(error)}`)
  }
}

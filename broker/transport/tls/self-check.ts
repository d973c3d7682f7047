/**
 * Predicts whether other nodes with the same `tls.ca` accept this node's certificate, by performing an in-memory TLS handshake with itself.
 * OpenSSL then applies the same checks as on a real connection: trust, key usages of the whole chain, validity and constraints.
 */
import { duplexPair } from 'node:stream'
import tls from 'node:tls'

/**
 * The result of verifying the certificate as a server and as a client. Each is an OpenSSL error code such as `INVALID_PURPOSE`, or
 * undefined if the certificate is accepted in that role.
 */
export interface SelfCheck {
  readonly asServer: string | undefined
  readonly asClient: string | undefined
}

/**
 * Verifies the node certificate with an in-memory TLS handshake. Host names are not checked: they depend on the cluster metadata, which can
 * change without a certificate reload.
 */
export function selfCheck(options: tls.SecureContextOptions): Promise<SelfCheck> {
  const [serverEnd, clientEnd] = duplexPair()
  const server = tls.createServer({ ...options, requestCert: true, rejectUnauthorized: false })
  const client = tls.connect({ ...options, socket: clientEnd, rejectUnauthorized: false, checkServerIdentity: () => undefined })
  return new Promise((resolve) => {
    const finish = (accepted: tls.TLSSocket | undefined, result: SelfCheck): void => {
      resolve(result)
      client.destroy()
      accepted?.destroy()
    }
    const failed = ({ code, message }: NodeJS.ErrnoException, accepted?: tls.TLSSocket): void =>
      finish(accepted, { asServer: code ?? message, asClient: undefined })
    client.on('error', failed)
    server.on('tlsClientError', failed)
    const verified = new Promise<void>((done) => client.once('secureConnect', done))
    server.on('secureConnection', (accepted) => {
      accepted.on('error', failed)
      void verified.then(() => finish(accepted, { asServer: errorOf(client), asClient: errorOf(accepted) }))
    })
    server.emit('connection', serverEnd)
  })
}

function errorOf(socket: tls.TLSSocket): string | undefined {
  return socket.authorized ? undefined : String(socket.authorizationError)
}

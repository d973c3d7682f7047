/** The client side of TLS, for applications and for connections between nodes. */
import net from 'node:net'
import tls from 'node:tls'

/** The trusted CAs, and the client certificate and key for mTLS, in PEM format. */
export interface TlsIdentity {
  /** The CA certificates to trust. Default: Node's built-in CAs. */
  readonly ca?: string | Buffer | undefined
  readonly cert?: string | Buffer | undefined
  readonly key?: string | Buffer | undefined
  /** The name that the server's certificate must match. Default: the host being connected to. */
  readonly serverName?: string | undefined
}

/** Verification as Kafka's clients do it, for the source of a mirror. */
export interface TlsVerification {
  /** Trusts every certificate in `ca`, not only self-signed ones. */
  readonly allowPartialTrustChain?: boolean
  /** Accepts a trusted certificate whatever its name is. */
  readonly acceptsAnyName?: boolean
}

class HandshakeInterrupted extends Error {}

/** Whether `TlsClient.secure` failed without a verdict on the peer, because the connection was closed, for example after a timeout. */
export function isInterrupted(error: unknown): boolean {
  return error instanceof HandshakeInterrupted
}

export class TlsClient {
  readonly context: tls.SecureContext
  readonly #serverName: string | undefined
  readonly #acceptsAnyName: boolean

  /** Throws Node's error if the options are invalid, for example if the key does not match the certificate. */
  constructor(
    { ca, cert, key, serverName }: TlsIdentity,
    { allowPartialTrustChain = false, acceptsAnyName = false }: TlsVerification = {},
  ) {
    this.context = tls.createSecureContext({ ca, cert, key, allowPartialTrustChain, minVersion: 'TLSv1.2' })
    this.#serverName = serverName
    this.#acceptsAnyName = acceptsAnyName
  }

  /** Opens a new TLS connection. */
  connect(host: string, port: number, onread: net.OnReadOpts): tls.TLSSocket {
    // With Nagle's algorithm, the second of two small writes can wait 40 ms.
    return tls.connect({ ...this.#optionsFor(host), port, onread } as tls.ConnectionOptions).setNoDelay()
  }

  /** Upgrades an open connection to `host` to TLS, for HTTP/2. Rejects if certificate verification fails or the server does not use TLS. */
  secure(socket: net.Socket, host: string): Promise<tls.TLSSocket> {
    return new Promise((resolve, reject) => {
      const secureSocket = tls.connect({ ...this.#optionsFor(host), socket, ALPNProtocols: ['h2'] }, () => resolve(secureSocket))
      secureSocket.on('error', reject)
      secureSocket.on('close', () => reject(new HandshakeInterrupted('the connection was closed during the TLS handshake')))
    })
  }

  #optionsFor(host: string): tls.ConnectionOptions {
    // An IP address is not a valid SNI name, but the certificate is still verified against it.
    const servername = this.#serverName ?? (net.isIP(host) === 0 ? host : undefined)
    const nameCheck = this.#acceptsAnyName && { checkServerIdentity: () => undefined }
    return { host, secureContext: this.context, ...(servername !== undefined && { servername }), ...nameCheck }
  }
}

/** Whether a connection failed because the server does not use TLS. */
export function speaksNoTls(error: unknown): boolean {
  const { code = '' } = error as NodeJS.ErrnoException
  return /^ERR_SSL_(WRONG_VERSION_NUMBER|PACKET_LENGTH_TOO_LONG|HTTP_REQUEST|UNEXPECTED_MESSAGE|RECORD_LAYER_FAILURE)$/.test(code)
}

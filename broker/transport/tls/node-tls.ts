/** The TLS of a node: its certificates, inbound handshakes and connections to other nodes. */
import * as grpc from '@grpc/grpc-js'
import { splitAddress } from '../../../protocol/naming/addresses.ts'
import { type Dial, dialSecurely, type Security } from '../../../protocol/grpc/grpc-dial.ts'
import type { Log, Runtime } from '../../../runtime/runtime.ts'
import { isInterrupted, speaksNoTls } from '../../../runtime/tls-client.ts'
import type { TlsSettings } from '../../config/node-config.ts'
import { quietLog } from '../../limits/quiet-log.ts'
import { Certificates } from './certificates.ts'
import { TlsAcceptor } from './tls-acceptor.ts'

/**
 * How long this node dials another node in plaintext after finding that it has no TLS. The period is short, because that node may be
 * restarted with TLS at any time.
 */
const PLAINTEXT_FALLBACK_MS = 10_000

export class NodeTls {
  /** Connects to other nodes. If TLS is optional, it falls back to plaintext for nodes without TLS. */
  readonly dial: Dial
  readonly certificates: Certificates
  readonly #settings: TlsSettings
  readonly #runtime: Runtime
  /** A rate-limited log, because peers can trigger TLS events repeatedly. */
  readonly #log: Log
  /** For each address, the monotonic time until which it is dialled without TLS. */
  readonly #plainUntilMs = new Map<string, number>()

  private constructor(settings: TlsSettings, runtime: Runtime, certificates: Certificates) {
    this.#settings = settings
    this.#runtime = runtime
    this.#log = quietLog(runtime.log, runtime.clock)
    this.certificates = certificates
    const secure: Security['secure'] = (socket, address) => this.secure(socket, address)
    this.dial = dialSecurely({ secure, credentials: () => grpc.credentials.createFromSecureContext(certificates.client.context) })
  }

  /** Loads the node's certificates. Rejects with `INVALID_CONFIG` if a certificate or key file is invalid. */
  static async open(settings: TlsSettings, runtime: Runtime): Promise<NodeTls> {
    return new NodeTls(settings, runtime, await Certificates.open(settings, runtime))
  }

  /** Creates the TLS acceptor for the node's listeners. */
  acceptor(handshakeTimeoutMs: number): TlsAcceptor {
    return new TlsAcceptor(this.#settings, this.certificates, handshakeTimeoutMs, this.#runtime.timers, this.#log)
  }

  /** Upgrades a connection to another node to TLS. Skips the upgrade if TLS is optional and that node recently had none. */
  async secure(...[socket, address]: Parameters<Security['secure']>): ReturnType<Security['secure']> {
    const { clock } = this.#runtime
    if (clock.monotonic() < (this.#plainUntilMs.get(address) ?? 0)) return socket
    try {
      return await this.certificates.client.secure(socket, splitAddress(address)?.host ?? address)
    } catch (error) {
      const isPlain = speaksNoTls(error)
      if (isPlain && !this.#settings.isRequired) {
        this.#plainUntilMs.set(address, clock.monotonic() + PLAINTEXT_FALLBACK_MS)
        this.#log.info('node.dialled-without-tls', { address })
      } else if (isInterrupted(error)) this.#log.info('node.handshake-interrupted', { address })
      else this.#log.warn('node.not-trusted', { address, reason: isPlain ? 'it does not use TLS' : (error as Error).message })
      throw error
    }
  }
}

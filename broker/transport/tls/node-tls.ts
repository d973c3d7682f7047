/** Everything TLS of a node: its certificates, how others come in, and how it dials them. Loaded only where there is a certificate. */
import * as grpc from '@grpc/grpc-js'
import { splitAddress } from '../../../protocol/addresses.ts'
import { type Dial, dialSecurely, type Security } from '../../../protocol/grpc-dial.ts'
import type { Log, Runtime } from '../../../runtime/runtime.ts'
import { speaksNoTls } from '../../../runtime/tls-client.ts'
import type { CertificateStatus } from '../../broker.ts'
import type { TlsSettings } from '../../config/config.ts'
import { quietLog } from '../../limits/quiet-log.ts'
import { Certificates, type InterNodeHosts } from './certificates.ts'
import { TlsDoor } from './tls-door.ts'

/** How long a node that knew no TLS is dialled without: it may be started again with TLS any time. */
const PLAIN_MS = 10_000

export class NodeTls {
  /** Dials other nodes. Where TLS is optional, it does without for those that know none. */
  readonly dial: Dial
  readonly #settings: TlsSettings
  readonly #runtime: Runtime
  /** For what others cause, again and again. */
  readonly #log: Log
  readonly #certificates: Certificates
  /** Until when addresses are dialled without TLS, on the monotonic clock. */
  readonly #plainUntilMs = new Map<string, number>()

  private constructor(settings: TlsSettings, runtime: Runtime, certificates: Certificates) {
    this.#settings = settings
    this.#runtime = runtime
    this.#log = quietLog(runtime.log, runtime.clock)
    this.#certificates = certificates
    const secure: Security['secure'] = (socket, address) => this.secure(socket, address)
    this.dial = dialSecurely({ secure, credentials: () => grpc.credentials.createFromSecureContext(certificates.client.context) })
  }

  /** Rejects with `INVALID_CONFIG` when a file is wrong. */
  static async open(settings: TlsSettings, runtime: Runtime): Promise<NodeTls> {
    return new NodeTls(settings, runtime, await Certificates.open(settings, runtime))
  }

  get status(): CertificateStatus {
    return this.#certificates.status
  }

  /** Enables the warnings about a certificate that other nodes would reject. */
  checkForCluster(hosts: InterNodeHosts): void {
    this.#certificates.checkForCluster(hosts)
  }

  /** For the ports of the node. */
  door(handshakeTimeoutMs: number): TlsDoor {
    return new TlsDoor(this.#settings, this.#certificates, handshakeTimeoutMs, this.#runtime.timers, this.#log)
  }

  close(): void {
    this.#certificates.close()
  }

  /** Puts TLS on a connection to another node, unless that knows none and does not have to. */
  async secure(...[socket, address]: Parameters<Security['secure']>): ReturnType<Security['secure']> {
    const { clock } = this.#runtime
    if (clock.monotonic() < (this.#plainUntilMs.get(address) ?? 0)) return socket
    try {
      return await this.#certificates.client.secure(socket, splitAddress(address)?.host ?? address)
    } catch (error) {
      const isPlain = speaksNoTls(error)
      if (isPlain && !this.#settings.isRequired) {
        this.#plainUntilMs.set(address, clock.monotonic() + PLAIN_MS)
        this.#log.info('node.dialled-without-tls', { address })
      } else this.#log.warn('node.not-trusted', { address, reason: isPlain ? 'it speaks no TLS' : (error as Error).message })
      throw error
    }
  }
}

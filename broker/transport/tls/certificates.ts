/**
 * Loads and validates the node's certificate, its key and the trusted CAs, and reloads them when the files change.
 *
 * Invalid files are fatal at start-up. After a failed reload, the node keeps its previous certificate and reports a warning.
 */
import { createPrivateKey, X509Certificate } from 'node:crypto'
import type { SecureContextOptions } from 'node:tls'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Files, Runtime, Timer } from '../../../runtime/runtime.ts'
import { readSmallFile } from '../../../runtime/small-file.ts'
import { TlsClient } from '../../../runtime/tls-client.ts'
import type { TlsSettings } from '../../config/node-config.ts'
import type { CertificateStatus } from '../../monitoring/node-status.ts'
import { certificateWarnings, DAY_MS, type Inspected } from './certificate-warnings.ts'
import { expiriesOf, parseCertificates } from './expiry.ts'
import { selfCheck } from './self-check.ts'

/**
 * How often the certificate files are read. A change is applied only when two consecutive polls read the same contents, because the files
 * may be replaced one at a time.
 */
const POLL_INTERVAL_MS = 2000

/** The size limit of a certificate, key or CA file. It is larger than any real certificate chain or CA bundle. */
const FILE_MAX_BYTES = 4 * 1024 * 1024

const FILES = ['cert', 'key', 'ca'] as const

/** The contents of the certificate, key and CA files. A file that is not configured is undefined. */
export type Pems = Readonly<Record<(typeof FILES)[number], Buffer | undefined>>

/** Returns the host names at which other nodes connect to this one, or undefined if there are no other nodes. */
type InterNodeHosts = () => readonly string[] | undefined

interface Loaded extends Inspected {
  readonly pems: Pems
  /** The TLS client for connections to other nodes. It presents the node certificate, unless that lacks the clientAuth key usage. */
  readonly client: TlsClient
}

export class Certificates {
  readonly #settings: TlsSettings
  readonly #runtime: Runtime
  readonly #listeners: (() => void)[] = []
  readonly #pollTimer: Timer
  #loaded: Loaded
  /** The file contents, or the read error, at the last load attempt and at the last poll. */
  #lastApplied: Pems | string
  #lastPolled: Pems | string
  #failure: string | undefined
  #isPolling = false
  #interNodeHosts: InterNodeHosts = () => undefined
  #loggedWarnings: readonly string[] = []

  private constructor(settings: TlsSettings, runtime: Runtime, loaded: Loaded) {
    this.#settings = settings
    this.#runtime = runtime
    this.#loaded = loaded
    this.#lastApplied = loaded.pems
    this.#lastPolled = loaded.pems
    this.#pollTimer = runtime.timers.every(POLL_INTERVAL_MS, () => void this.#poll())
    this.#logWarnings()
  }

  /**
   * Loads the certificate files and starts polling them for changes. If a file is invalid, rejects with `INVALID_CONFIG`, which names the
   * setting and the file.
   */
  static async open(settings: TlsSettings, runtime: Runtime): Promise<Certificates> {
    return new Certificates(settings, runtime, await load(settings, await readAll(settings, runtime.files), runtime.clock.now()))
  }

  get contextOptions(): SecureContextOptions {
    return contextOptionsOf(this.#loaded.pems)
  }

  get client(): TlsClient {
    return this.#loaded.client
  }

  get status(): CertificateStatus {
    const daysLeft = (this.#loaded.expiries.chain.expiresMs - this.#runtime.clock.now()) / DAY_MS
    return { daysLeft, warnings: [...(this.#failure === undefined ? [] : [this.#failure]), ...this.#warnings()] }
  }

  /** Enables the warnings about a certificate that other nodes would reject. */
  checkForCluster(hosts: InterNodeHosts): void {
    this.#interNodeHosts = hosts
    this.#logWarnings()
  }

  /** Calls `changed` after each successful reload. */
  onChange(changed: () => void): void {
    this.#listeners.push(changed)
  }

  close(): void {
    this.#pollTimer.cancel()
  }

  async #poll(): Promise<void> {
    if (this.#isPolling) return
    this.#isPolling = true
    // A read error also counts as a change.
    const found = await readAll(this.#settings, this.#runtime.files).catch((error: Error) => error.message)
    if (!isSame(found, this.#lastApplied) && isSame(found, this.#lastPolled)) {
      this.#lastApplied = found
      await this.#reload(found)
    } else if (this.#loaded.check.asServer === 'CERT_NOT_YET_VALID') {
      // Check the certificate again if it was not valid yet. That is the only failure that resolves itself over time.
      this.#loaded = await load(this.#settings, this.#loaded.pems, this.#runtime.clock.now()).catch(() => this.#loaded)
    }
    this.#logWarnings()
    this.#lastPolled = found
    this.#isPolling = false
  }

  #warnings(): string[] {
    return certificateWarnings(this.#settings, this.#loaded, this.#interNodeHosts(), this.#runtime.clock.now())
  }

  /** Logs each warning once, when it appears. */
  #logWarnings(): void {
    const warnings = this.#warnings()
    for (const reason of warnings) if (!this.#loggedWarnings.includes(reason)) this.#runtime.log.warn('certificate.warning', { reason })
    this.#loggedWarnings = warnings
  }

  async #reload(found: Pems | string): Promise<void> {
    const { log, clock } = this.#runtime
    try {
      if (typeof found === 'string') throw new TidemarkError('INVALID_CONFIG', found)
      this.#loaded = await load(this.#settings, found, clock.now())
      this.#failure = undefined
      this.#loggedWarnings = []
      log.info('certificate.renewed', { file: this.#settings.cert, ends: new Date(this.#loaded.expiries.chain.expiresMs).toISOString() })
      for (const changed of this.#listeners) changed()
    } catch (error) {
      const reason = (error as Error).message
      this.#failure = `${reason}; the node keeps using its previous certificate`
      log.warn('certificate.kept', { reason })
    }
  }
}

function isSame(one: Pems | string, other: Pems | string): boolean {
  if (typeof one === 'string' || typeof other === 'string') return one === other
  return FILES.every((name) => one[name]?.equals(other[name] ?? Buffer.alloc(0)) ?? other[name] === undefined)
}

async function readAll(settings: TlsSettings, files: Files): Promise<Pems> {
  const [cert, key, ca] = await Promise.all(FILES.map((name) => read(files, name, settings[name])))
  return { cert, key, ca }
}

function contextOptionsOf(pems: Pems): SecureContextOptions {
  return { ...pems, minVersion: 'TLSv1.2' }
}

async function load(settings: TlsSettings, pems: Pems, nowMs: number): Promise<Loaded> {
  const { cert, key, ca } = pems
  const certificate = parse(settings, 'cert', () => new X509Certificate(cert as Buffer))
  const privateKey = parse(settings, 'key', () => createPrivateKey(key as Buffer))
  if (ca !== undefined) parse(settings, 'ca', () => new X509Certificate(ca))
  if (!certificate.checkPrivateKey(privateKey)) throw invalidFile(settings, 'key', `does not match the certificate in ${settings.cert}`)
  const expiresMs = Date.parse(certificate.validTo)
  if (expiresMs <= nowMs) throw invalidFile(settings, 'cert', `expired on ${new Date(expiresMs).toISOString()}`)
  const presenting = parse(settings, 'cert', () => new TlsClient(pems))
  const fileOf = (name: 'cert' | 'ca') => ({
    path: settings[name],
    certificates: parse(settings, name, () => parseCertificates(pems[name])),
  })
  const expiries = expiriesOf(fileOf('cert'), fileOf('ca'))
  const check = await selfCheck(contextOptionsOf(pems))
  // If the certificate lacks the clientAuth key usage, connect to other nodes without it. With `tls.client_auth=want`, a peer would reject
  // such a certificate, but accepts a connection without one.
  const client = check.asClient === 'INVALID_PURPOSE' ? new TlsClient({ ca }) : presenting
  return { pems, client, certificate, expiries, check }
}

async function read(files: Files, name: keyof Pems, path: string): Promise<Buffer | undefined> {
  if (path === '') return undefined
  return readSmallFile(files, path, FILE_MAX_BYTES).catch(({ message }: Error) => {
    throw new TidemarkError('INVALID_CONFIG', `tls.${name}: ${path} cannot be read: ${message}`)
  })
}

function parse<T>(settings: TlsSettings, name: keyof Pems, work: () => T): T {
  try {
    return work()
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException
    const isEncrypted = code === 'ERR_MISSING_PASSPHRASE'
    const kind = name === 'key' ? 'key' : 'certificate'
    throw invalidFile(
      settings,
      name,
      isEncrypted ? 'is protected by a passphrase: provide an unencrypted key' : `contains no ${kind} in PEM format (${message})`,
    )
  }
}

function invalidFile(settings: TlsSettings, name: keyof Pems, problem: string): TidemarkError {
  return new TidemarkError('INVALID_CONFIG', `tls.${name}: ${settings[name]} ${problem}`)
}

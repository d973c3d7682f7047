/**
 * The certificate of a node, its key, and the authorities it believes: read from their files, checked, and read again when they change.
 *
 * Files that are wrong end the start. Later the node goes on with what it has, and says so.
 */
import { createPrivateKey, X509Certificate } from 'node:crypto'
import type { SecureContextOptions } from 'node:tls'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { Files, Runtime, Timer } from '../../../runtime/runtime.ts'
import { readSmallFile } from '../../../runtime/small-file.ts'
import { TlsClient } from '../../../runtime/tls-client.ts'
import type { CertificateStatus } from '../../broker.ts'
import type { TlsSettings } from '../../config/config.ts'
import { certificateWarnings, DAY_MS, type Inspected } from './certificate-warnings.ts'
import { expiriesOf, parseCertificates } from './expiry.ts'
import { selfCheck } from './self-check.ts'

/** How often the files are looked at. What has changed is used once a look finds it as the last one did: it may come file by file. */
const LOOK_EVERY_MS = 2000

/** Larger than any chain or list of authorities. */
const FILE_MAX_BYTES = 4 * 1024 * 1024

const FILES = ['cert', 'key', 'ca'] as const

/** What the files hold. */
export type Pems = Readonly<Record<(typeof FILES)[number], Buffer | undefined>>

/** The names at which other nodes connect to this one. Undefined: there are no other nodes. */
export type InterNodeHosts = () => readonly string[] | undefined

interface Loaded extends Inspected {
  readonly pems: Pems
  /** Connects to other nodes. Presents the node certificate if it is valid for client authentication. */
  readonly client: TlsClient
}

export class Certificates {
  readonly #settings: TlsSettings
  readonly #runtime: Runtime
  readonly #listeners: (() => void)[] = []
  readonly #looks: Timer
  #loaded: Loaded
  /** What the files held when they were used last, and when they were looked at last. */
  #used: Pems | string
  #seen: Pems | string
  #failure: string | undefined
  #isLooking = false
  #interNodeHosts: InterNodeHosts = () => undefined
  #loggedWarnings: readonly string[] = []

  private constructor(settings: TlsSettings, runtime: Runtime, loaded: Loaded) {
    this.#settings = settings
    this.#runtime = runtime
    this.#loaded = loaded
    this.#used = loaded.pems
    this.#seen = loaded.pems
    this.#looks = runtime.timers.every(LOOK_EVERY_MS, () => void this.#look())
    this.#logWarnings()
  }

  /** Rejects with `INVALID_CONFIG`, which names the setting and the file. */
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

  /** Enables the warnings about connections between nodes. */
  checkForCluster(hosts: InterNodeHosts): void {
    this.#interNodeHosts = hosts
    this.#logWarnings()
  }

  /** Calls `changed` when there are new ones. */
  onChange(changed: () => void): void {
    this.#listeners.push(changed)
  }

  close(): void {
    this.#looks.cancel()
  }

  async #look(): Promise<void> {
    if (this.#isLooking) return
    this.#isLooking = true
    // A file that cannot be read is a change as well.
    const found = await readAll(this.#settings, this.#runtime.files).catch((error: Error) => error.message)
    if (!isSame(found, this.#used) && isSame(found, this.#seen)) {
      this.#used = found
      await this.#renew(found)
    } else if (this.#loaded.check.asServer === 'CERT_NOT_YET_VALID') {
      // The only failure that time resolves.
      this.#loaded = await load(this.#settings, this.#loaded.pems, this.#runtime.clock.now()).catch(() => this.#loaded)
    }
    this.#logWarnings()
    this.#seen = found
    this.#isLooking = false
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

  async #renew(found: Pems | string): Promise<void> {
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
      this.#failure = `${reason}; the node goes on with the certificate it had`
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
  if (!certificate.checkPrivateKey(privateKey)) throw wrong(settings, 'key', `is not the key of the certificate in ${settings.cert}`)
  const endsMs = Date.parse(certificate.validTo)
  if (endsMs <= nowMs) throw wrong(settings, 'cert', `has expired on ${new Date(endsMs).toISOString()}`)
  const presenting = parse(settings, 'cert', () => new TlsClient(pems))
  const fileOf = (name: 'cert' | 'ca') => ({
    path: settings[name],
    certificates: parse(settings, name, () => parseCertificates(pems[name])),
  })
  const expiries = expiriesOf(fileOf('cert'), fileOf('ca'))
  const check = await selfCheck(contextOptionsOf(pems))
  // With `tls.client_auth=want`, a peer rejects a certificate that lacks clientAuth but accepts a connection without one.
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
    const isLocked = code === 'ERR_MISSING_PASSPHRASE'
    const what = name === 'key' ? 'key' : 'certificate'
    throw wrong(settings, name, isLocked ? 'has a passphrase: give the key without' : `has no ${what} as PEM (${message})`)
  }
}

function wrong(settings: TlsSettings, name: keyof Pems, problem: string): TidemarkError {
  return new TidemarkError('INVALID_CONFIG', `tls.${name}: ${settings[name]} ${problem}`)
}

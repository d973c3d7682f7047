/** A client connection to a Kafka broker: framing, versions, timeouts and the SASL session. Any failure closes it and rejects all requests. */
import { formatAddress } from '../../../../protocol/naming/addresses.ts'
import { ERRORS, type TidemarkError } from '../../../../protocol/errors.ts'
import { FrameReader } from '../../../../protocol/grpc/frame-reader.ts'
import { thrownMessage } from '../../../../runtime/identity.ts'
import type { Timer, Timers } from '../../../../runtime/runtime.ts'
import { sourceError } from '../../../mirrors/source.ts'
import { codecOf, type Draft, type Message, type Schema } from '../schema.ts'
import { API_VERSIONS } from '../schemas/metadata.ts'
import { malformed, WireReader, WireWriter } from '../wire.ts'

export interface Address {
  readonly host: string
  readonly port: number
}

export interface SocketEvents {
  /** The chunk needs to be valid only during the call. */
  received(chunk: Buffer): void
  closed(reason: string): void
}

/** Opens a connection. It must buffer writes until it is established, and must not report an event before it returns. */
export type DialSource = (address: Address, events: SocketEvents) => { write(bytes: Buffer): unknown; destroy(): unknown }

/** A fetch response can exceed the requested size by one batch of up to 64 MiB. */
const RESPONSE_BYTES_MAX = 80 * 1024 * 1024
const HANDSHAKE_BYTES_MAX = 64 * 1024

/** Enough for the metadata of 200,000 partitions with three replicas. */
const ELEMENTS_MAX = 2_000_000

/** A connection fails when a request is pending and nothing has arrived for a whole period. */
const SILENCE_MS = 10_000

/** Kafka closes a connection that authenticates twice within a second. */
const RENEWAL_MIN_MS = 1100
const RENEWAL_MAX_MS = 86_400_000

/** Sends the requests of an authentication, ahead of those that wait for it. */
export type SaslChannel = Pick<SourceConnection, 'name' | 'call'>

interface Pending {
  readonly correlationId: number
  read(reader: WireReader): void
  reject(error: TidemarkError): void
}

export class SourceConnection {
  readonly name: string
  readonly #socket: ReturnType<DialSource>
  readonly #frames = new FrameReader({ headerBytes: 4, lengthIn: (bytes) => this.#checkedLength(bytes.readInt32BE()), hasRoom: () => true })
  readonly #pending: Pending[] = []
  readonly #timers: Timers
  readonly #watchdog: Timer
  readonly #onClose: () => void
  #versions: Message<typeof API_VERSIONS.response>['apiKeys'] | undefined
  #correlationId = 0
  #isSilent = false
  #failure: TidemarkError | undefined
  #sessionTimer: Timer | undefined
  /** Set while the session is due for renewal. */
  #renew: (() => Promise<void>) | undefined
  /** The renewal in progress. No other request may be sent between its steps. */
  #renewal: Promise<void> | undefined

  constructor(address: Address, dial: DialSource, timers: Timers, onClose: () => void) {
    this.name = formatAddress(address.host, address.port)
    this.#timers = timers
    this.#onClose = onClose
    this.#socket = dial(address, { received: (chunk) => this.#receive(chunk), closed: (reason) => this.close(reason) })
    this.#watchdog = timers.every(SILENCE_MS, () => {
      if (this.#isSilent) this.close('the request timed out')
      this.#isSilent = this.#pending.length > 0
    })
  }

  get isIdle(): boolean {
    return this.#pending.length === 0 && this.#renewal === undefined
  }

  async negotiate(): Promise<void> {
    const { errorCode, apiKeys } = await this.#send(API_VERSIONS, 0, { clientSoftwareName: '', clientSoftwareVersion: '' })
    checkCode(errorCode, `negotiate versions with ${this.name}`)
    this.#versions = apiKeys
  }

  /**
   * Runs `authenticate`, which returns the lifetime of the session, and runs it again before the first request in the second half of that
   * time (KIP-368). The connection stays open, and so the fetch positions stay valid.
   */
  async startSession(authenticate: (channel: SaslChannel) => Promise<number>): Promise<void> {
    const lifetimeMs = await authenticate({ name: this.name, call: (...args) => this.#call(...args) })
    if (lifetimeMs <= 0 || this.#failure !== undefined) return
    this.#sessionTimer = this.#timers.after(Math.min(RENEWAL_MAX_MS, Math.max(RENEWAL_MIN_MS, lifetimeMs / 2)), () => {
      this.#renew = () => this.startSession(authenticate)
    })
  }

  supports({ key }: Schema, version: number): boolean {
    return this.#versions?.some(({ apiKey, maxVersion }) => apiKey === key && maxVersion >= version) === true
  }

  /** Sends the request in the highest of `versions` that the broker supports. */
  async call<const S extends Schema>(
    schema: S,
    versions: readonly [min: number, max: number],
    request: Draft<S['request']>,
  ): Promise<Message<S['response']>> {
    this.#renewal ??= this.#renew?.()
      .catch((error: unknown) => this.close(thrownMessage(error)))
      .finally(() => (this.#renewal = undefined))
    this.#renew = undefined
    if (this.#renewal !== undefined) await this.#renewal
    return this.#call(schema, versions, request)
  }

  async #call<const S extends Schema>(
    schema: S,
    [min, max]: readonly [number, number],
    request: Draft<S['request']>,
  ): Promise<Message<S['response']>> {
    const { minVersion = 0, maxVersion = -1 } = this.#versions?.find(({ apiKey }) => apiKey === schema.key) ?? {}
    const version = Math.min(max, maxVersion)
    if (version >= Math.max(min, minVersion)) return this.#send(schema, version, request)
    throw sourceError(
      `${this.name} does not support API ${schema.key} in versions ${min} to ${max}; a mirror needs Kafka 2.4, or 2.6 for quotas`,
    )
  }

  close(reason = 'the mirror has closed it'): void {
    if (this.#failure !== undefined) return
    this.#failure = sourceError(`the connection to the source broker ${this.name} failed: ${reason}`)
    this.#watchdog.cancel()
    this.#sessionTimer?.cancel()
    this.#socket.destroy()
    this.#onClose()
    for (const { reject } of this.#pending.splice(0)) reject(this.#failure)
  }

  #send<const S extends Schema>(schema: S, version: number, request: Draft<S['request']>): Promise<Message<S['response']>> {
    if (this.#failure !== undefined) return Promise.reject(this.#failure)
    const isFlexible = version >= schema.flexible
    const correlationId = (this.#correlationId = (this.#correlationId + 1) % 2 ** 31)
    const writer = new WireWriter()
    writer.int32(0)
    writer.int16(schema.key)
    writer.int16(version)
    writer.int32(correlationId)
    writer.string('tidemark-mirror', false)
    if (isFlexible) writer.uvarint(0)
    codecOf<S['request']>(schema.request, version, isFlexible).write(writer, request)
    const frame = Buffer.concat(writer.finish())
    frame.writeInt32BE(frame.length - 4)
    return new Promise((resolve, reject) => {
      const read = (reader: WireReader): void => {
        if (isFlexible) reader.tags(() => {})
        resolve(codecOf<S['response']>(schema.response, version, isFlexible).read(reader))
      }
      this.#pending.push({ correlationId, read, reject })
      this.#socket.write(frame)
    })
  }

  #checkedLength(bytes: number): number {
    const max = this.#versions === undefined ? HANDSHAKE_BYTES_MAX : RESPONSE_BYTES_MAX
    if (this.#pending.length === 0) throw malformed('no request is pending')
    if (bytes < 4 || bytes > max) throw malformed(`its size is ${bytes} bytes, expected 4 to ${max}`)
    return bytes
  }

  #receive(chunk: Buffer): void {
    if (this.#failure !== undefined) return
    this.#isSilent = false
    try {
      this.#frames.push(chunk)
      for (let frame = this.#frames.next(); frame !== undefined; frame = this.#frames.next()) {
        const [reader, pending] = [new WireReader(frame, ELEMENTS_MAX), this.#pending[0] as Pending]
        if (reader.int32() !== pending.correlationId) throw malformed('it has the wrong correlation id')
        pending.read(reader)
        this.#pending.shift()
      }
      this.#frames.keepRest()
    } catch (error) {
      const hint = this.#versions === undefined ? '; check that this is a Kafka listener, and whether it requires TLS' : ''
      this.close(`a response is malformed: ${thrownMessage(error)}${hint}`)
    }
  }
}

/** Names a Kafka error code. Returns undefined for success. */
export function errorNameOf(code: number): string | undefined {
  return code === 0 ? undefined : (Object.entries(ERRORS).find(([, { number }]) => number === code)?.[0] ?? `Kafka error ${code}`)
}

export function checkCode(code: number, action: string): void {
  if (code !== 0) throw sourceError(`cannot ${action}: the source returned ${errorNameOf(code)}`)
}

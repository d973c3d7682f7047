/** Converts keys and values between the application's types, their encoded bytes, and the form in which a table stores them. */
import { isUtf8 } from 'node:buffer'
import { isUint8Array } from 'node:util/types'
import type { RecordView } from '../../protocol/records/batch-reader.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import type { Filter } from '../../protocol/records/filter.ts'
import { type SchemaFilter, schemaFilter } from '../record-filter.ts'
import { checkDecodable, decodeField, encodeField, isPassThrough, usesContext } from '../serialization.ts'
import { codecKind, looseCodec, type TopicRef } from '../topic.ts'
import { bufferBytes, latin1Bytes, stringBytes, ValueMeter } from './memory.ts'

/** Binary values up to this size are stored as latin1 strings, which have a far smaller overhead than buffers. */
const BYTES_AS_STRING_MAX = 1024

const NOT_ASCII = /[\u0080-\uffff]/

export class TableFormat<K, V, KeyWritten, ValueWritten> {
  readonly topic: string
  readonly #ref: TopicRef<K, V, KeyWritten, ValueWritten>
  readonly #client: object
  readonly #hasStringKeys: boolean
  readonly #acceptsStringKeys: boolean
  readonly #valueKind: 'bytes' | 'string' | 'json' | 'custom'
  readonly #meter = new ValueMeter()

  constructor(ref: TopicRef<K, V, KeyWritten, ValueWritten>, client: object) {
    if (usesContext(ref.key)) {
      const problem = 'a table compares the bytes of keys, which change with the schema id'
      throw new TidemarkError(
        'USAGE',
        `the key codec of topic ${ref.name} uses a registry, but ${problem}; use 'string', 'bytes' or json()`,
      )
    }
    const [key, value]: unknown[] = [ref.key, ref.value]
    this.topic = ref.name
    this.#ref = ref
    this.#client = client
    this.#hasStringKeys = codecKind(key) === 'string'
    this.#acceptsStringKeys = this.#hasStringKeys || key === looseCodec
    this.#valueKind = isPassThrough(value) ? 'bytes' : codecKind(value)
  }

  /** The id of a key: its encoded bytes as a latin1 string. */
  idOf(key: KeyWritten): string {
    if (this.#acceptsStringKeys && typeof key === 'string' && !NOT_ASCII.test(key)) return key
    const bytes = encodeField(this.#ref.key, key, this.#client, this.topic, 'key')
    if (bytes === null) throw new TidemarkError('USAGE', `a key of table ${this.topic} cannot be ${String(key)}`, { outcome: 'failed' })
    if (bytes instanceof Promise) throw this.#asynchronousKeyError()
    return bytes.toString('latin1')
  }

  /** Decodes an id that has passed `checkKey`. */
  keyOf(id: string): K {
    return this.#hasStringKeys && !NOT_ASCII.test(id) ? (id as K) : (this.#ref.key.decode(bytesOfId(id)) as K)
  }

  isDecodableKey(id: string): boolean {
    try {
      this.keyOf(id)
      return true
    } catch {
      return false
    }
  }

  /** Throws `SERIALIZATION_FAILED` if the key cannot be decoded, and `USAGE` if the key codec is asynchronous. */
  checkKey(key: Buffer, partition: number, offset: number): void {
    if ((this.#hasStringKeys && isUtf8(key)) || isPassThrough(this.#ref.key)) return
    if (decodeField(this.#ref.key, key, this.#client, this.topic, partition, { offset }, 'key') instanceof Promise)
      throw this.#asynchronousKeyError()
  }

  /** Encodes a value to bytes that the application cannot modify. */
  encodeValue(value: ValueWritten): Buffer | Promise<Buffer> {
    const bytes = encodeField(this.#ref.value, value, this.#client, this.topic, 'value')
    if (bytes === null)
      throw new TidemarkError('USAGE', `a value of table ${this.topic} cannot be ${String(value)}; use delete to remove a key`, {
        outcome: 'failed',
      })
    const own = bytes instanceof Promise || !isUint8Array(value) ? bytes : Buffer.from(bytes)
    // An undecodable value would make the key unreadable. The built-in codecs cannot produce one.
    return this.#valueKind === 'custom' ? checkDecodable(this.#ref.value, own, this.#client, this.topic) : own
  }

  /**
   * Decodes a value to its stored form, or to a promise of it. The result does not reference `bytes`, which would keep the whole fetch
   * response in memory. Fails with `SERIALIZATION_FAILED`.
   */
  toStored(bytes: Buffer, partition: number, record: RecordView): unknown {
    if (this.#valueKind === 'bytes') return bytes.length <= BYTES_AS_STRING_MAX ? bytes.toString('latin1') : unpooledCopy(bytes)
    const input = this.#valueKind === 'custom' ? unpooledCopy(bytes) : bytes
    return decodeField(this.#ref.value, input, this.#client, this.topic, partition, record, 'value')
  }

  schemaFilter(filter: Filter): SchemaFilter | undefined {
    return schemaFilter(this.#client, this.#ref, filter)
  }

  fromStored(stored: unknown): V {
    return (this.#valueKind === 'bytes' && typeof stored === 'string' ? Buffer.from(stored, 'latin1') : stored) as V
  }

  /** The memory of a stored value that was decoded from `length` bytes. */
  bytesOf(stored: unknown, length: number): number {
    if (this.#valueKind === 'bytes') return typeof stored === 'string' ? latin1Bytes(length) : bufferBytes(length)
    if (this.#valueKind === 'string') return stringBytes(stored as string)
    // The result of a custom codec may also retain its input.
    return this.#meter.measure(stored) + (this.#valueKind === 'custom' ? length : 0)
  }

  #asynchronousKeyError(): TidemarkError {
    return new TidemarkError('USAGE', `the key codec of topic ${this.topic} is asynchronous; a table requires a synchronous one`)
  }
}

export function bytesOfId(id: string): Buffer {
  return Buffer.from(id, 'latin1')
}

/** Copies bytes outside Node's buffer pool, where one small buffer would keep a whole slab in memory. */
function unpooledCopy(bytes: Buffer): Buffer {
  const copy = Buffer.allocUnsafeSlow(bytes.length)
  bytes.copy(copy)
  return copy
}

/** Encodes the key, value and headers of a record to bytes. */
import { BatchBuilder, type HeaderEntry } from '../../protocol/batch-builder.ts'
import { BATCH_HEADER_BYTES } from '../../protocol/batch-header.ts'
import { DECOMPRESSED_BYTES_MAX_DEFAULT } from '../../protocol/compression.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { type DueTime, dueTimeOf } from '../../protocol/delays.ts'
import { unitMistake } from '../../protocol/times.ts'
import type { TopicInfo } from '../cluster-client.ts'
import { encodeField } from '../serialization.ts'
import type { TopicRef } from '../topic.ts'
import type { HeaderValue, OutgoingHeaders, OutgoingRecord } from '../types.ts'

export interface EncodedRecord {
  readonly key: Buffer | null
  readonly value: Buffer | null
  readonly headers: readonly HeaderEntry[]
  readonly timestampMs: number
  readonly partition: number | undefined
  /** The most bytes it can take in a batch. */
  readonly sizeBytes: number
  /** Undefined: it is written at once. */
  readonly due?: DueTime | undefined
}

const NO_HEADERS: readonly HeaderEntry[] = []

/**
 * Returns a promise only when a codec does; its record then has bytes of its own, as from `withOwnBytes`. Throws `INVALID_TIMESTAMP`, and
 * `SERIALIZATION_FAILED` also for an undefined value: a misspelt property must not become a tombstone.
 */
export function encodeRecord<K, V>(
  ref: TopicRef<unknown, unknown, K, V>,
  record: OutgoingRecord<K, V>,
  nowMs: number,
): EncodedRecord | Promise<EncodedRecord> {
  if (record.value === undefined)
    throw new TidemarkError(
      'SERIALIZATION_FAILED',
      `a record for ${ref.name} has no value; null is one, and deletes its key where the topic is compacted`,
      { outcome: 'failed' },
    )
  const key = encodeField(ref.key, record.key, ref.name, 'key')
  const value = encodeField(ref.value, record.value, ref.name, 'value')
  const headers = record.headers === undefined ? NO_HEADERS : headerEntries(record.headers)
  const timestampMs = record.timestamp ?? nowMs
  const mistake = timestampMistake(timestampMs)
  if (mistake !== undefined) throw new TidemarkError('INVALID_TIMESTAMP', mistake, { outcome: 'failed' })
  const rest = { timestampMs, partition: record.partition, due: dueTimeOf(record, nowMs) }
  if (!(key instanceof Promise || value instanceof Promise)) return assembled(key, value, headers, rest)
  const own = ownHeaders(headers)
  const encoded = Promise.all([ownOf(key, record.key), ownOf(value, record.value)]).then((fields) => assembled(...fields, own, rest))
  // Nobody awaits this record when another record of the same send is refused at once.
  encoded.catch(() => {})
  return encoded
}

function assembled(
  key: Buffer | null,
  value: Buffer | null,
  headers: readonly HeaderEntry[],
  { timestampMs, partition, due }: Pick<EncodedRecord, 'timestampMs' | 'partition' | 'due'>,
): EncodedRecord {
  return { key, value, headers, timestampMs, partition, sizeBytes: BatchBuilder.sizeBoundBytes(key, value, headers), due }
}

/** The timestamp may come from untyped code: it can be anything. */
function timestampMistake(timestampMs: unknown): string | undefined {
  if (typeof timestampMs === 'number' && timestampMs >= 0) {
    const mistake = unitMistake(timestampMs)
    if (mistake !== undefined || Number.isSafeInteger(timestampMs)) return mistake
  }
  const given = typeof timestampMs === 'string' ? JSON.stringify(timestampMs) : String(timestampMs)
  return `timestamp ${given} is not a whole number of milliseconds since 1970, such as Date.now() gives`
}

/** Copies what the application owns, for records that have to wait: it may change its buffers once `send` has returned. */
export function withOwnBytes<K, V>(
  encoded: readonly (EncodedRecord | Promise<EncodedRecord>)[],
  given: readonly OutgoingRecord<K, V>[],
): (EncodedRecord | Promise<EncodedRecord>)[] {
  return encoded.map((record, index) => {
    if (record instanceof Promise) return record
    const { key, value, headers } = record
    return {
      ...record,
      key: ownOf(key, given[index]?.key),
      value: ownOf(value, given[index]?.value),
      headers: ownHeaders(headers),
    }
  })
}

function ownHeaders(headers: readonly HeaderEntry[]): readonly HeaderEntry[] {
  return headers.map(([name, bytes]): HeaderEntry => [name, ownOf(bytes, bytes)])
}

function ownOf<T extends Buffer | null | Promise<Buffer>>(bytes: T, given: unknown): T | Buffer {
  return Buffer.isBuffer(bytes) && given instanceof Uint8Array && given.buffer === bytes.buffer ? Buffer.from(bytes) : bytes
}

function headerEntries(headers: OutgoingHeaders): readonly HeaderEntry[] {
  const isList = headers instanceof Map || Array.isArray(headers)
  const entries: Iterable<readonly [string, HeaderValue | Uint8Array]> = isList ? headers : Object.entries(headers)
  return Array.from(entries, ([name, value]): HeaderEntry => {
    if (typeof value === 'string') return [name, Buffer.from(value)]
    if (value === null || Buffer.isBuffer(value)) return [name, value]
    if (value instanceof Uint8Array) return [name, Buffer.from(value.buffer, value.byteOffset, value.byteLength)]
    throw new TidemarkError('SERIALIZATION_FAILED', `header ${name} is ${typeof value}, expected a string, bytes or null`, {
      outcome: 'failed',
    })
  })
}

/**
 * Refuses a record that the node would refuse, or that no reader would decompress. Compression may still make a record small enough for the
 * node.
 */
export function sizeRefusal(info: TopicInfo, record: EncodedRecord, isCompressed: boolean): TidemarkError | undefined {
  const bytes = record.sizeBytes + BATCH_HEADER_BYTES
  const limit = isCompressed ? DECOMPRESSED_BYTES_MAX_DEFAULT : info.maxMessageBytes
  if (bytes <= limit) return undefined
  const name = isCompressed ? 'what is decompressed at once' : `max.message.bytes of ${info.name}`
  return new TidemarkError('RECORD_TOO_LARGE', `a record of about ${bytes} bytes is larger than ${name} (${limit})`, { outcome: 'failed' })
}

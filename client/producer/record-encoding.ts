/** Encodes the key, value and headers of a record to bytes. */
import { isUint8Array } from 'node:util/types'
import { BatchBuilder, type HeaderEntry } from '../../protocol/records/batch-builder.ts'
import { BATCH_HEADER_BYTES } from '../../protocol/records/batch-header.ts'
import { DECOMPRESSED_BYTES_MAX_DEFAULT } from '../../protocol/compression/compression.ts'
import { TidemarkError } from '../../protocol/errors.ts'
import { type DueTime, dueTimeOf } from '../../protocol/records/delays.ts'
import { timestampUnitProblem } from '../../protocol/text/times.ts'
import { encodeField, prepareCodec } from '../serialization.ts'
import { encodeText } from '../text.ts'
import type { TopicRef } from '../topic.ts'
import type { TopicInfo } from '../topic-metadata.ts'
import type { HeaderValue, OutgoingHeaders, OutgoingRecord } from '../types.ts'

export interface EncodedRecord {
  readonly key: Buffer | null
  readonly value: Buffer | null
  readonly headers: readonly HeaderEntry[]
  readonly timestampMs: number
  readonly partition: number | undefined
  /** Upper bound on the record's size in a batch. */
  readonly sizeBytes: number
  /** When the record is to be delivered. Set only for delayed records. */
  readonly due?: DueTime | undefined
  /** How many of the last headers were added by tracing. */
  readonly traceHeaderCount?: number | undefined
  /** True for a job of a transaction that is not written, because another job has its id. */
  readonly isOmitted?: boolean
}

const NO_HEADERS: readonly HeaderEntry[] = []

/** The key of a `DueTime` that overrides `deliverAt`. The record is then stored as a delayed record even if it is due by the local clock. */
export const EXACT_DUE: unique symbol = Symbol('due')

function dueOf(record: OutgoingRecord<unknown, unknown> & { readonly [EXACT_DUE]?: DueTime }, nowMs: number): DueTime | undefined {
  return record[EXACT_DUE] ?? dueTimeOf(record, nowMs)
}

/**
 * Encodes a record with the topic's codecs. Returns a promise only if a codec is asynchronous, and in that case copies the application's
 * buffers first.
 *
 * Throws `INVALID_TIMESTAMP` for an invalid timestamp, and `SERIALIZATION_FAILED` if a field cannot be encoded. An undefined value is
 * rejected too, so that a misspelled property does not become a tombstone.
 */
export function encodeRecord<K, V>(
  client: object,
  ref: TopicRef<unknown, unknown, K, V>,
  record: OutgoingRecord<K, V>,
  nowMs: number,
): EncodedRecord | Promise<EncodedRecord> {
  if (record.value === undefined) throw missingValueError(ref.name)
  const key = encodeField(ref.key, record.key, client, ref.name, 'key')
  const value = encodeField(ref.value, record.value, client, ref.name, 'value')
  const headers = record.headers === undefined ? NO_HEADERS : headerEntries(record.headers)
  const timestampMs = record.timestamp ?? nowMs
  if (timestampMs !== nowMs) checkTimestamp(timestampMs)
  const due = record.delay === undefined && record.deliverAt === undefined ? undefined : dueOf(record, nowMs)
  const { partition } = record
  if (key instanceof Promise || value instanceof Promise)
    return whenEncoded(copyIfShared(key, record.key), copyIfShared(value, record.value), {
      headers: copyHeaders(headers),
      timestampMs,
      partition,
      due,
    })
  return { key, value, headers, timestampMs, partition, sizeBytes: BatchBuilder.sizeBoundBytes(key, value, headers), due }
}

export function encodeRecords<K, V>(
  client: object,
  ref: TopicRef<unknown, unknown, K, V>,
  records: readonly OutgoingRecord<K, V>[],
  nowMs: number,
): (EncodedRecord | Promise<EncodedRecord>)[] {
  return records.map((record) => encodeRecord(client, ref, record, nowMs))
}

/** Returns a promise if the codecs must load their schemas before they can encode this record synchronously. */
export function prepareRecord<K, V>(
  client: object,
  ref: TopicRef<unknown, unknown, K, V>,
  record: OutgoingRecord<K, V>,
): Promise<unknown> | undefined {
  const key = record.key === undefined || record.key === null ? undefined : prepareCodec(ref.key, client, ref.name, 'key')
  const value = record.value === null ? undefined : prepareCodec(ref.value, client, ref.name, 'value')
  if (key === undefined && value === undefined) return undefined
  const prepared = Promise.all([key, value])
  // The application may never wait for it.
  prepared.catch(() => {})
  return prepared
}

export function isEncoded(record: EncodedRecord | Promise<EncodedRecord>): record is EncodedRecord {
  return !(record instanceof Promise)
}

/** Distinguishes a list of records from a single record. */
export function isMany<T>(records: T | readonly T[]): records is readonly T[] {
  return Array.isArray(records)
}

/** Completes a record whose key or value has an asynchronous codec. */
function whenEncoded(
  pendingKey: Buffer | null | Promise<Buffer>,
  pendingValue: Buffer | null | Promise<Buffer>,
  { headers, timestampMs, partition, due }: Pick<EncodedRecord, 'headers' | 'timestampMs' | 'partition' | 'due'>,
): Promise<EncodedRecord> {
  const encoded = Promise.all([pendingKey, pendingValue]).then(([key, value]) => {
    return { key, value, headers, timestampMs, partition, sizeBytes: BatchBuilder.sizeBoundBytes(key, value, headers), due }
  })
  // Avoid an unhandled rejection: this promise is never awaited if another record of the same send fails synchronously.
  encoded.catch(() => {})
  return encoded
}

function missingValueError(topic: string): TidemarkError {
  return new TidemarkError('SERIALIZATION_FAILED', `a record for ${topic} has no value; use null to send a tombstone`, {
    outcome: 'failed',
  })
}

function checkTimestamp(timestampMs: number): void {
  const problem = timestampProblem(timestampMs)
  if (problem !== undefined) throw new TidemarkError('INVALID_TIMESTAMP', problem, { outcome: 'failed' })
}

/**
 * Returns an error message for an invalid timestamp, and otherwise undefined. Accepts any type, because the value may come from untyped
 * code.
 */
function timestampProblem(timestampMs: unknown): string | undefined {
  if (typeof timestampMs === 'number' && timestampMs >= 0) {
    const problem = timestampUnitProblem(timestampMs)
    if (problem !== undefined || Number.isSafeInteger(timestampMs)) return problem
  }
  const given = typeof timestampMs === 'string' ? JSON.stringify(timestampMs) : String(timestampMs)
  return `timestamp ${given} is not a whole number of milliseconds since 1970, as returned by Date.now()`
}

/** Copies the application's buffers for records that must wait, because the application may modify them after `send` returns. */
export function withOwnBytes<K, V>(
  encoded: readonly (EncodedRecord | Promise<EncodedRecord>)[],
  given: readonly OutgoingRecord<K, V>[],
): (EncodedRecord | Promise<EncodedRecord>)[] {
  return encoded.map((record, index) => {
    if (record instanceof Promise) return record
    const { key, value, headers } = record
    return {
      ...record,
      key: copyIfShared(key, given[index]?.key),
      value: copyIfShared(value, given[index]?.value),
      headers: copyHeaders(headers),
    }
  })
}

function copyHeaders(headers: readonly HeaderEntry[]): readonly HeaderEntry[] {
  return headers.map(([name, bytes]): HeaderEntry => [name, copyIfShared(bytes, bytes)])
}

function copyIfShared<T extends Buffer | null | Promise<Buffer>>(bytes: T, given: unknown): T | Buffer {
  return Buffer.isBuffer(bytes) && isUint8Array(given) && given.buffer === bytes.buffer ? Buffer.from(bytes) : bytes
}

export function headerEntries(headers: OutgoingHeaders): readonly HeaderEntry[] {
  const isList = typeof headers === 'object' && Symbol.iterator in headers
  const entries: Iterable<readonly [string, HeaderValue | Uint8Array]> = isList ? headers : Object.entries(headers)
  return [...entries].map(([name, value]): HeaderEntry => {
    if (typeof value === 'string') return [name, encodeText(value)]
    if (value === null || Buffer.isBuffer(value)) return [name, value]
    if (isUint8Array(value)) return [name, Buffer.from(value.buffer, value.byteOffset, value.byteLength)]
    throw new TidemarkError('SERIALIZATION_FAILED', `header ${name} is ${typeof value}, expected a string, bytes or null`, {
      outcome: 'failed',
    })
  })
}

/**
 * Returns an error if the record exceeds `max.message.bytes`. With compression, the record may still fit, so only the decompression limit
 * of consumers is checked.
 */
export function recordSizeError(info: TopicInfo, record: EncodedRecord, isCompressed: boolean): TidemarkError | undefined {
  const bytes = record.sizeBytes + BATCH_HEADER_BYTES
  const limit = isCompressed ? DECOMPRESSED_BYTES_MAX_DEFAULT : info.maxMessageBytes
  if (bytes <= limit) return undefined
  const name = isCompressed ? 'the decompression limit' : `max.message.bytes of ${info.name}`
  return new TidemarkError('RECORD_TOO_LARGE', `a record of about ${bytes} bytes is larger than ${name} (${limit})`, { outcome: 'failed' })
}

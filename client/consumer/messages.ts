/** Decodes record batches into messages for the application. */
import type { RecordView } from '../../protocol/records/batch-reader.ts'
import { type RecordPlace, TidemarkError } from '../../protocol/errors.ts'
import type { Filter } from '../../protocol/records/filter.ts'
import { isForOtherGroup } from '../../protocol/jobs/dead-letters.ts'
import { offsetAsBigInt } from '../../protocol/records/offset-bigint.ts'
import { recordJson } from '../../protocol/json/record-json.ts'
import { RecordScanner } from '../../protocol/records/record-scanner.ts'
import { schemaFilter } from '../record-filter.ts'
import { decodeField, isPassThrough, placeOf } from '../serialization.ts'
import type { TimeSlice } from '../time-slice.ts'
import type { TopicRef } from '../topic.ts'
import type { Message, MessageJson, OnDecodeError } from '../types.ts'

/** The approximate memory limit of one `MessageBatch`. A larger stored batch is delivered in several parts. */
const PART_BYTES = 16 * 1024 * 1024

/** Messages of one partition, in order. */
export interface MessageBatch<K, V> {
  readonly topic: string
  readonly partition: number
  readonly messages: readonly Message<K, V>[]
  /** The high watermark of the partition when the batch was fetched. */
  readonly highWatermark: bigint
}

/** Passes an undecodable record to `onDecodeError`. Called when delivery reaches that record. */
export type UndecodableHandler = () => void | Promise<void>

export interface Decoded<K, V> {
  readonly messages: readonly Message<K, V>[]
  /** The placeholder messages for undecodable records. They have no key or value and are not delivered to the application. */
  readonly undecodable: ReadonlyMap<Message<K, V>, UndecodableHandler>
  /**
   * The offset at which decoding must continue, or undefined if the whole batch was decoded. Decoding stops early at the size limit of a
   * part, and before an undecodable record that will fail the consumer.
   */
  readonly restOffset: number | undefined
}

export interface DecodingOptions {
  readonly from: number
  readonly end: number
  readonly onDecodeError: OnDecodeError
  readonly filter: Filter | undefined
  readonly group?: string | undefined
  readonly slice: TimeSlice
}

/** Creates a scanner over the records of a batch. Throws `CORRUPT_BATCH` if the batch is invalid. */
export function scannerOf(buffer: Buffer, checkCrc: boolean): RecordScanner {
  return new RecordScanner(buffer, { checkCrc, wholeBytesMax: PART_BYTES })
}

/**
 * Reads the next records with offsets in `[from, end)`, up to `PART_BYTES`, and converts those that match the filter. `restOffset` is the
 * offset of the first remaining record, if any remain.
 */
async function readPart<T>(
  scanner: RecordScanner,
  { from, end, filter, group }: DecodingOptions,
  convert: (record: RecordView) => T,
): Promise<{ records: T[]; restOffset?: number }> {
  const records: T[] = []
  let [partBytes, lastScannedOffset] = [0, from]
  try {
    const isComplete = await scanner.scan({
      select: (offset) => {
        lastScannedOffset = offset
        return offset < from ? 'skip' : offset < end ? 'take' : 'stop'
      },
      admit: (bytes) => partBytes === 0 || partBytes + bytes <= PART_BYTES,
      accept: (record, bytes) => {
        const isSkipped = group !== undefined && isForOtherGroup(record, group)
        if (!isSkipped && (filter === undefined || filter.matches(record))) records.push(convert(record))
        // Skipped records count too, because the others keep the decompressed data around them in memory.
        partBytes += bytes
      },
    })
    return isComplete || lastScannedOffset >= end ? { records } : { records, restOffset: lastScannedOffset }
  } catch (error) {
    // If a record is too large to decode, deliver the records before it first. The next call then throws the error.
    if (scanner.oversizedOffset === undefined || partBytes === 0) throw error
    return { records, restOffset: scanner.oversizedOffset }
  }
}

/**
 * Decodes the next messages of a batch with offsets in `[from, end)`. Throws `CORRUPT_BATCH`, or `SERIALIZATION_FAILED` if the first record
 * is undecodable and `onDecodeError` is `fail`. Other errors of a codec, such as a missing schema, never reach `onDecodeError`.
 */
export async function decodeBatch<K, V>(
  client: object,
  ref: TopicRef<K, V, never, never>,
  partition: number,
  scanner: RecordScanner,
  options: DecodingOptions,
): Promise<Decoded<K, V>> {
  const matches = schemaFilter(client, ref, options.filter)
  if (matches === undefined && isPassThrough(ref.key) && isPassThrough(ref.value)) {
    // These codecs neither fail nor wait, so each message is created during the scan, without a second pass.
    const toMessage = (record: RecordView): Message<K, V> =>
      new StoredMessage(ref.name, partition, record, record.key as K | null, record.value as V | null)
    const { records, restOffset } = await readPart(scanner, options, toMessage)
    return { messages: records, undecodable: ALL_DECODED, restOffset }
  }
  const { onDecodeError, slice } = options
  const messages: Message<K, V>[] = []
  const undecodable = new Map<Message<K, V>, UndecodableHandler>()
  const { records, restOffset } = await readPart(scanner, matches ? { ...options, filter: undefined } : options, (record) => record)
  const isSpent = slice.sampler()
  for (const record of records) {
    if (isSpent()) await slice.next()
    try {
      const isMatch = matches === undefined || matches(partition, record)
      if (isMatch !== true && (isMatch === false || !(await isMatch))) continue
      const message = decodeRecord(client, ref, partition, record)
      messages.push(message instanceof Promise ? await message : message)
    } catch (caught) {
      const error = TidemarkError.from(caught)
      if (onDecodeError === 'fail' || error.code !== 'SERIALIZATION_FAILED') {
        if (messages.length > 0) return { messages, undecodable, restOffset: record.offset }
        throw withSkipAdvice(error, placeOf(ref.name, partition, record.offset))
      }
      if (onDecodeError === 'skip') continue
      const message = new StoredMessage<K, V>(ref.name, partition, record, null, null)
      messages.push(message)
      undecodable.set(message, () => onDecodeError(error, new StoredMessage(ref.name, partition, record, record.key, record.value)))
    }
  }
  return { messages, undecodable, restOffset }
}

/** Joins consecutive batches that are completely decoded. */
export function joinDecoded<K, V>(batches: readonly Decoded<K, V>[]): Decoded<K, V> {
  const messages: Message<K, V>[] = []
  const undecodable = new Map<Message<K, V>, UndecodableHandler>()
  for (const batch of batches) {
    messages.push(...batch.messages)
    for (const [message, handle] of batch.undecodable) undecodable.set(message, handle)
  }
  return { messages, undecodable, restOffset: undefined }
}

function withSkipAdvice(error: TidemarkError, record: RecordPlace): TidemarkError {
  const { code, message, cause, outcome } = error
  if (code !== 'SERIALIZATION_FAILED') return error
  return new TidemarkError(code, `${message}; the option \`onDecodeError\` skips such records`, { cause, outcome, record })
}

/** Decodes one record. Throws `SERIALIZATION_FAILED`, or rejects with it if a codec is asynchronous. */
export function decodeRecord<K, V>(
  client: object,
  ref: TopicRef<K, V, never, never>,
  partition: number,
  record: RecordView,
): Message<K, V> | Promise<Message<K, V>> {
  const key = decodeField(ref.key, record.key, client, ref.name, partition, record, 'key')
  const value = decodeField(ref.value, record.value, client, ref.name, partition, record, 'value')
  if (key instanceof Promise || value instanceof Promise) return whenDecoded(ref.name, partition, record, key, value)
  return new StoredMessage(ref.name, partition, record, key, value)
}

/** Completes a message whose key or value has an asynchronous codec. */
async function whenDecoded<K, V>(
  topic: string,
  partition: number,
  record: RecordView,
  pendingKey: K | null | Promise<K>,
  pendingValue: V | null | Promise<V>,
): Promise<Message<K, V>> {
  const [key, value] = await Promise.all([Promise.resolve(pendingKey), Promise.resolve(pendingValue)])
  return new StoredMessage(topic, partition, record, key, value)
}

/** A consumed record with both its raw and its decoded key and value. */
export class StoredMessage<K, V> implements Message<K, V> {
  readonly topic: string
  readonly partition: number
  readonly offset: bigint
  readonly timestamp: number
  readonly key: K | null
  readonly value: V | null
  readonly headers: ReadonlyMap<string, Buffer | null>
  readonly raw: Buffer | null
  readonly rawKey: Buffer | null
  /** The original header list, which can contain repeated names. */
  readonly #headers: RecordView['headers']

  constructor(topic: string, partition: number, record: RecordView, key: K | null, value: V | null) {
    this.topic = topic
    this.partition = partition
    this.offset = offsetAsBigInt(record.offset)
    this.timestamp = record.timestampMs
    this.key = key
    this.value = value
    this.headers = record.headers.length === 0 ? NO_HEADERS : new Map(record.headers)
    this.raw = record.value
    this.rawKey = record.key
    this.#headers = record.headers
  }

  /** All headers of a message, including repeated names. */
  static headersOf(message: Message<unknown, unknown>): RecordView['headers'] {
    return message instanceof StoredMessage ? message.#headers : [...message.headers]
  }

  toJSON(): MessageJson {
    const { topic, partition, offset, timestamp, rawKey: key, raw: value } = this
    const details = 'reason' in this ? Object.fromEntries(Object.entries(this).filter(([name]) => ADMIN_DETAILS.has(name))) : undefined
    return { topic, partition, offset: Number(offset), timestamp, ...recordJson({ key, value, headers: this.#headers }), ...details }
  }
}

/** The fields that the admin API adds to dead letters and peeked jobs. */
const ADMIN_DETAILS: ReadonlySet<string> = new Set(['origin', 'attempts', 'reason', 'redriven', 'state', 'worker'])

const ALL_DECODED: ReadonlyMap<never, never> = new Map<never, never>()
const NO_HEADERS: ReadonlyMap<string, Buffer | null> = new Map()

/** Wraps the messages in a web stream, which reads only on demand. */
export function streamOf<T>(messages: AsyncGenerator<T, void, undefined>, close: () => Promise<void>): ReadableStream<T> {
  return new ReadableStream<T>(
    {
      async pull(controller) {
        const { done, value } = await messages.next()
        if (done === true) controller.close()
        else controller.enqueue(value)
      },
      async cancel() {
        await Promise.all([messages.return(), close()])
      },
    },
    { highWaterMark: 0 },
  )
}

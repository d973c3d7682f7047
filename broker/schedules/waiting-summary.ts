/**
 * Reads only the fields of a stored delayed record (`WaitingRecordValue`) that the in-memory index needs. A new leader reads millions of
 * these values, and the generated protobuf decoder would take most of its loading time. Pure.
 */
import { TidemarkError } from '../../protocol/errors.ts'
import { JOB_HEADERS } from '../../protocol/jobs/job-headers.ts'
import type { HeaderEntry } from '../../protocol/records/batch-builder.ts'
import type { WaitingRecord } from './waiting-record.ts'

export interface WaitingSummary extends Pick<WaitingRecord, 'topicId' | 'key' | 'delayStartMs'> {
  /** May be omitted unless the record has a deduplication value. */
  readonly headers?: WaitingRecord['headers']
}

const VARINT = 0
const LENGTH_DELIMITED = 2

/** Protobuf field numbers in `WaitingRecordValue` and in its nested `Record` and `RecordHeader`. */
const TOPIC_ID = 1
const RECORD = 3
const DELAY_START = 4
const RECORD_KEY = 2
const RECORD_HEADER = 4
const HEADER_NAME = 1
const HEADER_VALUE = 2

/** The headers that `dedupe-index.ts` needs. */
const INDEXED_NAMES = [JOB_HEADERS.dedupe, JOB_HEADERS.customId].map((name) => Buffer.from(name))

/** Extracts the summary from a stored delayed record. Throws `CORRUPT_LOG` if it is malformed. */
export function summarizeWaiting(value: Buffer): WaitingSummary {
  let topicId = ''
  let key: Buffer | null = null
  let delayStartMs: number | undefined
  const headers: HeaderEntry[] | undefined = INDEXED_NAMES.some((name) => value.includes(name)) ? [] : undefined
  for (const outer = new Fields(value, 0, value.length); outer.next();) {
    if (outer.number === TOPIC_ID) topicId = value.toString('latin1', outer.start, outer.position)
    else if (outer.number === DELAY_START) delayStartMs = outer.varint
    else if (outer.number === RECORD)
      for (const inner = new Fields(value, outer.start, outer.position); inner.next();) {
        if (inner.number === RECORD_KEY) key ??= value.subarray(inner.start, inner.position)
        else if (inner.number === RECORD_HEADER) headers?.push(headerAt(value, inner))
        if (key !== null && headers === undefined) break
      }
  }
  if (!Number.isSafeInteger(delayStartMs ?? 0)) throw malformedField(DELAY_START)
  return headers === undefined ? { topicId, key, delayStartMs } : { topicId, key, delayStartMs, headers }
}

function headerAt(bytes: Buffer, { start, position }: Fields): HeaderEntry {
  let name = ''
  let value: Buffer | null = null
  for (const field = new Fields(bytes, start, position); field.next();) {
    if (field.number === HEADER_NAME) name = bytes.toString('utf8', field.start, field.position)
    else if (field.number === HEADER_VALUE) value = bytes.subarray(field.start, field.position)
  }
  return [name, value]
}

function malformedField(number: number): TidemarkError {
  return new TidemarkError('CORRUPT_LOG', `a delayed record cannot be read: its field ${number} is malformed`)
}

/** Iterates over the fields of a protobuf message that has only varint and length-delimited fields. */
class Fields {
  number = 0
  /** The value of the current field if it is a varint, or its length if it is length-delimited. */
  varint = 0
  /** The bytes of a length-delimited field are between `start` and `position`. */
  start = 0
  position: number
  readonly #bytes: Buffer
  readonly #end: number

  constructor(bytes: Buffer, from: number, end: number) {
    this.#bytes = bytes
    this.position = from
    this.#end = end
  }

  next(): boolean {
    if (this.position === this.#end) return false
    const tag = this.#readVarint()
    this.number = tag >>> 3
    this.varint = this.#readVarint()
    this.start = this.position
    if ((tag & 7) === LENGTH_DELIMITED) this.position += this.varint
    if (this.position <= this.#end && ((tag & 7) === VARINT || (tag & 7) === LENGTH_DELIMITED)) return true
    throw malformedField(this.number)
  }

  #readVarint(): number {
    for (let value = 0, weight = 1; ; weight *= 128) {
      const byte = this.#bytes[this.position++] ?? 0
      value += (byte & 127) * weight
      if (byte < 128) return value
    }
  }
}

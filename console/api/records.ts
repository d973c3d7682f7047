/** Reads and writes records through the HTTP API, and converts them to the messages that the console displays. */
import type { SchemaType } from '../../schemas/format.ts'
import { httpRequest, call, checked } from './call.ts'
import { isOutOfRange } from './failures.ts'

/** A key, a value or a header. */
export interface Content {
  readonly kind: 'none' | 'text' | 'binary'
  /** The content as text, or as base64 if `kind` is `binary`. */
  readonly text: string
  readonly schema?: SchemaNote | undefined
}

/** The schema that a key or a value names. It has a `type` if decoding succeeded, and an `error` otherwise. */
export interface SchemaNote {
  readonly id?: number
  readonly guid?: string
  readonly type?: SchemaType
  readonly message?: string
  readonly error?: { readonly message: string }
}

/** Whether the text is JSON that was decoded from the stored bytes. */
export function isDecoded({ schema }: Content): boolean {
  return schema?.type !== undefined
}

export interface Place {
  readonly partition: number
  readonly offset: number
}

export function idOf({ partition, offset }: Place): string {
  return `${partition}:${offset}`
}

export interface Message extends Place {
  readonly timestampMs: number
  readonly key: Content
  /** The record's value, which may be truncated. `valueBytes` is its full size. */
  readonly value: Content
  /** The size of the complete value. */
  readonly valueBytes: number
  readonly headers: readonly (readonly [name: string, value: Content])[]
}

type Headers = Readonly<Record<string, unknown>>

interface RecordJson {
  readonly partition: number
  readonly offset: number | string
  readonly timestamp: number | string
  readonly key?: string | null
  readonly keyBase64?: string
  readonly value?: string | null
  readonly valueBase64?: string
  readonly valueBytes: number
  readonly keySchema?: SchemaNote
  readonly valueSchema?: SchemaNote
  readonly headers?: Headers
  readonly headersBase64?: Headers
}

function messageOf(json: RecordJson): Message {
  return {
    partition: json.partition,
    offset: Number(json.offset),
    timestampMs: new Date(json.timestamp).getTime(),
    key: { ...contentOf(json.key, json.keyBase64), schema: json.keySchema },
    value: { ...contentOf(json.value, json.valueBase64), schema: json.valueSchema },
    valueBytes: json.valueBytes,
    headers: [
      ...headersOf(json.headers, (value) => contentOf(value, undefined)),
      ...headersOf(json.headersBase64, (value) => contentOf(undefined, value as string)),
    ],
  }
}

function contentOf(text: unknown, base64: string | undefined): Content {
  if (base64 !== undefined) return { kind: 'binary', text: base64 }
  return typeof text === 'string' ? { kind: 'text', text } : { kind: 'none', text: '' }
}

/** Converts JSON headers to name-value pairs. In the JSON, a header that occurs more than once has a list of values. */
function headersOf(headers: Headers = {}, read: (value: unknown) => Content): (readonly [string, Content])[] {
  return Object.entries(headers).flatMap(([name, values]) => [values].flat().map((value) => [name, read(value)] as const))
}

export interface ReadRange {
  readonly partition: number
  /** Where to start reading: an offset, `earliest`, `latest` or a time. */
  readonly from: number | string
  readonly limit: number
  /** Maximum number of bytes read from each value. */
  readonly valueBytes: number
  /** Reads the stored bytes even if they name a schema. */
  readonly isRaw?: boolean
}

/** Number of value bytes read for a row of the message list. */
export const LINE_BYTES = 400

export async function readRecords(
  topic: string,
  { partition, from, limit, valueBytes, isRaw }: ReadRange,
  signal?: AbortSignal,
): Promise<readonly Message[]> {
  const query = { partition: String(partition), from: String(from), limit: String(limit), preview: String(valueBytes) }
  return (await readPage(topic, isRaw ? { ...query, decode: 'false' } : query, signal)).messages
}

/** Reads the message at exactly this offset. Undefined if there is none, as after retention or compaction. */
export async function readMessage(
  topic: string,
  { partition, offset, valueBytes, isRaw = false }: Place & Pick<ReadRange, 'valueBytes' | 'isRaw'>,
  signal: AbortSignal,
): Promise<Message | undefined> {
  try {
    const [message] = await readRecords(topic, { partition, from: offset, limit: 1, valueBytes, isRaw }, signal)
    return message?.offset === offset ? message : undefined
  } catch (error) {
    if (isOutOfRange(error)) return undefined
    throw error
  }
}

/** Downloads the complete value as raw bytes, without decoding it. */
export async function valueOf(topic: string, { partition, offset }: Place): Promise<Blob> {
  const response = await httpRequest(`${recordsOf(topic)}?partition=${partition}&from=${offset}`, {
    headers: { accept: 'application/octet-stream' },
  })
  return response.blob()
}

export interface Page {
  /** The messages of the page, the oldest first. */
  readonly messages: readonly Message[]
  /** The next offset of each partition. */
  readonly cursor: ReadonlyMap<number, number>
  /** The number of messages that the filter skipped because their values cannot be decoded. */
  readonly undecodable: number
}

export async function readPage(
  topic: string,
  query: Record<string, string>,
  signal: AbortSignal | undefined,
  filter: readonly string[] = [],
): Promise<Page> {
  const parameters = new URLSearchParams({ decode: String(!topic.startsWith('__')), ...query })
  for (const condition of filter) parameters.append('filter', condition)
  // The page shows how many messages were skipped.
  if (filter.length > 0) parameters.set('skipMalformed', 'true')
  const init = { headers: { accept: 'application/json' }, ...(signal && { signal }) }
  const response = await httpRequest(`${recordsOf(topic)}?${parameters}`, init)
  const page: { readonly records: readonly RecordJson[]; readonly next: string; readonly undecodable?: number } = await response.json()
  const { records, next, undecodable = 0 } = page
  const positions = new URLSearchParams(next.split('?')[1]).get('from')?.replace(/@.*/, '').split(',') ?? []
  const cursor = new Map(positions.map((one) => one.split(':').map(Number) as [number, number]))
  return { messages: records.map(messageOf), cursor, undecodable }
}

/** Returns, for each partition, the offset of the first record at or after `time`, or undefined if the partition has no such record. */
export async function offsetsAt(
  topic: string,
  partitions: readonly number[],
  time: Date | 'earliest',
  signal: AbortSignal,
): Promise<readonly (number | undefined)[]> {
  const target = time === 'earliest' ? { position: 'OFFSET_POSITION_EARLIEST' } : { timestampMs: Math.max(0, time.getTime()) }
  const request = { partitions: partitions.map((partition) => ({ topic, partition, ...target })) }
  const results = (await call('Log', 'listOffsets', request, { signal })).partitions
  return results.map(checked).map(({ found, offset }) => (found ? Number(offset) : undefined))
}

export interface NewRecord {
  readonly key?: string
  readonly keyBase64?: string
  readonly value?: unknown
  readonly valueBase64?: string
  readonly headers?: Headers
  readonly headersBase64?: Headers
  readonly partition?: number
}

/** A record with a delay header gets its offset when it is due. */
export type Written = Place | { readonly deliverAt: number }

export async function writeRecord(topic: string, record: NewRecord): Promise<Written> {
  // The preview has encoded the record, and the user has confirmed it if it could not.
  const response = await httpRequest(`${recordsOf(topic)}?encode=false`, {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify({ records: [record] }),
  })
  return (await response.json()).records[0]
}

function recordsOf(topic: string): string {
  return `/topics/${encodeURIComponent(topic)}/records`
}

/** Parses the JSON form of a record. It accepts the output of HTTP reads and of `consume --json`, so that records can be written again. */
import { utf8Bytes } from '../bytes/buffers.ts'
import type { HeaderEntry } from '../records/batch-builder.ts'
import { type DueTime, dueTimeOf } from '../records/delays.ts'
import { TidemarkError } from '../errors.ts'
import { compactJson, memberSources } from './json-source.ts'
import { nearestName } from '../naming/nearest-name.ts'
import { parseTime } from '../text/times.ts'

export type JsonObject = Readonly<Record<string, unknown>>

export interface ParsedJson {
  /** The result of `JSON.parse`. Its numbers may be rounded, so record keys and values are taken from `source`. */
  readonly json: unknown
  readonly source: string
}

/** How a key or value was given: as JSON text, as the content of a JSON string, as text that can be either, or as opaque bytes. */
export type InputForm = 'json' | 'string' | 'text' | 'bytes'

export interface PartInput {
  readonly form: InputForm
  /** Present if the key or value must be encoded. By default, the schema is that of the topic's subject. */
  readonly schema?: { readonly id?: number | undefined; readonly message?: string | undefined } | undefined
}

/** The parts of a record that decide how it is encoded with a schema. The default form is `text`. */
export interface RecordContent {
  readonly key?: Buffer | null
  readonly value: Buffer | null
  readonly headers?: readonly HeaderEntry[]
  readonly keyInput?: PartInput
  readonly valueInput?: PartInput
}

export interface RecordInput extends Required<RecordContent> {
  readonly timestampMs: number
  readonly partition: number | undefined
  readonly due: DueTime | undefined
}

/** The fields that a JSON record may have. `topic` and `offset` appear in records that were read, and are ignored in a write. */
export const RECORD_FIELDS: readonly string[] = [
  'key',
  'keyBase64',
  'value',
  'valueBase64',
  'keySchema',
  'valueSchema',
  'headers',
  'headersBase64',
  'partition',
  'timestamp',
  'delay',
  'deliverAt',
  'topic',
  'offset',
]

const BASE64_FIELDS = { key: 'keyBase64', value: 'valueBase64', result: 'resultBase64' } as const

/**
 * Parses and validates one JSON record. A null field counts as absent, except that a null `value` is a tombstone. Throws `INVALID_REQUEST`,
 * naming the invalid field.
 */
export function parseRecord(parsed: ParsedJson, nowMs: number): RecordInput {
  const { json } = parsed
  if (!isObject(json)) throw invalidRequest('a record must be an object such as {"key": "c1", "value": {"total": 9}}')
  const unknown = Object.keys(json).find((name) => !RECORD_FIELDS.includes(name) && !(name === 'records' && json.records === null))
  if (unknown !== undefined) {
    const near = nearestName(unknown, RECORD_FIELDS)
    throw invalidRequest(
      `unknown record field ${JSON.stringify(unknown.slice(0, 80))}${near === undefined ? '' : `; did you mean ${near}?`}`,
    )
  }
  // A record whose key and value are strings needs no source text.
  let members: ReadonlyMap<string, string> | undefined
  const sources = { get: (name: string) => (members ??= memberSources(parsed.source)).get(name) }
  const value = contentOf(json, sources, 'value')
  if (value === undefined)
    throw invalidRequest('the record has no value: set one, or null for a tombstone, which deletes the key in a compacted topic')
  const [partition, timestamp] = [json.partition ?? undefined, json.timestamp ?? undefined]
  if (partition !== undefined && !(Number.isSafeInteger(partition) && Number(partition) >= 0))
    throw invalidRequest(`partition is ${JSON.stringify(partition)}, expected a non-negative integer`)
  const key = contentOf(json, sources, 'key') ?? null
  const [keyInput, valueInput] = [inputOf(json, json.key, 'keySchema'), inputOf(json, json.value, 'valueSchema')]
  return {
    key: keyInput.schema === undefined ? key : Buffer.from(sources.get('key') as string),
    value: valueInput.schema === undefined ? value : Buffer.from(sources.get('value') as string),
    keyInput,
    valueInput,
    headers: headersOf(json.headers, 'headers', 'utf8').concat(headersOf(json.headersBase64, 'headersBase64', 'base64')),
    timestampMs: timestamp === undefined ? nowMs : timestampOf(timestamp, nowMs),
    partition: partition as number | undefined,
    due: dueOf(json, nowMs),
  }
}

/** A key and a value that a user has typed. `message` names the Protobuf message of the value. */
export function textContent(
  { key, value }: { readonly key?: string | undefined; readonly value: string | Buffer },
  message?: string,
): RecordContent {
  return { key: key === undefined ? null : Buffer.from(key), value: Buffer.from(value), valueInput: textInput(message) }
}

export function textInput(message: string | undefined): PartInput {
  return { form: 'text', schema: message === undefined ? undefined : { message } }
}

function inputOf(json: JsonObject, content: unknown, name: 'keySchema' | 'valueSchema'): PartInput {
  const form = content === undefined || content === null ? 'bytes' : typeof content === 'string' ? 'string' : 'json'
  const note = json[name]
  if (note === undefined || note === null) return { form }
  const { id, message, type, error, guid: _, ...others } = isObject(note) ? withoutNulls(note) : ({ note } as JsonObject)
  const isId = id === undefined || (typeof id === 'number' && id > 0 && id === (id | 0))
  if (!isId || (message !== undefined && typeof message !== 'string') || Object.keys(others).length > 0)
    throw invalidRequest(
      `${name} is ${JSON.stringify(note).slice(0, 80)}, expected an object such as {"id": 3} or {"message": "shop.Order"}`,
    )
  // A read sets `type` if it has decoded the bytes. Only then is null a value, and not a tombstone.
  if (error !== undefined || content === undefined || (content === null && (type === undefined || json[name.replace('Schema', 'Base64')])))
    return { form: 'bytes' }
  return { form: 'json', schema: { id, message } }
}

function dueOf(json: JsonObject, nowMs: number): DueTime | undefined {
  const [delay, deliverAt] = [json.delay ?? undefined, json.deliverAt ?? undefined]
  if (delay === undefined && deliverAt === undefined) return undefined
  for (const [name, value] of Object.entries({ delay, deliverAt }))
    if (value !== undefined && typeof value !== 'string' && typeof value !== 'number')
      throw invalidRequest(`${name} is ${JSON.stringify(value)}, expected text such as "15m", or a number`)
  return dueTimeOf({ delay, deliverAt } as Parameters<typeof dueTimeOf>[0], nowMs)
}

function timestampOf(timestamp: unknown, nowMs: number): number {
  if (typeof timestamp === 'string') return parseTime(timestamp, nowMs)
  if (Number.isSafeInteger(timestamp) && Number(timestamp) >= 0) return timestamp as number
  throw invalidRequest(`timestamp is ${JSON.stringify(timestamp)}, expected milliseconds since 1970 or a date`)
}

/**
 * Returns the bytes of a key, a value or a job's result, from the plain field or its base64 variant. Returns undefined if both are absent.
 */
export function contentOf(
  json: JsonObject,
  sources: Pick<ReadonlyMap<string, string>, 'get'>,
  name: 'key' | 'value' | 'result',
): Buffer | null | undefined {
  const [content, base64] = [json[name], json[BASE64_FIELDS[name]] ?? undefined]
  if (content !== undefined && content !== null && base64 !== undefined)
    throw invalidRequest(`send either ${name} or ${name}Base64, not both`)
  if (base64 !== undefined) return bytesOf(base64, `${name}Base64`, 'base64')
  if (content === undefined || content === null) return content
  return typeof content === 'string' ? bytesOf(content, name, 'utf8') : Buffer.from(compactJson(sources.get(name) as string))
}

function headersOf(headers: unknown, name: string, encoding: 'utf8' | 'base64'): HeaderEntry[] {
  if (headers === undefined || headers === null) return []
  if (!isObject(headers))
    throw invalidRequest(`${name} is ${JSON.stringify(headers)?.slice(0, 80)}, expected an object such as {"trace": "a1"}`)
  return Object.entries(headers).flatMap(([header, values]) =>
    (Array.isArray(values) ? values : [values]).map(
      (value): HeaderEntry => [header, value === null ? null : bytesOf(value, `header ${JSON.stringify(header.slice(0, 80))}`, encoding)],
    ),
  )
}

function bytesOf(text: unknown, fieldName: string, encoding: 'utf8' | 'base64'): Buffer {
  if (typeof text !== 'string') throw invalidRequest(`${fieldName} is ${JSON.stringify(text)?.slice(0, 80)}, expected text`)
  if (encoding === 'base64' && !/^[A-Za-z0-9+/_-]*={0,2}$/.test(text)) throw invalidRequest(`${fieldName} is not base64`)
  if (!text.isWellFormed()) throw invalidRequest(`${fieldName} contains an unpaired surrogate, which cannot be encoded as UTF-8`)
  return encoding === 'utf8' ? utf8Bytes(text) : Buffer.from(text, encoding)
}

function invalidRequest(problem: string): TidemarkError {
  return new TidemarkError('INVALID_REQUEST', problem, { outcome: 'failed' })
}

export function isObject(value: unknown): value is JsonObject {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

/** Removes the null members of an object, because many serializers write null for a field that is not set. */
export function withoutNulls(object: JsonObject): JsonObject {
  return Object.fromEntries(Object.entries(object).filter(([, value]) => value !== null))
}

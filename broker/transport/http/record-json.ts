/**
 * Parses the JSON form of records. It accepts everything that `record-text.ts` produces, so a record that was read can be written again.
 */
import type { HeaderEntry } from '../../../protocol/batch-builder.ts'
import { type DueTime, dueTimeOf } from '../../../protocol/delays.ts'
import { nearestName } from '../../../protocol/nearest-name.ts'
import { parseTime } from '../../../protocol/times.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { compactJson, elementSources, memberSources } from '../../../protocol/json-source.ts'
import type { ClusterTime } from '../../membership/cluster-time.ts'
import type { NewRecord } from '../../records/topic-writer.ts'
import { isObject, type JsonObject, type ParsedJson, withoutNulls } from './json.ts'

/** The fields that a JSON record may have. `topic` and `offset` appear in records that were read, and are ignored in a write. */
export const RECORD_FIELDS: readonly string[] = [
  'key',
  'keyBase64',
  'value',
  'valueBase64',
  'headers',
  'headersBase64',
  'partition',
  'timestamp',
  'delay',
  'deliverAt',
  'topic',
  'offset',
]

/**
 * Returns the records of a body such as `{"records": […]}`, or undefined if the body is a single record. Throws `INVALID_REQUEST` if
 * `records` is not an array, or if a record field appears beside it.
 */
export function recordListOf({ json, source }: ParsedJson): ParsedJson[] | undefined {
  if (!isObject(json) || json.records === undefined || json.records === null) return undefined
  const { records, ...others } = json
  if (!Array.isArray(records)) throw invalidRequest('records must be an array')
  // A record field beside `records` is an error. Other members are ignored, such as the `next` URL of a page that was read.
  const misplaced = Object.keys(withoutNulls(others)).find((name) => RECORD_FIELDS.includes(name) && name !== 'topic')
  if (misplaced !== undefined) throw invalidRequest(`${JSON.stringify(misplaced)} is not allowed beside "records": set it in each record`)
  return elementSources(memberSources(source).get('records') as string).map((element, at) => ({ json: records[at], source: element }))
}

/**
 * Parses and validates one JSON record. A null field counts as absent, except that a null `value` is a tombstone. Throws `INVALID_REQUEST`,
 * naming the invalid field.
 */
export function parseRecord({ json, source }: ParsedJson, nowMs: number): NewRecord {
  if (!isObject(json)) throw invalidRequest('a record must be an object such as {"key": "c1", "value": {"total": 9}}')
  const unknown = Object.keys(json).find((name) => !RECORD_FIELDS.includes(name) && !(name === 'records' && json.records === null))
  if (unknown !== undefined) {
    const near = nearestName(unknown, RECORD_FIELDS)
    throw invalidRequest(
      `unknown record field ${JSON.stringify(unknown.slice(0, 80))}${near === undefined ? '' : `; did you mean ${near}?`}`,
    )
  }
  const sources = memberSources(source)
  const value = contentOf(json, sources, 'value')
  if (value === undefined)
    throw invalidRequest('the record has no value: set one, or null for a tombstone, which deletes the key in a compacted topic')
  const [partition, timestamp] = [json.partition ?? undefined, json.timestamp ?? undefined]
  if (partition !== undefined && !(Number.isSafeInteger(partition) && Number(partition) >= 0))
    throw invalidRequest(`partition is ${JSON.stringify(partition)}, expected a non-negative integer`)
  return {
    key: contentOf(json, sources, 'key') ?? null,
    value,
    headers: [...headersOf(json, 'headers', 'utf8'), ...headersOf(json, 'headersBase64', 'base64')],
    timestampMs: timestamp === undefined ? nowMs : timestampOf(timestamp, nowMs),
    partition: partition as number | undefined,
    due: dueOf(json, nowMs),
  }
}

/** Throws a retriable error if a record has `deliverAt` while the node clocks disagree, because it could be mistaken for being due. */
export function checkDeliverAt({ json }: ParsedJson, time: Pick<ClusterTime, 'checkDecided'>): void {
  if (isObject(json) && (json.deliverAt ?? null) !== null) time.checkDecided()
}

function dueOf(json: JsonObject, nowMs: number): DueTime | undefined {
  const [delay, deliverAt] = [json.delay ?? undefined, json.deliverAt ?? undefined]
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
  sources: ReadonlyMap<string, string>,
  name: 'key' | 'value' | 'result',
): Buffer | null | undefined {
  const [content, base64] = [json[name], json[`${name}Base64`] ?? undefined]
  if (content !== undefined && content !== null && base64 !== undefined)
    throw invalidRequest(`send either ${name} or ${name}Base64, not both`)
  if (base64 !== undefined) return bytesOf(base64, `${name}Base64`, 'base64')
  if (content === undefined || content === null) return content
  return typeof content === 'string' ? bytesOf(content, name, 'utf8') : Buffer.from(compactJson(sources.get(name) as string))
}

function headersOf(json: JsonObject, name: string, encoding: 'utf8' | 'base64'): HeaderEntry[] {
  const headers = json[name]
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
  return Buffer.from(text, encoding)
}

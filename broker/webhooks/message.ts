/** Builds the HTTP request for a record. The value is the body, and the rest of the record is sent in headers. */
import { isUtf8 } from 'node:buffer'
import type { StoredSubscription } from '../../controller/metadata/webhooks.ts'
import type { RecordView } from '../../protocol/records/batch-reader.ts'
import { KEPT_HEADERS, verifiedHistory } from '../../protocol/jobs/dead-letters.ts'
import { isJson } from '../../protocol/json/json-check.ts'
import { headerText, TRACEPARENT, TRACESTATE, validTraceHeaders } from '../../protocol/records/trace-context.ts'
import { secondsOf, signaturesOf } from './signature.ts'

/**
 * The maximum total size of the record headers in one request. Further record headers are omitted, because many servers reject requests
 * with more than 8 or 16 KiB of headers.
 */
const RECORD_HEADERS_MAX_BYTES = 4096

/** Names the parts of the record that the request does not have in full. */
export const TRUNCATED_HEADER = 'tidemark-truncated'

/** The record's topic and partition, and the attempt number. */
export interface DeliveryAttempt {
  readonly topicId: string
  readonly partition: number
  readonly attempt: number
}

export interface Message {
  readonly headers: Readonly<Record<string, string>>
  readonly body: Buffer
}

export function messageOf(webhook: StoredSubscription, record: RecordView, delivery: DeliveryAttempt, timeMs: number): Message {
  const body = record.value ?? Buffer.alloc(0)
  const { included, isComplete } = recordHeaders(record.headers)
  const key = record.key && percentEncode(record.key.subarray(0, RECORD_HEADERS_MAX_BYTES + 1))
  // Do not end within an escape sequence.
  const sentKey = key?.slice(0, RECORD_HEADERS_MAX_BYTES).replace(/%.?$/, '') ?? null
  const truncated = [sentKey !== key && 'key', !isComplete && 'headers'].filter(Boolean).join(', ')
  const headers = {
    'content-type': contentTypeOf(record, body),
    ...included,
    ...validTraceHeaders(headerText(record.headers, TRACEPARENT), headerText(record.headers, TRACESTATE)),
    ...(sentKey !== null && { 'tidemark-key': sentKey }),
    ...(truncated !== '' && { [TRUNCATED_HEADER]: truncated }),
    // Mark a tombstone with a header, because its empty body looks the same as an empty value.
    ...(record.value === null && { 'tidemark-tombstone': 'true' }),
    'tidemark-topic': webhook.topic,
    'tidemark-partition': String(delivery.partition),
    'tidemark-offset': String(record.offset),
    'tidemark-timestamp': String(record.timestampMs),
    'tidemark-attempt': String(delivery.attempt),
  }
  return signed(webhook, `${delivery.topicId}-${originalPositionOf(record, delivery)}`, headers, body, timeMs)
}

/** A request without a record, for testing the endpoint. */
export function testMessage(webhook: StoredSubscription, timeMs: number): Message {
  const body = Buffer.from(JSON.stringify({ type: 'tidemark.test', subscription: webhook.name }))
  return signed(webhook, `test-${timeMs}`, { 'content-type': 'application/json' }, body, timeMs)
}

function signed(webhook: StoredSubscription, id: string, headers: Message['headers'], body: Buffer, timeMs: number): Message {
  const signature = {
    'webhook-id': id,
    'webhook-timestamp': secondsOf(timeMs),
    'webhook-signature': signaturesOf(webhook, { id, timeMs, body }),
  }
  return { headers: { ...headers, ...webhook.headers, ...signature }, body }
}

/**
 * The partition and offset for the `webhook-id` header. They stay the same for every attempt and after a redrive, so that a receiver can
 * deduplicate requests. A producer cannot influence them.
 */
function originalPositionOf(record: RecordView, { partition }: DeliveryAttempt): string {
  return verifiedHistory(record).first ?? `${partition}-${record.offset}`
}

function contentTypeOf({ headers }: RecordView, body: Buffer): string {
  const declared = headers.find(([name]) => name.toLowerCase() === 'content-type')?.[1]?.toString()
  if (declared !== undefined && /^[\x20-\x7e]{1,200}$/.test(declared)) return declared
  if (!isUtf8(body) || body.includes('\ufffd')) return 'application/octet-stream'
  return isJson(body) ? 'application/json' : 'text/plain; charset=utf-8'
}

/** Whether `name` is a valid HTTP header name. */
export function isHeaderName(name: string): boolean {
  return /^[\w!#$%&'*+.^`|~-]+$/.test(name)
}

function recordHeaders(headers: RecordView['headers']): { readonly included: Record<string, string>; readonly isComplete: boolean } {
  const included: Record<string, string> = {}
  let bytes = 0
  // The headers with the redrive history are internal.
  const own = headers.filter(([name]) => !KEPT_HEADERS.includes(name))
  for (const [name, value] of own) {
    if (!isHeaderName(name)) continue
    const text = percentEncode(value?.subarray(0, RECORD_HEADERS_MAX_BYTES) ?? Buffer.alloc(0))
    bytes += name.length + text.length
    if (bytes > RECORD_HEADERS_MAX_BYTES) break
    included[`tidemark-header-${name.toLowerCase()}`] = text
  }
  return { included, isComplete: Object.keys(included).length === own.length }
}

/** Encodes `%` and all bytes other than printable ASCII as in a URL: `%C3%A4`. */
function percentEncode(bytes: Buffer): string {
  return bytes.toString('latin1').replace(/[^\x20-\x24\x26-\x7e]/g, (character) => {
    return `%${character.charCodeAt(0).toString(16).toUpperCase().padStart(2, '0')}`
  })
}

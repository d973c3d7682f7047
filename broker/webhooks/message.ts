/** A record as a receiver gets it: the value is the body, all else is in headers. */
import { isUtf8 } from 'node:buffer'
import type { RecordView } from '../../protocol/batch-reader.ts'
import type { StoredSubscription } from '../../controller/metadata/push.ts'
import { KEPT_HEADERS, verifiedHistory } from '../../protocol/dead-letters.ts'
import { isJson } from '../records/json-check.ts'
import { secondsOf, signaturesOf } from './signature.ts'

/** Many servers refuse requests with more than 8 or 16 KiB of headers. Those of a record that do not fit are left out. */
const RECORD_HEADERS_MAX_BYTES = 4096

/** Where the record stands, and which attempt this is. */
export interface Origin {
  readonly topicId: string
  readonly partition: number
  readonly attempt: number
}

export interface Message {
  readonly headers: Readonly<Record<string, string>>
  readonly body: Buffer
}

export function messageOf(subscription: StoredSubscription, record: RecordView, origin: Origin, timeMs: number): Message {
  const body = record.value ?? Buffer.alloc(0)
  const headers = {
    'content-type': typeOf(record, body),
    ...recordHeaders(record.headers),
    ...(record.key === null
      ? {}
      : { 'tidemark-key': printable(record.key.subarray(0, RECORD_HEADERS_MAX_BYTES)).slice(0, RECORD_HEADERS_MAX_BYTES) }),
    // The body of a tombstone is empty, like that of an empty value.
    ...(record.value === null && { 'tidemark-tombstone': 'true' }),
    'tidemark-topic': subscription.topic,
    'tidemark-partition': String(origin.partition),
    'tidemark-offset': String(record.offset),
    'tidemark-timestamp': String(record.timestampMs),
    'tidemark-attempt': String(origin.attempt),
  }
  return signed(subscription, `${origin.topicId}-${placeOf(record, origin)}`, headers, body, timeMs)
}

/** A request that brings no record, so that somebody can see whether the address takes any. */
export function testMessage(subscription: StoredSubscription, timeMs: number): Message {
  const body = Buffer.from(JSON.stringify({ type: 'tidemark.test', subscription: subscription.name }))
  return signed(subscription, `test-${timeMs}`, { 'content-type': 'application/json' }, body, timeMs)
}

function signed(subscription: StoredSubscription, id: string, headers: Message['headers'], body: Buffer, timeMs: number): Message {
  const signature = {
    'webhook-id': id,
    'webhook-timestamp': secondsOf(timeMs),
    'webhook-signature': signaturesOf(subscription, { id, timeMs, body }),
  }
  return { headers: { ...headers, ...subscription.headers, ...signature }, body }
}

/** The same for every attempt and after a redrive, so that a receiver can deduplicate. A producer cannot influence it. */
function placeOf(record: RecordView, { partition }: Origin): string {
  return verifiedHistory(record).first ?? `${partition}-${record.offset}`
}

function typeOf({ headers }: RecordView, body: Buffer): string {
  const named = headers.find(([name]) => name.toLowerCase() === 'content-type')?.[1]?.toString()
  if (named !== undefined && /^[\x20-\x7e]{1,200}$/.test(named)) return named
  if (!isUtf8(body) || body.includes('\ufffd')) return 'application/octet-stream'
  return isJson(body) ? 'application/json' : 'text/plain; charset=utf-8'
}

/** Whether HTTP takes it for the name of a header. */
export function isHeaderName(name: string): boolean {
  return /^[\w!#$%&'*+.^`|~-]+$/.test(name)
}

function recordHeaders(headers: RecordView['headers']): Record<string, string> {
  const fitting: Record<string, string> = {}
  let bytes = 0
  for (const [name, value] of headers) {
    // The redrive history is internal.
    if (!isHeaderName(name) || KEPT_HEADERS.includes(name)) continue
    const text = printable(value?.subarray(0, RECORD_HEADERS_MAX_BYTES) ?? Buffer.alloc(0))
    bytes += name.length + text.length
    if (bytes > RECORD_HEADERS_MAX_BYTES) break
    fitting[`tidemark-header-${name.toLowerCase()}`] = text
  }
  return fitting
}

/** What is no plain character stands as in an address: `%C3%A4`. */
function printable(bytes: Buffer): string {
  return bytes.toString('latin1').replace(/[^\x20-\x24\x26-\x7e]/g, (character) => {
    return `%${character.charCodeAt(0).toString(16).toUpperCase().padStart(2, '0')}`
  })
}

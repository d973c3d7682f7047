/** Converts between messages and records. The body is the record's value, and one header has all other bytes of the message. Pure. */
import { isUtf8 } from 'node:buffer'
import { utf8Bytes } from '../../../protocol/bytes/buffers.ts'
import { DELAY_MAX_MS } from '../../../protocol/records/delays.ts'
import type { HeaderEntry } from '../../../protocol/records/batch-builder.ts'
import type { RecordView } from '../../../protocol/records/batch-reader.ts'
import { PRIORITY_HEADER } from '../../../protocol/records/priorities.ts'
import type { NewRecord } from '../../records/topic-writer.ts'
import type { QueueOptions } from '../arguments.ts'
import { scalarText } from '../fields.ts'
import type { FieldValue, Properties } from '../message.ts'
import { ExchangeError } from '../operations/exchange-error.ts'
import { decodeProperties, encodeProperties, FieldReader, FieldWriter, SHORT_STRING_BYTES_MAX } from '../operations/field-codec.ts'
import type { QueuedMessage } from './store.ts'

const ENVELOPE_HEADER = 'tidemark-amqp'
const PERSISTENT = 2
/** Properties must fit into one frame of 128 KiB, or strict clients disconnect at every delivery. This leaves room for `x-death`. */
const FOREIGN_HEADER_BYTES_MAX = 120 * 1024
/** The two lengths and the type letter of a table entry. */
const ENTRY_OVERHEAD_BYTES = 6

/** A quorum queue has two priorities. The high one begins above this value of the property. */
const QUORUM_NORMAL_MAX = 4

/** The queues of a fan-out convert the same message one after the other. */
let lastDecoded: { readonly properties: Buffer; readonly headers: readonly HeaderEntry[]; readonly priority: number } | undefined

/** The job priority of a message in a queue with these options. */
export function priorityIn({ priorityMax, isQuorum }: QueueOptions, { properties }: QueuedMessage): number {
  if (isQuorum) return Number(decoded(properties).priority > QUORUM_NORMAL_MAX)
  return priorityMax === 0 ? 0 : Math.min(priorityMax, decoded(properties).priority)
}

export function recordOf(message: QueuedMessage, nowMs: number, priority: number): NewRecord {
  const { exchange, routingKey, properties, body, path, delayMs } = message
  const envelope = new FieldWriter(4 + exchange.length + routingKey.length + properties.length)
  envelope.shortString(exchange)
  envelope.shortString(routingKey)
  envelope.short(path.length)
  for (const resource of path) envelope.shortString(resource)
  envelope.raw(properties)
  const headers: HeaderEntry[] = [[ENVELOPE_HEADER, envelope.finish()], ...decoded(properties).headers]
  if (priority > 0) headers.push([PRIORITY_HEADER, utf8Bytes(String(priority))])
  return {
    key: null,
    value: body,
    headers,
    partition: 0,
    timestampMs: nowMs,
    due: delayMs > 0 ? { atMs: nowMs + delayMs, delayMs } : undefined,
  }
}

/** A record of another protocol appears as if it was published to the default exchange. */
export function messageOf({ value, headers }: RecordView, queue: string): QueuedMessage {
  const body = value ?? Buffer.alloc(0)
  const envelope = headers.find(([name]) => name === ENVELOPE_HEADER)?.[1]
  const message = envelope ? parseEnvelope(envelope, body) : undefined
  if (message !== undefined) return message
  const table = new Map<string, FieldValue>()
  let omittedCount = 0
  let freeBytes = FOREIGN_HEADER_BYTES_MAX
  for (const [name, bytes] of headers) {
    const nameBytes = Buffer.byteLength(name)
    const entryBytes = ENTRY_OVERHEAD_BYTES + nameBytes + (bytes?.length ?? 0)
    if (nameBytes > SHORT_STRING_BYTES_MAX || entryBytes > freeBytes) {
      omittedCount++
      continue
    }
    freeBytes -= entryBytes
    table.set(name, bytes === null ? { type: 'V', value: null } : { type: isUtf8(bytes) ? 'S' : 'x', value: bytes })
  }
  if (omittedCount > 0) table.set('x-omitted-headers', { type: 'I', value: omittedCount })
  const properties = encodeProperties({ headers: table, deliveryMode: PERSISTENT })
  return { exchange: '', routingKey: queue, properties, body, ttlMs: undefined, delayMs: 0, path: [] }
}

export function ttlOf({ expiration }: Properties): number | undefined {
  if (expiration === undefined) return undefined
  if (/^\d+$/.test(expiration) && Number(expiration) <= DELAY_MAX_MS) return Number(expiration)
  throw new ExchangeError('PRECONDITION_FAILED', `invalid expiration '${expiration}': expected milliseconds, at most ten years`)
}

/** Copies the scalar headers as text for other protocols, except for those that would control the queue engine. */
function decoded(properties: Buffer): NonNullable<typeof lastDecoded> {
  if (lastDecoded?.properties === properties) return lastDecoded
  const { headers: table = [], priority = 0 } = decodeProperties(properties)
  const headers: HeaderEntry[] = []
  for (const [name, field] of table) {
    const text = scalarText(field)
    if (text !== undefined && !/^tidemark-/i.test(name)) headers.push([name.toWellFormed(), utf8Bytes(text)])
  }
  return (lastDecoded = { properties, headers, priority })
}

function parseEnvelope(envelope: Buffer, body: Buffer): QueuedMessage | undefined {
  try {
    const reader = new FieldReader(envelope)
    const exchange = reader.shortString()
    const routingKey = reader.shortString()
    const path: string[] = []
    for (let count = reader.short(); count > 0; count--) path.push(reader.shortString())
    const properties = reader.rest()
    return { exchange, routingKey, properties, body, ttlMs: ttlOf(decodeProperties(properties)), delayMs: 0, path }
  } catch {
    // Any producer can write this header.
    return undefined
  }
}

/** Adds trace headers to encoded records. It creates new records, so the application's objects are never modified. */
import { BatchBuilder, type HeaderEntry } from '../../protocol/records/batch-builder.ts'
import { BATCH_HEADER_BYTES } from '../../protocol/records/batch-header.ts'
import { headerText, isHeaderNamed, TRACEPARENT, TRACESTATE, traceIdOf } from '../../protocol/records/trace-context.ts'
import type { EncodedRecord } from '../producer/record-encoding.ts'

/** An upper bound on the size that a node counts for the header that it adds to a delayed record. */
const DELAY_HEADER_BYTES = 128

/**
 * True if the headers have a valid `traceparent` of another trace than `traceId`. The application has then chosen the record's trace, as
 * an outbox relay does. A `traceparent` of the same trace was merely copied from the message that is being processed.
 */
export function hasForeignTrace(headers: readonly HeaderEntry[], traceId: string | undefined): boolean {
  const own = headers.length === 0 ? undefined : traceIdOf(headerText(headers, TRACEPARENT))
  return own !== undefined && own !== traceId
}

/** Appends `trace` to the record's headers, and removes the headers that it supersedes. A record of another trace is not changed. */
export function withTraceHeaders(record: EncodedRecord, trace: readonly HeaderEntry[], traceId: string | undefined): EncodedRecord {
  if (trace.length === 0 || hasForeignTrace(record.headers, traceId)) return record
  const headers = record.headers.length === 0 ? trace : [...record.headers.filter(([name]) => !isSuperseded(name, trace)), ...trace]
  return withHeaders(record, headers, trace.length)
}

/** Removes the trace headers if the record fits `max.message.bytes` only without them, so that tracing does not make a send fail. */
export function withinSizeLimit(record: EncodedRecord, maxMessageBytes: number): EncodedRecord {
  if (record.traceHeaderCount === undefined) return record
  const limitBytes = maxMessageBytes - BATCH_HEADER_BYTES
  if (record.sizeBytes + (record.due === undefined ? 0 : DELAY_HEADER_BYTES) <= limitBytes) return record
  const untraced = withHeaders(record, record.headers.slice(0, -record.traceHeaderCount), undefined)
  return untraced.sizeBytes <= limitBytes ? untraced : record
}

function isSuperseded(name: string, trace: readonly HeaderEntry[]): boolean {
  return trace.some(([added]) => isHeaderNamed(name, added.toLowerCase()) || (added === TRACEPARENT && isHeaderNamed(name, TRACESTATE)))
}

function withHeaders(record: EncodedRecord, headers: readonly HeaderEntry[], traceHeaderCount: number | undefined): EncodedRecord {
  const { key, value, timestampMs, partition, due } = record
  return { key, value, headers, timestampMs, partition, sizeBytes: BatchBuilder.sizeBoundBytes(key, value, headers), due, traceHeaderCount }
}

/** Copies the trace context of an HTTP request to the records that it writes. */
import type http from 'node:http'
import type { HeaderEntry } from '../../../protocol/records/batch-builder.ts'
import { isHeaderNamed, TRACEPARENT, validTraceHeaders } from '../../../protocol/records/trace-context.ts'
import { headersWhenMoved } from '../../records/reserved-headers.ts'
import type { NewRecord, TopicWriter } from '../../records/topic-writer.ts'

/** The `traceparent` and `tracestate` of a request as record headers. Empty if it has no valid `traceparent`. */
export type RequestTrace = readonly HeaderEntry[]

export function requestTraceOf({ headers }: http.IncomingMessage): RequestTrace {
  // Node joins repeated headers with commas. That makes `traceparent` invalid and combines `tracestate`, as the standard requires.
  const valid = validTraceHeaders(headers.traceparent?.toString(), headers.tracestate?.toString())
  return Object.entries(valid ?? {}).map(([name, value]: [string, string]) => [name, Buffer.from(value)])
}

/** Adds the trace headers, unless the record has its own `traceparent` or they would make it too large for its topic. */
export function withRequestTrace(record: NewRecord, trace: RequestTrace, writer: TopicWriter): NewRecord {
  if (trace.length === 0) return record
  const has = (name: string): boolean => record.headers.some(([own]) => isHeaderNamed(own, name))
  if (has(TRACEPARENT)) return record
  const traced = { ...record, headers: [...record.headers, ...trace.filter(([name]) => !has(name))] }
  const delivered = record.due === undefined ? traced : { ...traced, headers: headersWhenMoved(traced) }
  return writer.refusalOf(delivered)?.code === 'RECORD_TOO_LARGE' ? record : traced
}

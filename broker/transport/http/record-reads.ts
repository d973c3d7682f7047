/** `GET /topics/NAME/records`: a page of records with the URL of the next one, a stream of events, or the value of one record. */
import { once } from 'node:events'
import { TidemarkError } from '../../../protocol/errors.ts'
import { Filter } from '../../../protocol/records/filter.ts'
import type { RequestContext } from '../../access/request-context.ts'
import type { Broker } from '../../broker.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { DecodingFilter } from '../../records/decoding-filter.ts'
import { FilteredReader, SCAN_RECORDS_MAX } from '../../records/filtered-reader.ts'
import { READ_SCHEMA_WAIT_MS } from '../../records/framed-records.ts'
import type { ReadRecord } from '../../records/record-merge.ts'
import { TopicReader } from '../../records/topic-reader.ts'
import { decodeInOrder } from './decoded-records.ts'
import { type Formatter, streamEvents, wantsEvents } from './event-stream.ts'
import { type Exchange, pathOf, reply } from './exchange.ts'
import { durationOf } from './json.ts'
import { interruptionOf, runLongRequest, throwIfRevoked } from './long-request.ts'
import { flagOf, numberOf, queryOf, valuesOf } from './query.ts'
import { ALL_PARTITIONS, resolveStart } from './read-position.ts'
import { replyRecords } from './record-output.ts'
import { type Content, characterStart, quotedRecordText, recordText, type Text } from './record-text.ts'
import { count, DECODE, described, flag, json, list, object, type Route, ref, text, READ_TOPIC } from './route.ts'

const LIMIT_DEFAULT = 100
const LIMIT_MAX = 10_000

/** The maximum of the `preview` parameter, in bytes. It equals the maximum size of a record. */
const PREVIEW_MAX = 1024 ** 3

const QUERY = {
  from: described(
    text,
    'earliest, latest, an offset, a time, offsets by partition such as 0:12,1:7, or a cursor from a response. Default: earliest, or latest for an event stream.',
  ),
  partition: described(text, 'One partition, several such as 0,2, or all, which includes partitions that are added later.'),
  limit: { type: 'integer', minimum: 1, maximum: LIMIT_MAX, default: LIMIT_DEFAULT },
  wait: described(text, 'How long to wait if no records are available, such as 20s.'),
  filter: described(
    { ...list(text), maxItems: 50 },
    'Returns only matching records. Each condition is key=…, header.NAME=…, value=… or value.FIELD=…, where * matches any text. Conditions on the same field are combined with OR, and different fields with AND.',
  ),
  skipMalformed: flag('With a filter on fields, skip malformed values instead of failing at them.'),
  scan: described(
    { type: 'integer', minimum: 1, maximum: SCAN_RECORDS_MAX },
    'With a filter, the maximum number of records to examine. Default: 100000. A long poll continues beyond it until a record matches.',
  ),
  uncommitted: described(
    { type: 'boolean', default: false },
    'Also returns the records of open and aborted transactions. By default, a read ends at the first open transaction and skips aborted records.',
  ),
  decode: DECODE,
  preview: described(
    count,
    'Returns only this many bytes of each value, as text; valueBytes is the full size, or with decode that of the JSON text. By default values are complete, and JSON objects and arrays are embedded.',
  ),
}

export const READ_RECORDS: Route = {
  method: 'GET',
  path: '/topics/{topic}/records',
  operationId: 'readRecords',
  summary:
    'Reads a page of records, optionally with a long poll. `accept: text/event-stream` streams them as server-sent events, and `accept: application/octet-stream` returns the raw value of one record.',
  permissions: READ_TOPIC,
  query: QUERY,
  headers: { 'last-event-id': described(text, 'The id of the last event received. The stream resumes after it.') },
  // The event stream is not listed, because generated clients could not distinguish it from the JSON response.
  response: json(
    object(
      {
        records: list(ref('StoredRecord')),
        next: described(text, 'The URL of the next page.'),
        hasMore: flag('Present with a filter. False if the read has reached the end of every partition.'),
        undecodable: described(
          { type: 'integer' },
          'The number of records that the filter skipped because it cannot decode their values, if any.',
        ),
      },
      ['records', 'next'],
    ),
  ),
  handle: readRecords,
}

async function readRecords(exchange: Exchange, broker: Broker, caller: RequestContext, topic: string): Promise<void> {
  const { request, response } = exchange
  const params = queryOf(request, QUERY)
  let undecodableCount = 0
  const decoding = { access: caller.access, waitMs: READ_SCHEMA_WAIT_MS }
  const { conditions } = Filter.from(valuesOf(request, 'filter'))
  const skipsMalformed = flagOf(params.skipMalformed, 'skipMalformed')
  const filter = new DecodingFilter(broker, conditions, { ...decoding, skipsMalformed, onUndecodable: () => undecodableCount++ })
  const isUncommitted = flagOf(params.uncommitted, 'uncommitted')
  const wantsDecoding = flagOf(params.decode, 'decode')
  const isStream = wantsEvents(request)
  const isRawValue = /\bapplication\/octet-stream\b/.test(request.headers.accept ?? '')
  if (isRawValue && ![params.partition, params.from].every((param) => /^\d+$/.test(param ?? '')))
    throw invalidRequest(
      'application/octet-stream returns the value of a single record: specify its partition and offset, as in ?partition=0&from=17',
    )
  if (isRawValue && !filter.isEmpty)
    throw invalidRequest('filter cannot be combined with application/octet-stream, which selects one record')
  if (isRawValue && wantsDecoding)
    throw invalidRequest('decode cannot be combined with application/octet-stream, which returns the stored bytes')
  if (params.scan !== undefined && (filter.isEmpty || isStream)) throw invalidRequest('scan applies only to a paginated read with a filter')
  const scanLimit = numberOf(params.scan, 'scan', 1, SCAN_RECORDS_MAX) ?? SCAN_RECORDS_MAX
  const limit = numberOf(params.limit, 'limit', 1, LIMIT_MAX) ?? LIMIT_DEFAULT
  const preview = numberOf(params.preview, 'preview', 0, PREVIEW_MAX)
  const textOf = (record: ReadRecord, content: Content = record): Text =>
    preview === undefined ? recordLine(record, content) : previewLine(record, content, preview)
  const waitMs = Math.min(durationOf(params.wait ?? 0, 'wait'), broker.config.limits.fetchMaxWaitMs)
  const from = params.from || (isStream ? 'latest' : 'earliest')
  const lastEventId = isStream ? request.headers['last-event-id']?.toString() : undefined
  await runLongRequest(broker, caller, [['read', 'topic', topic]], async (context) => {
    const { signal } = context
    const position = { partition: params.partition, from, lastEventId, isUncommitted }
    const start = await resolveStart(context, broker, topic, position)
    const reader = new TopicReader(context, broker, start, isStream || !filter.isEmpty)
    const filtered = filter.isEmpty ? undefined : new FilteredReader(reader, filter, broker.runtime, signal)
    const formatterOf = (records: readonly ReadRecord[]): Formatter => {
      const next = wantsDecoding ? decodeInOrder(broker, records, reader.lease, decoding) : undefined
      return next === undefined ? textOf : (record) => next((content) => textOf(record, content))
    }
    try {
      if (isStream)
        await streamEvents(response, filtered ?? reader, { formatterOf, formatCursor: start.formatCursor }, signal, {
          undecodableCount: () => undecodableCount,
          nodeError: () => broker.status.forwardingError(),
        })
      else if (isRawValue) await replyValue(exchange, reader, Number(from), signal)
      else {
        const page = await filtered?.page({ limit, scanLimit, waitMs })
        const items = page?.records ?? (await reader.next(limit, waitMs))
        throwIfRevoked(signal)
        const { from: _, ...others } = params
        const query = new URLSearchParams({
          ...others,
          partition: start.followsGrowth ? ALL_PARTITIONS : [...start.positions.keys()].join(),
        })
        for (const condition of filter.conditions) query.append('filter', condition)
        query.append('from', '')
        const next = `${pathOf(request)}?${query.toString()}${start.formatCursor((filtered ?? reader).positions)}`
        const after = `],${JSON.stringify({ next, hasMore: page?.hasMore, undecodable: undecodableCount || undefined }).slice(1)}\n`
        await replyRecords(exchange, reader.lease, { before: '{"records":[', items, textOf: formatterOf(items), after })
      }
    } finally {
      reader.close()
    }
  })
}

function recordLine({ partition, offset, timestampMs: timestamp }: ReadRecord, content: Content): Text {
  return recordText({ partition, offset, timestamp }, content)
}

/**
 * Formats a record for the `preview` parameter. The value is cut to `bytesMax` bytes and sent as a string, even if it is JSON. `valueBytes`
 * gives its full size.
 */
function previewLine({ partition, offset, timestampMs: timestamp }: ReadRecord, content: Content, bytesMax: number): Text {
  const { key, value, headers, keySchema, valueSchema } = content
  const beginning = value && value.subarray(0, characterStart(value, Math.min(bytesMax, value.length)))
  return quotedRecordText(
    { partition, offset, timestamp, valueBytes: value?.length ?? 0, keySchema, valueSchema },
    { key, value: beginning, headers },
  )
}

/**
 * Responds with the raw value of the record at `offset`. It is sent as an attachment, so that a browser does not run HTML from the value as
 * a page of the node's origin.
 */
async function replyValue(exchange: Exchange, reader: TopicReader, offset: number, signal: AbortSignal): Promise<void> {
  const [record] = await reader.next(1, 0)
  if (record?.offset !== offset)
    throw interruptionOf(signal) ?? new TidemarkError('OFFSET_OUT_OF_RANGE', `there is no record at offset ${offset}`)
  const { response } = exchange
  response.setHeader('content-disposition', 'attachment')
  response.setHeader('x-content-type-options', 'nosniff')
  const isSent = response.closed ? undefined : once(response, 'close')
  reader.lease.awaitClient(() => response.destroy())
  reply(exchange, 200, 'application/octet-stream', record.value ?? '')
  await isSent
}

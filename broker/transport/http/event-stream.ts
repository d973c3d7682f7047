/**
 * Streams records as server-sent events (SSE). The id of an event is the cursor after its record, so a client that reconnects with
 * `Last-Event-ID` neither misses nor repeats a record. After records that a filter has skipped, an event with only an id moves the
 * client's cursor past them.
 *
 * This does not use an SSE library: the framing is two lines per event, and a large record has to be written in chunks, under backpressure
 * and the read memory budget, instead of as one string.
 */
import type http from 'node:http'
import { TidemarkError } from '../../../protocol/errors.ts'
import { FilteredReader } from '../../records/filtered-reader.ts'
import type { ReadRecord } from '../../records/record-merge.ts'
import type { Positions, TopicReader } from '../../records/topic-reader.ts'
import { interruptionOf } from './long-request.ts'
import { RecordOutput } from './record-output.ts'
import { type PendingText, surround } from './record-text.ts'
import { errorBody } from './status.ts'

/** The maximum number of records that one read takes from the topic. */
const EVENTS_MAX = 1000

/** An idle stream sends a comment this often, because proxies close silent connections. */
export const KEEP_ALIVE_MS = 15_000

/** Formats the records of one batch, in order. */
export type Formatter = (record: ReadRecord) => PendingText

export interface EventFormat {
  readonly formatterOf: (records: readonly ReadRecord[]) => Formatter
  readonly formatCursor: (positions: Positions) => string
}

export function wantsEvents({ method, headers }: http.IncomingMessage): boolean {
  return method === 'GET' && /\btext\/event-stream\b/.test(headers.accept ?? '')
}

export interface EventProgress {
  readonly undecodableCount: () => number
  /** An error that ends the stream, so that its client reconnects to another node. */
  readonly nodeError: () => TidemarkError | undefined
}

/** Sends the records of `reader` as server-sent events, until `signal` aborts or reading fails with an error that is not retriable. */
export async function streamEvents(
  response: http.ServerResponse,
  reader: TopicReader | FilteredReader,
  format: EventFormat,
  signal: AbortSignal,
  { undecodableCount, nodeError }: EventProgress,
): Promise<void> {
  const { formatCursor } = format
  writeHead(response)
  response.write(`id: ${formatCursor(reader.positions)}\n: this is where it begins\n\n`)
  const output = new RecordOutput(response, reader.lease, signal)
  let reportedCount = 0
  // A separate function, so that the records can be garbage-collected while the next read waits.
  const sendNext = async (): Promise<void> => {
    const cursor = new Map(reader.positions)
    const records = await reader.next(EVENTS_MAX, KEEP_ALIVE_MS).catch(waitOutRetriable)
    await output.write(records.length === 0 ? [': alive\n\n'] : eventsOf(records, cursor, format))
    const id = reader instanceof FilteredReader ? formatCursor(reader.positions) : undefined
    if (id !== undefined && id !== formatCursor(cursor)) await output.write([`id: ${id}\n\n`])
    if (undecodableCount() > reportedCount) {
      reportedCount = undecodableCount()
      await output.write([`: undecodable ${reportedCount}\n\n`])
    }
    await output.flush()
    if (reader instanceof FilteredReader && reader.failure !== undefined) throw reader.failure
  }
  let failure: TidemarkError | undefined
  try {
    for (; !signal.aborted && failure === undefined; failure = nodeError()) await sendNext()
  } catch (error) {
    failure = TidemarkError.from(error)
  }
  const error = signal.aborted ? interruptionOf(signal) : failure
  response.end(error === undefined || error.code === 'SHUTTING_DOWN' ? undefined : errorEvent(error))
}

function* eventsOf(
  records: readonly ReadRecord[],
  cursor: Map<number, number>,
  { formatterOf, formatCursor }: EventFormat,
): Generator<PendingText> {
  const textOf = formatterOf(records)
  for (const record of records) {
    cursor.set(record.partition, record.offset + 1)
    yield surround(`id: ${formatCursor(cursor)}\ndata: `, textOf(record), '\n\n')
  }
}

/**
 * Reports a retriable error as a stream that ends immediately. An `EventSource` reconnects after a stream ends, but fails permanently on
 * any status other than 200.
 */
export function deferEvents(response: http.ServerResponse, error: TidemarkError): void {
  writeHead(response)
  response.end(errorEvent(error))
}

/** Ignores retriable errors, so that an open stream survives an outage of any length. */
function waitOutRetriable(error: unknown): readonly ReadRecord[] {
  if (TidemarkError.is(error) && error.retriable) return []
  throw error
}

export function writeHead(response: http.ServerResponse): void {
  response.writeHead(200, { 'content-type': 'text/event-stream', 'cache-control': 'no-store', 'x-accel-buffering': 'no' })
}

export function errorEvent(error: TidemarkError): string {
  return `event: error\ndata: ${JSON.stringify(errorBody(error))}\n\n`
}

/**
 * Records as server-sent events (SSE). The id of an event is the cursor after its record, so a client that reconnects with `Last-Event-ID`
 * misses no record and gets none twice.
 */
import { once } from 'node:events'
import type http from 'node:http'
import { TidemarkError } from '../../../protocol/errors.ts'
import type { ReadRecord, TopicReader } from '../../records/topic-reader.ts'
import { interruptionOf } from './long-request.ts'
import { formatCursor } from './read-position.ts'
import { errorBody } from './status.ts'

/** Events per write. */
const EVENTS_MAX = 1000

/** An idle stream sends a comment this often, because proxies close silent connections. */
const KEEP_ALIVE_MS = 15_000

export function wantsEvents({ method, headers }: http.IncomingMessage): boolean {
  return method === 'GET' && /\btext\/event-stream\b/.test(headers.accept ?? '')
}

/** Runs until `signal` aborts or reading fails. */
export async function streamEvents(
  response: http.ServerResponse,
  reader: TopicReader,
  textOf: (record: ReadRecord) => string,
  signal: AbortSignal,
): Promise<void> {
  writeHead(response)
  let cursor = new Map(reader.positions)
  response.write(`id: ${formatCursor(cursor)}\n: this is where it begins\n\n`)
  let failure: TidemarkError | undefined
  try {
    while (!signal.aborted) {
      const records = await reader.next(EVENTS_MAX, KEEP_ALIVE_MS).catch(waitOutRetriable)
      const events = records.map((record) => {
        cursor.set(record.partition, record.offset + 1)
        return `id: ${formatCursor(cursor)}\ndata: ${textOf(record)}\n\n`
      })
      cursor = new Map(reader.positions)
      if (!response.write(events.join('') || ': alive\n\n')) await once(response, 'drain', { signal })
    }
  } catch (error) {
    failure = TidemarkError.from(error)
  }
  const error = signal.aborted ? interruptionOf(signal) : failure
  response.end(error === undefined || error.code === 'SHUTTING_DOWN' ? undefined : errorEvent(error))
}

/**
 * Refuses a stream for a reason that will pass. An `EventSource` gives up for good after any status but 200, and reconnects after a stream
 * that ends.
 */
export function deferEvents(response: http.ServerResponse, error: TidemarkError): void {
  writeHead(response)
  response.end(errorEvent(error))
}

/** An open stream outlasts an outage of any length. */
function waitOutRetriable(error: unknown): readonly ReadRecord[] {
  if (TidemarkError.is(error) && error.retriable) return []
  throw error
}

function writeHead(response: http.ServerResponse): void {
  response.writeHead(200, { 'content-type': 'text/event-stream', 'cache-control': 'no-store', 'x-accel-buffering': 'no' })
}

function errorEvent(error: TidemarkError): string {
  return `event: error\ndata: ${JSON.stringify(errorBody(error))}\n\n`
}

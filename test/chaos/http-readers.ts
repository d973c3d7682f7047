/**
 * Two HTTP readers: one requests pages, and one uses server-sent events (SSE). Both start at the first record of the topic, and keep no
 * position other than the cursor that a node has sent them.
 */
import type http from 'node:http'
import { between, pick } from '../support/random.ts'
import { type Life, sleep } from './client-process.ts'
import type { Seen } from './history.ts'
import { BACKOFF_MS, type ErrorBody, HttpRequests } from './http-requests.ts'
import { HTTP_TOPIC } from './topics.ts'

const START = `/topics/${HTTP_TOPIC}/records?from=earliest`
/** Maximum number of records per page. It is small, so that some pages end in the middle of a batch while a reader catches up. */
const PAGE_RECORDS = 50
const PAGE_PAUSE_MS = 50
/** Upper bounds for the random lifetime of an SSE connection. Some connections last long enough to span a failover. */
const STREAM_MAX_MS = [1000, 3000, 10_000] as const

interface ReadRecord {
  readonly partition: number
  readonly offset: number
  readonly value: string
}

/** Reads the topic page by page, following the `next` link of each response. Each request goes to a random node. */
export async function readPages(life: Life): Promise<void> {
  const requests = new HttpRequests(life)
  let next = `${START}&limit=${PAGE_RECORDS}&wait=1s`
  while (!life.stop.aborted) {
    const page = await requests.json<{ readonly records: readonly ReadRecord[]; readonly next: string }>(next, { signal: life.stop })
    if (page.type === 'ok') {
      recordPolls(life, page.body.records)
      next = page.body.next
    }
    if (page.type !== 'ok' || page.body.records.length < PAGE_RECORDS) await sleep(PAGE_PAUSE_MS, life.stop)
  }
}

/** Reads server-sent events. Whenever the stream ends, or after a random time, it reconnects to a random node with `Last-Event-ID`. */
export async function readEvents(life: Life): Promise<void> {
  const requests = new HttpRequests(life)
  const { chance } = requests
  let lastEventId: string | undefined
  while (!life.stop.aborted) {
    const response = await requests.open(START, {
      headers: { accept: 'text/event-stream', ...(lastEventId !== undefined && { 'last-event-id': lastEventId }) },
      timeoutMs: between(chance, 100, pick(chance, STREAM_MAX_MS)),
      signal: life.stop,
    })
    if (response?.statusCode === 200) {
      for await (const { id, event, data } of eventsOf(response)) {
        lastEventId = id ?? lastEventId
        if (data === undefined) continue
        if (event === 'error') requests.recordError(START, 200, JSON.parse(data) as ErrorBody)
        else recordPolls(life, [JSON.parse(data) as ReadRecord])
        // Occasionally disconnect and discard the remaining events, to test resuming from a cursor in the middle of a chunk.
        if (chance() < 0.01) break
      }
    } else if (response !== undefined) {
      await requests.read(START, response)
      throw new Error(`an SSE request got status ${response.statusCode}, after which an EventSource does not reconnect`)
    }
    await sleep(BACKOFF_MS, life.stop)
  }
}

/** Yields the fields of each complete server-sent event, until the stream ends or its connection fails. */
async function* eventsOf(response: http.IncomingMessage): AsyncGenerator<Partial<Record<'id' | 'event' | 'data', string>>> {
  let rest = ''
  try {
    for await (const chunk of response.setEncoding('utf8')) {
      const events = `${rest}${chunk}`.split('\n\n')
      rest = events.pop() ?? ''
      for (const event of events) yield Object.fromEntries([...event.matchAll(/^(\w+): (.*)$/gm)].map(([, name, value]) => [name, value]))
    }
  } catch {
    // Ignore a failed connection, because the caller reconnects.
  }
}

function recordPolls({ history }: Life, records: readonly ReadRecord[]): void {
  for (const [partition, own] of Map.groupBy(records, (record) => record.partition))
    history.write({ op: 'poll', partition, records: own.map(({ offset, value }): Seen => [offset, value]) })
}

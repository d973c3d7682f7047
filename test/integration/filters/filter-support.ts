/** The topic that holds the records of the shared filter cases, and helpers that read it over HTTP. */
import { isDeepStrictEqual } from 'node:util'
import { RECORD_NAMES, type RecordName, RECORDS } from '../../support/filter-cases.ts'
import type { Deployment } from '../topologies.ts'

export const TOPIC = 'cases'

/** Each of the two partitions has this many records. */
export const END_OFFSET: number = RECORD_NAMES.length / 2

export const LARGE_RECORDS = { 'max.message.bytes': '2MiB' }

export interface Place {
  readonly partition: number
  readonly offset: number | bigint
}

/** Creates the topic. The records alternate between its partitions, and their timestamps ascend. */
export async function createCasesTopic(cluster: Deployment): Promise<void> {
  await cluster.createTopic(TOPIC, { partitions: 2, configs: LARGE_RECORDS })
  await using producer = cluster.tm.producer()
  const startMs = Date.now() - 1000
  await producer.send(
    TOPIC,
    RECORD_NAMES.map((name, at) => ({ ...RECORDS[name], partition: at % 2, timestamp: startMs + at })),
  )
}

/** The names of the records at these places, in the order of `RECORDS`. Duplicates are kept. */
export function namesAt(places: readonly Place[]): RecordName[] {
  return places
    .map(({ partition, offset }) => Number(offset) * 2 + partition)
    .sort((a, b) => a - b)
    .map((at) => RECORD_NAMES[at] as RecordName)
}

/** The place of the record with this key and value. */
export function placeOf(key: Buffer | null, value: Buffer | null): Place {
  const at = Object.values(RECORDS).findIndex((record) => isDeepStrictEqual([record.key, record.value], [key, value]))
  return { partition: at % 2, offset: Math.floor(at / 2) }
}

export function recordsPath(topic: string, filter: readonly string[], others: Readonly<Record<string, string>> = {}): string {
  const parameters = [...Object.entries(others), ...filter.map((condition): [string, string] => ['filter', condition])]
  return `/topics/${topic}/records?${new URLSearchParams(parameters).toString()}`
}

export interface Page {
  readonly records: readonly Place[]
  readonly next: string
  readonly hasMore: boolean
}

/** Rejects with the error in the body, unless the status is 200. */
async function checked(response: Response): Promise<Response> {
  if (response.status === 200) return response
  const { code, message } = (await response.json()) as { code: string; message: string }
  throw Object.assign(new Error(message), { code })
}

export async function pageAt(cluster: Deployment, path: string, headers: Record<string, string> = {}): Promise<Page> {
  return (await (await checked(await cluster.fetch(path, { headers }))).json()) as Page
}

/** Follows `next` until `hasMore` is false. */
export async function pagesFrom(cluster: Deployment, path: string): Promise<Page[]> {
  const pages = [await pageAt(cluster, path)]
  for (let last = pages[0]; last?.hasMore; last = pages.at(-1)) pages.push(await pageAt(cluster, last.next))
  return pages
}

export interface StreamEvent {
  readonly id: string | undefined
  readonly name: string | undefined
  readonly data: string | undefined
}

/** Yields the server-sent events of a stream, including those without data. Leaving the loop closes the connection. */
export async function* eventsAt(cluster: Deployment, path: string, headers: Record<string, string> = {}): AsyncGenerator<StreamEvent> {
  const { body } = await checked(await cluster.fetch(path, { headers: { accept: 'text/event-stream', ...headers } }))
  let rest = ''
  const decoder = new TextDecoder()
  for await (const bytes of body as ReadableStream<Uint8Array>) {
    const blocks = (rest + decoder.decode(bytes, { stream: true })).split('\n\n')
    rest = blocks.pop() ?? ''
    for (const block of blocks) {
      const field = (name: string): string | undefined => new RegExp(`^${name}: (.*)$`, 'm').exec(block)?.[1]
      yield { id: field('id'), name: field('event'), data: field('data') }
    }
  }
}

/** A cursor without its topic id. */
export function offsetsOf(cursor: string | undefined): string | undefined {
  return cursor?.split('@')[0]
}

/** Returns the places of the records that a stream sends until its cursor has the offsets `id`. */
export async function recordsUntil(events: AsyncIterable<StreamEvent>, id: string): Promise<Place[]> {
  const places: Place[] = []
  for await (const event of events) {
    if (event.data !== undefined) places.push(JSON.parse(event.data) as Place)
    if (offsetsOf(event.id) === id) return places
  }
  throw new Error(`the stream ended before the cursor ${id}`)
}

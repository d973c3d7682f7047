/** An HTTP writer: single records, batches, NDJSON uploads and conditional writes, several requests at a time. It never retries a record. */
import { between, pick } from '../support/random.ts'
import { type Life, sleep } from './client-process.ts'
import type { At, UploadedSpan } from './history.ts'
import { type ErrorBody, endingOfResponse, HttpRequests, NO_RESPONSE } from './http-requests.ts'
import { HTTP_TOPIC } from './topics.ts'

const PATH = `/topics/${HTTP_TOPIC}/records`
const KEYS = 40
const IN_FLIGHT_MAX = 20
const BATCH_RECORDS = 4
/** Number of chunks in an NDJSON upload. The writer pauses between them, so that faults can interrupt an upload. */
const UPLOAD_CHUNKS = 3
const CHUNK_RECORDS = 3
const CHUNK_PAUSE_MAX_MS = 400
/** Mean number of records per request, over single writes, batches, conditional writes and uploads. */
const RECORDS_PER_REQUEST = (1 + 2 * BATCH_RECORDS + UPLOAD_CHUNKS * CHUNK_RECORDS) / 4

interface PendingRecord {
  readonly id: number
  readonly json: { readonly key: string; readonly value: string; readonly partition?: number }
}

interface Position {
  readonly partition: number
  readonly offset: number
}

type RecordResult = Position | { readonly error: ErrorBody }

interface UploadSummary {
  readonly partitions: readonly UploadedSpan[]
}

interface UploadError extends Partial<UploadSummary> {
  readonly line?: number
  readonly lastLine?: number
  readonly notWritten?: readonly number[]
  readonly indeterminate?: readonly number[]
}

export async function writeOverHttp(life: Life): Promise<void> {
  const { stop, settings } = life
  const writer = new HttpWriter(life)
  const inFlight = new Set<Promise<void>>()
  while (!stop.aborted) {
    const request: Promise<void> = writer.writeAny().finally(() => inFlight.delete(request))
    inFlight.add(request)
    await sleep((RECORDS_PER_REQUEST * 1000) / settings.recordsPerSecond, stop)
    if (inFlight.size >= IN_FLIGHT_MAX) await Promise.race(inFlight)
  }
  await Promise.all(inFlight)
}

class HttpWriter {
  readonly #life: Life
  readonly #requests: HttpRequests

  constructor(life: Life) {
    this.#life = life
    this.#requests = new HttpRequests(life)
  }

  writeAny(): Promise<void> {
    const request = this.#life.nextId()
    const kinds = [
      () => this.#writeOne(request),
      () => this.#writeBatch(request),
      () => this.#upload(request),
      () => this.#writeConditionally(request),
    ]
    return pick(this.#requests.chance, kinds)()
  }

  async #writeOne(request: number): Promise<void> {
    const [record] = this.#begin(request, 1) as [PendingRecord]
    const result = await this.#requests.json<Position>(PATH, { body: JSON.stringify(record.json) })
    if (result.type === 'no-response') this.#end(record, undefined)
    else this.#end(record, result.type === 'ok' ? result.body : { error: result.body })
  }

  async #writeBatch(request: number, ifMatch?: At): Promise<void> {
    type Results = { readonly records?: readonly RecordResult[] }
    const records = this.#begin(request, BATCH_RECORDS, ifMatch)
    const result = await this.#requests.json<Required<Results>, Results>(PATH, {
      body: JSON.stringify({ records: records.map(({ json }) => json) }),
      headers: ifMatch === undefined ? {} : { 'if-match': String(ifMatch[1]) },
    })
    for (const [index, record] of records.entries()) {
      if (result.type === 'no-response') this.#end(record, undefined)
      else if (result.type === 'error') this.#end(record, result.body.records?.[index] ?? { error: result.body })
      else this.#end(record, result.body.records[index])
    }
  }

  /**
   * Reads the end offset of a partition and writes a batch with that offset in `if-match`. Concurrent requests make some of these writes
   * conflict.
   */
  async #writeConditionally(request: number): Promise<void> {
    const page = await this.#requests.json<{ readonly next: string }>(`${PATH}?from=latest`)
    if (page.type !== 'ok') return
    const cursor = new URLSearchParams(page.body.next.split('?')[1]).get('from') ?? ''
    const [partition, offset] = pick(this.#requests.chance, cursor.replace(/@.*/, '').split(',')).split(':')
    await this.#writeBatch(request, [Number(partition), Number(offset)])
  }

  async #upload(request: number): Promise<void> {
    const { history } = this.#life
    const records = this.#begin(request, UPLOAD_CHUNKS * CHUNK_RECORDS)
    const headers = { 'content-type': 'application/x-ndjson' }
    const result = await this.#requests.json<UploadSummary, UploadError>(PATH, { body: this.#chunksOf(records), headers })
    if (result.type === 'no-response') {
      for (const record of records) this.#end(record, undefined)
      return
    }
    for (const [index, { id }] of records.entries()) {
      const ending = result.type === 'ok' ? undefined : endingOfLine(result.body, index + 1)
      history.write({ op: 'send', id, ...(ending ?? { type: 'ok' }) })
    }
    history.write({ op: 'uploaded', request, spans: result.body.partitions ?? [] })
  }

  async *#chunksOf(records: readonly PendingRecord[]): AsyncGenerator<string> {
    const lines = records.map(({ json }) => `${JSON.stringify(json)}\n`)
    for (let from = 0; from < lines.length; from += CHUNK_RECORDS) {
      if (from > 0) await sleep(between(this.#requests.chance, 0, CHUNK_PAUSE_MAX_MS))
      yield lines.slice(from, from + CHUNK_RECORDS).join('')
    }
  }

  #begin(request: number, count: number, ifMatch?: At): PendingRecord[] {
    const { history, nextId, process: name } = this.#life
    return Array.from({ length: count }, () => {
      const id = nextId()
      const value = `${name}:${id}`
      history.write({ op: 'send', type: 'invoke', id, value, request, ...(ifMatch && { ifMatch }) })
      return { id, json: { key: `k${id % KEYS}`, value, ...(ifMatch && { partition: ifMatch[0] }) } }
    })
  }

  /** Records the outcome of one record in the history. `result` is undefined if there was no response. */
  #end({ id }: PendingRecord, result: RecordResult | undefined): void {
    const { history } = this.#life
    if (result === undefined) history.write({ op: 'send', type: 'info', id, error: NO_RESPONSE })
    else if ('error' in result) history.write({ op: 'send', id, ...endingOfResponse(result.error) })
    else history.write({ op: 'send', type: 'ok', id, at: [result.partition, result.offset] })
  }
}

/** Derives the outcome of one line of an upload from the error response. Returns undefined if the line was written. */
function endingOfLine(error: ErrorBody & UploadError, line: number): ReturnType<typeof endingOfResponse> | undefined {
  if (error.line === undefined) return endingOfResponse(error)
  if (error.indeterminate?.includes(line)) return { type: 'info', error: error.code }
  const isWritten = line <= (error.lastLine ?? error.line - 1) && !error.notWritten?.includes(line)
  return isWritten ? undefined : { type: 'fail', error: error.code }
}

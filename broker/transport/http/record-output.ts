/** Writes records to a response with backpressure, so that only a small part of their JSON text is in memory while a client is slow. */
import { once } from 'node:events'
import type http from 'node:http'
import type { ReadLease } from '../../limits/read-memory.ts'
import { type Exchange, reply, signalOf } from './exchange.ts'
import { type PendingText, surround } from './record-text.ts'

/** The number of buffered characters at which the text is written to the response. */
const WRITE_LENGTH = 128 * 1024

export class RecordOutput {
  readonly #response: http.ServerResponse
  readonly #lease: ReadLease
  readonly #signal: AbortSignal
  #pending = ''

  /**
   * `lease` is the part of `limits.read_memory` that the records hold. When `signal` aborts, a write that is waiting for the client to read
   * rejects.
   */
  constructor(response: http.ServerResponse, lease: ReadLease, signal: AbortSignal) {
    this.#response = response
    this.#lease = lease
    this.#signal = signal
  }

  /**
   * Writes the texts to the response. The last part of the output may stay buffered: call `flush` to write it, or `takeRest` to get it as a
   * string. A failure partway through a record closes the connection.
   */
  async write(texts: Iterable<PendingText>): Promise<void> {
    for (const pending of texts) {
      const text = pending instanceof Promise ? await pending : pending
      if (typeof text === 'string') this.#pending += text
      else await this.#writePieces(text)
      if (this.#pending.length >= WRITE_LENGTH) await this.flush()
    }
  }

  async flush(): Promise<void> {
    const response = this.#response
    if (response.write(this.takeRest())) return
    this.#lease.awaitClient(() => response.destroy())
    await once(response, 'drain', { signal: this.#signal })
  }

  takeRest(): string {
    const rest = this.#pending
    this.#pending = ''
    return rest
  }

  async #writePieces(pieces: Iterable<string>): Promise<void> {
    try {
      for (const piece of pieces) {
        this.#pending += piece
        if (this.#pending.length >= WRITE_LENGTH) await this.flush()
      }
    } catch (error) {
      // Any further output would be read as part of the incomplete record.
      this.#response.destroy()
      throw error
    }
  }
}

export interface RecordList<Item> {
  /** The JSON before the first item, and after the last one. */
  readonly before: string
  readonly after: string
  readonly items: readonly Item[]
  readonly textOf: (item: Item) => PendingText
}

/** Responds with status 200 and JSON that contains a list of records. Resolves when the records are no longer needed. */
export async function replyRecords<Item>(
  exchange: Exchange,
  lease: ReadLease,
  list: RecordList<Item>,
  contentType = 'application/json',
): Promise<void> {
  const { response } = exchange
  response.setHeader('content-type', contentType).setHeader('cache-control', 'no-store')
  const output = new RecordOutput(response, lease, signalOf(response))
  try {
    await output.write(textsOf(list))
  } catch (error) {
    const hasClientLeft = response.destroyed
    response.destroy()
    if (hasClientLeft) return
    throw error
  }
  if (response.headersSent) response.end(output.takeRest())
  else reply(exchange, 200, contentType, output.takeRest())
}

function* textsOf<Item>({ before, after, items, textOf }: RecordList<Item>): Generator<PendingText> {
  yield before
  for (const [index, item] of items.entries()) yield surround(index === 0 ? '' : ',\n', textOf(item), '')
  yield after
}

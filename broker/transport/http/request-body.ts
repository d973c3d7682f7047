/**
 * Reads the body of a request, whole or line by line, within limits on its size, its transfer time and the memory of the node.
 *
 * A body passes through two node-wide memory budgets. The `receiving` budget counts its decompressed bytes while it arrives. The `parsed`
 * budget counts an estimate of its parsed form until the request has been handled. While a request waits for memory, its connection is not
 * read.
 *
 * The budgets cannot deadlock, because a request always acquires them in the same order: `receiving`, `parsed`, and finally the produce
 * budget.
 */
import type http from 'node:http'
import { detachSlice } from '../../../protocol/bytes/buffers.ts'
import { TidemarkError } from '../../../protocol/errors.ts'
import { SMALL_FRAME_BYTES } from '../../../protocol/grpc/frame-reader.ts'
import { cancelled } from '../../../protocol/retry.ts'
import type { Limits } from '../../config/node-config.ts'
import { ByteBudget } from '../../limits/backpressure.ts'
import { invalidRequest } from '../../limits/request-checks.ts'
import { type ContentEncoding, decompress, type OutputLimit } from '../decompress.ts'
import { type BudgetRuntime, MEMORY_WAIT_MAX_MS, ReceiveBudget, ReceiveShare } from '../receive-budget.ts'
import { receiveTimeoutMs } from '../receive-timeouts.ts'
import type { Exchange } from './exchange.ts'
import { parsedBytesOf } from './json.ts'

const LINE_FEED = 0x0a

/** The request stream buffers this much by itself, outside the `receiving` budget. */
const SMALL_BODY_BYTES = 16 * 1024

/** A buffered chunk below this size is merged with the next one, because each buffer costs some 200 bytes besides its content. */
const PIECE_BYTES_MIN = 4096

/**
 * The largest fraction of the budget for parsed bodies that one body is charged. Long polls also hold part of that budget, so a body that
 * needed all of it would have to wait for every long poll to end.
 */
const PARSED_SHARE_MAX = 0.75

/**
 * An upload waits for one commit per chunk, and a socket read has at most 64 KiB. Data that has already arrived is therefore joined to
 * chunks of up to this size. The second limit is for all uploads of a node, because the budgets do not count a chunk until it is parsed.
 */
const JOINED_BYTES_MAX = 1024 * 1024
const NODE_JOINED_BYTES_MAX = 4 * JOINED_BYTES_MAX

export interface LineLimits {
  readonly lineBytesMax: number
  /** A compressed body may expand to `lineBytesMax` plus this many times its size. */
  readonly compressedRatioMax: number
}

export interface BodyExchange extends Exchange {
  readonly body: RequestBody
}

/** The media type of the body, without parameters. */
export function contentType({ headers }: http.IncomingMessage): string {
  return (headers['content-type'] ?? '').split(';')[0]?.trim().toLowerCase() ?? ''
}

/**
 * The error for an unsupported content type. Text and form bodies are rejected because a cross-origin page can send them without a CORS
 * preflight.
 */
export function unsupportedContentType(request: http.IncomingMessage, expected = 'application/json'): TidemarkError {
  return invalidRequest(
    `the content-type is ${contentType(request) || 'none'}, expected ${expected}; \`curl --json\` sends application/json`,
  )
}

/** The budgets that all request bodies of a node share. Each is half of `limits.produce_inflight_bytes`. */
export class BodyMemory {
  readonly receiving: ReceiveBudget
  readonly parsed: ByteBudget
  readonly runtime: BudgetRuntime
  readonly idleTimeoutMs: number
  /** The bytes that uploads have joined to their current chunks. */
  joinedBytes = 0
  #nextTurn: Promise<void> | undefined

  constructor(
    { produceInflightBytesMax, idleTimeoutMs }: Pick<Limits, 'produceInflightBytesMax' | 'idleTimeoutMs'>,
    runtime: BudgetRuntime,
  ) {
    const maxBytes = Math.floor(produceInflightBytesMax / 2)
    this.receiving = new ReceiveBudget('bytes of HTTP request bodies being received', maxBytes, runtime)
    this.parsed = new ByteBudget('bytes of parsed HTTP request bodies', maxBytes, runtime.clock, runtime.log)
    this.runtime = runtime
    this.idleTimeoutMs = idleTimeoutMs
  }

  /** The requests of one turn of the event loop share this promise, so they continue together and their writes form one batch. */
  nextTurn(): Promise<void> {
    return (this.#nextTurn ??= new Promise((resolve) =>
      this.runtime.timers.nextTurn(() => {
        this.#nextTurn = undefined
        resolve()
      }),
    ))
  }
}

/** The body of one request. Call `release` when the request has been handled. */
export class RequestBody {
  readonly #request: http.IncomingMessage
  readonly #memory: BodyMemory
  readonly #share = new ReceiveShare((error) => this.#fail(error))
  /** The content that has been received but not parsed yet. `#share` charges it to the `receiving` budget. */
  #pieces: Buffer[] = []
  #parsedBytes = 0
  /** The total time that the node has spent waiting for memory to receive the content that is now buffered. */
  #waitedMs = 0
  #failure: TidemarkError | undefined
  #interrupt: ((error: TidemarkError) => void) | undefined

  constructor(request: http.IncomingMessage, memory: BodyMemory) {
    this.#request = request
    this.#memory = memory
  }

  /**
   * Reads the whole body, decompresses it, and reserves memory for parsing it. Rejects with `LIMIT_EXCEEDED` if the body exceeds `bytesMax`
   * before or after decompression, with `INVALID_REQUEST` if it does not arrive in time or cannot be decompressed, and with `BUSY` if no
   * memory becomes available.
   */
  async read(bytesMax: number): Promise<Buffer> {
    const { clock } = this.#memory.runtime
    const isCompressed = contentEncodingOf(this.#request) !== undefined
    const declared = Number(this.#request.headers['content-length'] ?? 0)
    if (declared > bytesMax) throw tooLarge(bytesMax)
    if (!isCompressed && declared > 0 && declared <= SMALL_BODY_BYTES) {
      // A small body usually arrives with its headers, and is complete once the parser has returned. It then needs no listeners or timers.
      if (!this.#request.complete) await this.#memory.nextTurn()
      if (this.#request.complete && !this.#request.destroyed && this.#request.readableLength === declared) {
        // Without a size, `read` returns only the first buffered chunk.
        this.#pieces.push(this.#request.read(declared))
        return this.#takeBuffered()
      }
    }
    const deadlineMs = clock.monotonic() + receiveTimeoutMs(declared || bytesMax)
    const chunks = this.#chunks(
      bytesMax,
      () => deadlineMs + this.#waitedMs - clock.monotonic(),
      () => invalidRequest('the body did not arrive in time'),
    )
    const finalSize = isCompressed ? bytesMax : declared || bytesMax
    for await (const chunk of this.#decompressed(chunks, { bytes: bytesMax, ratio: 0 })) await this.#buffer(chunk, finalSize)
    return this.#takeBuffered()
  }

  /**
   * Yields complete lines as they arrive. Each yielded buffer may hold several lines, and omits the final line feed. The memory for parsing
   * a buffer stays reserved until the caller requests the next one. Throws as `read` does, and throws `CANCELLED` when `signal` aborts.
   */
  async *lines({ lineBytesMax, compressedRatioMax }: LineLimits, signal: AbortSignal): AsyncGenerator<Buffer, void, undefined> {
    const cancel = (): void => this.#fail(cancelled(signal))
    const disconnect = (): TidemarkError => {
      this.#request.destroy()
      return connectionLost()
    }
    const received = this.#chunks(Number.POSITIVE_INFINITY, () => this.#memory.idleTimeoutMs, disconnect)
    const chunks = contentEncodingOf(this.#request) === undefined ? this.#joined(received) : received
    if (signal.aborted) cancel()
    signal.addEventListener('abort', cancel)
    try {
      for await (const chunk of this.#decompressed(chunks, { bytes: lineBytesMax, ratio: compressedRatioMax })) {
        const end = chunk.lastIndexOf(LINE_FEED)
        if (end >= 0) {
          this.#pieces.push(chunk.subarray(0, end))
          yield await this.#takeBuffered()
          this.#releaseParsed()
        }
        const rest = detachSlice(chunk.subarray(end + 1))
        if (this.#share.size + rest.length > lineBytesMax)
          throw new TidemarkError('LIMIT_EXCEEDED', `a line exceeds the limit of ${lineBytesMax} bytes`)
        await this.#buffer(rest, lineBytesMax)
      }
      yield await this.#takeBuffered()
    } finally {
      signal.removeEventListener('abort', cancel)
    }
  }

  release(): void {
    this.#releaseBuffered()
    this.#releaseParsed()
  }

  #decompressed(chunks: AsyncIterable<Buffer>, limit: OutputLimit): AsyncIterable<Buffer> {
    const encoding = contentEncodingOf(this.#request)
    return encoding === undefined ? chunks : decompress(chunks, encoding, limit)
  }

  /**
   * Yields the raw chunks of the body. It reads only on demand, which applies backpressure to the sender. Between chunks it leaves no event
   * listener on the request, so a handler that responds early can discard the rest of the body.
   */
  async *#chunks(bytesMax: number, timeoutMs: () => number, timedOut: () => TidemarkError): AsyncGenerator<Buffer, void, undefined> {
    const request = this.#request
    const whenReadable = (done: () => void): (() => void) => {
      request.on('readable', done).on('close', done)
      return () => request.off('readable', done).off('close', done)
    }
    for (let bytes = 0; ;) {
      if (this.#failure !== undefined) throw this.#failure
      if (request.complete && request.readableLength === 0) break
      if (request.destroyed) throw connectionLost()
      const chunk: Buffer | null = request.read()
      bytes += chunk?.length ?? 0
      if (bytes > bytesMax) throw tooLarge(bytesMax)
      if (chunk !== null) yield chunk
      else await this.#wait(whenReadable, timeoutMs(), timedOut)
    }
    // Lets the stream emit `end`.
    request.read()
  }

  /** Extends each large chunk by what the sender has already transmitted. Never waits for the sender. */
  async *#joined(chunks: AsyncIterable<Buffer>): AsyncGenerator<Buffer, void, undefined> {
    const memory = this.#memory
    for await (const first of chunks) {
      const pieces = [first]
      let bytes = 0
      const hasRoom = (): boolean => first.length + bytes < JOINED_BYTES_MAX && memory.joinedBytes < NODE_JOINED_BYTES_MAX
      // The socket is polled between two turns.
      for (let emptyTurns = 0; first.length > SMALL_BODY_BYTES && emptyTurns < 2 && hasRoom();) {
        await memory.nextTurn()
        const next: Buffer | null = hasRoom() ? this.#request.read() : null
        emptyTurns = next === null ? emptyTurns + 1 : 0
        if (next === null) continue
        pieces.push(next)
        bytes += next.length
        memory.joinedBytes += next.length
      }
      try {
        yield bytes === 0 ? first : Buffer.concat(pieces.splice(0))
      } finally {
        memory.joinedBytes -= bytes
      }
    }
  }

  async #buffer(chunk: Buffer, finalSize: number): Promise<void> {
    const { receiving, runtime } = this.#memory
    if (this.#failure !== undefined) throw this.#failure
    const size = this.#share.size + chunk.length
    if (!receiving.tryGrow(this.#share, size, finalSize)) {
      const sinceMs = runtime.clock.monotonic()
      await this.#wait(
        (done) => receiving.whenGrown(this.#share, size, finalSize, done),
        MEMORY_WAIT_MAX_MS - this.#waitedMs,
        () => receiving.refuse(this.#share, finalSize),
      )
      this.#waitedMs += runtime.clock.monotonic() - sinceMs
    }
    const last = this.#pieces.at(-1)
    if (last !== undefined && last.length < PIECE_BYTES_MIN) this.#pieces.splice(-1, 1, Buffer.concat([last, chunk]))
    else if (chunk.length > 0) this.#pieces.push(chunk)
  }

  /** Returns the buffered content, and moves its charge from the `receiving` budget to the `parsed` budget. */
  async #takeBuffered(): Promise<Buffer> {
    const { receiving, parsed } = this.#memory
    receiving.exempt(this.#share)
    const estimate = this.#pieces.reduce((sum, piece) => sum + parsedBytesOf(piece), 0)
    if (estimate > SMALL_FRAME_BYTES) await this.#reserveParsed(Math.min(estimate, Math.floor(PARSED_SHARE_MAX * parsed.maxBytes)))
    // The request may have failed during the wait, for example by eviction from the budget. That drops the buffered content.
    if (this.#failure !== undefined) throw this.#failure
    const content = this.#pieces.length === 1 ? (this.#pieces[0] as Buffer) : Buffer.concat(this.#pieces)
    this.#releaseBuffered()
    return content
  }

  async #reserveParsed(bytes: number): Promise<void> {
    const { parsed } = this.#memory
    if (parsed.isOpen && parsed.fits(bytes)) {
      parsed.takeAhead(bytes)
      this.#parsedBytes = bytes
      return
    }
    const whenReserved = (done: () => void): (() => void) =>
      parsed.whenRoom(bytes, () => {
        parsed.take(bytes)
        this.#parsedBytes = bytes
        done()
      })
    await this.#wait(whenReserved, MEMORY_WAIT_MAX_MS, () => parsed.refuse(bytes))
  }

  /** Resolves when `subscribe` calls back. `subscribe` returns a function that unsubscribes. */
  async #wait(subscribe: (done: () => void) => () => void, timeoutMs: number, timedOut: () => TidemarkError): Promise<void> {
    if (this.#failure !== undefined) throw this.#failure
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    const unsubscribe = subscribe(resolve)
    const timer = this.#memory.runtime.timers.after(Math.max(0, Math.ceil(timeoutMs)), () => reject(timedOut()))
    this.#interrupt = reject
    try {
      await promise
    } finally {
      this.#interrupt = undefined
      timer.cancel()
      unsubscribe()
    }
  }

  #fail(error: TidemarkError): void {
    this.#failure ??= error
    this.#pieces = []
    this.#interrupt?.(error)
  }

  #releaseBuffered(): void {
    this.#pieces = []
    this.#waitedMs = 0
    this.#memory.receiving.release(this.#share)
  }

  #releaseParsed(): void {
    if (this.#parsedBytes > 0) this.#memory.parsed.release(this.#parsedBytes)
    this.#parsedBytes = 0
  }
}

/**
 * Returns the compression format of the body, or undefined if it is not compressed. Throws `INVALID_REQUEST` for an unsupported encoding.
 */
function contentEncodingOf({ headers }: http.IncomingMessage): ContentEncoding | undefined {
  const name = headers['content-encoding']?.trim().toLowerCase() || 'identity'
  if (name === 'identity') return undefined
  if (name === 'gzip' || name === 'x-gzip') return 'gzip'
  if (name === 'deflate') return name
  throw invalidRequest(`content-encoding ${JSON.stringify(name.slice(0, 80))} is not supported: use gzip or deflate, or do not compress`)
}

function tooLarge(bytesMax: number): TidemarkError {
  return new TidemarkError('LIMIT_EXCEEDED', `the body exceeds the limit of ${bytesMax} bytes`, { outcome: 'failed' })
}

function connectionLost(): TidemarkError {
  return new TidemarkError('CANCELLED', 'the connection was lost')
}

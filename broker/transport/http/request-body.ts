/**
 * Reads the body of a request, whole or line by line, within bounds on its size, its duration and the memory of the node.
 *
 * A body passes through two node-wide budgets. The first counts its decompressed bytes while it arrives. The second counts an estimate of
 * its parsed form until the request has been handled. A request waits only for a later budget than the one that it holds, and the produce
 * budget comes last, so the budgets cannot deadlock. While a request waits, its connection is not read.
 */
import type http from 'node:http'
import { TidemarkError } from '../../../protocol/errors.ts'
import { SMALL_FRAME_BYTES } from '../../../protocol/frame-reader.ts'
import { cancelled } from '../../../protocol/retry.ts'
import type { Limits } from '../../config/node-config.ts'
import { ByteBudget } from '../../limits/backpressure.ts'
import { type ContentEncoding, decompress, type OutputLimit } from '../decompress.ts'
import { type BudgetRuntime, MEMORY_WAIT_MAX_MS, ReceiveBudget, ReceiveShare } from '../receive-budget.ts'
import { receiveTimeoutMs } from '../receive-timeouts.ts'
import type { Exchange } from './exchange.ts'
import { badRequest, parsedBytesOf } from './json.ts'

const LINE_FEED = 0x0a

/** Smaller chunks are merged, because each buffer costs some 200 bytes besides its content. */
const PIECE_BYTES_MIN = 4096

/** The largest share of the parsed budget that one body is charged, so that it does not have to wait for every long poll to end. */
const PARSED_SHARE_MAX = 0.75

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
  return badRequest(`the content-type is ${contentType(request) || 'none'}, expected ${expected}; \`curl --json\` sends application/json`)
}

/** The budgets that all request bodies of a node share. Each is half of `limits.produce_inflight_bytes`. */
export class BodyMemory {
  readonly receiving: ReceiveBudget
  readonly parsed: ByteBudget
  readonly runtime: BudgetRuntime
  readonly idleTimeoutMs: number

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
}

/** The body of one request. Call `release` when the request has been handled. */
export class RequestBody {
  readonly #request: http.IncomingMessage
  readonly #memory: BodyMemory
  readonly #share = new ReceiveShare((error) => this.#fail(error))
  /** Buffered content, counted in `#share`. */
  #pieces: Buffer[] = []
  #parsedBytes = 0
  /** How long the buffered content has waited for memory. */
  #waitedMs = 0
  #failure: TidemarkError | undefined
  #interrupt: ((error: TidemarkError) => void) | undefined

  constructor(request: http.IncomingMessage, memory: BodyMemory) {
    this.#request = request
    this.#memory = memory
  }

  /**
   * The decompressed body, with memory reserved for parsing it. Rejects with `LIMIT_EXCEEDED` if it exceeds `bytesMax` before or after
   * decompression, with `INVALID_REQUEST` if it does not arrive in time or cannot be decompressed, and with `BUSY` if it gets no memory.
   */
  async read(bytesMax: number): Promise<Buffer> {
    const { clock } = this.#memory.runtime
    const isCompressed = contentEncodingOf(this.#request) !== undefined
    const declared = Number(this.#request.headers['content-length'] ?? 0)
    if (declared > bytesMax) throw tooLarge(bytesMax)
    const deadlineMs = clock.monotonic() + receiveTimeoutMs(declared || bytesMax)
    const chunks = this.#chunks(
      bytesMax,
      () => deadlineMs + this.#waitedMs - clock.monotonic(),
      () => badRequest('the body did not arrive in time'),
    )
    const finalSize = isCompressed ? bytesMax : declared || bytesMax
    for await (const chunk of this.#decompressed(chunks, { bytes: bytesMax, ratio: 0 })) await this.#buffer(chunk, finalSize)
    return this.#takeBuffered()
  }

  /**
   * Yields complete lines as they arrive, several at once and without the final line feed. Memory for parsing them is reserved until the
   * next are requested. Throws as `read` does, and `CANCELLED` when `signal` aborts.
   */
  async *lines({ lineBytesMax, compressedRatioMax }: LineLimits, signal: AbortSignal): AsyncGenerator<Buffer, void, undefined> {
    const cancel = (): void => this.#fail(cancelled(signal))
    const disconnect = (): TidemarkError => {
      this.#request.destroy()
      return connectionLost()
    }
    const chunks = this.#chunks(Number.POSITIVE_INFINITY, () => this.#memory.idleTimeoutMs, disconnect)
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
        const rest = chunk.subarray(end + 1)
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
   * Reads on demand, which applies backpressure to the sender. Leaves no listener on the request, so that an early response can discard the
   * rest.
   */
  async *#chunks(bytesMax: number, timeoutMs: () => number, timedOut: () => TidemarkError): AsyncGenerator<Buffer, void, undefined> {
    const request = this.#request
    const whenReadable = (done: () => void): (() => void) => {
      request.on('readable', done).on('close', done)
      return () => request.off('readable', done).off('close', done)
    }
    for (let bytes = 0; ; ) {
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

  /** Moves the buffered content from the first budget to the second. */
  async #takeBuffered(): Promise<Buffer> {
    const { receiving, parsed } = this.#memory
    receiving.exempt(this.#share)
    const estimate = this.#pieces.reduce((sum, piece) => sum + parsedBytesOf(piece), 0)
    if (estimate > SMALL_FRAME_BYTES) await this.#reserveParsed(Math.min(estimate, Math.floor(PARSED_SHARE_MAX * parsed.maxBytes)))
    // An eviction has dropped the pieces.
    if (this.#failure !== undefined) throw this.#failure
    const content = Buffer.concat(this.#pieces)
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

/** Undefined if the body is not compressed. Throws `INVALID_REQUEST` for an unsupported encoding. */
function contentEncodingOf({ headers }: http.IncomingMessage): ContentEncoding | undefined {
  const name = headers['content-encoding']?.trim().toLowerCase() || 'identity'
  if (name === 'identity') return undefined
  if (name === 'gzip' || name === 'x-gzip') return 'gzip'
  if (name === 'deflate') return name
  throw badRequest(`content-encoding ${JSON.stringify(name.slice(0, 80))} is not supported: use gzip or deflate, or do not compress`)
}

function tooLarge(bytesMax: number): TidemarkError {
  return new TidemarkError('LIMIT_EXCEEDED', `the body exceeds the limit of ${bytesMax} bytes`, { outcome: 'failed' })
}

function connectionLost(): TidemarkError {
  return new TidemarkError('CANCELLED', 'the connection was lost')
}

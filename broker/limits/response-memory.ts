/**
 * The memory budget for fetch responses that have been read from the logs but not yet written to the socket.
 *
 * Each stream has a share of unsent bytes. When the share is used up, the stream's next fetch waits, so a slow consumer cannot hold more
 * than its share. When the node-wide budget is used up, a stream with no unsent bytes still gets small responses, one at a time.
 *
 * That exception is needed because a client may leave responses unread for hours, and a few such clients would otherwise block all
 * consumers. Total memory is therefore bounded by the node-wide budget plus one small response per stream. A single response may exceed
 * either limit.
 */

/** The response size limit while the node-wide budget is used up. A larger batch is still sent whole. */
const SMALL_RESPONSE_BYTES = 256 * 1024

/** The node-wide budget, shared by all streams. */
export class ResponseMemory {
  readonly #maxBytes: number
  #usedBytes = 0
  /** The streams whose fetches are waiting for the node-wide budget, in arrival order. */
  readonly waiting: Set<ResponseShare> = new Set()

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes
  }

  get usedBytes(): number {
    return this.#usedBytes
  }

  get isFull(): boolean {
    return this.#usedBytes >= this.#maxBytes
  }

  take(bytes: number): void {
    this.#usedBytes += bytes
  }

  release(bytes: number): void {
    this.#usedBytes -= bytes
    for (const share of this.waiting) {
      if (this.isFull) return
      this.waiting.delete(share)
      share.proceed()
    }
  }
}

/** The part of the response memory that one stream or one unary call may use. */
export class ResponseShare {
  readonly #node: ResponseMemory
  readonly #maxBytes: number
  #usedBytes = 0
  readonly #fetches: (() => void)[] = []
  #isProceeding = false

  constructor(node: ResponseMemory, maxBytes: number) {
    this.#node = node
    this.#maxBytes = maxBytes
  }

  /** The size limit for the next response. */
  get responseBytesMax(): number {
    return this.#node.isFull ? SMALL_RESPONSE_BYTES : Number.POSITIVE_INFINITY
  }

  /** Whether all responses of this share have been sent, and the node-wide budget has room. */
  get isDrained(): boolean {
    return this.#usedBytes === 0 && !this.#node.isFull
  }

  /** Calls `read` as soon as there is memory for another response, possibly synchronously. `read` must read only one response. */
  whenRoom(read: () => void): void {
    this.#fetches.push(read)
    this.proceed()
  }

  take(bytes: number): void {
    this.#usedBytes += bytes
    this.#node.take(bytes)
  }

  release(bytes: number): void {
    this.#usedBytes -= bytes
    this.#node.release(bytes)
    this.proceed()
  }

  /** Runs waiting fetches while there is room. */
  proceed(): void {
    // A fetch may release memory and thereby re-enter this method. The outer loop serves the remaining fetches.
    if (this.#isProceeding) return
    this.#isProceeding = true
    try {
      while (this.#fetches.length > 0 && this.#usedBytes < this.#maxBytes) {
        if (this.#node.isFull && this.#usedBytes > 0) {
          this.#node.waiting.add(this)
          return
        }
        this.#fetches.shift()?.()
      }
      this.#node.waiting.delete(this)
    } finally {
      this.#isProceeding = false
    }
  }
}

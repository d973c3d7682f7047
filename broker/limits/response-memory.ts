/**
 * The memory of fetch answers that were read from the logs and not yet taken by the socket.
 *
 * Each stream may hold a share of unsent bytes. When it holds more, its next fetch waits until some are sent. So a slow consumer costs no
 * more than its share. While the node as a whole holds too many bytes, a stream that holds none still gets small answers, one at a time.
 *
 * The reason: a client may leave its answers unread for hours while it works, and a few such clients fill the memory of the node. If all
 * others had to wait for them, nobody could read any more. So the memory is bounded by that of the node, plus a small answer for each
 * stream. One answer may exceed either bound.
 */

/** How large an answer may be while the memory of the node is used up. A larger batch is still sent whole. */
const SMALL_ANSWER_BYTES = 256 * 1024

/** The memory of all streams of a node together. */
export class ResponseMemory {
  readonly #maxBytes: number
  #usedBytes = 0
  /** Shares with fetches that wait until the node has room, in the order in which they came. */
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

/** The memory of one stream, or of one call. */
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

  /** How many bytes the next answer may have. */
  get answerBytesMax(): number {
    return this.#node.isFull ? SMALL_ANSWER_BYTES : Number.POSITIVE_INFINITY
  }

  /** Calls `read` as soon as there is room, which may be now. `read` reads one answer. */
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

  /** Lets waiting fetches read, as far as there is room. */
  proceed(): void {
    // A fetch that reads may release memory, which calls this function again. The outer loop serves them all.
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

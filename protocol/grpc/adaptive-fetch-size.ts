/**
 * Adapts the fetch size to the bandwidth of the connection, so that a response takes one or two seconds at most.
 *
 * A large response delays the responses behind it. On a slow link, a heartbeat could wait until its session expires. The first fetch is
 * small; on a fast link, the third can reach the full size.
 */
const INITIAL_BYTES = 256 * 1024
const MIN_BYTES = 32 * 1024

const TARGET_MS = 1000
const SLOW_MS = 2000

/** Limits the growth per response, because a link can be fast for short bursts and slow for sustained transfers. */
const GROWTH_MAX = 8

export interface TransferSample {
  readonly bytes: number
  readonly requestedAtMs: number
  readonly nowMs: number
  /** Whether the node may have parked the request in a long poll, so that the elapsed time overstates the transfer time. */
  readonly mayHaveWaited: boolean
}

export class AdaptiveFetchSize {
  readonly #maxBytes: number
  #bytes: number
  /** When the previous response finished arriving. */
  #lastResponseAtMs = 0

  constructor(maxBytes: number) {
    this.#maxBytes = maxBytes
    this.#bytes = Math.min(INITIAL_BYTES, maxBytes)
  }

  /** The maximum size of the next fetch, in bytes. */
  get bytes(): number {
    return this.#bytes
  }

  onResponse({ bytes, requestedAtMs, nowMs, mayHaveWaited }: TransferSample): void {
    const elapsedMs = nowMs - Math.max(requestedAtMs, this.#lastResponseAtMs)
    this.#lastResponseAtMs = nowMs
    const targetBytes = Math.floor((bytes * TARGET_MS) / Math.max(1, elapsedMs))
    if (elapsedMs <= TARGET_MS)
      this.#bytes = Math.min(this.#maxBytes, Math.max(this.#bytes, Math.min(targetBytes, GROWTH_MAX * this.#bytes)))
    else if (elapsedMs > SLOW_MS && bytes > 0 && !mayHaveWaited) this.#bytes = Math.min(this.#bytes, Math.max(targetBytes, MIN_BYTES))
  }
}

/**
 * Splits the byte stream of a connection into length-prefixed frames.
 *
 * Each length is validated before use. A frame is copied once into its own buffer, because the socket's read buffer is reused. Large frames
 * reserve space in the memory budget before they are allocated.
 */

/** Frames up to this size need no memory reservation. They count as the fixed overhead of a connection. */
export const SMALL_FRAME_BYTES = 64 * 1024

const EMPTY = Buffer.alloc(0)

export interface Framing {
  readonly headerBytes: number
  /** Reads the payload length from the header at the start of `bytes`. Throws if it is invalid. */
  lengthIn(bytes: Buffer): number
  /**
   * Tries to reserve memory for a frame larger than `SMALL_FRAME_BYTES`. If it returns false, the next `FrameReader.next` call tries again.
   */
  hasRoom(bytes: number): boolean
  /** Returns the memory for a frame. The default is a new buffer. */
  readonly allocate?: ((bytes: number) => Buffer) | undefined
}

export class FrameReader {
  readonly #framing: Framing
  /** Received bytes that have not been copied into a frame yet. */
  #rest: Buffer = EMPTY
  /** Whether `#rest` points into the socket's read buffer. */
  #isBorrowed = false
  /** The partially received frame. */
  #frame: Buffer | undefined
  #filledBytes = 0

  constructor(framing: Framing) {
    this.#framing = framing
  }

  /** Whether a frame has been partially received. */
  get isWithinFrame(): boolean {
    return this.#frame !== undefined || this.#rest.length > 0
  }

  /** The buffer of the partially received frame. */
  get awaited(): Buffer | undefined {
    return this.#frame
  }

  /** Adds bytes received from the socket. `chunk` must not be modified until `keepRest` is called. */
  push(chunk: Buffer): void {
    this.#isBorrowed = this.#rest.length === 0
    this.#rest = this.#isBorrowed ? chunk : Buffer.concat([this.#rest, chunk])
  }

  /** Copies the unconsumed bytes, so that the memory of the last chunk can be reused. */
  keepRest(): void {
    if (this.#isBorrowed) this.#rest = this.#rest.length === 0 ? EMPTY : Buffer.from(this.#rest)
    this.#isBorrowed = false
  }

  /** Returns the payload of the next frame, or undefined if it is incomplete or memory could not be reserved. */
  next(): Buffer | undefined {
    const frame = (this.#frame ??= this.#begin())
    if (frame === undefined) return undefined
    const copiedBytes = this.#rest.copy(frame, this.#filledBytes)
    this.#rest = this.#rest.subarray(copiedBytes)
    this.#filledBytes += copiedBytes
    if (this.#filledBytes < frame.length) return undefined
    this.#frame = undefined
    return frame
  }

  /** Allocates the next frame. Returns undefined if its header is incomplete or memory could not be reserved. */
  #begin(): Buffer | undefined {
    const { headerBytes } = this.#framing
    if (this.#rest.length < headerBytes) return undefined
    const bytes = this.#framing.lengthIn(this.#rest)
    if (bytes > SMALL_FRAME_BYTES && !this.#framing.hasRoom(bytes)) return undefined
    this.#rest = this.#rest.subarray(headerBytes)
    this.#filledBytes = 0
    return this.#framing.allocate?.(bytes) ?? Buffer.allocUnsafe(bytes)
  }
}

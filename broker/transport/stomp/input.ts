/** The receiving side of a connection: buffers its frames within the budget that all connections share. */
import { SMALL_FRAME_BYTES } from '../../../protocol/grpc/frame-reader.ts'
import { type ReceiveBudget, ReceiveShare } from '../receive-budget.ts'
import type { Wire } from '../wire.ts'
import { FRAME_BYTES_MAX, FrameDecoder, HEAD_BYTES_MAX, malformed } from './frames.ts'

export class Input {
  frames: FrameDecoder = new FrameDecoder()
  isReading = false
  readonly #wire: Wire
  readonly #budget: ReceiveBudget
  readonly #share: ReceiveShare
  #stopWaiting: (() => void) | undefined
  #isRetained = false

  constructor(wire: Wire, budget: ReceiveBudget, evicted: (error: unknown) => void) {
    this.#wire = wire
    this.#budget = budget
    this.#share = new ReceiveShare(evicted)
  }

  /** Reads more of an incomplete frame, as soon as the budget allows it. */
  resume(isAuthenticated: boolean): void {
    const { partialBytes } = this.#wire
    const size = this.frames.bufferedBytes + partialBytes
    const sizeMax = isAuthenticated ? FRAME_BYTES_MAX + HEAD_BYTES_MAX : HEAD_BYTES_MAX
    if (size > sizeMax) throw malformed(`a frame or WebSocket message exceeds the limit of ${sizeMax} bytes`)
    const finalSize = partialBytes > 0 ? sizeMax : this.frames.expectedBytes
    this.#stopWaiting?.()
    if (size < this.#share.size) this.#budget.release(this.#share)
    this.#setReading(this.#budget.tryGrow(this.#share, size, finalSize))
    if (!this.isReading) this.#stopWaiting = this.#budget.whenGrown(this.#share, size, finalSize, () => this.#setReading(true))
  }

  /** The client does not count as stalled meanwhile. */
  pause(): void {
    this.#stopWaiting?.()
    if (!this.#isRetained) this.#budget.exempt(this.#share)
    this.#setReading(false)
  }

  /**
   * Charges the remaining frames of a closed socket, which no connection limit covers, and returns whether they fit. Like a stalled
   * request, they are evicted if other requests need the memory.
   */
  retain(): boolean {
    // The budget does not count smaller sizes.
    const size = Math.max(this.frames.bufferedBytes, this.#share.size, SMALL_FRAME_BYTES + 1)
    this.#isRetained = this.#budget.tryGrow(this.#share, size, size)
    return this.#isRetained
  }

  close(): void {
    this.pause()
    this.frames = new FrameDecoder()
    this.#budget.release(this.#share)
  }

  #setReading(isReading: boolean): void {
    if (isReading !== this.isReading) this.#wire.setReading(isReading)
    this.isReading = isReading
  }
}

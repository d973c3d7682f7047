/** Sends receipts in the order of their frames, because a receipt implies that all earlier frames were handled. */
import { encodeFrame } from './frames.ts'

const PENDING_BYTES_MAX = 256 * 1024

export class Receipts {
  readonly #send: (frame: Buffer) => void
  readonly #pending = new Set<{ readonly frame: Buffer; isDone: boolean }>()
  #bytes = 0

  constructor(send: (frame: Buffer) => void) {
    this.#send = send
  }

  get isFull(): boolean {
    return this.#bytes >= PENDING_BYTES_MAX
  }

  /** Returns the function to call when the frame has taken effect. */
  add(id: string): () => void {
    const receipt = { frame: encodeFrame('RECEIPT', [['receipt-id', id]]), isDone: false }
    this.#pending.add(receipt)
    this.#bytes += receipt.frame.length
    return () => {
      receipt.isDone = true
      for (const first of this.#pending) {
        if (!first.isDone) return
        this.#pending.delete(first)
        this.#bytes -= first.frame.length
        this.#send(first.frame)
      }
    }
  }
}

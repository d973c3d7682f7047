/** Sends receipts in the order of their frames, because a receipt implies that all earlier frames were handled. */
import { encodeFrame } from './frames.ts'

const PENDING_BYTES_MAX = 256 * 1024

interface Receipt {
  readonly frame: Buffer
  isDone: boolean
  next: Receipt | undefined
}

export class Receipts {
  readonly #send: (frame: Buffer) => void
  /** The ends of the list of pending receipts. */
  #first: Receipt | undefined
  #last: Receipt | undefined
  #bytes = 0

  constructor(send: (frame: Buffer) => void) {
    this.#send = send
  }

  get isFull(): boolean {
    return this.#bytes >= PENDING_BYTES_MAX
  }

  /** Returns the function to call when the frame has taken effect. */
  add(id: string): () => void {
    const receipt: Receipt = { frame: encodeFrame('RECEIPT', [['receipt-id', id]]), isDone: false, next: undefined }
    if (this.#last === undefined) this.#first = receipt
    else this.#last.next = receipt
    this.#last = receipt
    this.#bytes += receipt.frame.length
    return () => {
      receipt.isDone = true
      for (let first = this.#first; first?.isDone === true; first = this.#first) {
        this.#first = first.next
        if (first === this.#last) this.#last = undefined
        this.#bytes -= first.frame.length
        this.#send(first.frame)
      }
    }
  }
}

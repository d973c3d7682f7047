/** Numbers the publishes of a channel in confirm mode, and combines consecutive confirmations into one `basic.ack`. */
import type { Confirm } from '../../exchanges/session-types.ts'
import type { Method } from './methods.ts'

export class Confirms {
  readonly #send: (method: Method) => void
  /** The numbers of the publishes without a result, in ascending order. */
  readonly #pending = new Set<number>()
  /** The numbers of the stored messages that the client has not been told about. */
  #stored: number[] = []
  #count = 0

  constructor(send: (method: Method) => void) {
    this.#send = send
  }

  /** Returns the callback for the next publish. */
  next(): Confirm {
    const number = ++this.#count
    this.#pending.add(number)
    return (isStored) => {
      this.#pending.delete(number)
      if (!isStored) this.#send({ is: 'basic.nack', tag: BigInt(number), multiple: false, requeue: false })
      else if (this.#stored.push(number) === 1) queueMicrotask(() => this.flush())
    }
  }

  flush(): void {
    const [firstPending = Number.POSITIVE_INFINITY] = this.#pending
    const stored = this.#stored.sort((a, b) => a - b)
    this.#stored = []
    // `multiple` covers all lower numbers, so it must stay below the first pending publish.
    const combined = stored.findLastIndex((number) => number < firstPending)
    for (const [at, number] of stored.entries())
      if (at >= combined) this.#send({ is: 'basic.ack', tag: BigInt(number), multiple: at === combined && at > 0 })
  }
}

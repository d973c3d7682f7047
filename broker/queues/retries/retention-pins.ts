/**
 * Keeps retention from deleting the records of jobs that are being retried. A retry moves a queue's start offset back, which a retention pass
 * does not see if it has already listed the queues.
 */

/** How long a pin lasts at least. */
export const PIN_MS = 30_000

export class RetentionPins {
  /** The lowest pinned offset by partition, in two generations. */
  #current = new Map<string, number>()
  #previous = new Map<string, number>()
  #rotatedMs = Number.NEGATIVE_INFINITY

  add(key: string, offset: number): void {
    this.#current.set(key, Math.min(offset, this.#current.get(key) ?? offset))
  }

  limitOf(key: string): number {
    return Math.min(this.#current.get(key) ?? Number.POSITIVE_INFINITY, this.#previous.get(key) ?? Number.POSITIVE_INFINITY)
  }

  /** Call only before the queues are listed again. */
  expire(nowMs: number): void {
    if (nowMs - this.#rotatedMs < PIN_MS) return
    this.#previous = this.#current
    this.#current = new Map()
    this.#rotatedMs = nowMs
  }
}

/**
 * Reuses the buffers of acknowledged batches. A new buffer costs page faults, and V8 runs a full garbage collection for every few dozen
 * megabytes of them.
 */

/** A producer's own pool is sized for the in-flight batches of one busy partition. */
const OWN_LIMITS = { count: 64, bytes: 4 * 1024 * 1024 }
const SURPLUS_LIMITS = { count: 1024, bytes: 64 * 1024 * 1024 }
/** A smaller buffer is cheap to allocate. */
const SURPLUS_BYTES_MIN = 16 * 1024

/** The buffers that remain after a burst, for all producers. They are held weakly, so an idle process does not retain them. */
let surplus: WeakRef<Pool> | undefined

export class BatchBuffers {
  readonly #own = new Pool(OWN_LIMITS)

  /** Returns an uninitialized buffer of at least `bytes`. */
  take(bytes: number): Buffer {
    return this.#own.take(bytes) ?? (bytes < SURPLUS_BYTES_MIN ? undefined : surplus?.deref()?.take(bytes)) ?? Buffer.allocUnsafe(bytes)
  }

  /** The caller must not use the buffer afterwards. */
  giveBack(buffer: Buffer): void {
    if (this.#own.add(buffer) || buffer.length < SURPLUS_BYTES_MIN) return
    let pool = surplus?.deref()
    if (pool === undefined) surplus = new WeakRef((pool = new Pool(SURPLUS_LIMITS)))
    pool.add(buffer)
  }
}

class Pool {
  readonly #limits: typeof OWN_LIMITS
  readonly #buffers: Buffer[] = []
  #bytes = 0

  constructor(limits: typeof OWN_LIMITS) {
    this.#limits = limits
  }

  take(bytes: number): Buffer | undefined {
    const last = this.#buffers.pop()
    if (last === undefined) return undefined
    this.#bytes -= last.length
    // Drop a buffer that no longer matches the batch size.
    return last.length >= bytes && last.length <= 2 * bytes ? last : undefined
  }

  /** Returns false if the pool is full. */
  add(buffer: Buffer): boolean {
    if (this.#buffers.length >= this.#limits.count || this.#bytes + buffer.length > this.#limits.bytes) return false
    this.#buffers.push(buffer)
    this.#bytes += buffer.length
    return true
  }
}

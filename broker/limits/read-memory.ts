/**
 * The node-wide budget for records that the node has decoded from stored batches (`limits.read_memory`).
 *
 * Each reader has a `ReadLease`. These rules keep the budget from deadlocking or starving a reader:
 *
 * - The first `FREE_BYTES` of an active reader are not charged, so a reader of ordinary records never waits.
 * - Further records are decoded only while at most half of the budget is in use. The other half is for the one record that a reader needs
 *   to make progress. A record larger than the whole budget is admitted when the budget is empty.
 * - A reader waits only while it holds nothing, in arrival order, and gets `BUSY` after `WAIT_MS`.
 * - For a waiting reader the node drops cached records, and then disconnects clients that have not accepted a response within `STALL_MS`.
 */
import type { DecompressionPacer, ScannerOptions } from '../../protocol/record-scanner.ts'
import type { Runtime } from '../../runtime/runtime.ts'
import { Semaphore } from '../../runtime/semaphore.ts'
import { ByteBudget } from './backpressure.ts'

const FREE_BYTES = 256 * 1024
const SPARE_SHARE = 0.5
const WAIT_MS = 2000
const STALL_MS = 5000

/** How often a waiting reader looks for memory to reclaim. */
const RECLAIM_MS = 100

/** A cache that has been unused for this long may be evicted for the read-ahead of another reader. */
const CACHE_IDLE_MS = 1000

/**
 * Maximum number of large batches decompressed concurrently. Each needs a decompression window, and a thread of the pool that also serves
 * file I/O.
 */
const DECOMPRESSIONS_MAX = 2

/** Maximum bytes of small batches decompressed per turn of the event loop. One append can wake thousands of readers at once. */
const TURN_BYTES_MAX = 8 * 1024 * 1024

/** Maximum number of concurrent log reads whose batches are held in memory for decoding. */
const LOG_READS_MAX = 16

interface Reclaimable {
  readonly sinceMs: number
  readonly reclaim: () => void
}

export class ReadMemory {
  readonly budget: ByteBudget
  /** Acquire it around reading batches from a log and decoding them. Never wait for the budget meanwhile. */
  readonly logReads: Semaphore = new Semaphore(LOG_READS_MAX)
  /** The options to use for every scan of a stored batch on this node. */
  readonly scannerOptions: ScannerOptions
  readonly #runtime: Pick<Runtime, 'clock' | 'timers'>
  readonly #decompressions = new Semaphore(DECOMPRESSIONS_MAX)
  /** Oldest first, as is `#responses`. */
  readonly #caches = new Map<ReadLease, Reclaimable>()
  readonly #responses = new Map<ReadLease, Reclaimable>()
  #waitingCount = 0
  #disconnectedCount = 0

  constructor(maxBytes: number, runtime: Pick<Runtime, 'clock' | 'timers'>) {
    // Without a log: caches fill the budget in normal operation, so high usage is no reason for a warning.
    this.budget = new ByteBudget('bytes of decoded records on this node (limits.read_memory)', maxBytes, runtime.clock)
    this.#runtime = runtime
    this.scannerOptions = { copies: true, throttle: (chunks) => this.#throttle(chunks), pacer: new TurnPacer(runtime.timers) }
  }

  get disconnectedCount(): number {
    return this.#disconnectedCount
  }

  /** Whether readers may take `bytes` more than they need to make progress. */
  hasSpare(bytes = 0): boolean {
    if (this.#waitingCount > 0) return false
    const fits = (): boolean => this.budget.usedBytes + bytes <= this.budget.maxBytes * SPARE_SHARE
    this.#reclaim(this.#caches, CACHE_IDLE_MS, fits)
    return fits()
  }

  /** Whether `bytes` that a reader needs fit now, after reclaiming what can be reclaimed. */
  makeRoom(bytes: number): boolean {
    const fits = (): boolean => this.budget.fits(bytes)
    this.#reclaim(this.#caches, 0, fits)
    this.#disconnectedCount += this.#reclaim(this.#responses, STALL_MS, fits)
    return fits()
  }

  /** Waits for `bytes`, and calls `granted` once they are charged. Rejects with `BUSY`. Resolves with false if `signal` aborts. */
  async wait(bytes: number, granted: () => void, signal: AbortSignal | undefined): Promise<boolean> {
    if (signal?.aborted === true) return false
    const { timers } = this.#runtime
    const { promise, resolve, reject } = Promise.withResolvers<boolean>()
    const leave = this.budget.whenRoom(bytes, () => {
      this.budget.take(bytes)
      granted()
      resolve(true)
    })
    const abort = (): void => {
      leave()
      resolve(false)
    }
    const timeout = timers.after(WAIT_MS, () => {
      leave()
      reject(this.budget.refuse(bytes))
    })
    const reclaiming = timers.every(RECLAIM_MS, () => void this.makeRoom(bytes))
    signal?.addEventListener('abort', abort)
    this.#waitingCount++
    this.makeRoom(bytes)
    try {
      return await promise
    } finally {
      this.#waitingCount--
      signal?.removeEventListener('abort', abort)
      timeout.cancel()
      reclaiming.cancel()
    }
  }

  /** Registers a cache, unless the memory is needed for something else. */
  addCache(lease: ReadLease, moreBytes: number, reclaim: () => void): boolean {
    const fits = (): boolean => this.budget.usedBytes + moreBytes <= this.budget.maxBytes
    this.#reclaim(this.#caches, 0, fits)
    if (this.#waitingCount > 0 || !fits()) return false
    this.#caches.set(lease, { sinceMs: this.#runtime.clock.monotonic(), reclaim })
    return true
  }

  addResponse(lease: ReadLease, reclaim: () => void): void {
    if (!this.#responses.has(lease)) this.#responses.set(lease, { sinceMs: this.#runtime.clock.monotonic(), reclaim })
  }

  /** The lease can no longer be reclaimed. */
  remove(lease: ReadLease): void {
    this.#caches.delete(lease)
    this.#responses.delete(lease)
  }

  /** Returns the number of leases reclaimed. */
  #reclaim(leases: Map<ReadLease, Reclaimable>, ageMs: number, isEnough: () => boolean): number {
    let count = 0
    for (const [lease, { sinceMs, reclaim }] of leases) {
      if (isEnough() || this.#runtime.clock.monotonic() - sinceMs < ageMs) break
      lease.resize(0)
      reclaim()
      count++
    }
    return count
  }

  async *#throttle(chunks: AsyncIterable<Buffer> | Iterable<Buffer>): AsyncIterable<Buffer> {
    await this.#decompressions.acquire()
    try {
      for await (const chunk of chunks) {
        yield chunk
        // snappy and lz4 decompress on the event loop.
        await new Promise<void>((resolve) => this.#runtime.timers.nextTurn(resolve))
      }
    } finally {
      this.#decompressions.release()
    }
  }
}

class TurnPacer implements DecompressionPacer {
  readonly #timers: Runtime['timers']
  #bytes = 0
  #nextTurn: Promise<void> | undefined

  constructor(timers: Runtime['timers']) {
    this.#timers = timers
  }

  get pause(): Promise<void> | undefined {
    return this.#bytes < TURN_BYTES_MAX ? undefined : this.#nextTurn
  }

  count(bytes: number): void {
    this.#bytes += bytes
    this.#nextTurn ??= new Promise((resolve) => {
      this.#timers.nextTurn(() => {
        this.#bytes = 0
        this.#nextTurn = undefined
        resolve()
      })
    })
  }
}

/** The memory of one reader. It runs one read at a time, and ends with `resize(0)`. */
export class ReadLease {
  readonly memory: ReadMemory
  #bytes = 0
  #chargedBytes = 0
  /** The size that `tryGrow` has refused for a record that the reader needs. */
  #neededBytes = 0

  constructor(memory: ReadMemory) {
    this.memory = memory
  }

  get bytes(): number {
    return this.#bytes
  }

  /** Whether the reader holds more than its free allowance. */
  get isCharged(): boolean {
    return this.#chargedBytes > 0
  }

  /** How much of `bytes` the reader can expect to get now. */
  available(bytes: number): number {
    return this.memory.hasSpare(bytes - this.#bytes) ? bytes : Math.min(bytes, FREE_BYTES)
  }

  /** Grows to `bytes` if there is room now. `isNeeded`: the reader cannot make progress otherwise. */
  tryGrow(bytes: number, isNeeded: boolean): boolean {
    const { memory } = this
    const moreBytes = bytes - FREE_BYTES - this.#chargedBytes
    if (moreBytes > 0) {
      if (!(isNeeded ? memory.budget.isOpen && memory.makeRoom(moreBytes) : memory.hasSpare(moreBytes))) {
        if (isNeeded) this.#neededBytes = bytes
        return false
      }
      memory.budget.takeAhead(moreBytes)
      this.#chargedBytes += moreBytes
    }
    this.#bytes = bytes
    return true
  }

  /**
   * Waits for the memory that `tryGrow` has refused for a needed record, after which the reader repeats its read. The reader must hold no
   * records. Resolves with false if nothing was refused or `signal` aborts. Rejects with `BUSY`.
   */
  async waitForRoom(signal?: AbortSignal): Promise<boolean> {
    const bytes = this.#neededBytes - FREE_BYTES
    this.#neededBytes = 0
    if (bytes <= 0) return false
    this.resize(0)
    return this.memory.wait(bytes, () => void (this.#chargedBytes += bytes), signal)
  }

  /** Sets the size to what the reader holds, even beyond the budget: the records exist already. Ends `cache` and `awaitClient`. */
  resize(bytes: number): void {
    this.memory.remove(this)
    this.#bytes = bytes
    this.#charge(Math.max(0, bytes - FREE_BYTES))
  }

  /** Marks the reader as idle and its records as cached. `drop` is called, possibly synchronously, when the cache is evicted. */
  cache(drop: () => void): void {
    this.memory.remove(this)
    if (this.#bytes > 0 && this.memory.addCache(this, this.#bytes - this.#chargedBytes, drop)) this.#charge(this.#bytes)
    else {
      if (this.#bytes > 0) drop()
      this.resize(0)
    }
  }

  /** The records stay in memory until a client accepts them. `disconnect` is called if that takes too long while other readers wait. */
  awaitClient(disconnect: () => void): void {
    if (this.isCharged) this.memory.addResponse(this, disconnect)
  }

  #charge(bytes: number): void {
    const moreBytes = bytes - this.#chargedBytes
    this.#chargedBytes = bytes
    if (moreBytes > 0) this.memory.budget.take(moreBytes)
    else if (moreBytes < 0) this.memory.budget.release(-moreBytes)
  }
}
